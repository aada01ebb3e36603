"""Test the step-by-step walkthrough, including the choice of when worker A resumes."""
# ruff: noqa: RUF001 - the page is set with a typographer's marks

from __future__ import annotations

from tests.browser.base import PHONE, PageTest, are_in_sight, named, places, press, text

WAKES = ("12:05", "12:10", "12:11")
COVERED = """() => [...document.querySelectorAll("#story-timeline .box")].filter((one) => {
    const { x, bottom } = one.getBoundingClientRect();
    return !one.contains(document.elementFromPoint(x + 9, bottom - 3));
}).map((one) => one.innerText)"""  # by the buttons below it


class StoryTest(PageTest):
    def test_the_first_screen_shows_how_the_night_ends(self) -> None:
        for size in ({"width": 1280, "height": 800}, PHONE):
            page = self.open(viewport=size)
            self.assertIn("A’s stale report", text(page, "#story-timeline"))
            self.assertEqual(page.locator("#story-timeline .violation").count(), 2)
            self.assertTrue(are_in_sight(page, ["h1", "#next", "#story-timeline"]), size)
            self.assertEqual(page.locator("#story-timeline .new").count(), 0)  # nothing arrives
            self.assertEqual(page.evaluate(COVERED), [], size)
            press(page, "Next")
            self.assertEqual(page.locator("#story-timeline .box").count(), 1)
            self.assertFalse(page.locator("#overview").is_visible())

    def test_next_leads_to_the_end(self) -> None:
        page = self.open()
        press(page, *["Next"] * 7)
        self.assertIn("Neither write failed", text(page, "#story-caption"))
        self.assertEqual(page.locator("#story-timeline .violation").count(), 2)
        page.get_by_role("switch", name="Fence").click()
        self.assertIn("B’s report is preserved", text(page, "#story-caption"))
        self.assertEqual(page.locator("#story-timeline .violation").count(), 0)
        self.assertIn("sink.write", text(page, "#takeaway"))
        press(page, "Back")
        self.assertIn("the write is rejected", text(page, "#story-caption"))

    def test_it_shows_the_numbers_that_are_compared(self) -> None:
        page = self.open("#night=6&fence=on")
        self.assertIn("1 < 2: rejected", text(page, "#story-timeline .box.new"))
        self.assertIn("1 < 2: rejected", page.locator("#story-list li").last.inner_text())
        press(page, *["Back"] * 6)
        self.assertIn("1 < 2: rejected", text(page, "#story-timeline"))
        page = self.open("#night=6&fence=on&wakes=10")
        self.assertIn("2 > 1: accepted", text(page, "#story-timeline .box.new"))

    def test_only_the_last_awakening_loses_a_report(self) -> None:
        page, lost = self.open("#night=7"), []
        for _ in range(2):
            for time in WAKES:
                page.get_by_role("radio", name=time).check(force=True)
                lost.append(page.locator("#story-timeline .violation").count() > 0)
                self.assertEqual("No data is lost" in text(page, "#story-caption"), time != "12:11")
                self.assertEqual(page.locator("#next").get_attribute("aria-disabled"), "true")
            page.get_by_role("switch", name="Fence").click()
        self.assertEqual(lost, [False, False, True, False, False, False])

    def test_each_night_is_told_to_its_end(self) -> None:
        for wakes, steps in ((5, 5), (10, 7), (11, 7)):
            for fence in ("on", "off"):
                page = self.open(f"#wakes={wakes}&fence={fence}")
                said = {text(page, "#story-caption")}
                for step in range(1, steps + 1):
                    press(page, "Next")
                    self.assertEqual(text(page, "#story-progress"), f"{step} / {steps}")
                    said.add(text(page, "#story-caption"))
                self.assertEqual(len(said), steps + 1, (wakes, fence))

    def test_the_arrow_keys_step(self) -> None:
        page = self.open()
        for key, step in (("Right", 1), ("Right", 2), ("Left", 1), ("Left", 0), ("Left", 0)):
            page.keyboard.press(f"Arrow{key}")
            self.assertEqual(text(page, "#story-progress"), f"{step} / 7")

    def test_a_shorter_night_ends_where_it_ends(self) -> None:
        page = self.open("#night=6")
        page.get_by_role("radio", name="12:05").check(force=True)
        page.evaluate("document.activeElement.blur()")
        for _ in range(2):
            self.assertEqual(text(page, "#story-progress"), "5 / 5")
            page.keyboard.press("ArrowRight")

    def test_a_control_that_uses_the_arrow_keys_keeps_them(self) -> None:
        page = self.open("#night=1")
        page.get_by_role("radio", name="12:11").focus()
        page.keyboard.press("ArrowLeft")
        self.assertEqual((named(page, "wakes"), named(page, "night")), ("10", "1"))

    def test_next_stays_under_the_finger(self) -> None:
        for width, height in ((360, 740), (360, 640), (390, 844), (640, 400), (820, 600)):
            page = self.open(viewport={"width": width, "height": height})
            found = [page.locator("#next").bounding_box()]
            for _ in range(7):
                press(page, "Next")
                found.append(page.locator("#next").bounding_box())
            self.assertEqual([other for other in found if other != found[0]], [], width)
            shown = page.locator("#story-timeline .new").bounding_box()
            assert shown and found[0]
            self.assertLessEqual(shown["y"] + shown["height"], found[0]["y"], width)
            said = page.locator("#story-caption").bounding_box()
            for head in page.locator("#story-timeline .head").all():  # below what is told
                box = head.bounding_box()
                assert box and said
                self.assertGreaterEqual(box["y"], said["y"] + said["height"] - 1, width)

    def test_nothing_moves_while_one_steps(self) -> None:
        below = ".frame, #play-name"  # where it is narrow, the buttons stay on the screen
        for width, names, first in ((1280, f"#back, #next, #fence, {below}", 0), (360, below, 1)):
            page = self.open(f"#night={first}", viewport={"width": width, "height": 740})
            found, steps = [places(page, names)], 7 - first
            for button in ["#next"] * steps + ["#fence"] + ["#back"] * steps:
                page.locator(button).click()
                found.append(places(page, names))
            self.assertEqual([other for other in found if other != found[0]], [], width)

    def test_an_address_leads_to_its_step(self) -> None:
        page = self.open("#night=6&fence=on")
        self.assertIn("the write is rejected", text(page, "#story-caption"))
        press(page, "Next")
        again = self.open(page.evaluate("location.hash"))
        self.assertIn("B’s report is preserved", text(again, "#story-caption"))
        page.get_by_role("radio", name="12:05").check(force=True)
        again = self.open(page.evaluate("location.hash"))
        self.assertIn("no stale write to reject", text(again, "#story-caption"))
        page = self.open("#night=99999&fence=maybe&wakes=toString")
        self.assertTrue(page.get_by_role("radio", name="12:11").is_checked())
        self.open("#night=x")
