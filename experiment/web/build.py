"""Bundle the page's HTML, CSS, JavaScript and recorded results into one file."""

import base64
import json
import re
import zlib
from pathlib import Path

from experiment.checker.tables import ProgressCallback, all_configs, explore_in_parallel
from experiment.checker.world import ModelConfig
from experiment.web.story import record_walkthrough
from run_experiment import ExperimentError, JsonObject

HERE = Path(__file__).resolve().parent
MODULES = (  # in dependency order
    "recording",
    "english",
    "chinese",
    "messages",
    "dom",
    "labels",
    "frames",
    "timeline",
    "model",
    "search",
    "game",
    "undo",
    "panel",
    "violations",
    "status",
    "indicators",
    "strategies",
    "fragment",
    "scheduler",
    "walkthrough",
    "tables",
    "main",
)
STYLES = ("page", "timeline", "scheduler", "tables", "narrow", "print")
COMMENTS = re.compile(r"(?s)\s*(?:/\*.*?\*/|// [^\n]*)")
INDENTATION = re.compile(r"(?m)^ +")
RECORD = re.compile(r'(<script type="application/octet-stream" id="record">)([^<]*)')
MODULE_SYNTAX = re.compile(r"(?m)^import [^;]*;\n|^export ")


def configs_by_name() -> dict[str, ModelConfig]:
    """Return every strategy and restore case, keyed by its name in the page's URLs."""
    return {
        config.path.removeprefix("guarantees.").removeprefix("restores."): config
        for config in all_configs()
    }


def record_page_data(results: JsonObject, on_progress: ProgressCallback) -> JsonObject:
    """Record the data that the page replays, and check it against the saved results."""
    configs = configs_by_name()
    recordings = explore_in_parallel(
        list(configs.values()), on_progress, "experiment.web.recording"
    )
    cells = {}
    tables = {}
    for name, config in configs.items():
        properties = recordings[config]["properties"]
        expected = results
        for key in config.path.split("."):
            expected = expected[key]
        if properties != expected:
            raise ExperimentError(
                f"cannot build the page: the verdicts for {name} differ from results.json"
                " (if the change is intended, run python3 -m tools.regenerate)"
            )
        tables[name] = recordings[config]["tables"]
        cells[name] = {
            property_name: {key: cell[key] for key in ("verdict", "schedules", "broken")}
            for property_name, cell in properties.items()
        }
    return {"story": record_walkthrough(results["scenarios"]), "cells": cells, "games": tables}


def bundle_sources() -> str:
    """Return the HTML with all styles and scripts inlined, and stripped to fit the size limit."""
    page = (HERE / "page.html").read_text(encoding="utf-8")
    sources = [(HERE / f"{name}.js").read_text(encoding="utf-8") for name in MODULES]
    script = "\n".join(MODULE_SYNTAX.sub("", source) for source in sources)
    style = "\n".join((HERE / f"{name}.css").read_text(encoding="utf-8") for name in STYLES)
    for name, source in {"page.css": style, "page.js": script}.items():
        page = page.replace(f"/* {name} */", INDENTATION.sub("", COMMENTS.sub("", source)))
    return page


def build_page(results: JsonObject, on_progress: ProgressCallback) -> str:
    """Return the complete page, passing progress messages to `on_progress`."""
    record = pack_recording(record_page_data(results, on_progress))
    return RECORD.sub(lambda match: match[1] + record, bundle_sources())


def pack_recording(record: JsonObject) -> str:
    """Encode a recording as JSON, compressed with zlib, in Base64."""
    text = json.dumps(record, separators=(",", ":"))
    return base64.b64encode(zlib.compress(text.encode(), level=9)).decode()


def unpack_recording(page: str) -> str:
    """Decompress a page's recording for comparison, since zlib builds differ in their output."""
    return RECORD.sub(
        lambda match: match[1] + zlib.decompress(base64.b64decode(match[2])).decode(), page
    )
