"""Measure the CPU time that Chromium's main thread takes to load the interactive page.

    python3 benchmarks/bench_page.py

The script needs Playwright, and Chromium on PATH or in $CHROMIUM.
"""

import os
import shutil
import statistics
from pathlib import Path
from typing import Final

from playwright.sync_api import Browser, sync_playwright  # type: ignore[import-not-found]

PAGE: Final = Path(__file__).resolve().parent.parent / "docs" / "schedules.html"
ROUNDS: Final = 15


def measure_load(browser: Browser) -> float:
    """Return the seconds that a reload takes. The first load also starts the renderer."""
    with browser.new_context(offline=True, reduced_motion="reduce") as context:
        page = context.new_page()
        page.goto(PAGE.as_uri())
        page.locator("main").wait_for()
        session = context.new_cdp_session(page)
        session.send("Performance.enable", {"timeDomain": "threadTicks"})
        page.reload()
        page.locator("main").wait_for()
        metrics = session.send("Performance.getMetrics")["metrics"]
        return next(float(each["value"]) for each in metrics if each["name"] == "TaskDuration")


def main() -> None:
    """Print the median and the range of the rounds."""
    chromium = os.environ.get("CHROMIUM") or shutil.which("chromium")
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=chromium)
        seconds = [measure_load(browser) for _ in range(ROUNDS)]
    print(f"load: {statistics.median(seconds):.2f} s ({min(seconds):.2f} to {max(seconds):.2f})")


if __name__ == "__main__":
    main()
