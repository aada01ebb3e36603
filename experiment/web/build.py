"""Bundle the page's HTML, CSS, JavaScript and recorded results into one file."""

from __future__ import annotations

import base64
import json
import re
import zlib
from collections.abc import Callable
from pathlib import Path

from experiment.checker.tables import side_by_side
from experiment.checker.world import CASES, RESTORED, Row
from experiment.web.story import nights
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
    for strategy in RESTORED:
        for case in CASES:
            found[f"{strategy}.{case}"] = Row(strategy, case)
            found[f"{strategy}.{case}_reconciled"] = Row(strategy, case, True)
    return found


def recorded(archive: Document, tell: Callable[[str], object]) -> Document:
    """Record the data that the page replays, and check it against the saved results."""
    named, games, cells = rows(), {}, {}
    found = side_by_side([*named.values()], tell, "experiment.web.recording")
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
    return {"story": nights(archive["scenarios"]), "cells": cells, "games": games}


def joined() -> str:
    """Return the HTML with all styles and scripts inlined, without comments or imports."""
    page = (HERE / "page.html").read_text(encoding="utf-8")
    sources = [(HERE / f"{name}.js").read_text(encoding="utf-8") for name in MODULES]
    script = "\n".join(re.sub(r"(?m)^import [^;]*;\n|^export ", "", one) for one in sources)
    style = "\n".join((HERE / f"{name}.css").read_text(encoding="utf-8") for name in STYLES)
    for name, source in {"page.css": style, "page.js": script}.items():
        page = page.replace(f"/* {name} */", COMMENTS.sub("", source))
    return page


def make(archive: Document, tell: Callable[[str], object]) -> str:
    """Return the complete page, passing progress messages to `tell`."""
    record = packed(recorded(archive, tell))
    return RECORD.sub(lambda found: found[1] + record, joined())


def packed(record: Document) -> str:
    """Encode a recording as JSON, compressed with zlib, in Base64."""
    text = json.dumps(record, separators=(",", ":"))
    return base64.b64encode(zlib.compress(text.encode(), 9)).decode()


def unpacked(page: str) -> str:
    """Decompress a page's recording for comparison, since zlib builds differ in their output."""
    return RECORD.sub(
        lambda found: found[1] + zlib.decompress(base64.b64decode(found[2])).decode(), page
    )
