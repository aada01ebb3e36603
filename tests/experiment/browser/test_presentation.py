"""Test the page's languages, layout, printing, escaping and accessibility."""

import json
import os
import re
import tempfile
import unittest
from pathlib import Path

from experiment.web.build import RECORD, pack_recording, unpack_recording
from tests.experiment.browser.base import (
    PAGE,
    PHONE,
    BrowserTestCase,
    fragment_param,
    play,
    press,
    text,
)

# Click each button in turn, and collect the text that overflows its box after each click.
FIND_CLIPPED_TEXT = """([boxes, buttons]) => {
    const isClipped = (node) => {
        const outer = node.getBoundingClientRect();
        const text = document.createRange();
        text.selectNodeContents(node);
        const inner = text.getBoundingClientRect();
        return inner.top < outer.top - 1 || inner.bottom > outer.bottom + 1 ||
            inner.left < outer.left - 1 || inner.right > outer.right + 1;
    };
    const clipped = () => [...document.querySelectorAll(boxes)]
        .filter((node) => node.offsetParent && isClipped(node)).map((node) => node.innerText);
    return [...document.querySelectorAll(buttons)]
        .flatMap((button) => { button.click(); return clipped(); });
}"""
TEXT_BOXES = ".box, .bar, .head, .indicator, .move:not(.empty), .strategy, th"
TABLE_CELLS = "#promises tbody button"  # each plays a complete demo
SCENARIO_CONTROLS = "#scenarios input, #fence, #scenarios input"
# Return the page's visible text, without code samples and the language buttons.
GET_PROSE = """() => {
    const copy = document.body.cloneNode(true);
    copy.querySelectorAll("code, script, noscript, .languages").forEach((node) => node.remove());
    document.body.append(copy);
    const text = copy.innerText;
    copy.remove();
    return text;
}"""


class LanguageTest(BrowserTestCase):
    def test_chinese_page_has_no_untranslated_text(self) -> None:
        page = self.open()
        press(page, "中文")
        self.assertEqual(page.evaluate("document.documentElement.lang"), "zh")
        self.assertIn("报告", page.title())
        for moves in ("", "AttBA"):
            play(page, moves)
            page.locator("#fence").click()
            latin = re.findall(r"[A-Za-z]{2,}", page.evaluate(GET_PROSE).replace("epoch", ""))
            self.assertEqual(latin, [])

    def test_language_choice_survives_reload_and_navigation(self) -> None:
        page = self.open("#way=fenced&moves=AttB", locale="en-US")
        button = page.get_by_role("button", name="Chinese")
        self.assertEqual(button.inner_text(), "中文 (Chinese)")
        button.click()
        self.assertEqual(
            (fragment_param(page, "lang"), fragment_param(page, "moves")), ("zh", "AttB")
        )
        page.reload()
        page.locator("main").wait_for()
        self.assertIn("报告", page.title())
        self.assertEqual(button.inner_text(), "中文 (Chinese)")
        play(page, "B")
        page.locator("#next").click()
        self.assertEqual(fragment_param(page, "lang"), "zh")
        press(page, "English")
        self.assertIn("report", page.title())

    def test_url_and_link_warning_follow_each_language_switch(self) -> None:
        page = self.open("#way=quorum")
        for button, language, warning in (
            ("中文", "zh", "这个链接"),
            ("English", "en", "This link"),
        ):
            press(page, button)
            self.assertIn(warning, text(page, "#status"))
            self.assertEqual(fragment_param(page, "lang"), language)

    def test_load_error_is_translated(self) -> None:
        context = self.browser.new_context(offline=True)
        self.addCleanup(context.close)
        page = context.new_page()
        page.add_init_script("delete window.DecompressionStream")
        page.goto(f"{PAGE.as_uri()}#lang=zh")
        self.assertIn("无法显示", page.get_by_role("alert").inner_text())

    def test_language_defaults_to_browser_locale_unless_url_sets_it(self) -> None:
        self.assertIn("报告", self.open(locale="zh-CN").title())
        self.assertIn("report", self.open("#lang=en", locale="zh-CN").title())


class LayoutTest(BrowserTestCase):
    def test_no_horizontal_scrolling_on_a_phone(self) -> None:
        for scheme in ("light", "dark"):
            fragment = "#way=sealed.both&moves=AAttBlfBp"
            page = self.open(fragment, viewport=PHONE, color_scheme=scheme)
            self.assertEqual(page.evaluate("document.documentElement.scrollWidth"), PHONE["width"])

    def test_no_text_is_clipped(self) -> None:
        for width in (1280, 900, 820, 768, 360):
            for language in ("en", "zh"):
                size = {"width": width, "height": 800}
                page = self.open(viewport=size, locale=language)
                for buttons in (SCENARIO_CONTROLS, TABLE_CELLS):
                    self.assertEqual(
                        page.evaluate(FIND_CLIPPED_TEXT, [TEXT_BOXES, buttons]),
                        [],
                        (width, language),
                    )

    def test_controls_fit_a_wider_font(self) -> None:
        for width in (1280, 900, 360):
            page = self.open(viewport={"width": width, "height": 800})
            page.add_style_tag(content="body * { letter-spacing: 0.08em; }")
            self.assertEqual(
                page.evaluate(
                    FIND_CLIPPED_TEXT, [".strategy, .move:not(.empty), .indicator", TABLE_CELLS]
                ),
                [],
                width,
            )

    def test_reconcile_row_does_not_claim_that_everything_holds_on_a_phone(self) -> None:
        for language, expected in (("en", "same as with no restore"), ("zh", "和没恢复时一样")):
            page = self.open(viewport=PHONE, locale=language)
            self.assertNotIn("✓", text(page, ".reconciled"))
            self.assertIn(expected, text(page, ".reconciled th"))

    def test_strategy_buttons_show_names_on_narrow_screens(self) -> None:
        for width in (820, 600, 360):
            page = self.open(viewport={"width": width, "height": 800})
            labels = page.locator(".strategy").all_inner_texts()
            self.assertEqual(len(labels), 5)
            for number, label in enumerate(labels, 1):
                self.assertRegex(label, rf"^{number}\. \w+ \w+", width)


class PrintTest(BrowserTestCase):
    def test_printout_has_two_pages(self) -> None:
        for size in ("A4", "Letter"):
            for language in ("en", "zh"):
                page = self.open("#way=fenced&moves=AttBA", locale=language)
                sheets = re.findall(rb"/Type /Page\b", page.pdf(format=size))
                self.assertEqual(len(sheets), 2, (size, language))

    def test_printout_has_both_timelines_and_the_tables(self) -> None:
        page = self.open("#wakes=5&night=1")
        page.emulate_media(media="print")
        self.assertEqual(page.locator("#printout .timeline").count(), 2)
        printout = text(page, "#printout")
        for expected in (
            "The scenario without fencing",
            "A’s stale report",  # noqa: RUF001
            "1 < 2: rejected",
            "sink.write",
        ):
            self.assertIn(expected, printout)
        for selector, is_printed in (
            ("#guarantees table", True),
            ("#restores table", True),
            ("#story", False),
            ("#play", False),
        ):
            self.assertEqual(page.locator(selector).is_visible(), is_printed, selector)


class EscapingTest(BrowserTestCase):
    def test_html_in_the_recording_is_shown_as_text(self) -> None:
        markup = "<img src=x onerror=console.log(1)><script>console.log(2)</script>"
        source = unpack_recording(PAGE.read_text(encoding="utf-8"))
        match = RECORD.search(source)
        assert match
        record = json.loads(match[2])
        for frame in record["story"]["11"]["unfenced"]:
            frame["leases"][0]["owner"] = markup
        changed = RECORD.sub(lambda match: match[1] + pack_recording(record), source)
        with tempfile.TemporaryDirectory(prefix="leases-test-") as folder:
            path = Path(folder, "page.html")
            path.write_text(changed, encoding="utf-8")
            page = self.open("#night=2", path=path)
            self.assertIn("<img src=x", page.locator("#story-timeline").inner_text())
            self.assertEqual(page.locator("img").count(), 0)


class AccessibilityTest(BrowserTestCase):
    @unittest.skipUnless(os.environ.get("AXE"), "set $AXE to the path of axe.min.js")
    def test_axe_reports_no_violations(self) -> None:
        for scheme in ("light", "dark"):
            for fragment in ("", "#night=7", "#way=sealed.both&moves=AAttBlfBpA"):
                page = self.open(fragment, color_scheme=scheme)
                page.evaluate(Path(os.environ["AXE"]).read_text(encoding="utf-8"))
                violations = page.evaluate("axe.run().then((results) => results.violations)")
                self.assertEqual(
                    [(violation["id"], violation["nodes"]) for violation in violations], []
                )
