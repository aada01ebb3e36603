"""Regenerate the recorded results and the files that depend on them.

    python3 -m tools.regenerate

This writes results.json, the interactive demo, the picture and the tables in the documentation.
"""

import io
import json
import sys
from collections.abc import Callable
from contextlib import redirect_stdout

import run_experiment
from benchmarks.survey import report
from experiment.report.markdown import code_block, update_blocks
from experiment.report.terminal import show_tables
from experiment.web.build import build_page, unpack_recording
from experiment.web.diagram import draw_diagram
from run_experiment import show_scenario, show_table, summary_table
from tools.import_graph import PROJECT_ROOT, import_diagram

RESULTS = PROJECT_ROOT / "results.json"


def experiment_blocks() -> dict[str, dict[str, str]]:
    """Return the experiment's generated Markdown blocks, by page and then by marker name."""
    results = json.loads(RESULTS.read_text(encoding="utf-8"))
    scenarios = results["scenarios"]
    traces = [printed(show_scenario, name, scenarios[name]) for name in ("unfenced", "fenced")]
    return {
        "docs/concepts/leases-and-fencing.md": {
            "story": code_block("".join(traces)),
        },
        "experiment/README.md": {"modules": import_diagram("experiment")},
        "docs/reference/experiment.md": {
            "scenarios": code_block(printed(show_table, summary_table(scenarios))),
            "tables": code_block(printed(show_tables, results)),
        },
    }


def survey_blocks() -> dict[str, dict[str, str]]:
    """Return the survey's generated Markdown blocks, in the same form."""
    return report.blocks(report.read_record())


def printed(show: Callable[..., object], *arguments: object) -> str:
    """Return what a function prints."""
    with redirect_stdout(io.StringIO()) as output:
        show(*arguments)
    return output.getvalue()


def main() -> int:
    """Regenerate all files, print what changed, and return the exit status."""
    # The tests import this module, and must not depend on benchmarks/.
    from benchmarks.tables import blocks as benchmark_blocks

    before = RESULTS.read_bytes()
    if status := run_experiment.main(["--output", str(RESULTS), "--quiet"]):
        return status
    changed = []
    if RESULTS.read_bytes() != before:
        changed.append("results.json")
    results = json.loads(RESULTS.read_text(encoding="utf-8"))
    for name, content in (
        ("schedules.html", build_page(results, str)),
        ("stale-write.svg", draw_diagram(results)),
    ):
        page = PROJECT_ROOT / "docs" / name
        if unpack_recording(page.read_text(encoding="utf-8")) != unpack_recording(content):
            page.write_text(content, encoding="utf-8")
            changed.append(f"docs/{name}")
    measurements = json.loads(
        (PROJECT_ROOT / "benchmarks" / "measured.json").read_text(encoding="utf-8")
    )
    changed += update_blocks(experiment_blocks() | benchmark_blocks(measurements))
    changed += update_blocks(survey_blocks())
    print("\n".join(changed) if changed else "no changes")
    return 0


if __name__ == "__main__":
    sys.exit(main())
