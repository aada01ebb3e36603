"""The hook that `work` runs around each job."""

import asyncio
import os
import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, closing, contextmanager, suppress
from contextvars import copy_context
from unittest import mock

from leasekit import (
    Cancelled,
    EffectUnknown,
    GiveUp,
    NotPerformed,
    Retry,
    add,
    cancel,
    coroutines,
    forget,
    hold,
    resolve,
    result,
    sql,
    status,
)
from leasekit.backends.base import clock
from leasekit.backends.outage import OutageView
from leasekit.holds.held import gate_of
from leases import LeaseLost
from tests.project.documentation import requires_leasekit_sql
from tests.support.holds import TIMEOUT_SECONDS
from tests.support.queues import QueueTestCase, succeed
from tests.support.slow import slow
from tests.support.sqlite_only import sqlite_only


def give_up(held):
    raise GiveUp("declined")


class AroundTest(QueueTestCase):
    def run_worker(self, handler, around, attempts=1, **options):
        options.setdefault("concurrency", 2)
        return self.work(handler, around=around, attempts=attempts, **options)

    @contextmanager
    def transaction(self, held):
        """Note whether a hook would commit the attempt's writes, or what rolls them back."""
        try:
            yield
        except BaseException as error:
            self.endings.append(type(error))
            raise
        self.endings.append("commit")

    def setUp(self):
        super().setUp()
        self.endings = []

    def test_hook_surrounds_each_handler_on_its_thread(self):
        @contextmanager
        def around(held):
            local.session = held.name
            try:
                yield
            finally:
                closed.append(local.session)

        def handler(held):
            return {"good": local.session}[held.name]

        local, closed = threading.local(), []
        add("good", "bad")
        self.assertEqual(self.run_worker(handler, around), ["bad"])
        self.assertEqual((result("good"), sorted(closed)), ("good", ["bad", "good"]))

    def test_error_in_the_hook_fails_the_attempt(self):
        @contextmanager
        def around(held):
            if held.name == "enter":
                raise OSError("enter")
            yield
            raise OSError("exit")

        add("enter", "exit")
        self.run_worker(lambda held: None, around)
        reasons = [job.reason for job in status().jobs]
        self.assertCountEqual(reasons, ["OSError: enter", "OSError: exit"])

    def test_hook_cannot_turn_a_failure_into_a_success(self):
        add("job")
        self.assertEqual(
            self.run_worker(lambda held: 1 / 0, lambda held: suppress(Exception)), ["job"]
        )
        self.assertIn("ZeroDivisionError", status().jobs[0].reason)

    @requires_leasekit_sql
    def test_hook_cannot_hide_a_fenced_transaction_that_is_left_open(self):
        @contextmanager
        def around(held):
            with closing(sqlite3.connect(self.folder / "app.db")) as connection:
                sql.create_tables(connection)
                connections.append(connection)
                yield

        connections = []
        add("job")
        self.assertEqual(
            self.run_worker(lambda held: sql.fence(*connections, held), around), ["job"]
        )
        self.assertIn("still open", status().jobs[0].reason)

    @slow
    def test_hook_rolls_back_a_handler_that_returns_after_its_limit(self):
        add("job")
        self.run_worker(lambda held: held.lost.wait(TIMEOUT_SECONDS), self.transaction, limit=0.2)
        self.wait_until(lambda: self.endings)
        self.assertEqual((self.endings, self.jobs()), ([TimeoutError], [("job", "given up", 1)]))

    @slow
    def test_limit_does_not_discard_what_the_hook_is_committing(self):
        @contextmanager
        def around(held):
            yield
            self.endings.append(held.lost.wait(1.5))

        add("job")
        self.run_worker(lambda held: None, around, limit=0.75)
        self.assertEqual((self.endings, self.jobs()), ([False], [("job", "done", 1)]))

    @slow
    def test_hook_that_does_not_end_within_its_limit_or_a_ttl_fails_the_attempt(self):
        @contextmanager
        def around(held):
            yield
            held.lost.wait(TIMEOUT_SECONDS)

        add("job")
        self.assertEqual(self.run_worker(lambda held: None, around, limit=0.5, ttl=1), ["job"])
        self.assertIn("longer than", status().jobs[0].reason)

    def test_hook_rolls_back_a_paused_handler_that_has_yet_to_notice_a_takeover(self):
        def handler(held):
            self.clock.sleep(3600)
            with hold("job", once=True):
                self.assertFalse(held.lost.is_set())

        add("job")
        self.run_worker(handler, self.transaction, ttl=600)
        self.assertEqual(self.endings, [LeaseLost])

    def test_hook_rolls_back_a_paused_handler_whose_job_was_forgotten(self):
        def handler(held):
            self.clock.sleep(3600)
            self.work(succeed, attempts=1)  # gives the job up
            forget("job")

        add("job")
        self.run_worker(handler, self.transaction, ttl=600)
        self.assertEqual(self.endings, [LeaseLost])

    @slow
    @sqlite_only
    def test_worker_does_not_wait_for_the_write_lock_of_a_hook_whose_lease_has_expired(self):
        @contextmanager
        def around(held):
            with closing(sqlite3.connect(os.environ["LEASES_DB"])) as connection:
                connection.execute("BEGIN IMMEDIATE")
                yield

        add("job")
        with mock.patch.object(OutageView, "note_error") as note_error:
            self.run_worker(lambda held: self.clock.sleep(3600), around, ttl=600)
        self.assertEqual((note_error.call_args, self.jobs()), (None, [("job", "done", 1)]))

    def test_hook_rolls_back_a_handler_that_returns_a_call_which_never_ran(self):
        add("job")
        with self.assertRaises(TypeError):
            self.run_worker(lambda held: asyncio.sleep(0), self.transaction)
        self.assertTrue(issubclass(*self.endings, TypeError))

    def test_hook_commits_for_a_paused_handler_whose_job_was_not_taken_over(self):
        add("job")
        self.run_worker(lambda held: self.clock.sleep(3600), self.transaction, ttl=600)
        self.assertEqual((self.endings, self.jobs()), (["commit"], [("job", "done", 1)]))

    @slow
    def test_hook_rolls_back_until_the_outcome_of_an_effect_is_known(self):
        def handler(held):
            if held.attempt != 2:  # an attempt can also ignore an earlier intent
                with suppress(ZeroDivisionError):
                    held.effect("mail", lambda key: 1 / 0)

        add("job")
        self.assertEqual(self.run_worker(handler, self.transaction, attempts=5), ["job"])
        self.assertEqual(self.endings, [EffectUnknown] * 2)
        resolve("job", "mail", attempt=1, done=True)
        self.assertEqual(self.run_worker(handler, self.transaction), [])
        self.assertEqual(self.endings[2:], ["commit"])

    def test_hook_commits_after_an_effect_that_did_nothing(self):
        def refuse(key):
            raise NotPerformed

        def handler(held):
            with suppress(NotPerformed):
                held.effect("mail", refuse)

        add("job")
        self.run_worker(handler, self.transaction)
        self.assertEqual((self.endings, self.jobs()), (["commit"], [("job", "done", 1)]))

    def test_hook_commits_after_a_repeatable_call_has_outlived_its_caller_and_failed(self):
        def inner(key):
            started.set()
            recorded.wait(TIMEOUT_SECONDS)
            raise OSError

        def handler(held):
            def outer(key):
                threads.submit(copy_context().run, held.effect, "inner", inner, repeat=True)
                started.wait(TIMEOUT_SECONDS)

            with ThreadPoolExecutor() as threads:
                held.effect("outer", outer)  # its result makes the inner step owed
                recorded.set()

        started, recorded = threading.Event(), threading.Event()
        add("job")
        self.run_worker(handler, self.transaction)
        self.assertEqual((self.endings, self.jobs()), (["commit"], [("job", "done", 1)]))

    def test_hook_commits_if_an_outage_hides_whether_the_lease_is_lost(self):
        def handler(held):
            self.clock.sleep(3600)

        add("job")
        with mock.patch("leasekit.queue.worker.dispatch.list_open_intents", side_effect=OSError):
            self.run_worker(handler, self.transaction, ttl=600)
        self.assertEqual((self.endings, self.jobs()), (["commit"], [("job", "done", 1)]))

    def test_hook_rolls_back_a_handler_that_has_not_awaited_its_effect(self):
        async def send(key):
            pass

        calls = []
        add("job")
        self.run_worker(lambda held: calls.append(held.effect("mail", send)), self.transaction)
        calls.pop().close()
        self.assertEqual((self.endings, self.jobs()), ([TypeError], [("job", "given up", 1)]))

    def test_hook_commits_if_the_handler_has_set_lost_to_stop_its_own_threads(self):
        add("job")
        self.run_worker(lambda held: held.lost.set(), self.transaction)
        self.assertEqual((self.endings, self.jobs()), (["commit"], [("job", "done", 1)]))

    def test_interrupted_commit_requeues_the_job_with_a_warning(self):
        @contextmanager
        def around(held):
            yield
            raise KeyboardInterrupt

        add("job")
        with self.assertLogs("leasekit", "WARNING") as logs, self.assertRaises(KeyboardInterrupt):
            self.run_worker(lambda held: None, around)
        self.assertRegex(" ".join(logs.output), "'job' will run again.*may have committed")
        self.assertEqual(self.jobs(), [("job", "open", 0)])

    def test_interrupted_rollback_requeues_a_job_that_has_given_up_with_a_warning(self):
        @contextmanager
        def around(held):
            try:
                yield
            finally:
                raise KeyboardInterrupt

        def handler(held):
            with suppress(GiveUp):  # as an agent's framework does

                @held.tool(once_per=[], repeat=True)
                def charge():
                    give_up(held)

                charge()

        add("job")
        with self.assertLogs("leasekit", "WARNING") as logs, self.assertRaises(KeyboardInterrupt):
            self.run_worker(handler, around)
        self.assertRegex(" ".join(logs.output), "'job' will run again.*GiveUp")
        self.assertEqual(self.jobs(), [("job", "open", 0)])

    @slow
    def test_job_stays_given_up_only_if_that_preceded_an_outage(self):
        def fail_renewal(held):
            gate_of(held).client.abandon(sqlite3.OperationalError("database is locked"))

        @contextmanager
        def around(held):
            try:
                yield
            except GiveUp:
                fail_renewal(held)
                raise

        def handler(held):
            if held.epoch == 1:
                if held.name == "during":
                    fail_renewal(held)
                give_up(held)

        add("before", "during")
        self.assertEqual(self.run_worker(handler, around), ["before"])

    @slow
    def test_handler_does_not_start_if_its_attempt_has_ended_while_its_hook_waited(self):
        @contextmanager
        def around(held):
            if held.name == "cancelled":
                cancel(held.name)
            held.lost.wait(TIMEOUT_SECONDS)
            with self.transaction(held):
                yield

        started = []
        for name, options in ("cancelled", {"ttl": 1}), ("timed out", {"limit": 0.5}):
            add(name)
            self.run_worker(started.append, around, concurrency=1, **options)
        self.assertEqual((started, self.endings), ([], [Cancelled, TimeoutError]))

    def wait_for_warning(self, logs, name):
        self.wait_until(lambda: logs.output and f"'{name}' has waited" in logs.output[-1])

    @slow
    def test_worker_names_a_job_that_waits_for_a_lock_which_its_hook_has_leaked(self):
        @contextmanager
        def around(held):
            if not lock.acquire(blocking=False):
                self.wait_for_warning(logs, "good")
            yield
            lock.release()

        lock = threading.Lock()
        add("bad", "good")
        with self.assertLogs("leasekit", "WARNING") as logs:
            self.run_worker(lambda held: {"good": 1}[held.name], around, ttl=1, concurrency=1)
        self.assertEqual(self.jobs(), [("bad", "given up", 1), ("good", "done", 1)])

    @slow
    def test_worker_warns_once_of_a_slow_rollback_and_not_of_a_slow_handler(self):
        @contextmanager
        def around(held):
            try:
                yield
            finally:
                self.endings.append(len(logs.output))
                self.wait_for_warning(logs, "job")
                threading.Event().wait(0.3)
                self.endings.append(len(logs.output))

        def handler(held):
            held.lost.wait(1.3)
            raise KeyboardInterrupt

        add("job")
        with self.assertLogs("leasekit", "WARNING") as logs, self.assertRaises(KeyboardInterrupt):
            self.run_worker(handler, around, ttl=1)
        self.assertEqual(self.endings, [0, 1])

    def test_hook_that_is_not_callable_is_refused_before_any_job(self):
        add("job")
        self.assertRaises(TypeError, self.run_worker, print, suppress(OSError))
        self.assertEqual(self.jobs(), [("job", "open", 0)])


class AsyncAroundTest(AroundTest):
    def run_worker(self, handler, around, attempts=1, **options):
        async def async_handler(held):
            return handler(held)

        return asyncio.run(
            coroutines.work(async_handler, around=around, attempts=attempts, **options)
        )

    def test_no_other_task_runs_between_a_handler_and_the_end_of_a_synchronous_hook(self):
        def handler(held):
            self.clock.sleep(3600)  # so that the worker has to confirm the lease
            asyncio.get_running_loop().call_soon(self.endings.append, "another task")

        add("job")
        self.run_worker(handler, self.transaction, ttl=600)
        self.assertEqual(self.endings, ["commit", "another task"])

    @slow
    def test_hook_rolls_back_while_an_abandoned_tool_is_still_running(self):
        async def handler(held):
            @held.tool(once_per=[])
            async def send():
                call.cancel()
                while not self.endings:
                    with suppress(asyncio.CancelledError):
                        await asyncio.sleep(0.01)

            call = asyncio.create_task(send())
            await asyncio.wait([call])

        add("job")
        asyncio.run(coroutines.work(handler, around=self.transaction, attempts=1, ttl=1))
        self.assertEqual(self.endings[0], EffectUnknown)

    def test_asynchronous_hook_rolls_back_after_an_effect_whose_wait_was_cancelled(self):
        @asynccontextmanager
        async def around(held):
            with self.transaction(held):
                yield

        async def handler(held):
            async def send(key):
                call.cancel()
                await asyncio.sleep(TIMEOUT_SECONDS)

            call = asyncio.create_task(held.effect("mail", send))
            await asyncio.wait([call])

        add("job")
        asyncio.run(coroutines.work(handler, around=around, attempts=1))
        self.assertEqual((self.endings, status().jobs[0].state), ([EffectUnknown], "unknown"))

    @slow
    def test_asynchronous_hook_is_cancelled_only_a_ttl_after_its_handler(self):
        @asynccontextmanager
        async def around(held):
            yield
            await asyncio.sleep(1)
            with self.transaction(held):
                await asyncio.sleep(TIMEOUT_SECONDS)

        add("job")
        self.run_worker(lambda held: None, around, limit=0.5, ttl=2)
        self.assertEqual(self.endings, [asyncio.CancelledError])

    def cancel_worker_in_hook(self, commit, handler=succeed, **options):
        """Cancel the worker when its handler has ended, and then await `commit(held, worker)`."""

        @asynccontextmanager
        async def around(held):
            try:
                yield
            finally:
                workers[0].cancel()
                await commit(held, *workers)

        async def call(held):
            handler(held)

        async def main():
            workers.append(asyncio.create_task(coroutines.work(call, around=around, **options)))
            await asyncio.wait(workers)

        workers = []
        add("job")
        asyncio.run(main())

    def test_cancelled_worker_lets_a_hook_finish_its_commit(self):
        async def commit(held, worker):
            for _ in range(3):  # as an AnyIO scope does
                await asyncio.sleep(0.01)
                worker.cancel()
            await asyncio.sleep(0.01)
            self.endings.append(held.lost.is_set())

        self.cancel_worker_in_hook(commit)
        self.assertEqual((self.endings, self.jobs()), ([False], [("job", "done", 1)]))

    def test_second_cancellation_ends_the_rollback_of_a_handler_that_has_returned(self):
        async def roll_back(held, worker):
            for _ in range(10):
                await asyncio.sleep(0.01)
                worker.cancel()
                self.endings.append("waited")

        async def send(key):
            pass

        calls = []
        self.cancel_worker_in_hook(roll_back, lambda held: calls.append(held.effect("mail", send)))
        calls.pop().close()
        self.assertLess(len(self.endings), 10)

    def test_end_of_the_event_loop_requeues_a_committing_job_with_a_warning(self):
        @asynccontextmanager
        async def around(held):
            yield
            is_committing.set()
            try:
                await asyncio.sleep(TIMEOUT_SECONDS)
            finally:
                raise ConnectionError  # as a driver can, in place of the cancellation

        async def handler(held):
            pass

        async def main():
            workers.append(asyncio.create_task(coroutines.work(handler, around=around)))
            await is_committing.wait()

        is_committing, workers = asyncio.Event(), []
        add("job")
        with self.assertLogs("leasekit", "WARNING") as logs:
            asyncio.run(main())
        self.assertRegex(" ".join(logs.output), "'job' will run again.*may have committed")
        self.assertEqual(self.jobs(), [("job", "open", 0)])

    @slow
    def test_cancelled_worker_waits_only_a_ttl_for_a_commit(self):
        async def commit(held, worker):
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(TIMEOUT_SECONDS)
                self.endings.append("commit")

        self.cancel_worker_in_hook(commit, ttl=1)
        self.assertEqual((self.endings, self.jobs()), ([], [("job", "open", 0)]))

    def test_failure_does_not_count_if_the_worker_stops_before_the_hook_has_ended(self):
        async def roll_back(held, worker):
            await asyncio.sleep(0.1)

        self.cancel_worker_in_hook(roll_back, lambda held: 1 / 0)
        self.assertEqual(self.jobs(), [("job", "open", 0)])

    async def outlast_cancellation(self, held, worker):
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(TIMEOUT_SECONDS)

    def test_job_stays_given_up_if_the_worker_stops_during_its_rollback(self):
        self.cancel_worker_in_hook(self.outlast_cancellation, give_up)
        self.assertEqual(self.jobs(), [("job", "given up", 1)])

    def test_job_stays_postponed_if_the_worker_stops_during_its_rollback(self):
        def handler(held):
            raise Retry(3600)

        self.cancel_worker_in_hook(self.outlast_cancellation, handler)
        self.assertGreater(self.jobs("due")[0][0], clock() + 3_000_000)

    def test_ordinary_failure_does_not_count_if_its_rollback_outlasts_the_shutdown(self):
        self.cancel_worker_in_hook(self.outlast_cancellation, lambda held: 1 / 0)
        self.assertEqual(self.jobs(), [("job", "open", 0)])

    def test_shutdown_does_not_restore_a_decision_that_the_hook_has_replaced(self):
        async def roll_back(held, worker):
            await self.outlast_cancellation(held, worker)
            raise ConnectionError

        self.cancel_worker_in_hook(roll_back, give_up)
        self.assertEqual(self.jobs(), [("job", "open", 0)])

    def test_handler_that_gives_up_because_of_a_shutdown_is_requeued(self):
        async def handler(held):
            has_started.set()
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(TIMEOUT_SECONDS)
            give_up(held)

        async def main():
            workers.append(asyncio.create_task(coroutines.work(handler, around=self.transaction)))
            await has_started.wait()

        has_started, workers = asyncio.Event(), []
        add("job")
        asyncio.run(main())
        self.assertEqual(self.jobs(), [("job", "open", 0)])

    def test_hook_rolls_back_a_handler_that_has_cancelled_its_own_task(self):
        add("job")
        self.run_worker(lambda held: asyncio.current_task().cancel(), self.transaction)
        self.assertEqual((self.endings, self.jobs()), ([RuntimeError], [("job", "given up", 1)]))

    def test_hook_can_be_asynchronous(self):
        @asynccontextmanager
        async def around(held):
            steps.append("enter")
            yield
            await asyncio.sleep(0)
            steps.append("exit")

        steps = []
        add("job")
        self.run_worker(lambda held: steps.append("handler"), around)
        self.assertEqual(steps, ["enter", "handler", "exit"])
