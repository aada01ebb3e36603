"""Base class and helpers for testing the page in a real browser.

The tests need Playwright, and Chromium on PATH or in $CHROMIUM:

    python3 -m unittest discover -s tests/experiment/browser -t .

The page is opened offline from a file. Any console message or network request fails the test.
"""

import json
import os
import re
import shutil
import unittest
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from playwright.sync_api import Browser, Page, sync_playwright

ROOT = Path(__file__).resolve().parents[3]
PAGE = ROOT / "docs" / "schedules.html"
RESULTS = json.loads((ROOT / "results.json").read_text(encoding="utf-8"))
TIMEOUT_MS = 15_000
CHROMIUM = os.environ.get("CHROMIUM") or shutil.which("chromium") or shutil.which("google-chrome")
# The random walks change the URL thousands of times, which Chromium would otherwise throttle.
NO_NAVIGATION_THROTTLING = "--disable-ipc-flooding-protection"
PHONE = {"width": 360, "height": 740}


class BrowserTestCase(unittest.TestCase):
    """Launch one browser for all tests in a class."""

    browser: Browser

    @classmethod
    def setUpClass(cls) -> None:
        playwright = sync_playwright().start()
        cls.addClassCleanup(playwright.stop)
        cls.browser = playwright.chromium.launch(
            executable_path=CHROMIUM, args=[NO_NAVIGATION_THROTTLING]
        )
        cls.addClassCleanup(cls.browser.close)

    def open(self, fragment: str = "", path: Path = PAGE, **options: Any) -> Page:
        """Open the page in a new browser context, by default without animations."""
        options = {"viewport": {"width": 1280, "height": 900}, "reduced_motion": "reduce"} | options
        context = self.browser.new_context(offline=True, **options)
        self.addCleanup(context.close)
        page = context.new_page()
        page.set_default_timeout(TIMEOUT_MS)
        problems: list[str] = []
        page.on("console", lambda message: problems.append(message.text))
        page.on("pageerror", lambda error: problems.append(str(error)))
        page.on("request", lambda request: self.check_request(request.url, problems))
        self.addCleanup(self.assertEqual, problems, [])
        page.goto(f"{path.as_uri()}{fragment}")
        page.locator("main").wait_for()
        return page

    def check_request(self, url: str, problems: list[str]) -> None:
        if not url.startswith(("file:", "data:")):
            problems.append(f"unexpected request for {url}")


def press(page: Page, *names: str) -> None:
    """Click buttons by their accessible names."""
    for name in names:
        page.get_by_role("button", name=name).click()


def play(page: Page, moves: str) -> None:
    """Click the buttons for moves given in URL notation, such as "AttBA"."""
    for move in re.findall(r"[A-Za-z][cr]?", moves):
        page.locator(f'[data-move="{move}"]').click()


def text(page: Page, selector: str) -> str:
    """Return an element's visible text with whitespace collapsed."""
    return " ".join(page.locator(selector).inner_text().split())


def guarantee_holds(page: Page, guarantee: str) -> bool:
    """Return whether a guarantee's indicator shows no violation."""
    classes = page.locator(f".indicator.{guarantee}").get_attribute("class") or ""
    return "violated" not in classes.split()


def fragment_param(page: Page, key: str) -> str:
    """Return a parameter of the current URL fragment."""
    return str(page.evaluate(f"new URLSearchParams(location.hash.slice(1)).get('{key}')"))


def page_offsets(page: Page, selector: str) -> list[float]:
    """Return each matching element's distance from the top of the page, or -1 if it is hidden."""
    scroll_y = page.evaluate("() => window.scrollY")
    boxes = (element.bounding_box() for element in page.locator(selector).all())
    return [box["y"] + scroll_y if box else -1 for box in boxes]


def all_in_viewport(page: Page, selectors: Iterable[str]) -> bool:
    """Return whether all the elements fit vertically within the viewport."""
    height = page.evaluate("() => window.innerHeight")
    boxes = [page.locator(selector).bounding_box() for selector in selectors]
    return all(box and box["y"] >= 0 and box["y"] + box["height"] <= height for box in boxes)
