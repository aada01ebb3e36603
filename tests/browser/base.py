"""Base class and helpers for testing the page in a real browser.

    python3 -m unittest discover -s tests/browser -t .    needs Playwright, and a Chromium that is
                                                          found on PATH or named in $CHROMIUM

The page is opened offline from a file. Any console message or network request fails the test.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import unittest
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from playwright.sync_api import Browser, Page, sync_playwright

HERE = Path(__file__).resolve().parents[2]
PAGE = HERE / "docs" / "schedules.html"
RESULTS = json.loads((HERE / "results.json").read_text(encoding="utf-8"))
PATIENCE = 15_000  # milliseconds that anything is waited for
CHROMIUM = os.environ.get("CHROMIUM") or shutil.which("chromium") or shutil.which("google-chrome")
UNLIMITED = "--disable-ipc-flooding-protection"  # walks change the address thousands of times
PHONE = {"width": 360, "height": 740}


class PageTest(unittest.TestCase):
    """A test of the page in a browser window of its own."""

    browser: Browser

    @classmethod
    def setUpClass(cls) -> None:
        playwright = sync_playwright().start()
        cls.addClassCleanup(playwright.stop)
        cls.browser = playwright.chromium.launch(executable_path=CHROMIUM, args=[UNLIMITED])
        cls.addClassCleanup(cls.browser.close)

    def open(self, address: str = "", page: Path = PAGE, **options: Any) -> Page:
        """Open the page in a window of its own, in which nothing moves by itself."""
        options = {"viewport": {"width": 1280, "height": 900}, "reduced_motion": "reduce"} | options
        context = self.browser.new_context(offline=True, **options)
        self.addCleanup(context.close)
        opened = context.new_page()
        opened.set_default_timeout(PATIENCE)
        said: list[str] = []
        opened.on("console", lambda message: said.append(message.text))
        opened.on("pageerror", lambda error: said.append(str(error)))
        opened.on("request", lambda request: self.check_request(request.url, said))
        self.addCleanup(self.assertEqual, said, [])
        opened.goto(f"{page.as_uri()}{address}")
        opened.locator("main").wait_for()
        return opened

    def check_request(self, url: str, said: list[str]) -> None:
        if not url.startswith(("file:", "data:")):
            said.append(f"unexpected request for {url}")


def press(page: Page, *names: str) -> None:
    """Press buttons by what stands on them."""
    for name in names:
        page.get_by_role("button", name=name).click()


def play(page: Page, moves: str) -> None:
    """Make moves, written as in addresses."""
    for move in re.findall(r"[A-Za-z][cr]?", moves):
        page.locator(f'[data-move="{move}"]').click()


def text(page: Page, name: str) -> str:
    """Give what an element says, as it is seen."""
    return " ".join(page.locator(name).inner_text().split())


def is_lit(page: Page, promise: str) -> bool:
    """Tell whether a promise's light is still on."""
    return (
        "violated"
        not in (page.locator(f".indicator.{promise}").get_attribute("class") or "").split()
    )


def named(page: Page, key: str) -> str:
    """Give what the page's address says of something."""
    return str(page.evaluate(f"new URLSearchParams(location.hash.slice(1)).get('{key}')"))


def places(page: Page, names: str) -> list[float]:
    """Give each element's distance from the page's top, and none if it is not there."""
    scrolled = page.evaluate("() => window.scrollY")
    boxes = (one.bounding_box() for one in page.locator(names).all())
    return [box["y"] + scrolled if box else -1 for box in boxes]


def are_in_sight(page: Page, names: Iterable[str]) -> bool:
    """Tell whether elements are wholly on the screen, as it is scrolled now."""
    height = page.evaluate("() => window.innerHeight")
    boxes = [page.locator(name).bounding_box() for name in names]
    return all(box and box["y"] >= 0 and box["y"] + box["height"] <= height for box in boxes)
