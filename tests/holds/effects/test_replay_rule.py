"""The replay rule: what an attempt must reach, how it waits, and how it is repaired."""

import asyncio
import math
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from dataclasses import dataclass
from datetime import timedelta
from unittest import mock

from leasekit import (
    GiveUp,
    LeaseLost,
    NotPerformed,
    Retry,
    ToolConflict,
    cancel,
    coroutines,
    hold,
    resolve,
    retry,
)
from leasekit.agents import current, tool
from leasekit.records.steps import store, stored_format
from tests.holds.effects.support import (
    RuleTestCase,
    allow_skipping,
    catching,
    crash,
    require_replay,
)
from tests.support.holds import TIMEOUT_SECONDS
from tests.support.slow import slow


class PathTest(RuleTestCase):
    def test_retry_continues_after_reaching_the_earlier_acts_in_any_order(self):
        self.fail_after("a", "b")
        self.attempt("b", "a", "c")
        self.assert_done("a", "b", "c")

    def test_new_act_gives_the_job_up_even_if_the_handler_catches_that_and_catches_up(self):
        self.fail_after("refund")
        self.assert_stops(catching(self.act, "voucher"), catching(self.act, "refund"))
        self.assertEqual(self.job().state, "given up")
        self.assertRegex(self.job().reason, "'voucher'.*'refund'")
        self.assertEqual([each.step for each in self.job().details.steps], ["refund"])

    def test_retry_without_any_step_is_checked_only_on_request(self):
        async def handler(held):
            held.require_replay()

        self.fail_after("a")
        self.assert_stops(require_replay)
        retry("job")
        self.assertRaises(GiveUp, self.run_job, handler)
        retry("job")
        self.attempt()
        self.assert_done("a")

    def test_retry_with_any_step_does_not_succeed_without_the_earlier_act(self):
        self.fail_after("a")
        self.assert_stops(lambda: current().effect("read", str, repeat=True))

    def test_reason_names_the_opt_out_which_then_finishes_the_job(self):
        self.fail_after("a")
        self.assert_stops("b")
        self.assertRegex(self.job().reason, r"finished items.*allow_skipping\(\) and run it again")
        retry("job")
        self.attempt(require_replay, allow_skipping, "b")
        self.assert_done("a", "b")

    def test_acts_of_an_attempt_that_allows_skipping_keep_their_places(self):
        self.fail_after(allow_skipping, self.around("a"), "b")
        self.assert_stops(self.around("a"), "c")
        retry("job")
        self.attempt(self.around("a"), "b", "c")
        self.assert_done("a", "b", "c")

    def test_repeatable_tool_with_a_key_is_an_act(self):
        @tool(once_per=["remedy"], key="key", repeat=True)
        def pay(remedy, key):
            self.calls.append(remedy)

        self.fail_after(lambda: pay("refund"))
        self.assert_stops(lambda: pay("voucher"))

    def test_equal_call_is_replayed_after_once_per_has_changed(self):
        def pay(order, amount):
            self.calls.append(amount)

        def paying(amount, *once_per):
            return lambda: current().tool(once_per=once_per)(pay)(7, amount)

        self.fail_after(paying(10, "order"))
        self.assert_stops(paying(20, "order", "amount"))
        retry("job")
        self.attempt(paying(10, "order", "amount"))
        self.assert_done(10)

    def test_retry_that_cannot_read_the_earlier_acts_does_not_succeed(self):
        self.fail_after("a")
        with mock.patch.object(store, "read_bound_steps", side_effect=sqlite3.DatabaseError):
            self.assertRaises(sqlite3.DatabaseError, self.attempt, require_replay)

    def test_attempt_that_fails_before_an_act_is_retried(self):
        self.fail_after("a")
        self.fail_after()
        self.attempt("a")
        self.assert_done("a")

    def test_repeatable_calls_are_neither_required_nor_held_back(self):
        self.fail_after(lambda: self.act("old", repeat=True), "a")
        self.attempt(lambda: self.act("new", repeat=True), "a")
        self.assert_done("old", "a", "new")

    def test_replayed_call_stands_for_the_acts_inside_it(self):
        self.fail_after(self.around("a"))
        self.attempt(self.around("a"), "b")
        self.assert_done("a", "b")

    def test_replayed_call_stands_for_an_act_on_a_thread_without_the_context(self):
        def on_thread():
            with ThreadPoolExecutor() as pool:
                pool.submit(current().effect, "a", lambda key: self.calls.append("a")).result()

        self.fail_after(self.around(on_thread))
        self.assert_stops("b")
        retry("job")
        self.attempt(self.around(on_thread), "b")
        self.assert_done("a", "b")

    def test_replayed_refusal_stands_for_the_acts_inside_it(self):
        @tool(once_per=[])
        def book(room):
            self.act(f"ask for {room}")
            if room == 1:
                raise NotPerformed

        path = catching(book, 1), lambda: book(2)
        self.fail_after(*path)
        self.attempt(*path)
        self.assert_done("ask for 1", "ask for 2")

    def test_repeatable_call_that_skips_its_act_is_not_recorded(self):
        self.fail_after(self.around("refund", crash))
        for _ in range(2):
            self.assert_stops(self.around(), "voucher")
            retry("job")
        self.attempt(self.around("refund"))
        self.assert_done("refund")

    def test_resumed_call_that_skips_its_act_is_recorded_but_does_not_stand_for_it(self):
        self.fail_after(self.around("refund", crash, repeat=False))
        resolve("job", "outer", attempt=1, again=True)
        for _ in range(2):
            self.assert_stops(self.around(repeat=False), "voucher")
            self.assertEqual(self.job().state, "given up")
            retry("job")

    def test_replayed_refusal_does_not_stand_for_the_acts_of_the_corrected_call(self):
        def settle(amount):
            if amount > 100:
                raise NotPerformed
            self.follow(["refund", crash] if current().epoch == 1 else ["voucher"])

        def negotiate():
            call = current().tool(once_per=[], repeat=True)(settle)
            self.assertRaises(NotPerformed, call, 500)
            call(50)

        self.fail_after(negotiate)
        self.assert_stops(negotiate)

    def test_refused_call_is_not_required(self):
        self.fail_after(self.raising_once(NotPerformed()))
        self.attempt("voucher")
        self.assert_done("voucher")

    def test_parallel_calls_that_were_refused_after_their_own_acts_run_again(self):
        @tool(once_per=["room"])
        async def book(room):
            await self.act_async(f"ask {room}")
            if current().epoch == 1:
                raise NotPerformed
            self.calls.append(room)

        async def handler(held):
            held.require_replay()
            if any(await asyncio.gather(book("a"), book("b"), return_exceptions=True)):
                crash()

        self.assertRaises(InterruptedError, self.run_job, handler)
        self.run_job(handler)
        self.assertCountEqual(self.calls, ["ask a", "ask b", "a", "b"])

    def test_call_that_was_refused_after_its_own_act_does_not_overtake_its_replacement(self):
        refused = self.around("ask", lambda: self.refuse(None), repeat=False)
        self.fail_after(catching(refused), "voucher")
        self.assert_stops(self.around("ask", lambda: self.send("refund"), repeat=False))

    def test_refused_call_is_new_until_an_operator_allows_it(self):
        pay = self.raising_once(NotPerformed())
        self.fail_after(pay, "a")
        self.assert_stops(pay, "a")
        resolve("job", "pay()", attempt=1, again=True)
        self.attempt(pay, "a")
        self.assert_done("a", "pay")

    def test_permission_of_an_operator_ends_with_the_next_refusal(self):
        self.fail_after(lambda: current().effect("card", lambda key: crash()))
        resolve("job", "card", attempt=1, again=True)
        self.fail_after(catching(lambda: current().effect("card", self.refuse)), "voucher")
        self.assert_stops("card")

    def test_call_resumes_after_an_interrupt(self):
        pay = self.raising_once(type("ApprovalRequired", (Exception,), {})())
        self.fail_after(pay, "a")
        self.attempt(pay, "a")
        self.assert_done("a", "pay")

    def test_call_resumes_after_a_subclass_of_retry(self):
        class NotApproved(Retry):
            pass

        @tool(once_per=[], refusals=[Retry])
        def pay():
            if current().epoch == 1:
                raise NotApproved
            self.calls.append("pay")

        self.assertRaises(NotApproved, self.attempt, "a", pay)
        self.attempt(pay, "a")
        self.assert_done("a", "pay")

    def test_asynchronous_hold_publishes_nothing_without_the_earlier_act(self):
        async def run(*path):
            async with coroutines.hold("job", once=True, output=self.file) as held:
                held.require_replay()
                held.output.write_text("report")
                self.follow(path)

        self.assertRaises(InterruptedError, asyncio.run, run("a", crash))
        self.assertRaises(GiveUp, asyncio.run, run())
        self.assertFalse(self.file.exists())
        asyncio.run(run("a"))
        self.assert_done("a")


class UnmarkedStepTest(RuleTestCase):
    """Up to 0.27.0, a row has only the ID of its call, and the arguments of a tool."""

    def fail_as_earlier_release(self, *path):
        self.fail_after(*path)
        for step, column in self.rows("SELECT step, binding FROM leases_effect"):
            digests = stored_format.decode(column).digests
            value = stored_format.encode(stored_format.Binding(digests))
            value = f"'{value}'".replace("{", "{{").replace("}", "}}") if digests else "NULL"
            self.execute(f"UPDATE leases_effect SET binding = {value} WHERE step = '{step}'")

    def test_replay_stands_only_for_the_steps_that_the_history_shows_inside_it(self):
        self.fail_as_earlier_release(self.around("a"), "refund")
        for _ in range(2):
            self.assert_stops(self.around("a"), "voucher", reason="step 'refund';")
            retry("job")
        self.attempt(self.around("a"), "refund", "mail")
        self.assert_done("a", "refund", "mail")

    def test_without_a_history_any_replay_stands_for_them(self):
        self.fail_as_earlier_release(self.around("a"))
        self.execute("DELETE FROM leases_event")
        self.assert_stops("b")
        retry("job")
        self.attempt(self.around("a"), "b")
        self.assert_done("a", "b")

    def test_call_that_was_refused_after_its_own_act_runs_again(self):
        def outer(key):
            self.act("a")
            if current().epoch == 1:
                raise NotPerformed

        self.fail_as_earlier_release(catching(lambda: current().effect("outer", outer)))
        self.attempt(lambda: current().effect("outer", outer), "b")
        self.assert_done("a", "b")

    def test_repeatable_tool_with_a_key_is_required_once_it_is_called(self):
        @tool(once_per=["order"], key="key", repeat=True)
        def pay(order, key):
            self.calls.append(order)

        self.fail_as_earlier_release(self.around(lambda: pay("nested")), lambda: pay("42"))
        self.assert_stops(self.around(), lambda: pay(42), reason="42\"\\)';")
        retry("job")
        self.attempt(self.around(), lambda: pay("42"), lambda: pay("43"))
        self.assert_done("nested", "42", "43")

    def test_departure_can_be_accepted(self):
        self.fail_as_earlier_release("refund")
        self.assert_stops("voucher")
        resolve("job", "refund", attempt=1, accept=True)
        self.attempt("voucher")
        self.assert_done("refund", "voucher")


@dataclass
class Mailbox:
    name: str
    sent: list

    def send(self, to):
        if self.name == "broken":
            raise NotPerformed
        self.sent.append(self.name)


class SharedStepTest(RuleTestCase):
    def sending(self, *names):
        send = current().tool
        return [send(once_per=["to"])(Mailbox(each, self.calls).send) for each in names]

    def send_from(self, *names):
        return lambda: [catching(each, "ada")() for each in self.sending(*names)]

    def switching(self, *values, **options):
        def switch(value):
            self.calls.append(value)

        return lambda: [*map(current().tool(once_per=["value"], **options)(switch), values)]

    def assert_stops_until_skipping_is_allowed(self, call, reason, *calls):
        for _ in range(2):  # after calls, and after replays
            self.assertRaisesRegex(GiveUp, f"{reason}.*allow_skipping", self.attempt, call)
            retry("job")
        self.attempt(allow_skipping, call)
        self.assert_done(*calls)

    def test_method_of_another_object_is_not_replayed(self):
        self.assert_stops_until_skipping_is_allowed(self.send_from("a", "b"), "another object", "a")

    def test_equal_object_replays_and_another_can_replace_a_refused_one(self):
        self.attempt(self.send_from("broken", "a", "a"))
        self.assert_done("a")

    def test_return_to_an_earlier_step_is_not_replayed(self):
        self.assert_stops_until_skipping_is_allowed(self.switching(1, 0, 1), "undone", 1, 0)

    def test_call_can_be_repeated_at_once(self):
        self.attempt(self.switching(1, 1, 0, 0))
        self.assert_done(1, 0)

    def test_reading_tool_can_return_to_an_earlier_step(self):
        self.attempt(self.switching(1, 0, 1, repeat=True))
        self.assert_done(1, 0)

    def test_call_that_has_failed_can_repeat_the_calls_inside_it(self):
        switch = self.switching(1, 0)
        self.attempt(catching(self.around(switch, crash)), self.around(switch))
        self.assert_done(1, 0)

    def test_parallel_duplicate_is_replayed_even_if_the_others_have_ended(self):
        @tool(once_per=["to"])
        def send(to):
            self.calls.append(to)

        def handler(held):
            send("first")
            with ThreadPoolExecutor(1) as pool:
                for to in "aba":
                    pool.submit(copy_context().run, send, to).result()
            send("a")

        self.run_job(handler)
        self.assertEqual(self.calls, ["first", "a", "b"])

    def test_parallel_duplicate_is_replayed(self):
        @tool(once_per=["to"])
        async def send(to):
            self.calls.append(to)

        async def handler(held):
            await asyncio.gather(*map(send, "aba"))

        self.run_job(handler)
        self.assertCountEqual(self.calls, "ab")


class UsageTest(RuleTestCase):
    def test_opt_out_after_a_step_has_begun_is_an_error(self):
        self.assertRaisesRegex(RuntimeError, "before the first", self.attempt, "a", allow_skipping)
        self.attempt(allow_skipping, "a", allow_skipping)

    def test_further_call_keeps_what_was_reached(self):
        self.fail_after("a")
        self.attempt("a", lambda: require_replay(timedelta(0)), "b")
        self.assert_done("a", "b")

    def test_invalid_wait_and_unsuitable_holds_are_refused(self):
        with self.hold() as held:
            for wait, error in (-1, ValueError), (math.nan, ValueError), ("1", TypeError):
                self.assertRaisesRegex(error, "wait", held.require_replay, wait=wait)
        self.assertRaises(LeaseLost, held.require_replay)
        with hold("recurring") as held:
            self.assertRaisesRegex(ValueError, "once=True", held.require_replay)
            self.assertRaisesRegex(ValueError, "once=True", held.allow_skipping)


@slow
class WaitTest(RuleTestCase):
    def test_new_act_waits_for_another_task(self):
        self.fail_after("a")

        async def handler(held):
            held.require_replay()
            new = asyncio.ensure_future(self.act_async("b"))
            await asyncio.wait([new], timeout=0.1)
            self.calls.append("replay")
            await asyncio.gather(self.act_async("a"), new)

        self.run_job(handler)
        self.assert_done("a", "replay", "b")

    def test_new_act_waits_for_another_thread(self):
        self.fail_after("a")

        def race():
            with ThreadPoolExecutor() as pool:
                new = pool.submit(copy_context().run, self.act, "b")
                current().lost.wait(0.1)
                self.calls.append("replay")
                self.act("a")
                new.result()

        self.attempt(lambda: require_replay(TIMEOUT_SECONDS), race)
        self.assert_done("a", "replay", "b")

    def test_limit_ends_the_wait_of_a_hold_with_the_departure(self):
        self.fail_after("a")
        with self.assertRaisesRegex(GiveUp, "replay required"), self.hold(limit=1) as held:
            held.require_replay()
            self.act("b")
        self.assertEqual((self.calls, self.list_skipped()), (["a"], ["a"]))

    def test_limit_ends_the_wait_of_a_job_and_gives_it_up(self):
        async def handler(held):
            held.require_replay()
            await self.act_async("b")

        def work_async():
            asyncio.run(coroutines.work(handler, limit=1))

        def work():
            self.work(lambda held: self.follow([lambda: require_replay(math.inf), "b"]), limit=1)

        self.fail_after("a")
        for run_worker in work, work_async:
            retry("job")
            run_worker()
            self.assertEqual((self.job().state, self.job().attempts), ("given up", 1))
            self.assertRegex(self.job().reason, "^replay required.*'b'.*'a'")
            self.assertEqual((self.calls, self.list_skipped()), (["a"], ["a"]))

    def test_loss_of_the_lease_ends_the_wait(self):
        self.fail_after("a")
        with self.assertRaises(LeaseLost), hold("job", once=True, ttl=0.3) as held:
            held.require_replay()
            self.act("read", repeat=True)
            cancel("job")
            self.act("b")
        self.assertEqual(self.calls, ["a", "read"])

    def test_failure_of_another_branch_is_no_departure(self):
        self.fail_after("a")

        async def fail_later():
            await asyncio.sleep(0.1)
            crash()

        async def handler(held):
            held.require_replay()
            await asyncio.gather(self.act_async("b"), fail_later())

        self.assertRaises(InterruptedError, self.run_job, handler)
        self.assertEqual(self.list_skipped(), [])
        self.attempt("a", "b")
        self.assert_done("a", "b")


class RepairTest(RuleTestCase):
    def accept(self, step):
        resolve("job", step, attempt=1, accept=True)

    def paying(self, amount):
        @tool(once_per=[])
        def pay(amount):
            self.calls.append(amount)

        return lambda: pay(amount)

    def test_accept_covers_only_the_acts_that_were_skipped(self):
        self.fail_after("z", "y", "x")
        self.assert_stops("z", "new")
        self.assertEqual(self.list_skipped(), ["x"])
        self.accept("x")
        self.assertEqual(self.list_skipped(), [])
        self.fail_after("z", "new")
        for reached, skipped in ("z", "new"), ("new", "z"):
            self.assert_stops(reached, reason=repr(skipped))
            retry("job")
        self.attempt("z", "new")
        self.assert_done("z", "y", "x", "new")

    def test_accepted_arguments_do_not_allow_another_path(self):
        self.fail_after(self.paying(1))
        self.assert_stops("voucher")
        retry("job")
        self.assertRaises(ToolConflict, self.attempt, self.paying(2))
        self.accept("pay()")
        self.assert_stops("voucher")

    def test_accepted_path_does_not_allow_other_arguments(self):
        self.fail_after(self.paying(1))
        self.assert_stops("inserted")
        for _ in range(2):
            self.accept("pay()")
        self.assertRaises(ToolConflict, self.attempt, "inserted", self.paying(2))
        self.accept("pay()")
        self.attempt("inserted", self.paying(2))
        self.assert_done(1, "inserted")

    def test_superseded_attempt_stores_no_departure(self):
        def stall():
            self.expire_leases()
            self.assertRaises(GiveUp, self.attempt, require_replay)

        self.fail_after("a")
        self.assertRaises((GiveUp, LeaseLost), self.attempt, require_replay, stall)
        self.assertEqual(self.list_skipped(), ["a"])  # which shows only the latest attempt's
