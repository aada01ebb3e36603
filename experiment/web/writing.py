"""Implement `run_experiment.py --page FILE`."""

from collections.abc import Callable
from pathlib import Path

from experiment.web.build import build_page
from experiment.web.diagram import draw_diagram
from run_experiment import load_results, write_atomically

RESULTS = Path(__file__).resolve().parents[2] / "results.json"


def write_page(path: Path, on_progress: Callable[[str], object]) -> None:
    """Write the interactive page to `path`, or the diagram if `path` ends in `.svg`."""
    write_atomically("", path)
    results = load_results(RESULTS).results
    text = draw_diagram(results) if path.suffix == ".svg" else build_page(results, on_progress)
    on_progress("")
    write_atomically(text, path)
    print(f"wrote {path}, {len(text.encode()):,} bytes (self-contained, works offline)")
    print(f"open {path.resolve().as_uri()} in a browser")
