"""A worker that runs several handlers on threads, and records their outcomes in batches."""

import itertools
import signal
import sys
import threading
import time
import unittest
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from unittest import mock

from leasekit import JobFailed, OutcomeUnknown, ServerBusy, add, cancel, result, status
from leasekit.holds.files import listing
from leasekit.queue.worker.loop import FILE_POLL_SECONDS, MAX_BATCH_SIZE
from leasekit.records.jobs import transitions
from leasekit.records.jobs.claims import ClaimRequest
from leasekit.records.jobs.endings import Ending
from leasekit.records.jobs.outcomes import JobResult, Verdict, VerdictKind
from leasekit.records.jobs.store import JobStore
from leasekit.records.steps import store as effect_store
from tests.support.holds import TIMEOUT_SECONDS, write_output
from tests.support.queues import QueueTestCase
from tests.support.slow import slow

CLAIM = partial(transitions.claim, worker="host:1", max_attempts=5, ttl_ms=600_000)


def in_full_batches(test):
    """Make a worker wait until all its running handlers have returned."""

    def wait(executor, timeout_seconds, announcer=None):
        test.wait_until(lambda: not executor._running)

    return mock.patch("leasekit.queue.worker.executors.ThreadExecutor.wait", wait)


class ThreadTest(QueueTestCase):
    def test_one_job_at_a_time_runs_on_the_calling_thread(self):
        add("a")
        self.work(lambda held: threading.get_ident(), concurrency=1)
        self.assertEqual(result("a"), threading.get_ident())

    def test_jobs_are_claimed_only_for_free_slots(self):
        slots = 20  # more than one transaction claims
        add(*map(str, range(2 * slots)))
        counts = []
        barrier = threading.Barrier(slots, lambda: counts.append(status().counts))
        threads = set(threading.enumerate())
        self.work(lambda held: barrier.wait(TIMEOUT_SECONDS), concurrency=slots, attempts=1)
        rounds = [(each["running"], each["waiting"], each["done"]) for each in counts]
        self.assertEqual(rounds, [(slots, slots, 0), (slots, 0, slots)])
        self.assertLessEqual(set(threading.enumerate()), threads)

    def test_slow_job_delays_neither_other_results_nor_new_jobs(self):
        def handler(held):
            if held.name != "slow":
                return held.name
            add("later")
            return [result(name, wait=TIMEOUT_SECONDS) for name in ("quick", "later")]

        add("slow", "quick")
        self.work(handler, concurrency=2, attempts=1)
        self.assertEqual(result("slow"), ["quick", "later"])

    @slow
    @unittest.skipUnless(hasattr(signal, "pthread_kill"), "it requires POSIX")
    def test_worker_claims_new_jobs_after_a_pause_that_outlasts_its_wait(self):
        def pause(signum, frame):
            time.sleep(2 * FILE_POLL_SECONDS)
            has_paused.set()

        def handler(held):
            if held.name == "later":
                return "claimed"
            time.sleep(FILE_POLL_SECONDS / 2)  # so that the signal interrupts the worker's wait
            signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
            has_paused.wait(TIMEOUT_SECONDS)
            add("later")
            return result("later", wait=TIMEOUT_SECONDS)

        has_paused = threading.Event()
        self.addCleanup(signal.signal, signal.SIGUSR1, signal.signal(signal.SIGUSR1, pause))
        add("slow")
        self.work(handler, concurrency=2, attempts=1)
        self.assertEqual(result("slow"), "claimed")

    def test_each_job_has_its_own_outcome_and_file(self):
        def handler(held):
            write_output(held, held.name)
            if held.name == "cancelled":
                cancel(held.name)
            barrier.wait(TIMEOUT_SECONDS)
            return 1 / (held.name != "failed")

        barrier = threading.Barrier(4)
        add("a", "failed", "cancelled", "b")
        output = self.folder / "{name}.md"
        self.assertEqual(self.work(handler, concurrency=4, attempts=1, output=output), ["failed"])
        self.assertEqual(self.jobs("state"), [("done",), ("given up",), ("cancelled",), ("done",)])
        self.assertEqual(sorted(path.read_text() for path in self.folder.glob("*.md")), ["a", "b"])

    def test_handlers_get_a_copy_of_the_callers_context(self):
        variable = ContextVar("variable")
        variable.set("caller")
        add(*"abcd")
        self.work(lambda held: [variable.get(), variable.set(held.name)][0], concurrency=2)
        self.assertEqual({result(name) for name in "abcd"}, {"caller"})

    def test_worker_does_not_take_over_its_own_job_after_a_pause(self):
        def handler(held):
            if held.name == "paused":
                self.clock.sleep(3600)  # the lease expires long before its next renewal
                add("next")
                result("next", wait=TIMEOUT_SECONDS)

        add("paused")
        with self.assertNoLogs("leasekit", "WARNING"):
            self.assertEqual(self.work(handler, concurrency=2, ttl=600, attempts=1), [])
        self.assertEqual(self.jobs(), [("paused", "done", 1), ("next", "done", 1)])

    def test_worker_does_not_take_over_a_success_that_awaits_the_next_batch(self):
        slots = MAX_BATCH_SIZE + 1

        def pause():
            self.execute("UPDATE leases_queue SET priority = number")  # the last one is next
            self.clock.sleep(3600)  # the leases expire

        barrier = threading.Barrier(slots, pause)

        def handler(held):
            barrier.wait(TIMEOUT_SECONDS)

        def wait(executor, timeout_seconds, announcer=None):
            if len(executor._threads) == slots:
                self.wait_until(lambda: not executor._running)

        add(*map(str, range(slots)))
        with (
            mock.patch("leasekit.queue.worker.executors.ThreadExecutor.wait", wait),
            self.assertNoLogs("leasekit", "WARNING"),
        ):
            self.assertEqual(self.work(handler, concurrency=slots, ttl=600, attempts=1), [])
        self.assertEqual(self.jobs("state, attempts"), [("done", 1)] * slots)

    def test_forever_waits_for_new_jobs(self):
        def sleep(seconds):
            sleeps.append(seconds)
            if len(sleeps) == 10:
                add("late")
            if len(sleeps) == 20:
                raise KeyboardInterrupt

        sleeps = []
        with mock.patch.object(self.clock, "sleep", sleep), self.assertRaises(KeyboardInterrupt):
            self.work(lambda held: "ran", forever=True, concurrency=2)
        self.assertEqual(result("late"), "ran")

    @slow
    def test_stopping_worker_releases_a_job_only_after_its_handler_returns(self):
        seen = []

        def handler(held):
            barrier.wait(TIMEOUT_SECONDS)
            if held.name == "interrupt":
                raise KeyboardInterrupt
            seen.append(held.lost.wait(TIMEOUT_SECONDS))
            ((deadline,),) = self.rows("SELECT deadline FROM lease WHERE resource = 'slow'")
            renewed = f"SELECT 1 FROM lease WHERE resource = 'slow' AND deadline > {deadline}"
            self.wait_until(lambda: self.rows(renewed))
            seen.append(self.rows("SELECT resource FROM lease WHERE deadline > 0"))
            return "returned early"

        barrier = threading.Barrier(2)
        add("interrupt", "slow", "unclaimed")
        self.assertRaises(KeyboardInterrupt, self.work, handler, concurrency=2, ttl=0.6)
        self.assertEqual(seen, [True, [("slow",)]])
        self.assertEqual(self.jobs("state, attempts, result"), [("open", 0, None)] * 3)
        self.assert_released("interrupt", "slow")

    def test_stopping_worker_records_a_success_without_waiting_for_other_handlers(self):
        def handler(held):
            if held.name == "slow":
                held.lost.wait(TIMEOUT_SECONDS)
                seen.append(result("quick", wait=TIMEOUT_SECONDS))
            return held.name

        seen = []
        add("slow", "quick")
        original = JobStore.complete_and_claim

        def interrupt(store, successes, request):
            if successes:
                raise KeyboardInterrupt
            return original(store, successes, request)

        with mock.patch.object(JobStore, "complete_and_claim", interrupt):
            self.assertRaises(KeyboardInterrupt, self.work, handler, concurrency=2)
        self.assertEqual(seen, ["quick"])

    def test_lost_reply_to_a_batch_costs_no_attempt_and_hides_no_failure(self):
        original = JobStore.complete_and_claim
        errors = [OutcomeUnknown("the reply was lost")]

        def lose_reply(store, successes, request):
            step = original(store, successes, request)
            if successes and errors:
                raise errors.pop()
            return step

        add(*"abcd")
        self.execute("UPDATE leases_queue SET attempts = 1 WHERE name = 'c'")
        with mock.patch.object(JobStore, "complete_and_claim", lose_reply), in_full_batches(self):
            self.assertEqual(self.work(lambda held: held.name, concurrency=2, attempts=1), ["c"])
        self.assertEqual((errors, [*map(result, "abd")]), ([], [*"abd"]))

    @slow
    @unittest.skipUnless(sys.platform == "linux", "it requires inotify")
    def test_large_output_directory_is_not_listed_for_every_job(self):
        directory = self.folder / "large"
        directory.mkdir()
        for number in range(listing.MIN_ENTRIES):
            (directory / f"old {number}").touch()
        if listing.file_system_type(str(directory)) not in listing.LOCAL_FILE_SYSTEMS:
            self.skipTest("the temporary directory is not on a local file system")
        add(*"abcdef")
        with mock.patch.object(listing, "_scan", wraps=listing._scan) as scan:
            self.work(lambda held: write_output(held, ""), output=directory / "{name}")
        self.assertEqual(scan.call_count, 2)

    def test_removed_output_directory_fails_only_its_attempt(self):
        def handler(held):
            if held.attempt == 1:
                held.output.parent.rmdir()
                held.output.parent.parent.rmdir()
            write_output(held, "text")

        add("sub/a")
        self.assertEqual(self.work(handler, output=self.folder / "{name}.md"), [])
        self.assertEqual(self.jobs(), [("sub/a", "done", 2)])

    def test_invalid_arguments_claim_no_job(self):
        add("a")
        invalid = {"concurrency": [0, 257, True, "2"], "grace": [-1, "5"], "queue": ["", None]}
        for option, values in invalid.items():
            for value in values:
                with self.subTest(option, value=value):
                    with self.assertRaisesRegex((TypeError, ValueError), option):
                        self.work(self.fail, **{option: value})
        self.assertEqual(self.jobs(), [("a", "open", 0)])


class BatchTest(QueueTestCase):
    """Jobs a, b and c have succeeded, and d, e and f are waiting."""

    def setUp(self):
        super().setUp()
        add(*"abcdef")
        self.store = JobStore(self.session())
        self.request = ClaimRequest(CLAIM, slots=3)
        claims = self.store.complete_and_claim([], self.request).claims
        self.store.pending = None
        self.successes = [
            Ending(job, lease, Verdict(VerdictKind.SUCCEEDED, "", JobResult(f'"{job.name}"')), 5)
            for job, lease, *_ in claims
        ]

    def step(self):
        """Return which completions were recorded, and which jobs were claimed."""
        step = self.store.complete_and_claim(self.successes, self.request)
        claimed = "".join(claim.job.name for claim in step.claims)
        return [each.events[0].kind == "succeeded" for each in step.decisions], claimed

    def lose_reply(self, *, committed):
        @contextmanager
        def transaction(*queries, begin=self.store.session.transaction):
            with begin(*queries) as transaction:
                yield transaction
                if not committed:
                    raise OutcomeUnknown("the reply was lost")
            raise OutcomeUnknown("the reply was lost")

        with mock.patch.object(self.store.session, "transaction", transaction):
            self.assertRaises(OutcomeUnknown, self.step)

    def test_batch_takes_one_transaction(self):
        session = self.store.session
        with mock.patch.object(session, "transaction", wraps=session.transaction) as transaction:
            self.assertEqual(self.step(), ([True] * 3, "def"))
        self.assertEqual((transaction.call_count, [*map(result, "abc")]), (1, [*"abc"]))

    def test_stale_job_fails_alone(self):
        cancel("b")
        self.assertEqual(self.step(), ([True, False, True], "def"))
        self.assertEqual([*map(result, "ac")], [*"ac"])
        self.assertRaises(JobFailed, result, "b")

    def test_change_to_any_one_row_of_a_batch_is_noticed(self):
        self.execute("UPDATE lease SET epoch = 7 WHERE resource = 'b'")
        self.assertEqual(self.step()[0], [True, False, True])

    def test_value_in_the_sink_is_kept_by_a_batch(self):
        self.store.session.sink.write("b", 1, "written")
        self.assertEqual(self.step()[0], [True] * 3)
        values = self.rows("SELECT value FROM sink WHERE epoch > 0 ORDER BY resource")
        self.assertEqual(values, [("done",), ("written",), ("done",)])

    def test_job_that_was_added_again_is_not_completed_by_a_batch(self):
        self.execute("UPDATE leases_queue SET epoch = 0, attempts = 0 WHERE name = 'b'")
        self.assertEqual(self.step()[0], [True, False, True])

    def test_each_job_is_read_again_after_a_lost_reply(self):
        self.lose_reply(committed=True)
        cancel("e")
        self.assertEqual(self.step(), ([True] * 3, "df"))
        self.assertEqual(self.jobs("attempts"), [(1,)] * 4 + [(0,), (1,)])

    def test_batch_that_was_rolled_back_is_repeated(self):
        self.lose_reply(committed=False)
        cancel("a")
        self.assertEqual(self.step(), ([False, True, True], "def"))
        self.assertEqual([*map(result, "bc")], [*"bc"])

    def test_job_given_up_in_a_batch_with_a_lost_reply_is_reported(self):
        self.execute("UPDATE leases_queue SET attempts = 5 WHERE name = 'd'")
        self.lose_reply(committed=True)
        step = self.store.complete_and_claim(self.successes, self.request)
        self.assertEqual([job.name for job in step.given_up], ["d"])

    def test_job_is_not_reported_as_given_up_after_a_rollback(self):
        self.execute("UPDATE leases_queue SET attempts = 5 WHERE name = 'd'")
        self.lose_reply(committed=False)
        self.assertEqual(self.store.requeue_pending_claims(), ())

    def test_no_more_jobs_are_claimed_than_requested_after_an_exclusion(self):
        self.request = ClaimRequest(CLAIM, slots=1, excluded={"d"})
        self.assertEqual(self.step()[1], "")
        self.store.pending = None
        self.request = ClaimRequest(CLAIM, slots=1)
        self.assertEqual(self.step()[1], "d")

    def test_stopping_worker_requeues_every_claim_of_a_lost_reply(self):
        self.lose_reply(committed=True)
        self.store.requeue_pending_claims()
        self.assertEqual(self.jobs("state, attempts"), [("done", 1)] * 3 + [("open", 0)] * 3)


class BlockedJobTest(QueueTestCase):
    def run_beside_a_locked_step(self, on_refusal=lambda: None):
        """The result of one job's effect cannot be stored until the other job is done."""

        def record(session, real_record=effect_store.record, **arguments):
            if time.monotonic() < deadline and not status().counts["done"]:
                on_refusal()
                was_refused.set()
                raise OutcomeUnknown  # which, unlike a lock timeout, is not first retried for 5 s
            return real_record(session, **arguments)

        def handler(held):
            if held.name == "locked":
                return held.effect("mail", lambda key: "sent")
            return was_refused.wait(TIMEOUT_SECONDS)

        was_refused, deadline = threading.Event(), time.monotonic() + TIMEOUT_SECONDS
        with mock.patch.object(effect_store, "record", record):
            self.work(handler, concurrency=2, ttl=10**6)
        self.assertLess(time.monotonic(), deadline)
        self.assertEqual(self.jobs("state"), [("done",)] * 2)

    @slow
    def test_call_that_waits_for_its_locked_step_does_not_block_claims(self):
        def add_once_the_result_is_in_the_backlog():
            if next(refusals) == 1:
                add("free")

        refusals = itertools.count()
        add("locked")
        self.run_beside_a_locked_step(add_once_the_result_is_in_the_backlog)

    @slow
    @mock.patch("leasekit.holds.effects.protocol.MAX_OUTAGE_SECONDS", 0)
    def test_locked_step_in_the_backlog_does_not_block_the_ending_of_another_job(self):
        add("locked", "free")
        with in_full_batches(self):
            self.run_beside_a_locked_step()

    @slow
    def test_job_whose_rows_are_locked_does_not_block_the_rest_of_its_batch(self):
        def refuse_locked(method):
            def call(store, successes, *arguments):
                names = [each.claimed.name for each in successes]
                if "locked" in names and status("free").counts["done"] == 0:
                    refusals.append(len(names))
                    self.assertLess(len(refusals), 10)
                    raise ServerBusy("lock timeout")
                return method(store, successes, *arguments)

            return call

        refusals = []
        add("locked", "free")
        with (
            mock.patch.object(JobStore, "complete", refuse_locked(JobStore.complete)),
            mock.patch.object(
                JobStore, "complete_and_claim", refuse_locked(JobStore.complete_and_claim)
            ),
            in_full_batches(self),
        ):
            self.work(lambda held: None, concurrency=2)
        self.assertEqual((refusals, self.jobs("state")), ([2], [("done",)] * 2))
