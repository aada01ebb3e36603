"""`Held.effect` calls a function at most once, and replays its result."""

import asyncio
import gc
import sqlite3
import threading
import weakref
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from contextvars import copy_context
from functools import partial
from unittest import mock

from leasekit import (
    EffectResultUnavailable,
    EffectUnknown,
    NotPerformed,
    OutcomeUnknown,
    add,
    coroutines,
    forget,
    hold,
    resolve,
    result,
    status,
)
from leasekit.backends.sqlite.backend import render_sql
from leasekit.backends.urls import locate
from leasekit.records.jobs.operations import read_scope
from leasekit.records.jobs.values import MAX_JSON_BYTES
from leasekit.records.steps import store
from leasekit.records.steps.sql import GET_STEP
from tests.holds.effects.support import EffectTestCase
from tests.support.holds import TIMEOUT_SECONDS
from tests.support.slow import slow
from tests.support.sqlite_only import sqlite_only


class ReplayTest(EffectTestCase):
    def test_later_attempt_gets_the_result_without_a_call(self):
        for _ in range(2):
            with self.failing_hold() as held:
                self.assertEqual(held.effect("mail", self.send), "receipt 1")
        self.assertEqual(len(self.calls), 1)

    def test_key_is_the_operation_id_and_changes_only_after_forget(self):
        with self.hold() as held:
            held.effect("mail", self.send)
            held.effect("other", self.send)
        scope = read_scope(self.session(), "job")
        self.assertEqual(self.calls, [scope.operation_id("mail"), scope.operation_id("other")])
        forget("job")
        with self.hold() as held:
            self.assertEqual(held.effect("mail", self.send), "receipt 3")
        self.assertEqual(len(set(self.calls)), 3)

    def test_step_keeps_its_key_if_the_installation_id_is_lost(self):
        self.leave_intent(repeat=True)
        self.execute("DELETE FROM leases_installation")
        with self.hold() as held:
            held.effect("mail", self.send, repeat=True)
        self.assertEqual(self.calls[0], self.calls[1])

    @slow
    def test_first_call_returns_the_same_value_as_a_replay(self):
        largest = "x" * (MAX_JSON_BYTES - 2)
        cases = ({1: (2, "é\0\ud800")}, {"1": [2, "é\0\ud800"]}), (None, None), (largest, largest)
        for _ in range(2):
            with self.failing_hold() as held:
                for number, (value, expected) in enumerate(cases):
                    actual = held.effect(str(number), lambda key, value=value: value)
                    self.assertEqual(actual, expected)

    def test_names_and_steps_are_only_text(self):
        text = "'; DROP TABLE lease; -- %s {name} ? é\n"
        for _ in range(2):
            with self.failing_hold(text) as held:
                self.assertEqual(held.effect(text, self.send), "receipt 1")

    @slow
    def test_result_that_cannot_be_stored_causes_no_second_call(self):
        for name, value in ("object", object()), ("large", "x" * MAX_JSON_BYTES):
            function = mock.Mock(return_value=value)
            for _ in range(2):
                with self.assertRaisesRegex(ValueError, "already used"), self.hold(name) as held:
                    with self.assertRaises(EffectResultUnavailable):
                        held.effect("mail", function, repeat=True)
                    held.effect("mail", function)
            resolve(name, "mail", attempt=1, done="supplied")
            with self.hold(name) as held:
                self.assertEqual(held.effect("mail", function), "supplied")
            function.assert_called_once()

    def test_effect_takes_two_write_transactions_and_a_replay_none(self):
        add("job")
        session_class = type(self.session())
        for expected in 2, 0:
            with self.failing_hold() as held:
                with mock.patch.object(
                    session_class,
                    "transaction",
                    autospec=True,
                    side_effect=session_class.transaction,
                ) as transaction:
                    held.effect("mail", self.send)
            self.assertEqual(transaction.call_count, expected)

    @sqlite_only
    def test_reading_a_step_costs_the_same_however_many_the_job_has(self):
        def count_instructions(key):
            instructions = []
            with closing(sqlite3.connect(self.db)) as connection:
                connection.set_progress_handler(lambda: instructions.append(None), 1)
                connection.execute(render_sql(GET_STEP), {"name": "job", "step": "0"}).fetchall()
            return len(instructions)

        with self.hold() as held:
            counts = [held.effect(str(number), count_instructions) for number in range(12)]
        self.assertEqual(counts[1], counts[-1])

    def test_finished_attempt_is_not_kept_in_memory(self):
        with self.hold() as held:
            held.effect("mail", self.send)
        holder = weakref.ref(held._gate)
        del held
        gc.collect()
        self.assertIsNone(holder())

    def test_intent_is_committed_before_the_call(self):
        query = "SELECT state, operation_id FROM leases_effect", {}

        def read_in_new_thread(key):
            return asyncio.run(asyncio.to_thread(locate().read, query)).results == [[("open", key)]]

        with self.hold() as held:
            self.assertIs(held.effect("mail", read_in_new_thread), True)


class OpenIntentTest(EffectTestCase):
    def test_check_confirms_an_earlier_call_of_the_same_holder(self):
        with self.hold() as held:
            self.assertRaises(TimeoutError, held.effect, "mail", self.send_and_time_out)
            self.assertEqual(held.effect("mail", self.send, check=lambda key: "found"), "found")

    def test_exception_leaves_the_outcome_unknown(self):
        self.leave_intent()
        with self.failing_hold() as held, self.assertRaises(EffectUnknown) as raised:
            held.effect("mail", self.send)
        error = raised.exception
        self.assertEqual((error.name, error.step, error.attempt), ("job", "mail", 1))
        self.assertEqual(self.calls, [error.key])

    def test_retry_within_one_attempt_is_refused_too(self):
        with self.failing_hold() as held:
            self.assertRaises(TimeoutError, held.effect, "mail", self.send_and_time_out)
            self.assertRaises(EffectUnknown, held.effect, "mail", self.send)
        self.assertEqual(len(self.calls), 1)

    def test_repeat_calls_again_with_the_same_key_until_there_is_a_result(self):
        self.leave_intent(repeat=True)
        for _ in range(2):
            with self.failing_hold() as held:
                self.assertEqual(held.effect("mail", self.send, repeat=True), "receipt 2")
        self.assertEqual(self.calls, self.calls[:1] * 2)

    def test_step_that_is_no_longer_repeatable_holds_up_the_work(self):
        self.leave_intent(repeat=True)
        with self.assertRaises(EffectUnknown), self.hold() as held:
            self.assertRaises(EffectUnknown, held.effect, "mail", self.send)

    def test_not_performed_clears_the_intent(self):
        with self.hold() as held:
            self.assertRaises(NotPerformed, held.effect, "skipped", self.refuse)
            self.assertRaises(NotPerformed, held.effect, "mail", self.refuse)
            self.assertEqual(held.effect("mail", self.send), "receipt 1")

    def test_not_performed_does_not_clear_an_earlier_call(self):
        self.leave_intent()
        with self.failing_hold() as held:
            for _ in range(2):
                self.assertRaises(NotPerformed, held.effect, "mail", self.refuse, repeat=True)
            self.assertRaises(EffectUnknown, held.effect, "mail", self.send)

    def test_not_performed_from_a_nested_effect_does_not_clear_the_outer_one(self):
        def send_and_nest(key):
            self.send(key)
            held.effect("inner", self.refuse)

        with self.failing_hold() as held:
            self.assertRaises(NotPerformed, held.effect, "outer", send_and_nest)
        self.assertEqual([effect.step for effect in self.job().effects], ["outer"])

    def test_check_confirms_an_earlier_call_for_good(self):
        self.leave_intent()
        with self.failing_hold() as held:
            found = held.effect("mail", self.send, check=lambda key: (key,), repeat=True)
        with self.hold() as held:
            self.assertEqual(held.effect("mail", self.send, check=self.fail), found)
        self.assertEqual(self.calls, found)

    def test_check_is_not_called_without_an_open_intent(self):
        with self.hold() as held:
            self.assertRaises(NotPerformed, held.effect, "mail", self.refuse, check=self.fail)
            held.effect("mail", self.send, check=self.fail)

    def test_check_never_permits_a_second_call(self):
        self.leave_intent()
        cases = (
            (lambda key: None, EffectUnknown),
            (lambda key: False, EffectUnknown),
            (self.refuse, NotPerformed),
            (lambda key: object(), TypeError),
            (lambda key: asyncio.sleep(0), TypeError),
            (None, EffectUnknown),
        )
        with self.failing_hold() as held:
            for check, error in cases:
                self.assertRaises(error, held.effect, "mail", self.send, check=check)
        self.assertEqual(len(self.calls), 1)

    def test_hold_that_was_told_to_stop_stores_its_receipt_after_an_outage(self):
        def record_after_outage(*arguments, record=store.record, **options):
            if errors:
                raise errors.pop()
            return record(*arguments, **options)

        errors = [OutcomeUnknown("the server is unreachable")]
        with (
            mock.patch.object(store, "record", record_after_outage),
            mock.patch("leasekit.holds.effects.protocol.BUSY_TIMEOUT_SECONDS", 0),
        ):
            with self.assertRaises(OutcomeUnknown), self.hold() as held:
                held.effect("mail", lambda key: held.lost.set() or "receipt")
        with self.hold() as held:
            self.assertEqual(held.effect("mail", self.send), "receipt")

    def test_hold_with_an_open_intent_neither_publishes_nor_completes(self):
        for name, options in ("file", {"output": self.file}), ("plain", {}):
            with self.assertRaises(EffectUnknown), self.hold(name, **options) as held:
                if options:
                    held.output.write_text("sent")
                self.assertRaises(TimeoutError, held.effect, "mail", self.send_and_time_out)
        self.assertFalse(self.file.exists())
        self.assertEqual(status().counts["unknown"], 2)
        self.assertEqual(self.job("plain").effects, (("mail", self.calls[1], 1),))
        self.assertEqual(status(queue="default").jobs, [])

    def test_open_repeat_intent_does_not_hold_up_a_hold(self):
        with self.hold(output=self.file) as held:
            held.output.write_text("sent")
            self.assertRaises(TimeoutError, held.effect, "llm", self.send_and_time_out, repeat=True)
        self.assertEqual((self.file.read_text(), self.job().state), ("sent", "done"))

    def test_open_intent_does_not_concern_a_recurring_hold(self):
        self.leave_intent()
        with hold("job", output=self.file) as held:
            held.output.write_text("published")
        self.assertEqual(self.file.read_text(), "published")

    def test_call_in_progress_is_not_listed_as_unknown(self):
        with self.hold() as held:
            listed = held.effect("mail", lambda key: (self.job().state, self.job().effects))
        self.assertEqual(listed, ["held", []])


class MisuseTest(EffectTestCase):
    def test_reuse_of_a_step_that_returned_fails_the_work_even_if_it_is_caught(self):
        for repeat in False, False, True:  # after a call, and after a replay
            with self.assertRaisesRegex(ValueError, "already used"), self.hold() as held:
                held.effect("mail", self.send)
                self.assertRaises(ValueError, held.effect, "mail", self.send, repeat=repeat)
        self.assertEqual(len(self.calls), 1)

    def test_step_that_is_running_cannot_be_reused(self):
        with self.assertRaisesRegex(ValueError, "already used"), self.hold() as held:
            held.effect("mail", lambda key: held.effect("mail", self.send, repeat=True))
        self.assertEqual(self.calls, [])

    def test_step_can_be_retried_after_a_nested_step_had_no_storable_result(self):
        def nest(key):
            return held.effect("inner", lambda key: object())

        with self.hold() as held:
            self.assertRaises(EffectResultUnavailable, held.effect, "outer", nest, repeat=True)
            self.assertEqual(held.effect("outer", self.send, repeat=True), "receipt 1")

    def test_key_that_json_would_change_is_refused_only_if_the_step_can_be_repeated(self):
        def look_up(key):
            return [{101: 5}]

        self.leave_intent("checked", repeat=True)
        with self.failing_hold() as held:
            self.assertEqual(held.effect("once", look_up), [{"101": 5}])
            self.assertEqual(held.tool(once_per=[], repeat=True)(look_up)(""), [{"101": 5}])
            with self.assertRaisesRegex(EffectResultUnavailable, "key 101, which JSON would"):
                held.effect("stock", look_up, repeat=True)
            with self.assertRaisesRegex(TypeError, "of check has the key 101"):
                held.effect("checked", self.send, check=look_up, repeat=True)
        resolve("job", "stock", attempt=1, again=True)
        with self.hold() as held:
            self.assertEqual(held.effect("once", look_up, repeat=True), [{"101": 5}])
            self.assertEqual(held.effect("stock", lambda key: {"101": 5}, repeat=True), {"101": 5})

    def test_recurring_hold_cannot_use_effects(self):
        with hold("job") as held, self.assertRaisesRegex(ValueError, "once=True"):
            held.effect("mail", self.send)

    def test_invalid_arguments_leave_no_intent(self):
        def generate(key):
            yield

        async def find(key):
            pass

        cases = (
            (ValueError, "", self.send, {}),
            (ValueError, "é" * 513, self.send, {}),
            (TypeError, 1, self.send, {}),
            (TypeError, "mail", "receipt", {}),
            (TypeError, "mail", generate, {}),
            (TypeError, "mail", self.send, {"check": True}),
            (TypeError, "mail", self.send, {"check": find}),
            (TypeError, "mail", self.send, {"repeat": "no"}),
        )
        with self.hold() as held:
            for error, step, function, options in cases:
                self.assertRaises(error, held.effect, step, function, **options)
            self.assertEqual(held.effect("é" * 512, self.send), "receipt 1")

    def test_call_that_has_not_run_is_not_recorded_as_done(self):
        async def stream():
            yield

        with self.failing_hold() as held:
            self.assertRaises(TypeError, held.effect, "stream", lambda key: stream())
            self.assertRaises(TypeError, held.effect, "await", lambda key: asyncio.sleep(0))
            self.assertRaises(TypeError, held.effect, "yield", lambda key: (each for each in key))
        self.assertEqual(
            [effect.step for effect in self.job().effects], ["await", "stream", "yield"]
        )


class FunctionWithoutKeyTest(EffectTestCase):
    def send_without_key(self):
        self.calls.append(None)

    def test_work_fails_without_an_intent_even_if_it_catches_the_error(self):
        async def send():
            self.calls.append(None)

        for call in (
            lambda held: held.effect("mail", self.send_without_key),
            lambda held: asyncio.run(held.effect("mail", send)),
        ):
            with self.assertRaisesRegex(TypeError, "key"), self.hold() as held:
                self.assertRaises(TypeError, call, held)
        with self.hold() as held:
            self.assertEqual(held.effect("mail", self.send), "receipt 1")

    def test_work_can_do_without_a_repeatable_step(self):
        with self.hold() as held:
            self.assertRaises(TypeError, held.effect, "mail", self.send_without_key, repeat=True)
        self.assertEqual((self.job().state, self.job().details.steps), ("done", ()))

    def test_replay_and_check_need_no_function(self):
        with self.failing_hold() as held:
            self.assertRaises(TimeoutError, held.effect, "mail", self.send_and_time_out)
            self.assertRaises(EffectUnknown, held.effect, "mail", self.send_without_key)
            self.assertRaises(TypeError, held.effect, "mail", self.send_without_key, repeat=True)
        self.assertEqual([each.attempt for each in self.job().effects], [1])
        with self.failing_hold() as held:
            self.assertEqual(held.effect("mail", self.send_without_key, check=lambda key: 7), 7)
        with self.hold() as held:
            self.assertEqual(held.effect("mail", self.send_without_key), 7)

    def test_enclosing_step_that_catches_the_error_does_not_hide_the_call_from_a_retry(self):
        def notify(send, key):
            try:
                return held.effect("mail", send)
            except TypeError:
                return "sorry"

        with self.assertRaises(TypeError), self.hold() as held:
            held.effect("notify", partial(notify, self.send_without_key), repeat=True)
        with self.hold() as held:
            result = held.effect("notify", partial(notify, self.send), repeat=True)
        self.assertEqual(result, "receipt 1")

    def test_step_is_owed_if_the_call_around_it_is_recorded(self):
        def notify(key):
            held.effect("mail", self.send_without_key)

        with self.assertRaises(TypeError), self.hold() as held:
            contexts = []
            held.effect("delegate", lambda key: contexts.append(copy_context()))
            contexts[0].run(held.effect, "notify", notify, repeat=True)
        self.assertEqual([each.step for each in self.job().details.steps if each.owed], ["mail"])


class ConcurrencyTest(EffectTestCase):
    async def send_async(self, key, suffix=""):
        await asyncio.sleep(0)
        return self.send(key) + suffix

    @slow
    def test_threads_of_a_worker(self):
        names = [str(number) for number in range(20)]
        add(*names)
        self.work(
            lambda held: held.effect("mail", lambda key: self.send(key) and key), concurrency=4
        )
        self.assertCountEqual([result(name) for name in names], self.calls)

    def test_coroutine_functions_in_a_worker(self):
        send_async = self.send_async

        class Sender:
            async def __call__(self, key):
                return await send_async(key)

        async def find(key):
            return "found"

        async def handler(held):
            return [
                await held.effect("mail", send_async, check=find),
                await held.effect("checked", send_async, check=lambda key: "also found"),
                await held.effect("partial", partial(send_async, suffix="!")),
                await held.effect("object", partial(Sender())),
            ]

        self.leave_intent()
        self.leave_intent("checked")
        add("job")
        asyncio.run(coroutines.work(handler))
        self.assertEqual(result("job"), ["found", "also found", "receipt 3!", "receipt 4"])

    def test_step_that_was_never_awaited_fails_the_work(self):
        def forget_to_await(held):
            self.addCleanup(held.effect("mail", self.send_async).close)

        with self.assertRaisesRegex(TypeError, "never awaited"), self.hold("hold") as held:
            forget_to_await(held)
        add("job")
        self.assertEqual(self.work(forget_to_await, attempts=1), ["job"])
        with self.hold("hold") as held:
            held.effect("mail", self.send_async).close()  # on purpose

    def test_step_that_was_left_to_a_task_fails_the_work(self):
        tasks = []

        async def leave_running(held):
            tasks.append(asyncio.create_task(held.effect("mail", self.send_async)))
            if held.name.endswith("started"):
                await asyncio.sleep(0)

        async def main():
            given_up = await coroutines.work(leave_running, attempts=1)
            with self.assertRaisesRegex(TypeError, "never awaited"):
                async with coroutines.hold("hold", once=True) as held:
                    await leave_running(held)
            await asyncio.gather(*tasks, return_exceptions=True)
            return given_up

        add("created", "started")
        self.assertCountEqual(asyncio.run(main()), ["created", "started"])

    @slow
    def test_step_that_is_running_on_another_thread_fails_the_work(self):
        is_calling, may_return = threading.Event(), threading.Event()

        def send(key):
            is_calling.set()
            may_return.wait(TIMEOUT_SECONDS)

        for error, repeat in (RuntimeError, True), (EffectUnknown, False):
            with ThreadPoolExecutor(1) as pool:
                with self.assertRaises(error), hold(str(repeat), once=True, ttl=0.2) as held:
                    pool.submit(held.effect, "mail", send, repeat=repeat)
                    self.assertTrue(is_calling.wait(TIMEOUT_SECONDS))
                may_return.set()
            is_calling.clear()
            may_return.clear()

    def test_suspended_step_can_be_closed(self):
        async def close_while_it_records(held):
            with ExitStack() as stack:

                async def send(key):
                    stack.enter_context(self.busy_database_thread(held))
                    return self.send(key)

                coroutine = held.effect("mail", send)
                future = coroutine.send(None)
                while not self.calls:
                    await asyncio.wait([future])
                    future = coroutine.send(None)
                coroutine.close()
            await asyncio.wait([future])

        with self.hold() as held:
            asyncio.run(close_while_it_records(held))
        self.assertEqual(len(self.calls), 1)

    @contextmanager
    def busy_database_thread(self, held):
        release = threading.Event()
        held._gate.session.submit(lambda session: release.wait(TIMEOUT_SECONDS))
        try:
            yield
        finally:
            release.set()

    def test_task_that_is_cancelled_after_the_call_still_records_its_result(self):
        async def run():
            returned = asyncio.Event()
            async with coroutines.hold("job", once=True) as held:
                busy = self.busy_database_thread(held)

                async def send(key):
                    busy.__enter__()
                    returned.set()
                    return self.send(key)

                task = asyncio.ensure_future(held.effect("mail", send))
                await returned.wait()
                task.cancel()
                for _ in range(5):  # let the cancellation reach the queued database call
                    await asyncio.sleep(0)
                busy.__exit__(None, None, None)
                await asyncio.wait([task])
                self.assertTrue(task.cancelled())
                return await held.effect("mail", self.send_async)

        self.assertEqual(asyncio.run(run()), "receipt 1")
