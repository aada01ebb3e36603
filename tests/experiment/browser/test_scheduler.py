"""Test the interactive scheduler and the guarantee tables."""
# ruff: noqa: RUF001 - the page uses typographic apostrophes

import random
from pathlib import Path

from experiment.web.build import configs_by_name
from tests.experiment.browser.base import (
    PHONE,
    RESULTS,
    BrowserTestCase,
    all_in_viewport,
    fragment_param,
    guarantee_holds,
    page_offsets,
    play,
    press,
    text,
)
from tests.experiment.browser.walks import Walk, find_mismatch

DEMO_DURATION_MS = 20_000  # enough for the longest demo
WALK_COUNT = 1000
WALK_SCRIPT = Path(__file__).with_name("walk.js").read_text(encoding="utf-8").rstrip(";\n")
# Return the labels of the enabled move buttons that are clipped or covered.
FIND_OBSCURED_BUTTONS = """() => [...document.querySelectorAll("[data-move][aria-disabled=false]")]
    .filter((button) => {
        const box = button.getBoundingClientRect();
        const points = [[3, 3], [box.width - 3, box.height - 3], [box.width / 2, box.height / 2]];
        const isClipped = button.scrollHeight > button.clientHeight + 1;
        return isClipped || !points.every(([x, y]) =>
            document.elementFromPoint(box.x + x, box.y + y) === button);
    }).map((button) => button.innerText)"""


class OutcomeTest(BrowserTestCase):
    def test_first_three_strategies_accept_a_stale_write_and_sealed_does_not(self) -> None:
        page = self.open()
        for moves in ("AttBA", "AAttBA", "AttBA"):
            play(page, moves)
            self.assertFalse(guarantee_holds(page, "window"))
            self.assertIn("Goal reached", text(page, "#status"))
            page.locator("#next-strategy").click()
        play(page, "AAttBBA")
        self.assertTrue(guarantee_holds(page, "window"))
        count = f"{RESULTS['guarantees']['sealed']['window']['schedules']:,}"
        self.assertIn(count, text(page, "#status"))
        self.assertIn("goal is impossible", text(page, "#status"))

    def test_goal_indicator_names_the_call_that_reached_it(self) -> None:
        page = self.open()
        self.assertEqual(text(page, "#goal .indicator span"), "Get a stale write accepted")
        self.assertIn("not reached yet", text(page, "#goal"))
        play(page, "AttBA")
        self.assertIn("A writes, 12:02", text(page, "#goal"))

    def test_write_before_the_new_holder_seals_is_not_stale(self) -> None:
        page = self.open("#way=sealed")
        play(page, "AAttBA")
        self.assertTrue(guarantee_holds(page, "window"))
        self.assertTrue(text(page, "#status").startswith("B holds the lease but has not started"))
        for selector in ("#play-timeline .is-leases ~ .bar.is-B", "#play-timeline .head.is-B"):
            self.assertIn("not started", text(page, selector))
        play(page, "B")
        self.assertNotIn("not started", text(page, "#play-timeline .head.is-B"))

    def test_late_write_alone_is_not_highlighted_as_harmful(self) -> None:
        page = self.open("#way=sealed")
        play(page, "AAttA")
        self.assertFalse(guarantee_holds(page, "late"))
        self.assertIn("cannot be prevented", text(page, "#status"))
        self.assertEqual(page.locator("#play-timeline .violation").count(), 0)

    def test_status_explains_the_cause_or_remedy_of_a_violation(self) -> None:
        for fragment, expected in (
            ("unfenced&moves=AttBA", "Strategy 4 would have prevented this"),
            ("unfenced&moves=AttBBA", "Strategy 3 would have prevented this"),
            ("check_then_write&moves=AAttBA", "A lost the lease between the check and the write"),
            ("fenced&moves=AttBA", "The sink had not seen B’s epoch yet"),
            ("sealed.both&moves=lAfApBB", "reconcile would have prevented this"),
            ("fenced.both&moves=lAfttBpA", "Strategy 4 with reconcile would have prevented this"),
        ):
            self.assertIn(expected, text(self.open(f"#way={fragment}"), "#status"), fragment)

    def test_lease_check_shows_whether_the_lease_is_valid(self) -> None:
        for moves, result, rejections in (("AA", "valid", 0), ("AttA", "not valid", 1)):
            page = self.open(f"#way=check_then_write&moves={moves}")
            self.assertEqual(text(page, "#play-timeline .box.new"), f"checks its lease {result}")
            self.assertEqual(page.locator("#play-timeline .rejected").count(), rejections)

    def test_status_warns_that_completion_after_an_overwrite_causes_a_mismatch(self) -> None:
        page = self.open("#way=unfenced&moves=AttBBA")
        self.assertIn("Goal reached in 6 steps", text(page, "#status"))
        self.assertIn("worse if B", text(page, "#status"))
        play(page, "B")
        self.assertFalse(guarantee_holds(page, "split"))
        self.assertIn(
            "B marks job done: the lease table and the sink now disagree",
            text(page, "#status"),
        )
        self.assertNotIn("worse", text(page, "#status"))

    def test_writes_show_the_epoch_comparison(self) -> None:
        for fragment, expected, explanation in (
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
            page = self.open(f"#way={fragment}")
            self.assertTrue(text(page, "#play-timeline .box.new").endswith(expected), fragment)
            self.assertIn(explanation, text(page, "#status"), fragment)

    def test_status_omits_explanations_that_do_not_apply(self) -> None:
        not_started = "holds the lease but has not started"
        for fragment, expected, unexpected in (
            ("fenced&moves=AttBBA", "1 < 2", "goal is impossible"),
            ("guarded&moves=AttA", "Rejected", "goal is impossible"),
            ("guarded&moves=A", "A holds the lease until 12:02", "no longer reachable"),
            ("sealed&moves=A", "It must seal", "until 12:02"),
            ("sealed&moves=Att", "A’s lease has expired", "It must seal"),
            ("sealed.lease&moves=AttlBBpB", "lease has expired", not_started),  # after the restore
            ("unfenced&moves=AttBA", "Goal reached in 5 steps", "interleavings"),
            ("unfenced&moves=AttBBA", "Goal reached in 6 steps", "without a restore"),
            ("unfenced&aim=overwrite&moves=AttBBBA", "overwrote", "now disagree"),
            ("unfenced&moves=AttBBBA", "now disagree", "overwrote"),
            ("fenced.sink&moves=AttBAfBB", "without a restore", "worse"),
            ("sealed.both&moves=lAfApBB&aim=twice", "already issued", "without a restore"),
            ("fenced.both_reconciled&moves=AttBA", "Strategy 4 would", "with reconcile"),
            ("fenced.lease&moves=AA", "A holds the lease until 12:02", "no longer reachable"),
        ):
            status = text(self.open(f"#way={fragment}"), "#status")
            self.assertIn(expected, status, fragment)
            self.assertNotIn(unexpected, status, fragment)

    def test_dead_end_is_not_reported_before_a_rejection(self) -> None:
        page = self.open("#way=fenced&moves=AttB")
        for _ in ("write", "complete"):
            play(page, "B")
            self.assertIn("Let A write", text(page, "#status"))
            self.assertNotIn("no longer reachable", text(page, "#status"))

    def test_status_describes_a_lease_that_no_running_worker_holds(self) -> None:
        for fragment, expected in (
            ("unfenced&moves=AttBBB", "B has completed the job"),
            ("unfenced&moves=Ac", "No worker holds the lease"),
            ("fenced.lease&moves=AlAAptt", "No worker holds the lease"),
            ("fenced.lease&moves=AlAAp", "lists A as the holder until 12:02"),
        ):
            self.assertIn(expected, text(self.open(f"#way={fragment}"), "#status"), fragment)

    def test_violation_is_explained_as_it_was_when_it_happened(self) -> None:
        for fragment, later_moves, expected in (
            ("fenced.lease&aim=stuck&moves=lAAp", "BB", "C: claims the lease: epoch 2"),
            ("fenced.sink&moves=fAttBA", "p", "even without a restore"),
        ):
            page = self.open(f"#way={fragment}")
            play(page, later_moves)
            self.assertIn(expected, text(page, "#status"), fragment)

    def test_write_with_a_reissued_epoch_is_explained_as_a_conflict(self) -> None:
        status = text(self.open("#way=fenced.lease&moves=lApBBA"), "#status")
        self.assertIn("Rejected. The sink already has a different report with A’s epoch", status)

    def test_demo_shows_the_interleaving_count_only_at_its_end(self) -> None:
        page = self.open()
        page.locator("#guarantees .split button").first.click()
        status = text(page, "#status")
        self.assertIn("interleavings", status)
        self.assertNotIn("Goal reached in", status)
        press(page, "Undo")
        self.assertNotIn("interleavings", text(page, "#status"))

    def test_lease_is_shown_as_expired_at_its_deadline(self) -> None:
        for moves, expected in (("AtA", "A, until 12:02"), ("AttA", "expired at 12:02")):
            page = self.open(f"#way=unfenced&moves={moves}")
            self.assertIn(expected, text(page, "#play-timeline"))
            self.assertEqual("expired at" in text(page, "#play-timeline"), "expired" in expected)


class GuidanceTest(BrowserTestCase):
    def test_move_buttons_do_not_reveal_the_result(self) -> None:
        page = self.open("#way=fenced&moves=AttBB")
        self.assertEqual(text(page, '[data-move="A"]'), "A writes its report")
        self.assertNotRegex(text(page, "#panel"), "accepted|rejected|recorded|granted|epoch")
        play(page, "A")
        self.assertIn("rejected", text(page, "#play-timeline .box.new"))

    def test_other_indicators_appear_after_a_win_or_on_request(self) -> None:
        for action, argument in ((play, "AttBA"), (press, "Show all guarantees")):
            page = self.open()
            self.assertEqual(page.locator(".indicator:visible").count(), 1)
            action(page, argument)
            self.assertEqual(page.locator(".indicator:visible").count(), 6)
            press(page, "2. Check then write")
            self.assertEqual(page.locator(".indicator:visible").count(), 6)

    def test_best_score_counts_only_schedules_played_from_the_start(self) -> None:
        page = self.open("#way=unfenced&moves=AttBA")
        scores = page.locator(".strategy b")
        press(page, "Undo", "Redo")
        self.assertEqual(scores.all_inner_texts(), [], "a shared link")
        page.locator("#guarantees .window button").first.click()
        self.assertEqual(scores.all_inner_texts(), [], "a demo")
        last_move = fragment_param(page, "moves")[-1]
        press(page, "Undo")
        play(page, last_move)
        self.assertEqual(scores.all_inner_texts(), [], "a demo with its last step repeated")
        press(page, "Start again")
        play(page, "AttBBA")
        self.assertEqual(scores.all_inner_texts(), ["6 steps"])

    def test_hints_lead_to_the_goal_and_dead_ends_are_reported(self) -> None:
        for model in ("unfenced", "check_then_write", "fenced"):
            page = self.open(f"#way={model}")
            while guarantee_holds(page, "window"):
                press(page, "Hint", "Hint")
                page.locator(".hinted").click()
        for fragment in ("unfenced&moves=AAA", "check_then_write&moves=AttBB"):
            page = self.open(f"#way={fragment}")  # no hint is needed
            self.assertIn("no longer reachable", text(page, "#status"))

    def test_status_is_not_empty_during_the_opening_moves(self) -> None:
        for number in range(1, 6):
            page = self.open()
            page.locator(f".strategy:nth-child({number})").click()
            for move in "AttB":
                play(page, move)
                self.assertNotEqual(text(page, "#status"), "", (number, move))


class ControlsTest(BrowserTestCase):
    def test_undo_redo_and_restart(self) -> None:
        page = self.open("#way=unfenced&moves=AttBA")
        history = []
        for button in ("Undo", "Undo", "Redo", "Start again"):
            press(page, button)
            history.append(fragment_param(page, "moves"))
        self.assertEqual(history, ["AttB", "Att", "AttB", ""])

    def test_selecting_the_current_strategy_keeps_the_schedule(self) -> None:
        page = self.open("#way=fenced&moves=AttB")
        press(page, "3. Fenced write")
        self.assertEqual(fragment_param(page, "moves"), "AttB")

    def test_replacing_the_schedule_can_be_undone_and_redone(self) -> None:
        for model, selectors in (
            ("fenced", [".strategy:nth-child(1)", ".strategy:nth-child(2)"]),
            ("fenced", ["#next-strategy"]),
            ("fenced", ["#guarantees .window .cell >> nth=0", "#guarantees .late .cell >> nth=0"]),
            ("fenced.sink", [".strategy:nth-child(3)"]),
            ("fenced.sink", ["#reconcile"]),
        ):
            page = self.open(f"#way={model}&moves=AttBA")
            for selector in selectors:
                page.locator(selector).click()
            replacement = fragment_param(page, "way")
            page.locator("#restart").click(force=True)  # enabled only after a demo
            self.assertIn("Press Undo to return", text(page, "#status"), selectors)
            press(page, "Undo")
            self.assertEqual(
                (fragment_param(page, "way"), fragment_param(page, "moves")), (model, "AttBA")
            )
            press(page, "Redo")
            self.assertEqual(fragment_param(page, "way"), replacement)

    def test_new_move_discards_an_undone_change_of_strategy(self) -> None:
        page = self.open("#way=fenced&moves=A")
        press(page, "4. Sealed takeover", "Undo")
        play(page, "t")
        self.assertEqual(page.locator("#redo").get_attribute("aria-disabled"), "true")

    def test_game_can_be_played_with_the_keyboard(self) -> None:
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
        self.assertFalse(guarantee_holds(page, "window"))
        page.keyboard.press("ArrowLeft")
        self.assertTrue(guarantee_holds(page, "window"))

    def test_layout_does_not_shift_between_moves(self) -> None:
        selector = "#strategies, #goal, #board, [data-move=A], [data-move=t]"
        for size in ({"width": 1280, "height": 900}, {"width": 900, "height": 900}, PHONE):
            page = self.open(viewport=size)
            positions = [page_offsets(page, selector)]
            for move in "AttBBABA":
                play(page, move)
                positions.append(page_offsets(page, selector))
            self.assertEqual(
                [position for position in positions if position != positions[0]], [], size
            )

    def test_move_buttons_are_clickable_when_clock_reads_are_shown(self) -> None:
        for width in (1280, 1000, 768, 360):
            for model, moves in (("unfenced", "A"), ("sealed.both", "AA")):
                fragment = f"#way={model}&moves={moves}&looks=on"
                page = self.open(fragment, viewport={"width": width, "height": 1000})
                page.locator("#panel").scroll_into_view_if_needed()
                self.assertGreater(page.locator('[data-move$="c"]:visible').count(), 0)
                self.assertEqual(page.evaluate(FIND_OBSCURED_BUTTONS), [], (width, model))
                self.assertEqual(fragment_param(page, "looks"), "on")
                play(page, "t")
                self.assertEqual(fragment_param(page, "looks"), "on")

    def test_demo_keeps_its_timeline_and_explanation_on_screen(self) -> None:
        for size in (PHONE, {"width": 1280, "height": 720}):
            for motion in ("reduce", "no-preference"):
                page = self.open(viewport=size, reduced_motion=motion)
                page.clock.install()
                for cell in ("#guarantees .window .cell", "#restores .stuck .cell"):
                    page.locator(cell).first.click()
                    page.clock.run_for(DEMO_DURATION_MS)
                    self.assertIn("The guarantee is violated", text(page, "#status"))
                    visible = ["#play-timeline .new", "#status"]
                    self.assertTrue(all_in_viewport(page, visible), (size, motion, cell))

    def test_demo_does_not_scroll_back_to_a_reader_who_left(self) -> None:
        page = self.open(viewport=PHONE, reduced_motion="no-preference")
        page.clock.install()
        page.locator("#guarantees .window .cell").first.click()
        page.evaluate("window.scrollTo(0, 0)")
        page.clock.run_for(DEMO_DURATION_MS)
        self.assertEqual(page.evaluate("window.scrollY"), 0)

    def test_strategies_and_current_time_scroll_into_view_on_a_phone(self) -> None:
        page = self.open(viewport=PHONE)
        play(page, "AttBA")
        page.locator("#next-strategy").click()
        self.assertTrue(all_in_viewport(page, ["#strategies"]))
        play(page, "AAAt")
        marker = page.locator("#play-timeline .time span").last.bounding_box()
        scene = page.locator("#scene").bounding_box()
        assert marker and scene
        self.assertLessEqual(marker["y"] + marker["height"], scene["y"] + scene["height"])


class LinkTest(BrowserTestCase):
    def test_link_scrolls_to_the_scheduler_heading(self) -> None:
        for width, height in ((1280, 600), (768, 900), (360, 740), (640, 450)):
            size = {"width": width, "height": height}
            page = self.open("#way=fenced&moves=AttBA", viewport=size)
            self.assertTrue(all_in_viewport(page, ["#play-name", "#strategies"]), size)

    def test_link_warning_is_on_screen_on_a_phone(self) -> None:
        page = self.open("#way=fenced&moves=AttBA&seen=other", viewport=PHONE)
        self.assertTrue(all_in_viewport(page, ["#status"]))

    def test_url_keeps_both_sections_and_opens_at_the_one_used_last(self) -> None:
        page = self.open("#way=fenced&moves=AttBA")
        for button, moves, section in (("Next", "AttBA", "#next"), ("Undo", "AttB", "#play-name")):
            press(page, button)
            self.assertEqual(fragment_param(page, "moves"), moves)
            reopened = self.open(page.evaluate("location.hash"))
            self.assertEqual(text(reopened, "#story-progress"), "1 / 7")
            self.assertEqual(text(reopened, "#play-list"), text(page, "#play-list"))
            self.assertTrue(all_in_viewport(reopened, [section]), button)

    def test_arrow_keys_step_through_the_section_on_screen(self) -> None:
        for height in (900, 3000):  # the taller window shows both sections
            page = self.open("#way=fenced&moves=AttBA", viewport={"width": 1280, "height": height})
            for key, moves in (("Right", "AttBA"), ("Left", "AttB"), ("Right", "AttBA")):
                page.keyboard.press(f"Arrow{key}")
                self.assertEqual(fragment_param(page, "moves"), moves, height)
            self.assertEqual(text(page, "#story-progress"), "0 / 7")
        page.set_viewport_size(PHONE)
        page.evaluate("window.scrollTo(0, 0)")
        page.keyboard.press("ArrowRight")
        self.assertEqual(text(page, "#story-progress"), "1 / 7")

    def test_opening_a_link_stops_a_running_demo(self) -> None:
        page = self.open(reduced_motion="no-preference")
        page.clock.install()
        page.locator("#guarantees .window button").first.click()
        page.evaluate("location.hash = 'way=sealed&moves=A'")
        page.get_by_text("It must seal").wait_for()
        page.clock.run_for(DEMO_DURATION_MS)
        self.assertEqual(page.evaluate("location.hash"), "#way=sealed&moves=A")

    def test_existing_links_open_without_a_warning(self) -> None:
        for fragment, expected in (
            ("#way=fenced&moves=AttBA&aim=window&seen=1yb7xqw", "accepted"),
            ("#way=sealed.both&moves=lAfApBB&aim=twice&seen=1ia2s6i&more=1", "already issued"),
        ):
            status = text(self.open(fragment), "#status")
            self.assertIn(expected, status)
            self.assertNotIn("This link", status)

    def test_outdated_or_invalid_link_shows_a_warning(self) -> None:
        for fragment, expected in (
            ("#way=fenced&moves=AttBA&seen=other", "returned different results"),
            ("#way=fenced&moves=AttBABABAB", "not possible"),
            ("#way=fenced&moves=%3Cb%3E", "not possible"),
            ("#way=quorum&moves=A", "unknown strategy or guarantee"),
            ("#way=constructor", "unknown strategy or guarantee"),
            ("#way=fenced&aim=toString", "unknown strategy or guarantee"),
        ):
            self.assertIn(expected, text(self.open(fragment), "#status"), fragment)


class ModelCheckerAgreementTest(BrowserTestCase):
    def test_random_walks_match_the_model_checker(self) -> None:
        page = self.open()
        seed = random.randrange(10**6)
        names = list(configs_by_name())
        all_walks: list[Walk] = page.evaluate(f"({WALK_SCRIPT})", [names, seed, WALK_COUNT])
        self.assertEqual(len(all_walks), WALK_COUNT)
        for name in names:
            walks = [walk for walk in all_walks if walk["model"] == name]
            self.assertIsNone(find_mismatch(configs_by_name()[name], walks), f"{name}, seed {seed}")

    def test_every_table_cell_plays_a_demo_that_matches_results_json(self) -> None:
        page = self.open()
        cells = page.locator("#promises tbody button").all()
        # 6 guarantees for 5 strategies and for 6 restore cases, plus the `reconcile` row.
        self.assertEqual(len(cells), 6 * 5 + 6 * 6 + 6)
        for cell in cells:
            is_broken = "broken" in (cell.get_attribute("class") or "").split()
            cell.click()
            model = fragment_param(page, "way")
            goal = fragment_param(page, "aim")
            strategy, _, case = model.partition(".")
            table = RESULTS["restores"][strategy][case] if case else RESULTS["guarantees"][model]
            self.assertEqual(is_broken, table[goal]["verdict"] == "broken", (model, goal))
            self.assertEqual(guarantee_holds(page, goal), not is_broken, (model, goal))
            status = text(page, "#status")
            self.assertIn(f"{table[goal]['schedules']:,}", status)
            self.assertIn(f"{table[goal]['broken']:,}" if is_broken else "All", status)

    def test_demo_advances_automatically(self) -> None:
        page = self.open(reduced_motion="no-preference")
        page.locator("#guarantees .window button").first.click()
        page.locator(".indicator.window.violated").wait_for()
