"""Test the page's languages, layout, printing, escaping and accessibility."""

from __future__ import annotations

import json
import os
import re
import tempfile
import unittest
from pathlib import Path

from experiment.web.build import RECORD, packed, unpacked
from tests.browser.base import PAGE, PHONE, PageTest, named, play, press, text

CUT = """([boxes, buttons]) => {
    const isCut = (one) => {
        const [outer, text] = [one.getBoundingClientRect(), document.createRange()];
        text.selectNodeContents(one);
        const inner = text.getBoundingClientRect();
        return inner.top < outer.top - 1 || inner.bottom > outer.bottom + 1 ||
            inner.left < outer.left - 1 || inner.right > outer.right + 1;
    };
    const found = () => [...document.querySelectorAll(boxes)]
        .filter((one) => one.offsetParent && isCut(one)).map((one) => one.innerText);
    return [...document.querySelectorAll(buttons)]
        .flatMap((button) => { button.click(); return found(); });
}"""  # after each of these buttons
BOXES = ".box, .bar, .head, .indicator, .move:not(.empty), .strategy, th"
CELLS = "#promises tbody button"  # each shows a whole game
NIGHTS = "#scenarios input, #fence, #scenarios input"  # how each ends
SAID = """() => {
    const copy = document.body.cloneNode(true);
    copy.querySelectorAll("code, script, noscript, .languages").forEach((one) => one.remove());
    document.body.append(copy);
    const text = copy.innerText;
    copy.remove();
    return text;
}"""  # in words, not in code


class LanguageTest(PageTest):
    def test_chinese_is_whole(self) -> None:
        page = self.open()
        press(page, "中文")
        self.assertEqual(page.evaluate("document.documentElement.lang"), "zh")
        self.assertIn("报告", page.title())
        for moves in ("", "AttBA"):
            play(page, moves)
            page.locator("#fence").click()
            latin = re.findall(r"[A-Za-z]{2,}", page.evaluate(SAID).replace("epoch", ""))
            self.assertEqual(latin, [])

    def test_the_language_stays(self) -> None:
        page = self.open("#way=fenced&moves=AttB", locale="en-US")
        button = page.get_by_role("button", name="Chinese")
        self.assertEqual(button.inner_text(), "中文 (Chinese)")
        button.click()
        self.assertEqual((named(page, "lang"), named(page, "moves")), ("zh", "AttB"))
        page.reload()
        page.locator("main").wait_for()
        self.assertIn("报告", page.title())
        self.assertEqual(button.inner_text(), "中文 (Chinese)")
        play(page, "B")
        page.locator("#next").click()
        self.assertEqual(named(page, "lang"), "zh")
        press(page, "English")
        self.assertIn("report", page.title())

    def test_the_browsers_language_comes_first(self) -> None:
        self.assertIn("报告", self.open(locale="zh-CN").title())
        self.assertIn("report", self.open("#lang=en", locale="zh-CN").title())


class ScreenTest(PageTest):
    def test_a_phone_is_wide_enough(self) -> None:
        for scheme in ("light", "dark"):
            address = "#way=sealed.both&moves=AAttBlfBp"
            page = self.open(address, viewport=PHONE, color_scheme=scheme)
            self.assertEqual(page.evaluate("document.documentElement.scrollWidth"), PHONE["width"])

    def test_no_text_is_cut(self) -> None:
        for width in (1280, 900, 820, 768, 360):
            for language in ("en", "zh"):
                size = {"width": width, "height": 800}
                page = self.open(viewport=size, locale=language)
                for boxes in (NIGHTS, CELLS):
                    self.assertEqual(page.evaluate(CUT, [BOXES, boxes]), [], (width, language))

    def test_a_wide_font_has_room(self) -> None:
        for width in (1280, 900, 360):
            page = self.open(viewport={"width": width, "height": 800})
            page.add_style_tag(content="body * { letter-spacing: 0.08em; }")
            self.assertEqual(
                page.evaluate(CUT, [".strategy, .move:not(.empty), .indicator", CELLS]), [], width
            )

    def test_each_way_has_a_name_to_read(self) -> None:
        for width in (820, 600, 360):
            page = self.open(viewport={"width": width, "height": 800})
            said = page.locator(".strategy").all_inner_texts()
            self.assertEqual(len(said), 5)
            for number, name in enumerate(said, 1):
                self.assertRegex(name, rf"^{number}\. \w+ \w+", width)

    def test_it_is_ready_within_a_second(self) -> None:
        """It is the processor's time: the machine may be busy with something else."""
        page = self.open()
        asked = page.context.new_cdp_session(page)
        asked.send("Performance.enable", {"timeDomain": "threadTicks"})
        page.reload()
        page.locator("main").wait_for()
        found = {
            one["name"]: one["value"] for one in asked.send("Performance.getMetrics")["metrics"]
        }
        self.assertGreater(found["TaskDuration"], 0)
        self.assertLess(found["TaskDuration"], 0.5)


class PaperTest(PageTest):
    def test_it_prints_on_two_pages(self) -> None:
        for size in ("A4", "Letter"):
            for language in ("en", "zh"):
                page = self.open("#way=fenced&moves=AttBA", locale=language)
                sheets = re.findall(rb"/Type /Page\b", page.pdf(format=size))
                self.assertEqual(len(sheets), 2, (size, language))

    def test_it_prints_both_nights_and_the_tables(self) -> None:
        page = self.open("#wakes=5&night=1")
        page.emulate_media(media="print")
        self.assertEqual(page.locator("#printout .timeline").count(), 2)
        paper = text(page, "#printout")
        for told in (
            "The scenario without fencing",
            "A’s stale report",  # noqa: RUF001
            "1 < 2: rejected",
            "sink.write",
        ):
            self.assertIn(told, paper)
        for name, is_printed in (
            ("#guarantees table", True), ("#restores table", True), ("#story", False),
            ("#play", False),
        ):  # fmt: skip
            self.assertEqual(page.locator(name).is_visible(), is_printed, name)


class SafetyTest(PageTest):
    def test_text_of_the_record_stays_text(self) -> None:
        evil = "<img src=x onerror=console.log(1)><script>console.log(2)</script>"
        source = unpacked(PAGE.read_text(encoding="utf-8"))
        found = RECORD.search(source)
        assert found
        record = json.loads(found[2])
        for frame in record["story"]["11"]["unfenced"]:
            frame["leases"][0]["owner"] = evil
        changed = RECORD.sub(lambda found: found[1] + packed(record), source)
        with tempfile.TemporaryDirectory(prefix="leases-test-") as folder:
            path = Path(folder, "page.html")
            path.write_text(changed, encoding="utf-8")
            page = self.open("#night=2", page=path)
            self.assertIn("<img src=x", page.locator("#story-timeline").inner_text())
            self.assertEqual(page.locator("img").count(), 0)

    @unittest.skipUnless(os.environ.get("AXE"), "set $AXE to the path of axe.min.js")
    def test_axe_finds_nothing(self) -> None:
        for scheme in ("light", "dark"):
            for address in ("", "#night=7", "#way=sealed.both&moves=AAttBlfBpA"):
                page = self.open(address, color_scheme=scheme)
                page.evaluate(Path(os.environ["AXE"]).read_text(encoding="utf-8"))
                found = page.evaluate("axe.run().then((told) => told.violations)")
                self.assertEqual([(one["id"], one["nodes"]) for one in found], [])
