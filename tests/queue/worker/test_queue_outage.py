"""A worker waits for an unavailable database, and outages do not count as attempts."""

import itertools
import signal
import sqlite3
import threading
import time
from contextlib import closing, contextmanager
from functools import partial
from unittest import mock

from leasekit import GiveUp, OutcomeUnknown, add, check_health, history, retry, work
from leasekit.backends.base import clock
from leasekit.backends.outage import RECOVERY_MARGIN_SECONDS, OutageView
from leasekit.backends.retry import is_transient
from leasekit.backends.sqlite.backend import SQLiteBackend, SQLiteSession
from leasekit.backends.urls import locate
from leasekit.holds.files.publish import StagedFile
from leasekit.holds.lease_client import LeaseClient
from leasekit.holds.renewal import RenewalScheduler
from leasekit.queue.worker.loop import Worker
from leasekit.queue.worker.settings import check_settings
from leasekit.records.jobs import transitions
from leasekit.records.jobs.claims import ClaimRequest
from leasekit.records.jobs.store import JobStore
from leasekit.records.leases import grants
from tests.support.commands import CommandTest
from tests.support.holds import TIMEOUT_SECONDS, HoldTestCase, write_output
from tests.support.queues import QueueTestCase, succeed
from tests.support.slow import slow
from tests.support.sqlite_errors import coded_error

LOCKED = sqlite3.OperationalError("database is locked (database: jobs.db)")
FULL = coded_error(sqlite3.SQLITE_FULL, "database or disk is full (database: jobs.db)")


def new_worker(sleep, warn):
    """Return a worker that is not running."""
    options = dict.fromkeys(("forever", "grace", "output", "limit", "db"))
    settings = check_settings(queues=[], concurrency=1, attempts=1, ttl=30, **options)
    worker = Worker(settings, mock.Mock(warning=warn))
    worker.sleep = sleep
    return worker


class WaitingWorkerTest(QueueTestCase):
    def test_error_is_raised_after_an_hour_with_one_warning_per_outage(self):
        warnings = []
        sleeps = []
        call = new_worker(sleeps.append, warnings.append).wait_out
        with (
            mock.patch("time.monotonic", lambda: 60 * len(sleeps)),
            mock.patch(
                "leasekit.backends.sqlite.lock_holder.describe_lock_holder",
                return_value="A has it locked",
            ),
        ):
            with self.assertRaises(sqlite3.OperationalError) as raised:
                call(mock.Mock(side_effect=LOCKED))
            self.assertIs(raised.exception, LOCKED)
            self.assertEqual(len(sleeps), 60)
            self.assertEqual(warnings, [f"{LOCKED}; A has it locked; waiting"])
            self.assertRaises(sqlite3.OperationalError, call, mock.Mock(side_effect=LOCKED))
            self.assertEqual(len(sleeps), 60, "the same outage got a second deadline")
            call(lambda: None)  # a successful call ends the outage
            self.assertEqual(call(mock.Mock(side_effect=[*[LOCKED] * 9, "result"])), "result")
            self.assertEqual(len(warnings), 2)

    def test_brief_outage_is_retried_without_a_warning(self):
        call = new_worker(lambda _: None, self.fail).wait_out
        self.assertEqual(call(mock.Mock(side_effect=[LOCKED, FULL, "result"])), "result")

    def test_permanent_error_is_raised_immediately(self):
        broken = sqlite3.DatabaseError("malformed")
        call = new_worker(self.fail, self.fail).wait_out
        self.assertRaises(sqlite3.DatabaseError, call, mock.Mock(side_effect=broken))

    def test_leases_of_other_workers_get_a_grace_period_after_an_outage(self):
        worker = new_worker(lambda _: None, self.fail)
        now = mock.Mock(return_value=1)
        add("a")
        with closing(JobStore(locate().session(TIMEOUT_SECONDS))) as store:
            claim = partial(transitions.claim, max_attempts=2, ttl_ms=30_000)
            store.complete_and_claim([], ClaimRequest(partial(claim, worker="A")))
            store.pending = None  # worker A has started the job

            def request():
                grace_ms = worker.outage.lease_grace_ms()
                return ClaimRequest(partial(claim, worker="B"), grace_ms=grace_ms)

            with mock.patch("time.monotonic", now):
                self.assertFalse(store.poll(request()).has_claimable_job)
                self.clock.sleep(40)
                self.assertTrue(store.poll(request()).has_claimable_job)
                errors = [LOCKED]

                def poll():
                    if errors:
                        raise errors.pop()
                    now.return_value = 41
                    return store.poll(request()).has_claimable_job

                self.assertFalse(worker.wait_out(poll), "the 40 s outage must extend the lease")
                # The grace period ends 5 s after the outage: a tenth of the TTL, plus 2 s.
                for seconds, claimable in (45, False), (46, True):
                    now.return_value = seconds
                    self.assertEqual(
                        store.poll(request()).has_claimable_job,
                        claimable,
                    )
                    step = store.complete_and_claim([], request())
                    self.assertEqual(bool(step.claims), claimable)


@slow
class NeighbourTest(HoldTestCase):
    """Another worker's lease expires during an outage that the main loop does not notice."""

    def check_takeover_waits(self, during_outage):
        def end_outage(blocker):
            with closing(blocker):
                self.wait_until(lambda: noticed.called)
                blocker.execute("UPDATE lease SET deadline = ? WHERE owner = 'B'", [clock()])
                times.append(time.monotonic())
                blocker.commit()

        def handler(held):
            if held.name == "neighbour":
                times.append(time.monotonic())
                return
            blocker = sqlite3.connect(self.db, check_same_thread=False)
            blocker.execute("BEGIN IMMEDIATE")
            thread = threading.Thread(target=end_outage, args=[blocker])
            thread.start()
            during_outage(held)
            thread.join()

        times = []
        add("neighbour", "own")
        claim = partial(transitions.claim, worker="B", max_attempts=5, ttl_ms=60_000)
        with closing(JobStore(locate().session(TIMEOUT_SECONDS))) as store:
            store.update("neighbour", claim)
        with mock.patch("leasekit.backends.outage.is_transient", wraps=is_transient) as noticed:
            work(handler, ttl=3)
        returned_at, taken_over_at = times
        self.assertGreaterEqual(taken_over_at - returned_at, RECOVERY_MARGIN_SECONDS)

    def test_outage_that_only_an_effect_noticed(self):
        with mock.patch.object(RenewalScheduler, "add"):
            self.check_takeover_waits(lambda held: held.effect("mail", str))

    def test_outage_that_only_a_renewal_noticed(self):
        self.check_takeover_waits(succeed)


class RivalAfterOutageTest(QueueTestCase):
    """An outage outlasts the lease, and the handler is still running when the database is back."""

    def run_through_outage(self, afterwards, outages=1, **options):
        """Call `afterwards` from each of the first attempts, once the outage has stopped it."""
        add("a")
        is_down, numbers = threading.Event(), itertools.count()
        transaction = SQLiteSession.transaction

        def fail_in_outage(method):
            def call(*arguments):
                if is_down.is_set():
                    raise LOCKED
                return method(*arguments)

            return call

        def handler(held):
            if next(numbers) < outages:
                is_down.set()
                self.assertTrue(held.lost.wait(TIMEOUT_SECONDS))
                is_down.clear()
                self.execute("UPDATE leases_queue SET due = 0")  # skip the backoff for a crash
                afterwards()

        with (
            mock.patch.object(SQLiteSession, "transaction", fail_in_outage(transaction)),
            mock.patch.object(grants, "renew_unlocked", fail_in_outage(grants.renew_unlocked)),
        ):
            self.assertEqual(self.work(handler, ttl=0.1, **options), [])
        return [event.event for event in history("a")]

    def claim_as_rival(self, max_attempts):
        claim = partial(transitions.claim, worker="rival", max_attempts=max_attempts, ttl_ms=1)
        with closing(JobStore(locate().session(TIMEOUT_SECONDS))) as store:
            store.complete_and_claim([], ClaimRequest(claim))

    @slow
    def test_worker_uncounts_the_attempt_and_leaves_its_own_job_alone(self):
        def wait_until_uncounted():
            self.wait_until(lambda: self.jobs() == [("a", "open", 0)])
            time.sleep(0.2)  # several polls of the free slot

        with mock.patch.object(OutageView, "lease_grace_ms", return_value=0):
            events = self.run_through_outage(wait_until_uncounted, attempts=1, concurrency=2)
        self.assertEqual(events, ["started", "requeued", "started", "succeeded"])
        self.assertEqual(self.jobs(), [("a", "done", 1)])

    @slow
    def test_job_that_a_rival_gave_up_is_reopened(self):
        events = self.run_through_outage(partial(self.claim_as_rival, 1), attempts=1)
        self.assertEqual(events, ["started", "given_up", "requeued", "started", "succeeded"])
        self.assertEqual(self.jobs(), [("a", "done", 1)])

    @slow
    def test_job_that_is_reopened_again_and_again_counts_as_requeued(self):
        def give_up_and_wait_until_reopened():
            self.claim_as_rival(1)
            self.wait_until(lambda: self.jobs() == [("a", "open", 0)])
            found.append(
                [name for each in check_health() if each.kind == "requeued" for name in each.names]
            )

        def uncount_after_the_rival(worker, check_running=Worker._check_running):
            if self.jobs()[0][1] == "given up":
                check_running(worker)

        found = []
        with mock.patch.object(Worker, "_check_running", uncount_after_the_rival):
            events = self.run_through_outage(
                give_up_and_wait_until_reopened, 4, attempts=1, concurrency=2
            )
        self.assertEqual((events.count("retried"), found), (4, [[], [], [], ["a"]]))

    @slow
    def test_attempt_that_a_rival_took_over_does_not_undo_its_decision(self):
        def give_up_as_rival():
            with mock.patch("leasekit.queue.worker.loop.worker_id", return_value="rival"):
                self.work(mock.Mock(side_effect=GiveUp("stolen card")))

        events = self.run_through_outage(give_up_as_rival)
        self.assertEqual(events, ["started", "taken_over", "failed", "given_up", "rejected"])
        self.assertEqual(self.jobs("state, attempts, reason"), [("given up", 2, "stolen card")])

    def test_attempt_that_started_late_after_a_lost_reply_reopens_its_job(self):
        def lose_first_reply(store, *arguments):
            step = complete_and_claim(store, *arguments)
            if replies_to_lose:
                raise replies_to_lose.pop()
            return step

        def handler(held):
            if held.epoch == 1:
                self.expire_leases()
                self.claim_as_rival(1)
            held.effect("mail", str)  # which a job that was given up refuses

        complete_and_claim, replies_to_lose = JobStore.complete_and_claim, [OutcomeUnknown("lost")]
        add("a")
        with mock.patch.object(JobStore, "complete_and_claim", lose_first_reply):
            self.assertEqual(self.work(handler, attempts=1), [])
        self.assertEqual(self.jobs(), [("a", "done", 1)])

    def test_ending_that_changes_nothing_is_recorded_as_rejected(self):
        def handler(held):
            if held.epoch == 1:
                self.expire_leases()
                retry("a")  # the job no longer has a running attempt
                raise ValueError("late")

        add("a")
        self.work(handler, attempts=1)
        events = [event.event for event in history("a")]
        self.assertEqual(events[:3], ["started", "retried", "rejected"])


class BriefOutageTest(QueueTestCase):
    @contextmanager
    def failing_every_other_call(self, cls, method):
        original = getattr(cls, method)
        fails = itertools.cycle((True, False))

        def flaky(*arguments, **options):
            if next(fails):
                raise LOCKED
            return original(*arguments, **options)

        with mock.patch.object(cls, method, flaky):
            yield

    @slow
    def test_every_database_call_of_the_worker_is_retried(self):
        def handler(held):
            if "bad" in held.name:
                raise ValueError("bad")
            write_output(held, "")

        for cls, method in (
            (SQLiteBackend, "session"),
            (JobStore, "poll"),
            (JobStore, "complete_and_claim"),
            (LeaseClient, "confirm"),
            (StagedFile, "publish"),
        ):
            add(method, f"bad {method}")
            with self.subTest(method), self.failing_every_other_call(cls, method):
                given_up = self.work(handler, output=self.folder / "{name}.md", attempts=1)
                self.assertEqual(given_up, [f"bad {method}"])
                self.assertEqual(
                    self.jobs()[-2:], [(method, "done", 1), (*given_up, "given up", 1)]
                )

    def test_delayed_receipt_that_can_never_be_stored_affects_only_its_job(self):
        add("mail", "sound")
        errors = itertools.chain([LOCKED], itertools.repeat(sqlite3.IntegrityError("trigger")))
        with (
            mock.patch("leasekit.records.steps.store.record", side_effect=errors),
            mock.patch("leasekit.backends.retry.POLL_SECONDS", 0),
        ):
            self.work(lambda held: held.name == "mail" and held.effect("send", str))
        self.assertEqual(self.jobs("state"), [("unknown",), ("done",)])

    @slow
    def test_outage_before_the_latest_renewal_does_not_excuse_a_later_loss(self):
        def handler(held):
            if held.epoch > 1:
                return
            with self.failing_every_other_call(SQLiteSession, "transaction"):
                held.effect("first", str)
            for _ in range(2):
                before = self.rows("SELECT deadline FROM lease")
                self.wait_until(lambda old=before: self.rows("SELECT deadline FROM lease") != old)
            self.execute("UPDATE sink SET fence = fence + 1")
            held.effect("second", str)

        add("a")
        self.work(handler, ttl=4)
        self.assertEqual(self.jobs(), [("a", "done", 2)])

    @slow
    def test_only_a_locked_database_is_reported_as_possibly_the_jobs_own_fault(self):
        def handler(held):
            if error := errors.get(held.epoch):
                with (
                    mock.patch.object(SQLiteSession, "transaction", side_effect=error),
                    mock.patch.object(RenewalScheduler, "_renew_batch", side_effect=error),
                ):
                    held.effect("mail", str)

        errors = {1: LOCKED, 2: FULL}
        add("a")
        with (
            mock.patch("leasekit.holds.effects.protocol.BUSY_TIMEOUT_SECONDS", 0),
            self.assertLogs("leasekit") as logs,
        ):
            work(handler, attempts=1, ttl=0.3)
        messages = [message for message in logs.output if "database outage" in message]
        self.assertEqual(["locks that database" in each for each in messages], [True, False])
        self.assertEqual(self.jobs(), [("a", "done", 1)])

    def test_worker_waits_at_most_a_second_per_call(self):
        add("a")
        with mock.patch.object(
            SQLiteBackend, "session", autospec=True, side_effect=SQLiteBackend.session
        ) as open_session:
            self.work(succeed)
        open_session.assert_called_once_with(mock.ANY, 1)  # a longer wait would delay signals


class SignalTest(CommandTest):
    @slow
    def test_sigterm_stops_a_worker_that_is_waiting_to_record_completion(self):
        self.run_in_process("add", "a")
        script = "echo > started; until [ -e go ]; do sleep 0.02; done"
        worker = self.start("work", "--ttl", "1", "--", "sh", "-c", script)
        self.wait_for_text("started")
        with closing(sqlite3.connect(self.db, isolation_level=None)) as blocker:
            blocker.execute("BEGIN IMMEDIATE")
            (self.folder / "go").touch()
            threading.Timer(0.2, worker.send_signal, [signal.SIGTERM]).start()
            self.assertEqual(worker.wait(TIMEOUT_SECONDS), -signal.SIGTERM)
        self.run_in_process("cancel", "a")  # faster than waiting for the lease to expire
        self.run_in_process("retry", "a")
        self.assertEqual(self.run_in_process("work", "true"), (0, "", ""))
        self.assertEqual(self.query("SELECT state FROM leases_queue"), [("done",)])
