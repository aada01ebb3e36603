"""Bundle the page's HTML, CSS, JavaScript and recorded results into one file."""

from __future__ import annotations

import base64
import json
import re
import zlib
from collections.abc import Callable
from pathlib import Path

from experiment.checker.tables import explore_in_parallel
from experiment.checker.world import RESTORE_CASES, RESTORE_STRATEGIES, Row
from experiment.web.story import record_walkthrough
from run_experiment import STRATEGIES, Document, ExperimentError

HERE = Path(__file__).resolve().parent
MODULES = (  # each after those that it imports
    "record", "english", "chinese", "words", "rich", "phrases", "frames", "picture", "play",
    "seek", "match", "panel", "harm", "verdict", "lights", "ways", "address", "board", "story",
    "table", "main",
)  # fmt: skip
STYLES = ("page", "picture", "board", "tables", "narrow", "print")
COMMENTS = re.compile(r"(?s)\s*(?:/\*.*?\*/|// [^\n]*)")
RECORD = re.compile(r'(<script type="application/octet-stream" id="record">)([^<]*)')


def rows() -> dict[str, Row]:
    """Return every strategy and restore case, keyed by its name in the page's URLs."""
    found = {strategy: Row(strategy) for strategy in STRATEGIES}
    for strategy in RESTORE_STRATEGIES:
        for case in RESTORE_CASES:
            found[f"{strategy}.{case}"] = Row(strategy, case)
            found[f"{strategy}.{case}_reconciled"] = Row(strategy, case, True)
    return found


def record_page_data(archive: Document, tell: Callable[[str], object]) -> Document:
    """Record the data that the page replays, and check it against the saved results."""
    named, games, cells = rows(), {}, {}
    found = explore_in_parallel([*named.values()], tell, "experiment.web.recording")
    for name, row in named.items():
        verdicts, _, games[name] = found[row]
        strategy, _, case = name.partition(".")
        table = archive["restores"][strategy][case] if case else archive["guarantees"][strategy]
        if table != verdicts:
            raise ExperimentError(
                f"cannot build the page: the verdicts for {name} differ from results.json"
                " (if the change is intended, run python3 -m tools.regenerate)"
            )
        cells[name] = {
            guarantee: {key: cell[key] for key in ("verdict", "schedules", "broken")}
            for guarantee, cell in verdicts.items()
        }
    return {"story": record_walkthrough(archive["scenarios"]), "cells": cells, "games": games}


def bundle_sources() -> str:
    """Return the HTML with all styles and scripts inlined, without comments or imports."""
    page = (HERE / "page.html").read_text(encoding="utf-8")
    sources = [(HERE / f"{name}.js").read_text(encoding="utf-8") for name in MODULES]
    script = "\n".join(re.sub(r"(?m)^import [^;]*;\n|^export ", "", one) for one in sources)
    style = "\n".join((HERE / f"{name}.css").read_text(encoding="utf-8") for name in STYLES)
    for name, source in {"page.css": style, "page.js": script}.items():
        page = page.replace(f"/* {name} */", COMMENTS.sub("", source))
    return page


def build_page(archive: Document, tell: Callable[[str], object]) -> str:
    """Return the complete page, passing progress messages to `tell`."""
    record = packed(record_page_data(archive, tell))
    return RECORD.sub(lambda found: found[1] + record, bundle_sources())


def packed(record: Document) -> str:
    """Encode a recording as JSON, compressed with zlib, in Base64."""
    text = json.dumps(record, separators=(",", ":"))
    return base64.b64encode(zlib.compress(text.encode(), 9)).decode()


def unpacked(page: str) -> str:
    """Decompress a page's recording for comparison, since zlib builds differ in their output."""
    return RECORD.sub(
        lambda found: found[1] + zlib.decompress(base64.b64decode(found[2])).decode(), page
    )
