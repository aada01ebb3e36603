"""`Held.require_replay`: what an attempt must reach, how it waits, and how it is repaired."""

import asyncio
import math
import os
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context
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
from leasekit.effects import store
from leasekit.testing import run_job
from tests.effects.support import EffectTestCase
from tests.support.holds import TIMEOUT_SECONDS
from tests.support.slow import slow


class RuleTestCase(EffectTestCase):
    """`calls` has the name of each act that was performed."""

    def act(self, step, **options):
        return current().effect(step, lambda key: self.calls.append(step), **options)

    async def act_async(self, step):
        async def perform(key):
            self.calls.append(step)

        await current().effect(step, perform)

    def follow(self, path):
        """Each item is the name of an act, or a function."""
        for each in path:
            self.act(each) if isinstance(each, str) else each()

    def around(self, *path, repeat=True):
        return lambda: current().effect("outer", lambda key: self.follow(path), repeat=repeat)

    def run_job(self, handler):
        return run_job(handler, db=os.environ["LEASES_DB"])

    def attempt(self, *path, wait=0):
        def handler(held):
            held.require_replay(wait=wait)
            self.follow(path)

        self.run_job(handler)

    def fail_after(self, *path):
        self.assertRaises(InterruptedError, self.attempt, *path, crash)

    def assert_stops(self, *path, reason="replay required"):
        before = list(self.calls)
        self.assertRaisesRegex(GiveUp, reason, self.attempt, *path)
        self.assertEqual(self.calls, before)

    def assert_done(self, *calls):
        self.assertEqual((self.job().state, self.calls), ("done", list(calls)))

    def list_skipped(self):
        return [each.step for each in self.job().details.steps if each.skipped]

    def raising_once(self, error):
        """Return a call of a tool that refuses it the first time, and whose caller continues."""
        errors = [error]

        @tool(once_per=[], refusals=[type(error)])
        def pay():
            if errors:
                raise errors.pop()
            self.calls.append("pay")

        return catching(pay)


def crash():
    raise InterruptedError


def catching(function, *arguments):
    def call():
        with suppress(Exception):
            function(*arguments)

    return call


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

    def test_retry_without_any_step_does_not_succeed(self):
        async def handler(held):
            held.require_replay()

        self.fail_after("a")
        self.assert_stops()
        retry("job")
        self.assertRaises(GiveUp, self.run_job, handler)

    def test_retry_that_cannot_read_the_earlier_acts_does_not_succeed(self):
        self.fail_after("a")
        with mock.patch.object(store, "read_bound_steps", side_effect=sqlite3.DatabaseError):
            self.assertRaises(sqlite3.DatabaseError, self.attempt)

    def test_attempt_that_fails_before_an_act_is_retried(self):
        self.fail_after("a")
        self.fail_after()
        self.attempt("a")
        self.assert_done("a")

    def test_repeatable_calls_are_neither_required_nor_held_back(self):
        self.fail_after(lambda: self.act("old", repeat=True), "a")
        self.attempt(lambda: self.act("new", repeat=True), "a")
        self.assert_done("old", "a", "new")

    def test_act_without_the_rule_has_no_mark_and_is_not_required(self):
        self.assertRaises(InterruptedError, self.run_job, lambda held: self.follow(["a", crash]))
        self.assertRegex(self.rows("SELECT call_id FROM leases_effect")[0][0], r"\A\w+\Z")
        self.attempt("b")
        self.assert_done("a", "b")

    def test_replayed_call_stands_for_the_acts_inside_it(self):
        self.fail_after(self.around("a"))
        self.attempt(self.around("a"), "b")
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


class UsageTest(RuleTestCase):
    def test_first_call_after_a_step_has_begun_is_an_error(self):
        with self.hold() as held, self.assertRaisesRegex(RuntimeError, "before the first"):
            held.effect("a", lambda key: held.require_replay(), repeat=True)

    def test_further_call_keeps_what_was_reached(self):
        self.fail_after("a")
        self.attempt("a", lambda: current().require_replay(wait=timedelta(0)), "b", wait=math.inf)
        self.assert_done("a", "b")

    def test_invalid_wait_and_unsuitable_holds_are_refused(self):
        with self.hold() as held:
            for wait, error in (-1, ValueError), (math.nan, ValueError), ("1", TypeError):
                self.assertRaisesRegex(error, "wait", held.require_replay, wait=wait)
        self.assertRaises(LeaseLost, held.require_replay)
        with hold("recurring") as held:
            self.assertRaisesRegex(ValueError, "once=True", held.require_replay)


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

        self.attempt(race, wait=TIMEOUT_SECONDS)
        self.assert_done("a", "replay", "b")

    def test_limit_ends_the_wait_and_status_shows_what_was_missing(self):
        self.fail_after("a")
        with self.assertRaises(TimeoutError), self.hold(limit=1) as held:
            held.require_replay()
            self.act("b")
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
            self.assertRaises(GiveUp, self.attempt)

        self.fail_after("a")
        self.assertRaises((GiveUp, LeaseLost), self.attempt, stall)
        self.assertEqual(self.list_skipped(), ["a"])  # which shows only the latest attempt's
