"""The queue worker, which claims jobs, passes them to an executor and records their outcomes.

`Worker.run` is the main loop. It runs on one thread, which makes all of the worker's database calls
except those of the renewal thread. The jobs that have ended since its last turn are recorded in one
transaction, which also claims a job for each free slot. Python handlers, commands and coroutines
differ only in the executor.
"""

import math
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from functools import partial
from operator import methodcaller
from typing import Final, Protocol

from leasekit.backends.base import MAX_BATCH_BYTES, Session, clock, worker_id
from leasekit.backends.outage import OutageView
from leasekit.backends.postgres.row_security import check_row_security
from leasekit.backends.retry import (
    DATABASE_ERRORS,
    MAX_OUTAGE_SECONDS,
    RetryPolicy,
    Sleep,
    retry_briefly,
)
from leasekit.backends.shared_session import SharedSession
from leasekit.backends.sqlite.lock_holder import explain_error
from leasekit.holds.backlog import Backlog
from leasekit.holds.renewal import RenewalScheduler
from leasekit.queue.worker.attempt import Attempt
from leasekit.queue.worker.data_loss import DataLossWatch
from leasekit.queue.worker.exits import HandlerExit
from leasekit.queue.worker.faults import FaultWatch
from leasekit.queue.worker.heartbeat import WorkerHeartbeat
from leasekit.queue.worker.polling import Poller
from leasekit.queue.worker.reporting import (
    Reporter,
    describe_decision,
    describe_final,
    describe_start,
)
from leasekit.queue.worker.settings import WorkerSettings
from leasekit.records.events.model import ERROR_KINDS
from leasekit.records.jobs import transitions
from leasekit.records.jobs.claims import ADMIT_ALL, Claim, ClaimRequest
from leasekit.records.jobs.endings import Decision, Ending
from leasekit.records.jobs.events import FINAL_KINDS, final_event
from leasekit.records.jobs.names import quoted
from leasekit.records.jobs.outcomes import VerdictKind
from leasekit.records.jobs.store import JobStore, QueueState, QueueStep
from leasekit.records.jobs.transitions import JobRecord
from leasekit.util.threads import wait_until_readable
from leasekit.util.timer import SharedTimer
from leases import suppress_errors

# Between the turns of a waiting worker; see `Poller`. On a server, `add` itself takes longer.
FILE_POLL_SECONDS: Final = 0.05
SERVER_POLL_SECONDS: Final = 0.04
CHECK_ACCESS_MS: Final = 60_000  # row-level security can be enabled while a worker waits
MAX_BATCH_SIZE: Final = 32  # endings, and claims, per transaction
MAX_SETUP_FAILURES: Final = 3  # in a row; the remaining jobs would probably fail in the same way
STOP_SECONDS: Final = 0.5  # for a handler to return after its limit; it then counts as stuck
MIN_STUCK_HANDLERS: Final = 8  # a worker tolerates this many, or as many as it has slots
SILENT_OUTAGE_SECONDS: Final = 5.0  # a shorter outage is not reported


class Executor(Protocol):
    """Runs the user's code, and then calls `Attempt.end`. The defaults suit a blocking `submit`."""

    def submit(self, attempt: Attempt) -> None:
        """Start the handler of an attempt, and arrange to call `Attempt.time_out` at its limit."""

    def start_batch(self) -> None:
        """Start the submitted handlers, if `submit` only collects them."""
        return

    def wait(self, timeout_seconds: float, announcer: int | None = None) -> None:
        """Return when a handler has ended or `announcer` is readable, or after the timeout."""
        return

    def wait_while_idle(self, timeout_seconds: float, announcer: int) -> None:
        """Like `wait`, while no handler is in a slot."""
        wait_until_readable([announcer], timeout_seconds)

    def detach(self, attempt: Attempt) -> bool:
        """Stop waiting for a stuck handler. Return False if no other could run in its place."""
        return False

    def stop(self) -> None:
        """Called once `held.lost` is set for all handlers. No attempt is submitted afterwards."""
        return

    def is_busy(self) -> bool:
        """Return whether a handler may still be running after `stop`."""
        return False


class _Stopped(BaseException):
    """Ends the main loop, or a wait for the database, without an error."""


class Worker:
    """Claims jobs and records their outcomes. Only `stop` and `interrupt` are thread-safe.

    Attributes:
        sleep: Called while the worker waits for a job or for the end of an outage. It can raise an
            exception to stop the worker.
        is_draining: Returns True once the worker must claim no more jobs. `run` then returns as
            soon as the running jobs are recorded.
        is_paused: Whether to claim no job for now.
        chores: What to do between jobs, and when it is next due, by `time.monotonic`. Each returns
            the seconds until then. With 0, it has more to do, and keeps the worker from exiting.
        stop_at: When attempts stop waiting for their calls in flight, by `time.monotonic`.
        stop_seconds: How long after its limit a handler counts as stuck.
        outage: What any of the worker's threads has seen of an outage.
        retry: Limits how long `wait_out` waits.
        done_count: The number of jobs that this worker completed.
        given_up: The names of the jobs that this worker gave up or made unknown.
        unknown_count: How many of those it made unknown.
    """

    def __init__(self, settings: WorkerSettings, reporter: Reporter) -> None:
        self.sleep: Sleep = lambda seconds: time.sleep(seconds)
        self.is_draining: Callable[[], bool] = lambda: False
        self.chores: dict[Callable[[Session], float], float] = {}
        self.stop_at = math.inf
        self.stop_seconds = STOP_SECONDS
        self.outage = OutageView(settings.ttl_ms / 1000)
        self.retry = RetryPolicy(
            MAX_OUTAGE_SECONDS,
            busy_timeout_seconds=settings.busy_timeout_seconds,
            sleep=self._sleep_during_outage,
            on_retry=self._warn_of_outage,
        )
        self.retry.reset()
        self._has_warned = False
        self.done_count = 0
        self.given_up: list[str] = []
        self.unknown_count = 0
        self.settings = settings
        self.reporter = reporter
        self._loss_watch = DataLossWatch(reporter.warning)
        self._poll_seconds = (
            SERVER_POLL_SECONDS if settings.backend.is_server else FILE_POLL_SECONDS
        )
        self._poller = Poller(is_server=settings.backend.is_server)
        self._id = worker_id()
        self._thread_id: int | None = None  # of the main loop
        self._running: list[Attempt] = []  # in a slot
        self._concluded: list[Attempt] = []  # waiting to be recorded
        self._stuck: list[Attempt] = []  # outlasted their limit, and are no longer in a slot
        self.backlog = Backlog()
        self.faults = FaultWatch()
        self._queues = list(settings.queues)  # the one that was served longest ago comes first
        self._batch_size = MAX_BATCH_SIZE
        self._setup_failures = 0
        self._check_access_at_ms = 0
        self._open()

    def _open(self) -> None:
        """Create what `close` ends, so that the worker can run, or run again."""
        settings = self.settings
        self._heartbeat = WorkerHeartbeat(self, self._running)
        self.scheduler = RenewalScheduler(
            settings.backend, settings.ttl_ms, self.outage, self._heartbeat
        )
        self.timer = SharedTimer()
        self.shared_session = SharedSession(
            settings.backend, settings.busy_timeout_seconds, outage=self.outage
        )
        self._store: JobStore | None = None
        self._is_stopping = self.is_paused = False

    # ---- The main loop

    def wait_for_database(self) -> bool:
        """Wait out an outage, and return False if the database has not been set up."""
        with suppress(_Stopped):
            return self.wait_out(self.settings.backend.exists)
        self.stop()
        return True

    def run(self, executor: Executor) -> list[str]:
        """Run jobs until the queues are drained or the worker is stopped. Return `given_up`."""
        self._thread_id = threading.get_ident()
        with closing(self):
            try:
                with suppress(_Stopped):
                    self._run_jobs(executor)
            except Exception:
                self._heartbeat.has_failed = True
                raise
            finally:
                self._wait_for_handlers(executor)
        return self.given_up

    def stop(self) -> None:
        """Make `run` stop its executor and return, without waiting out an outage."""
        self._is_stopping = True

    def interrupt(self) -> None:
        """Stop, and set `held.lost` now. A running job is requeued when its handler returns."""
        self._is_stopping = True
        for attempt in self._running.copy():
            attempt.interrupt()

    def is_leaving(self) -> bool:
        """Return whether the worker will claim no more jobs."""
        return self._is_stopping or self.is_draining()

    def _run_jobs(self, executor: Executor) -> None:
        while not self._is_stopping:
            self._poller.start_turn()
            self._finish_ended()
            if self._running or self._stuck:
                self._check_running()
                self._detach_stuck(executor)
            has_chores = bool(self.chores) and self._do_chores()
            has_more = self._start_jobs(executor)
            if self.faults.has_fault:
                self.faults.check(is_idle=not (self._running or self._has_unrecorded()))
            if len(self._running) == self.settings.concurrency:
                executor.wait(self._poll_seconds)
            elif has_more:
                if self._running:
                    executor.wait(0)
            elif self.settings.forever and self._count_free_slots():
                wait = partial(self._wait, executor)
                self._poller.wait_for_job(self._open_store().session, self._queues, wait)
            elif self._running or (
                not self.is_draining()
                and (self.settings.forever or has_chores or self._has_open_job())
            ):
                self._wait(executor, None)
            else:
                return

    def _wait(self, executor: Executor, announcer: int | None) -> None:
        if self._running:
            executor.wait(self._poll_seconds, announcer)
        elif announcer is None:
            self.sleep(self._poll_seconds)
        else:
            executor.wait_while_idle(self._poll_seconds, announcer)

    def _do_chores(self) -> bool:
        """Call the chores that are due. Return whether one has more to do."""
        has_more, now = False, time.monotonic()
        for chore, due_at in self.chores.items():
            if now >= due_at and not self.is_draining():
                delay = self.wait_out(partial(chore, self._open_store().session))
                self.chores[chore] = now + delay
                self._poller.forget_state()
                has_more |= delay == 0
        return has_more

    def _finish_ended(self) -> None:
        for attempt in self._running.copy():
            if attempt.exit and (error := self._finish(attempt, attempt.exit)):
                raise error

    def _finish(self, attempt: Attempt, handler_exit: HandlerExit) -> BaseException | None:
        """Free the slot of a handler that has ended. Return an exception that stops the worker."""
        self._conclude(attempt)
        self._running.remove(attempt)
        if attempt not in self._concluded:  # its timeout is recorded
            attempt.close()
        verdict, error, stops_worker = handler_exit
        is_setup_failure = verdict.kind is VerdictKind.SETUP_FAILED
        self._setup_failures = self._setup_failures + 1 if is_setup_failure else 0
        if error is not None and (stops_worker or self._setup_failures == MAX_SETUP_FAILURES):
            return error
        return None

    def _conclude(self, attempt: Attempt) -> None:
        if attempt.conclusion is None:
            if attempt not in self._concluded:
                self._concluded.append(attempt)  # first, so that no interrupt loses the job
            attempt.conclude()

    def supervise(self) -> None:
        """Do the main loop's work for a handler that occupies its thread, from another thread."""
        self._check_running()
        self._flush()

    def _check_running(self) -> None:
        """Do what cannot wait until a handler returns, because it may never do so."""
        if self._is_stopping:  # a hook may have used up its time to commit
            self.interrupt()
        for attempt in self._running:
            attempt.warn_of_slow_hook()
            if attempt.seconds_past_limit() >= self.stop_seconds and attempt.time_out():
                attempt.failure_note = ", and its handler has not returned"
                self._conclude(attempt)
        is_stopping = self.is_leaving()
        with suppress(*DATABASE_ERRORS):  # the next turn tries again
            for attempt in self._running:
                is_at_risk = is_stopping or attempt.was_stopped_by_outage()
                if is_at_risk and attempt.can_be_uncounted():
                    self._call_briefly(methodcaller("complete", [attempt.provisional_ending()]))
                    attempt.is_uncounted = True

    def _detach_stuck(self, executor: Executor) -> None:
        """Free the slots of handlers that have timed out. Raise RuntimeError if too many have."""
        for attempt in self._running.copy():
            if attempt.conclusion and executor.detach(attempt):
                self._running.remove(attempt)
                self._stuck.append(attempt)
        for attempt in self._stuck.copy():
            if attempt.exit and attempt not in self._concluded:
                self._stuck.remove(attempt)
                attempt.close()
        stuck = [attempt for attempt in self._stuck if attempt.exit is None]
        is_too_many = len(stuck) > max(MIN_STUCK_HANDLERS, self.settings.concurrency)
        if is_too_many and not self._is_stopping:
            raise RuntimeError(
                f"{len(stuck)} handlers have not returned after their time limit, first that "
                f"of {quoted(stuck[0].name)}; give their blocking calls a timeout"
            )

    def _start_jobs(self, executor: Executor) -> bool:
        """Record the endings and start the next jobs. Return whether to do so again at once."""
        store = self._open_store()
        self._loss_watch.check(store.session)
        if not (self._has_unrecorded() or store.pending or self._can_claim()):
            return False
        step = self.wait_out(self._complete_and_claim)
        attempts = [self._new_attempt(store, claim) for claim in step.claims]
        self.scheduler.add(*[each.client for each in attempts])  # first, because setup can be slow
        store.pending = None  # only now, so that `close` finds the jobs after any interrupt
        self._poller.note_step(has_found_nothing=not (attempts or step.decisions or step.has_more))
        self._report(step.decisions)
        self._heartbeat.renew_if_due(store.session)
        for claim in step.claims:
            self._loss_watch.note_claim(claim.job)
            self.reporter.event(claim.event, describe_start(claim.event))
            if claim.event.kind == "taken_over":
                self._note_crash()
        for job in step.given_up:
            self._note_crash()
            self.reporter.event(final_event(job), describe_final(job))
            self._note_end(job, None)
        for attempt in attempts:
            if self._is_stopping:
                raise _Stopped
            if attempt.claimed.staging_dir:  # setting up its output can take long
                executor.start_batch()
            attempt.start()
            if attempt.exit is None:
                executor.submit(attempt)
            elif error := self._finish(attempt, attempt.exit):
                raise error
        executor.start_batch()
        return step.has_more or bool(step.given_up) or self._has_unrecorded()

    def _has_unrecorded(self) -> bool:
        return bool(self._concluded or self._list_late_names())

    def _list_late_names(self) -> set[str]:
        """Return the jobs in the backlog, except those whose calls are still retrying in a slot."""
        if not self.backlog:
            return set()
        running = {attempt.name for attempt in self._running if attempt.conclusion is None}
        return set(self.backlog.copy().values()) - running

    # ---- Stopping

    def _wait_for_handlers(self, executor: Executor) -> None:
        """Stop the handlers, and record or requeue each job as its handler returns."""
        try:
            self.interrupt()
            executor.stop()
            while True:
                is_busy = executor.is_busy()
                for attempt in self._running.copy():
                    if attempt.exit:
                        # The worker reports why it is stopping.
                        with suppress_errors(Exception, _Stopped):
                            self._finish(attempt, attempt.exit)
                if not is_busy:
                    return
                with suppress_errors(Exception):
                    self.supervise()
                self._detach_stuck(executor)
                executor.wait(self._poll_seconds)
        except BaseException:
            # After a second Ctrl-C, handlers may still be running, so their jobs are not released.
            while executor.is_busy() and self._running:
                self._running.pop().close()
            raise

    def close(self) -> None:
        """Record or requeue every remaining attempt, stop renewal, and close the database."""
        if self._store is None:
            return
        with closing(self._store), ExitStack() as cleanup:
            cleanup.callback(self._heartbeat.close, self._store.session)
            cleanup.callback(self.scheduler.close)
            cleanup.callback(self.timer.close)
            cleanup.callback(self.shared_session.close)
            if self.settings.output_pattern:
                cleanup.callback(self.settings.output_pattern.index.close)
            for attempt in {*self._running, *self._concluded}:
                cleanup.callback(attempt.close)
            for attempt in self._running:
                with suppress(_Stopped):
                    self._conclude(attempt)
            self._flush()
            with suppress(*DATABASE_ERRORS):
                timeout_seconds = self.settings.busy_timeout_seconds
                retry_briefly(self._store.requeue_pending_claims, timeout_seconds)

    def _flush(self) -> None:
        """Record the endings, without waiting out an outage."""
        while self._has_unrecorded():
            try:
                decisions = self._call_briefly(
                    lambda store: store.complete(self._next_endings(store, MAX_BATCH_SIZE))
                )
            except DATABASE_ERRORS:
                return
            self._report(decisions)

    def _call_briefly(self, record: Callable[[JobStore], list[Decision]]) -> list[Decision]:
        """Call `record` with a store that this thread may use, and wait for one busy timeout."""
        if threading.get_ident() != self._thread_id:
            return self.shared_session.submit(lambda session: record(JobStore(session))).result()
        observed = partial(self.outage.observe, partial(record, self._open_store()))
        return retry_briefly(observed, self.settings.busy_timeout_seconds)

    # ---- Outages

    def wait_out[Result](self, operation: Callable[[], Result]) -> Result:
        """Retry a database call. All calls share one deadline until one of them succeeds."""
        result = self.retry.call(partial(self.outage.observe, operation))
        self.retry.reset()
        self._has_warned = False
        return result

    def _warn_of_outage(self, error: Exception) -> None:
        if not self._has_warned and self.retry.seconds_waited() > SILENT_OUTAGE_SECONDS:
            self._has_warned = True
            self.reporter.warning(f"{explain_error(error)}; waiting")

    def _sleep_during_outage(self, seconds: float) -> None:
        has_jobs = self._running or self._has_unrecorded()
        if self._is_stopping or (self.is_draining() and not has_jobs):
            raise _Stopped
        self.sleep(seconds)

    # ---- Database calls. These run once per retry, because an outage changes their arguments.

    def count_open_jobs(self) -> int:
        """Return the number of jobs in this worker's queues that are waiting or running."""
        return sum(map(self._store.count_open_jobs, self._queues)) if self._store else 0

    def _open_store(self) -> JobStore:
        if self._store is None:
            self._store = self.wait_out(self._new_store)
            self.shared_session.owner_session = self._store.session
        return self._store

    def _new_store(self) -> JobStore:
        session = self.settings.backend.session(self.settings.busy_timeout_seconds)
        try:
            return JobStore(session)
        except BaseException:
            session.close()
            raise

    def _count_free_slots(self) -> int:
        if self._is_stopping or self.is_paused or self.is_draining() or self.faults.has_fault:
            return 0
        return self.settings.concurrency - len(self._running)

    def _has_open_job(self) -> bool:
        return not self._poller.state(self._poll).is_drained

    def _can_claim(self) -> bool:
        return self._count_free_slots() > 0 and self._poller.state(self._poll).has_claimable_job

    def _poll(self) -> QueueState:
        store = self._open_store()
        may_exit = not (self.settings.forever or self._running)
        poll = partial(store.poll, checks_drained=may_exit, waits=self.settings.waits)
        state = self.wait_out(lambda: poll(self._request(1)))
        if state.is_drained or clock() >= self._check_access_at_ms:
            self.wait_out(partial(check_row_security, store.session))
            self._check_access_at_ms = clock() + CHECK_ACCESS_MS
        if not self._running:  # which would go unsupervised during a wait for the write lock
            self._heartbeat.renew_if_due(store.session)
        return state

    def _request(self, slots: int) -> ClaimRequest:
        own = {attempt.name for attempt in (*self._running, *self._concluded)}
        running = [attempt.queue for attempt in self._running]
        queues = [(queue, running.count(queue)) for queue in self._queues]
        admission = ADMIT_ALL
        for attempt in self._running:
            admission = admission.beside(attempt.claimed, attempt.rules.max_attempts)
        if grace_ms := self.outage.lease_grace_ms():  # the outage can last while this call waits
            grace_ms += round(1000 * self.settings.busy_timeout_seconds)
        waited_ms = round(1000 * (time.monotonic() - self._poller.turn_started_at))  # as in a chore
        return ClaimRequest(
            self._claim, slots, queues, grace_ms, own, admission, self.settings.selection, waited_ms
        )

    def _next_endings(self, store: JobStore, max_count: int) -> list[Ending]:
        """Store the backlog, and return the endings that fit in one transaction."""
        if self.backlog:
            names = {attempt.name for attempt in self._concluded[:max_count]}
            is_alone = max_count == 1 and names  # another job's rows may be locked
            self.backlog.store(
                store.session, names if is_alone else names | self._list_late_names()
            )
        batch: list[Ending] = []
        batch_bytes = 0
        for attempt in self._concluded[:max_count]:
            batch.append(attempt.ending())
            batch_bytes += len(batch[-1].verdict.result.json or "")
            if batch_bytes >= MAX_BATCH_BYTES:
                break
        return batch

    def _complete_and_claim(self) -> QueueStep:
        store = self._open_store()
        slots = min(self._count_free_slots(), self._batch_size)
        try:
            endings = self._next_endings(store, self._batch_size)
            # Claim only with the last batch, so that new jobs do not delay those that have ended.
            if slots and len(endings) == len(self._concluded):
                step = store.complete_and_claim(endings, self._request(slots))
            else:
                decisions = store.complete(endings)
                given_up = store.requeue_pending_claims()
                step = QueueStep(decisions, given_up=given_up, has_more=bool(slots))
        except DATABASE_ERRORS:
            # The cause may be one job's locked row, or the size of the batch. Try each job in turn.
            self._batch_size = 1
            self._concluded = self._concluded[1:] + self._concluded[:1]
            raise
        self._batch_size = MAX_BATCH_SIZE
        return step

    def _claim(self, job: JobRecord, now: int) -> JobRecord:
        """Claim `job`. This runs inside a transaction, so it must not access the output files."""
        settings = self.settings
        pattern, rules = settings.output_pattern, settings.selection.rules_for(job)
        return transitions.claim(
            job,
            now,
            worker=self._id,
            max_attempts=rules.max_attempts,
            ttl_ms=settings.ttl_ms,
            staging_dir=pattern.new_staging_dir(job.name) if pattern else None,
            delays_ms=rules.backoff_ms,
        )

    # ---- Bookkeeping

    def _new_attempt(self, store: JobStore, claim: Claim) -> Attempt:
        attempt = Attempt(claim, store, self)
        self._running.append(attempt)
        self._queues.sort(key=claim.queue.__eq__)  # moves it to the end
        return attempt

    def _report(self, decisions: Sequence[Decision]) -> None:
        """Report what became of the first concluded attempts, and close them."""
        for decision in decisions:
            with closing(self._concluded.pop(0)) as attempt:
                job, events, verdict, _ = decision
                if attempt.outlasts_ending:
                    self._note_outlasting(attempt)
                if job:
                    self._loss_watch.note_epoch(job.name, job.lease.epoch)
                if job and verdict and verdict.kind is VerdictKind.SUCCEEDED:
                    self.done_count += 1
                message = describe_decision(decision, attempt.claimed, attempt.rules)
                has_failed = verdict is not None and events[0].kind in ERROR_KINDS
                for event in events[:-1]:
                    self.reporter.event(event)
                error = attempt.conclusion.error if has_failed and attempt.conclusion else None
                self.reporter.event(events[-1], message, error)
                if job and verdict and job.state in ("done", *FINAL_KINDS):
                    self._note_end(job, error)

    def _note_crash(self) -> None:
        """Let a subclass react to a job that the worker has taken over, or given up unstarted."""

    def _note_outlasting(self, attempt: Attempt) -> None:
        """Let a subclass follow a handler that was still running when its end was recorded."""

    def _note_end(self, job: JobRecord, error: BaseException | None) -> None:
        """Follow up a job that this worker has recorded as done, given up or unknown."""
        if job.state in FINAL_KINDS:
            self.given_up.append(job.name)
            self.unknown_count += job.state == "unknown"
