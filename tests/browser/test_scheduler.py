"""Test the interactive scheduler and the guarantee tables."""
# ruff: noqa: RUF001 - the page is set with a typographer's marks

from __future__ import annotations

import random

from experiment.web.build import rows
from tests.browser.base import (
    HERE,
    PHONE,
    RESULTS,
    PageTest,
    are_in_sight,
    is_lit,
    named,
    places,
    play,
    press,
    text,
)
from tests.browser.walks import Walk, difference

WALKS = 1000
WALK = (HERE / "tests" / "browser" / "walk.js").read_text(encoding="utf-8").rstrip(";\n")
COVERED = """() => [...document.querySelectorAll("[data-move][aria-disabled=false]")]
    .filter((button) => {
        const box = button.getBoundingClientRect();
        const inside = [[3, 3], [box.width - 3, box.height - 3], [box.width / 2, box.height / 2]];
        const isCut = button.scrollHeight > button.clientHeight + 1;
        return isCut || !inside.every(([x, y]) =>
            document.elementFromPoint(box.x + x, box.y + y) === button);
    }).map((button) => button.innerText)"""


class AimTest(PageTest):
    def test_three_ways_can_be_broken_and_the_fourth_not(self) -> None:
        page = self.open()
        for moves in ("AttBA", "AAttBA", "AttBA"):
            play(page, moves)
            self.assertFalse(is_lit(page, "window"))
            self.assertIn("Goal reached", text(page, "#status"))
            page.locator("#next-strategy").click()
        play(page, "AAttBBA")
        self.assertTrue(is_lit(page, "window"))
        count = f"{RESULTS['guarantees']['sealed']['window']['schedules']:,}"
        self.assertIn(count, text(page, "#status"))
        self.assertIn("goal is impossible", text(page, "#status"))

    def test_the_aim_is_the_players(self) -> None:
        page = self.open()
        self.assertEqual(text(page, "#goal .indicator span"), "Get a stale write accepted")
        self.assertIn("not reached yet", text(page, "#goal"))
        play(page, "AttBA")
        self.assertIn("A writes, 12:02", text(page, "#goal"))

    def test_who_has_the_job_may_not_have_started(self) -> None:
        page = self.open("#way=sealed")
        play(page, "AAttBA")
        self.assertTrue(is_lit(page, "window"))
        self.assertTrue(text(page, "#status").startswith("B holds the lease but has not started"))
        for place in ("#play-timeline .is-leases ~ .bar.is-B", "#play-timeline .head.is-B"):
            self.assertIn("not started", text(page, place))
        play(page, "B")
        self.assertNotIn("not started", text(page, "#play-timeline .head.is-B"))

    def test_being_late_alone_does_no_harm(self) -> None:
        page = self.open("#way=sealed")
        play(page, "AAttA")
        self.assertFalse(is_lit(page, "late"))
        self.assertIn("cannot be prevented", text(page, "#status"))
        self.assertEqual(page.locator("#play-timeline .violation").count(), 0)

    def test_it_says_what_would_have_stopped_a_call(self) -> None:
        for address, told in (
            ("unfenced&moves=AttBA", "Strategy 4 would have prevented this"),
            ("unfenced&moves=AttBBA", "Strategy 3 would have prevented this"),
            ("check_then_write&moves=AAttBA", "A lost the lease between the check and the write"),
            ("fenced&moves=AttBA", "The sink had not seen B’s epoch yet"),
            ("sealed.both&moves=lAfApBB", "reconcile would have prevented this"),
            ("fenced.both&moves=lAfttBpA", "Strategy 4 with reconcile would have prevented this"),
        ):
            self.assertIn(told, text(self.open(f"#way={address}"), "#status"), address)

    def test_lease_check_shows_whether_the_lease_is_valid(self) -> None:
        for moves, result, rejections in (("AA", "valid", 0), ("AttA", "not valid", 1)):
            page = self.open(f"#way=check_then_write&moves={moves}")
            self.assertEqual(text(page, "#play-timeline .box.new"), f"checks its lease {result}")
            self.assertEqual(page.locator("#play-timeline .rejected").count(), rejections)

    def test_it_says_when_it_can_get_worse(self) -> None:
        page = self.open("#way=unfenced&moves=AttBBA")
        self.assertIn("Goal reached in 6 steps", text(page, "#status"))
        self.assertIn("worse if B", text(page, "#status"))
        play(page, "B")
        self.assertFalse(is_lit(page, "split"))
        self.assertIn(
            "B marks job done: the lease table and the sink now disagree",
            text(page, "#status"),
        )
        self.assertNotIn("worse", text(page, "#status"))

    def test_numbers_are_compared_in_sight(self) -> None:
        for address, told, why in (
            ("fenced&moves=AttBBA", "1 < 2: rejected", "A’s epoch is 1, and the sink’s fence is 2"),
            (
                "sealed&moves=AAttBBA",
                "1 < 2: rejected",
                "A’s epoch is 1, and the sink’s fence is 2",
            ),
            ("guarded&moves=AttBA", "1 < 2: rejected", "B has taken over with epoch 2"),
            ("guarded&moves=AttA", "rejected", "A’s lease has expired"),
            ("fenced&moves=AAttBB", "2 > 1: accepted", "no longer reachable"),
        ):
            page = self.open(f"#way={address}")
            self.assertTrue(text(page, "#play-timeline .box.new").endswith(told), address)
            self.assertIn(why, text(page, "#status"), address)

    def test_it_says_what_is_so_and_no_more(self) -> None:
        started = "holds the lease but has not started"
        for address, told, untrue in (
            ("fenced&moves=AttBBA", "1 < 2", "goal is impossible"),
            ("guarded&moves=AttA", "Rejected", "goal is impossible"),
            ("guarded&moves=A", "A holds the lease until 12:02", "no longer reachable"),
            ("sealed&moves=A", "It must seal", "until 12:02"),
            ("sealed&moves=Att", "A’s lease has expired", "It must seal"),
            ("sealed.lease&moves=AttlBBpB", "lease has expired", started),  # the old list is back
            ("unfenced&moves=AttBA", "Goal reached in 5 steps", "interleavings"),
            ("unfenced&moves=AttBBA", "Goal reached in 6 steps", "without a restore"),
            ("unfenced&aim=overwrite&moves=AttBBBA", "overwrote", "now disagree"),
            ("unfenced&moves=AttBBBA", "now disagree", "overwrote"),
            ("fenced.sink&moves=AttBAfBB", "without a restore", "worse"),
            ("sealed.both&moves=lAfApBB&aim=twice", "already issued", "without a restore"),
            ("fenced.both_reconciled&moves=AttBA", "Strategy 4 would", "with reconcile"),
            ("fenced.lease&moves=AA", "A holds the lease until 12:02", "no longer reachable"),
        ):
            verdict = text(self.open(f"#way={address}"), "#status")
            self.assertIn(told, verdict, address)
            self.assertNotIn(untrue, verdict, address)

    def test_a_shown_game_is_summed_up_at_its_end(self) -> None:
        page = self.open()
        page.locator("#guarantees .split button").first.click()
        told = text(page, "#status")
        self.assertIn("interleavings", told)
        self.assertNotIn("Goal reached in", told)
        press(page, "Undo")
        self.assertNotIn("interleavings", text(page, "#status"))

    def test_a_lease_that_has_run_out_is_free(self) -> None:
        for moves, told in (("AtA", "A, until 12:02"), ("AttA", "expired at 12:02")):
            page = self.open(f"#way=unfenced&moves={moves}")
            self.assertIn(told, text(page, "#play-timeline"))
            self.assertEqual("expired at" in text(page, "#play-timeline"), "expired" in told)


class GuessTest(PageTest):
    def test_the_answer_comes_with_the_move(self) -> None:
        page = self.open("#way=fenced&moves=AttBB")
        self.assertEqual(text(page, '[data-move="A"]'), "A writes its report")
        self.assertNotRegex(text(page, "#panel"), "accepted|rejected|recorded|granted|epoch")
        play(page, "A")
        self.assertIn("rejected", text(page, "#play-timeline .box.new"))

    def test_the_other_lights_come_when_somebody_has_won_or_asks(self) -> None:
        for act, wanted in ((play, "AttBA"), (press, "Show all guarantees")):
            page = self.open()
            self.assertEqual(page.locator(".indicator:visible").count(), 1)
            act(page, wanted)
            self.assertEqual(page.locator(".indicator:visible").count(), 6)
            press(page, "2. Check then write")
            self.assertEqual(page.locator(".indicator:visible").count(), 6)

    def test_hints_lead_to_the_aim(self) -> None:
        for way in ("unfenced", "check_then_write", "fenced"):
            page = self.open(f"#way={way}")
            while is_lit(page, "window"):
                press(page, "Hint", "Hint")
                page.locator(".hinted").click()
        for address in ("unfenced&moves=AAA", "check_then_write&moves=AttBB"):
            page = self.open(f"#way={address}")  # it says so without a hint
            self.assertIn("no longer reachable", text(page, "#status"))

    def test_there_is_something_to_go_by_after_each_of_the_first_moves(self) -> None:
        for number in range(1, 6):
            page = self.open()
            page.locator(f".strategy:nth-child({number})").click()
            for move in "AttB":
                play(page, move)
                self.assertNotEqual(text(page, "#status"), "", (number, move))


class ToolsTest(PageTest):
    def test_one_can_go_back_and_on_and_begin_again(self) -> None:
        page, found = self.open("#way=unfenced&moves=AttBA"), []
        for button in ("Undo", "Undo", "Redo", "Start again"):
            press(page, button)
            found.append(named(page, "moves"))
        self.assertEqual(found, ["AttB", "Att", "AttB", ""])

    def test_the_keyboard_is_enough(self) -> None:
        page = self.open()
        focused = "document.activeElement.dataset.move"
        for key, move in (
            ("Tab", "A"),
            ("Tab", "t"),
            ("", "t"),
            ("Shift+Tab", "B"),
            ("Shift+Tab", "A"),
        ):
            for _ in range(40):
                if page.evaluate(focused) != move:
                    page.keyboard.press(key)
            page.keyboard.press("Enter")
            self.assertEqual(page.evaluate(focused), move)
        self.assertFalse(is_lit(page, "window"))
        page.keyboard.press("ArrowLeft")
        self.assertTrue(is_lit(page, "window"))

    def test_nothing_moves_while_one_plays(self) -> None:
        names = "#strategies, #goal, #board, [data-move=A], [data-move=t]"
        for size in ({"width": 1280, "height": 900}, {"width": 900, "height": 900}, PHONE):
            page = self.open(viewport=size)
            found = [places(page, names)]
            for move in "AttBBABA":
                play(page, move)
                found.append(places(page, names))
            self.assertEqual([other for other in found if other != found[0]], [], size)

    def test_each_move_can_be_pressed_where_one_pauses_after_a_look(self) -> None:
        for width in (1280, 1000, 768, 360):
            for way, moves in (("unfenced", "A"), ("sealed.both", "AA")):
                address = f"#way={way}&moves={moves}&looks=on"
                page = self.open(address, viewport={"width": width, "height": 1000})
                page.locator("#panel").scroll_into_view_if_needed()
                self.assertGreater(page.locator('[data-move$="c"]:visible').count(), 0)
                self.assertEqual(page.evaluate(COVERED), [], (width, way))
                self.assertEqual(named(page, "looks"), "on")
                play(page, "t")
                self.assertEqual(named(page, "looks"), "on")

    def test_what_matters_is_in_sight_on_a_phone(self) -> None:
        page = self.open(viewport=PHONE)
        play(page, "AttBA")
        page.locator("#next-strategy").click()
        self.assertTrue(are_in_sight(page, ["#strategies"]))
        play(page, "AAAt")
        hour = page.locator("#play-timeline .time span").last.bounding_box()
        scene = page.locator("#scene").bounding_box()
        assert hour and scene
        self.assertLessEqual(hour["y"] + hour["height"], scene["y"] + scene["height"])


class AddressTest(PageTest):
    def test_a_link_opens_at_the_heading_of_what_it_shows(self) -> None:
        for width, height in ((1280, 600), (768, 900), (360, 740), (640, 450)):
            size = {"width": width, "height": height}
            page = self.open("#way=fenced&moves=AttBA", viewport=size)
            self.assertTrue(are_in_sight(page, ["#play-name", "#strategies"]), size)

    def test_old_addresses_go_on_working(self) -> None:
        for address, told in (
            ("#way=fenced&moves=AttBA&aim=window&seen=1yb7xqw", "accepted"),
            ("#way=sealed.both&moves=lAfApBB&aim=twice&seen=1ia2s6i&more=1", "already issued"),
        ):
            verdict = text(self.open(address), "#status")
            self.assertIn(told, verdict)
            self.assertNotIn("This link", verdict)

    def test_an_address_that_says_something_else_by_now_says_so(self) -> None:
        for address, told in (
            ("#way=fenced&moves=AttBA&seen=other", "returned different results"),
            ("#way=fenced&moves=AttBABABAB", "not possible"),
            ("#way=fenced&moves=%3Cb%3E", "not possible"),
            ("#way=quorum&moves=A", "unknown strategy or guarantee"),
            ("#way=constructor", "unknown strategy or guarantee"),
            ("#way=fenced&aim=toString", "unknown strategy or guarantee"),
        ):
            self.assertIn(told, text(self.open(address), "#status"), address)


class SearchTest(PageTest):
    def test_a_thousand_random_walks_are_the_searchs(self) -> None:
        page, seed = self.open(), random.randrange(10**6)
        names = list(rows())
        found: list[Walk] = page.evaluate(f"({WALK})", [names, seed, WALKS])
        self.assertEqual(len(found), WALKS)
        for name in names:
            walks = [walk for walk in found if walk["way"] == name]
            self.assertIsNone(difference(rows()[name], walks), f"{name}, seed {seed}")

    def test_each_cell_shows_what_is_behind_it(self) -> None:
        page = self.open()
        cells = page.locator("#promises tbody button").all()
        self.assertEqual(len(cells), 6 * 5 + 6 * 6 + 6)
        for cell in cells:
            is_broken = "broken" in (cell.get_attribute("class") or "").split()
            cell.click()
            way, aim = named(page, "way"), named(page, "aim")
            strategy, _, case = way.partition(".")
            table = RESULTS["restores"][strategy][case] if case else RESULTS["guarantees"][way]
            self.assertEqual(is_broken, table[aim]["verdict"] == "broken", (way, aim))
            self.assertEqual(is_lit(page, aim), not is_broken, (way, aim))
            told = text(page, "#status")
            self.assertIn(f"{table[aim]['schedules']:,}", told)
            self.assertIn(f"{table[aim]['broken']:,}" if is_broken else "All", told)

    def test_a_cell_plays_by_itself(self) -> None:
        page = self.open(reduced_motion="no-preference")
        page.locator("#guarantees .window button").first.click()
        page.locator(".indicator.window.violated").wait_for()
