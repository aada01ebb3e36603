"""Test the step-by-step walkthrough, including the choice of when worker A resumes."""
# ruff: noqa: RUF001 - the page uses typographic apostrophes

from tests.experiment.browser.base import (
    PHONE,
    BrowserTestCase,
    all_in_viewport,
    fragment_param,
    page_offsets,
    press,
    text,
)

RESUME_TIMES = ("12:05", "12:10", "12:11")
# Return the text of the timeline boxes that the sticky buttons overlap.
FIND_COVERED_BOXES = """() => [...document.querySelectorAll("#story-timeline .box")]
    .filter((box) => {
        const { x, bottom } = box.getBoundingClientRect();
        return !box.contains(document.elementFromPoint(x + 9, bottom - 3));
    }).map((box) => box.innerText)"""


class WalkthroughTest(BrowserTestCase):
    def test_first_screen_shows_the_scenario_overview(self) -> None:
        for size in ({"width": 1280, "height": 800}, PHONE):
            page = self.open(viewport=size)
            self.assertIn("A’s stale report", text(page, "#story-timeline"))
            self.assertEqual(page.locator("#story-timeline .violation").count(), 2)
            self.assertTrue(all_in_viewport(page, ["h1", "#next", "#story-timeline"]), size)
            self.assertEqual(page.locator("#story-timeline .new").count(), 0)  # no animation
            self.assertEqual(page.evaluate(FIND_COVERED_BOXES), [], size)
            press(page, "Next")
            self.assertEqual(page.locator("#story-timeline .box").count(), 1)
            self.assertFalse(page.locator("#overview").is_visible())

    def test_last_step_states_the_outcome_without_and_with_fencing(self) -> None:
        page = self.open()
        press(page, *["Next"] * 7)
        self.assertIn("Neither write failed", text(page, "#story-caption"))
        self.assertEqual(page.locator("#story-timeline .violation").count(), 2)
        page.get_by_role("switch", name="Fence").click()
        press(page, *["Next"] * 7)
        self.assertIn("B’s report is preserved", text(page, "#story-caption"))
        self.assertEqual(page.locator("#story-timeline .violation").count(), 0)
        self.assertIn("sink.write", text(page, "#takeaway"))
        press(page, "Back")
        self.assertIn("the write is rejected", text(page, "#story-caption"))

    def test_turning_on_the_fence_skips_no_unseen_step(self) -> None:
        page = self.open("#night=7")
        fence = page.get_by_role("switch", name="Fence")
        fence.check()
        self.assertIn("its epoch (fencing token)", text(page, "#story-caption"))
        self.assertIn("1 < 2: rejected", text(page, "#story-timeline"))
        press(page, "Next", "Next")
        fence.uncheck()
        self.assertEqual(text(page, "#story-progress"), "2 / 7")
        press(page, "Next", "Next")
        fence.check()
        self.assertEqual(text(page, "#story-progress"), "2 / 7")

    def test_writes_show_the_epoch_comparison(self) -> None:
        page = self.open("#night=6&fence=on")
        self.assertIn("1 < 2: rejected", text(page, "#story-timeline .box.new"))
        self.assertIn("1 < 2: rejected", page.locator("#story-list li").last.inner_text())
        press(page, *["Back"] * 6)
        self.assertIn("1 < 2: rejected", text(page, "#story-timeline"))
        page = self.open("#night=6&fence=on&wakes=10")
        self.assertIn("2 > 1: accepted", text(page, "#story-timeline .box.new"))

    def test_report_is_lost_only_after_the_longest_pause_without_fencing(self) -> None:
        page = self.open("#night=7&fence=on")
        page.get_by_role("switch", name="Fence").uncheck()
        lost = []
        for _ in range(2):
            for time in RESUME_TIMES:
                page.get_by_role("radio", name=time).check(force=True)
                lost.append(page.locator("#story-timeline .violation").count() > 0)
                self.assertEqual("No data is lost" in text(page, "#story-caption"), time != "12:11")
                self.assertEqual(page.locator("#next").get_attribute("aria-disabled"), "true")
            page.get_by_role("switch", name="Fence").click()
        self.assertEqual(lost, [False, False, True, False, False, False])

    def test_every_step_has_a_distinct_caption(self) -> None:
        for minute, steps in ((5, 5), (10, 7), (11, 7)):
            for fence in ("on", "off"):
                page = self.open(f"#wakes={minute}&fence={fence}")
                captions = {text(page, "#story-caption")}
                for step in range(1, steps + 1):
                    press(page, "Next")
                    self.assertEqual(text(page, "#story-progress"), f"{step} / {steps}")
                    captions.add(text(page, "#story-caption"))
                self.assertEqual(len(captions), steps + 1, (minute, fence))

    def test_arrow_keys_change_the_step(self) -> None:
        page = self.open()
        for key, step in (("Right", 1), ("Right", 2), ("Left", 1), ("Left", 0), ("Left", 0)):
            page.keyboard.press(f"Arrow{key}")
            self.assertEqual(text(page, "#story-progress"), f"{step} / 7")

    def test_switching_to_a_shorter_scenario_clamps_the_step(self) -> None:
        page = self.open("#night=6")
        page.get_by_role("radio", name="12:05").check(force=True)
        page.evaluate("document.activeElement.blur()")
        for _ in range(2):
            self.assertEqual(text(page, "#story-progress"), "5 / 5")
            page.keyboard.press("ArrowRight")

    def test_arrow_keys_on_a_radio_button_do_not_change_the_step(self) -> None:
        page = self.open("#night=1")
        page.get_by_role("radio", name="12:11").focus()
        page.keyboard.press("ArrowLeft")
        self.assertEqual(
            (fragment_param(page, "wakes"), fragment_param(page, "night")), ("10", "1")
        )

    def test_next_button_stays_in_place_on_narrow_screens(self) -> None:
        for width, height in ((360, 740), (360, 640), (390, 844), (640, 400), (820, 600)):
            page = self.open(viewport={"width": width, "height": height})
            positions = [page.locator("#next").bounding_box()]
            for _ in range(7):
                press(page, "Next")
                positions.append(page.locator("#next").bounding_box())
            self.assertEqual(
                [position for position in positions if position != positions[0]], [], width
            )
            last_call = page.locator("#story-timeline .new").bounding_box()
            assert last_call and positions[0]
            self.assertLessEqual(last_call["y"] + last_call["height"], positions[0]["y"], width)
            caption = page.locator("#story-caption").bounding_box()
            for header in page.locator("#story-timeline .head").all():
                box = header.bounding_box()
                assert box and caption
                self.assertGreaterEqual(box["y"], caption["y"] + caption["height"] - 1, width)

    def test_layout_does_not_shift_between_steps(self) -> None:
        below = ".frame, #play-name"  # the buttons are sticky on narrow screens
        for width, selector, first in (
            (1280, f"#back, #next, #fence, {below}", 0),
            (360, below, 1),
        ):
            page = self.open("#night=7&fence=on", viewport={"width": width, "height": 740})
            positions = [page_offsets(page, selector)]
            steps = 7 - first
            for button in ["#back"] * steps + ["#fence"] + ["#next"] * steps + ["#fence"]:
                page.locator(button).click()
                positions.append(page_offsets(page, selector))
            self.assertEqual(
                [position for position in positions if position != positions[0]], [], width
            )

    def test_url_restores_the_step_and_scenario(self) -> None:
        page = self.open("#night=6&fence=on")
        self.assertIn("the write is rejected", text(page, "#story-caption"))
        press(page, "Next")
        reopened = self.open(page.evaluate("location.hash"))
        self.assertIn("B’s report is preserved", text(reopened, "#story-caption"))
        page.get_by_role("radio", name="12:05").check(force=True)
        reopened = self.open(page.evaluate("location.hash"))
        self.assertIn("no stale write to reject", text(reopened, "#story-caption"))
        page = self.open("#night=99999&fence=maybe&wakes=toString")
        self.assertTrue(page.get_by_role("radio", name="12:11").is_checked())
        self.open("#night=x")
