"""Regenerate the recorded results and what depends on them: python3 -m tools.regenerate

This writes results.json, the interactive demo, the picture and the tables in the documentation.
"""

from __future__ import annotations

import json
import subprocess
import sys

import run_experiment
from experiment.report.markdown import put
from experiment.report.terminal import overview, show_story, show_table, show_tables
from experiment.web.build import make, unpacked
from experiment.web.diagram import picture
from tests.experiment.test_printed_output import printed
from tests.project.test_architecture import drawn
from tests.support.core import HERE

RESULTS = HERE / "results.json"


def blocks() -> dict[str, dict[str, str]]:
    """Make what stands between marks in the documents, by file and name, from what is here."""
    document = json.loads(RESULTS.read_text(encoding="utf-8"))
    return {
        "docs/concepts/leases-and-fencing.md": {
            "story": block(printed(show_story, document["scenarios"])),
        },
        "docs/concepts/model-checker.md": {
            "tables": block(printed(show_tables, document)),
        },
        "experiment/README.md": {"modules": drawn()},
        "docs/reference/experiment.md": {
            "scenarios": block(printed(show_table, overview(document["scenarios"]))),
        },
    }


def block(told: str) -> str:
    """Make of what is printed a block that stays as it is."""
    return "```text\n" + told.strip("\n") + "\n```"


def main() -> int:
    """Write all of it, and name what has changed."""
    from benchmarks.tables import blocks as measured  # the tests stand without that folder

    before = RESULTS.read_bytes()
    if status := run_experiment.main(["--output", str(RESULTS), "--quiet"]):
        return status
    changed = ["results.json"] * (RESULTS.read_bytes() != before)
    archive = json.loads(RESULTS.read_text(encoding="utf-8"))
    for name, new in (
        ("schedules.html", make(archive, str)),
        ("stale-write.svg", picture(archive)),
    ):
        page = HERE / "docs" / name
        if unpacked(page.read_text(encoding="utf-8")) != unpacked(new):
            page.write_text(new, encoding="utf-8")
            changed.append(f"docs/{name}")
    figures = json.loads((HERE / "benchmarks" / "measured.json").read_text(encoding="utf-8"))
    changed += put(blocks() | measured(figures))
    print(*changed or ["no changes"], sep="\n")
    return subprocess.run([sys.executable, HERE / "field" / "table.py"]).returncode


if __name__ == "__main__":
    sys.exit(main())
