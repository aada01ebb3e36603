"""The queue worker, which claims jobs, passes them to an executor and records their outcomes.

`Worker.run` is the main loop. It runs on one thread, which makes all of the worker's database calls
except renewals. The jobs that have ended since its last turn are recorded in one transaction, which
also claims a job for each free slot. Python handlers, commands and coroutines differ only in the
executor.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from functools import partial
from typing import Final, Protocol

from leasekit.backends.base import MAX_BATCH_BYTES, worker_id
from leasekit.backends.retry import DATABASE_ERRORS, RetryPolicy, Sleep
from leasekit.events.logger import get_logger, log_event
from leasekit.events.model import NewEvent
from leasekit.jobs import transitions
from leasekit.jobs.admission import Admission
from leasekit.jobs.events import final_event
from leasekit.jobs.names import quoted
from leasekit.jobs.outcomes import AttemptOutcome, Failure, JobResult, OutcomeKind
from leasekit.jobs.store import Claim, ClaimRequest, Completion, JobStore, QueueStep
from leasekit.jobs.transitions import JobRecord
from leasekit.lease.renewal import RenewalScheduler
from leasekit.lease.shared_session import SharedSession
from leasekit.worker.attempt import Attempt, AttemptState, final_outcome
from leasekit.worker.outage import OutagePolicy
from leasekit.worker.settings import WorkerSettings
from leases import LARGEST

# Between checks for a new job while a slot is free. On a server, `add` itself takes longer.
FILE_POLL_SECONDS: Final = 0.05
SERVER_POLL_SECONDS: Final = 0.04
POLLS_PER_DRAIN_CHECK: Final = 4  # how often an idle worker checks whether it can exit
MAX_BATCH_SIZE: Final = 16  # completions, and claims, per transaction
MAX_SETUP_FAILURES: Final = 3  # in a row; the remaining jobs would probably fail in the same way
STOP_SECONDS: Final = 0.5  # for a handler to return after its limit; it then counts as stuck
MIN_STUCK_HANDLERS: Final = 8  # a worker tolerates this many, or as many as it has slots


class Executor(Protocol):
    """Runs the user's code. When it has ended, the executor calls `Attempt.set_outcome`."""

    def submit(self, attempt: Attempt) -> None:
        """Start the handler of an attempt."""

    def wait(self, timeout_seconds: float) -> None:
        """Return when a handler has ended, or after the timeout."""

    def detach(self, attempt: Attempt) -> bool:
        """Stop waiting for a stuck handler. Return False if no other could run in its place."""

    def stop(self) -> None:
        """Ask the running handlers to end. No attempt is submitted afterwards."""

    def is_busy(self) -> bool:
        """Return whether a handler may still be running after `stop`."""


class Reporter(Protocol):
    """Receives a worker's events and messages."""

    def event(self, event: NewEvent, message: str = "", error: BaseException | None = None) -> None:
        """Report an event. It has a message unless it is routine."""

    def warning(self, message: str) -> None:
        """Report an outage."""


class LogReporter:
    """Logs every message as a warning, which Python prints even if logging is not configured."""

    def event(self, event: NewEvent, message: str = "", error: BaseException | None = None) -> None:
        """Log an event, with the traceback of `error`."""
        log_event(event, message, error)

    def warning(self, message: str) -> None:
        """Log a message."""
        get_logger().warning("%s", message)


class _Stopped(BaseException):
    """Ends the main loop, or a wait for the database, without an error."""


class Worker:
    """Claims jobs and records their outcomes. Only `stop` and `interrupt` are thread-safe.

    Attributes:
        sleep: Called while the worker waits for a job or for the end of an outage. It can raise an
            exception to stop the worker.
        is_draining: Returns True once the worker must claim no more jobs. `run` then returns as
            soon as the running jobs are recorded.
        stop_seconds: How long after its limit a handler counts as stuck.
        retry: Waits for the database during an outage, for up to an hour.
        done_count: The number of jobs that this worker completed.
        given_up: The names of the jobs that this worker gave up or made unknown.
        unknown_count: How many of those it made unknown.
    """

    def __init__(self, settings: WorkerSettings, reporter: Reporter) -> None:
        self.sleep: Sleep = lambda seconds: time.sleep(seconds)
        self.is_draining: Callable[[], bool] = lambda: False
        self.stop_seconds = STOP_SECONDS
        self.retry = OutagePolicy(
            settings.ttl_ms / 1000,
            self._sleep_during_outage,
            reporter.warning,
            settings.busy_timeout_seconds,
        )
        self.done_count = 0
        self.given_up: list[str] = []
        self.unknown_count = 0
        self._settings = settings
        self._reporter = reporter
        self._poll_seconds = (
            SERVER_POLL_SECONDS if settings.backend.is_server else FILE_POLL_SECONDS
        )
        self._id = worker_id()
        self._scheduler = RenewalScheduler(settings.backend, settings.ttl_ms)
        self._shared_session = SharedSession(settings.backend, settings.busy_timeout_seconds)
        self._store: JobStore | None = None
        self._running: list[Attempt] = []  # claimed, and not finished
        self._succeeded: list[Attempt] = []  # finished, but not recorded as done
        self._stuck: list[Attempt] = []  # recorded as timed out, and no longer in a slot
        self._queues = list(settings.queues)  # the one that was served longest ago comes first
        self._batch_size = MAX_BATCH_SIZE
        self._setup_failures = 0
        self._is_stopping = False
        self._is_interrupted = False

    # ---- The main loop

    def wait_for_database(self) -> bool:
        """Wait out an outage, and return False if the database has not been set up."""
        with suppress(_Stopped):
            return self.retry.call(self._settings.backend.exists)
        self.stop()
        return True

    def run(self, executor: Executor) -> list[str]:
        """Run jobs until the queues are drained or the worker is stopped. Return `given_up`."""
        with closing(self):
            try:
                with suppress(_Stopped):
                    self._run_jobs(executor)
            finally:
                self._wait_for_handlers(executor)
        return self.given_up

    def stop(self) -> None:
        """Make `run` stop its executor and return, without waiting out an outage."""
        self._is_stopping = True

    def interrupt(self) -> None:
        """Stop, and set `held.lost` now. A running job is requeued when its handler returns."""
        self._is_interrupted = self._is_stopping = True
        for attempt in self._running.copy():
            attempt.interrupt()

    def _run_jobs(self, executor: Executor) -> None:
        idle_polls = 0
        while not self._is_stopping:
            self._finish_ended()
            if self._running or self._stuck:
                self.check_running()
                self._detach_stuck(executor)
            has_more = self._start_jobs(executor)
            if self._running:
                idle_polls = 0
                is_full = len(self._running) == self._settings.concurrency
                executor.wait(0 if has_more and not is_full else self._poll_seconds)
            elif not has_more:
                must_check = not self._settings.forever and idle_polls % POLLS_PER_DRAIN_CHECK == 0
                if self.is_draining() or (must_check and not self.retry.call(self._has_open_job)):
                    return
                idle_polls += 1
                self.sleep(self._poll_seconds)

    def _list_ended(self) -> list[Attempt]:
        return [attempt for attempt in self._running if attempt.outcome is not None]

    def _finish_ended(self) -> None:
        for attempt in self._list_ended():
            if error := self._finish(attempt):
                raise error

    def check_running(self) -> None:
        """Record what cannot wait until a handler returns, because it may never do so.

        While a handler occupies the worker's thread, another thread can call this method.
        """
        is_stopping = self._is_stopping or self.is_draining()
        is_database_available = True
        for attempt in self._running:
            if attempt.outcome is not None or attempt.state is not AttemptState.RUNNING:
                continue
            if attempt.seconds_past_limit() >= self.stop_seconds:
                outcome = attempt.record_timeout()
                self._handle_outcome(attempt.events, outcome)
            elif is_database_available and (is_stopping or attempt.was_stopped_by_outage()):
                try:
                    attempt.uncount(self._retry_briefly())
                except DATABASE_ERRORS:  # the next turn tries again
                    is_database_available = False

    def _detach_stuck(self, executor: Executor) -> None:
        """Free the slots of handlers that have timed out. Raise RuntimeError if too many have."""
        for attempt in [each for each in self._running if each.state is AttemptState.ENDED]:
            if executor.detach(attempt):
                self._running.remove(attempt)
                self._stuck.append(attempt)
        for attempt in [each for each in self._stuck if each.outcome is not None]:
            self._stuck.remove(attempt)
            attempt.drop_errors()
        is_too_many = len(self._stuck) > max(MIN_STUCK_HANDLERS, self._settings.concurrency)
        if is_too_many and not self._is_stopping:
            raise RuntimeError(
                f"{len(self._stuck)} handlers have not returned after their time limit, first that "
                f"of {quoted(self._stuck[0].name)}; give their blocking calls a timeout"
            )

    def _start_jobs(self, executor: Executor) -> bool:
        """Record the successes and start the next jobs. Return whether to do so again at once."""
        store = self._open_store()
        if not (self._succeeded or store.pending or self.retry.call(self._can_claim)):
            return False
        step = self.retry.call(self._complete_and_claim)
        attempts = [self._new_attempt(store, claim) for claim in step.claims]
        store.pending = None  # only now, so that `close` finds the jobs after any interrupt
        self._handle_completions(step.completions)
        for claim in step.claims:
            self._report_start(claim.event)
        for job in step.given_up:
            self._handle_outcome([final_event(job)], final_outcome(job, job.reason))
        for attempt in attempts:
            if self._is_interrupted:
                raise _Stopped
            if step.is_recovered:  # its lease was not renewed in the meantime
                attempt.note_outage()
            if outcome := attempt.start():
                self._running.remove(attempt)
                self._handle_outcome(attempt.events, outcome)
            else:
                executor.submit(attempt)
        return step.has_more or bool(self._succeeded)

    def _finish(self, attempt: Attempt) -> BaseException | None:
        """End an attempt whose handler has returned. Return an exception that stops the worker."""
        try:
            outcome = attempt.finish()
        except BaseException as error:
            attempt.abort(error)
            self._report(attempt.events)
            raise
        finally:
            if attempt.state is AttemptState.SUCCEEDED:
                self._succeeded.append(attempt)
            self._running.remove(attempt)
        self._handle_outcome(attempt.events, outcome)
        ending = attempt.outcome
        attempt.drop_errors()
        if ending is None or isinstance(ending, JobResult):
            return None
        return None if isinstance(ending, Failure) and not ending.stops_worker else ending.error

    # ---- Stopping

    def _wait_for_handlers(self, executor: Executor) -> None:
        """Stop the handlers, and record or requeue each job as its handler returns."""
        self._is_stopping = True
        try:
            if self._is_interrupted:  # the interrupting thread may not have finished
                self.interrupt()
            executor.stop()
            while True:
                is_busy = executor.is_busy()
                for attempt in self._list_ended():
                    with suppress(Exception, _Stopped):  # the worker reports why it is stopping
                        self._finish(attempt)
                if not is_busy:
                    return
                self._flush()
                executor.wait(self._poll_seconds)
                with suppress(Exception, _Stopped):
                    self.check_running()
                self._detach_stuck(executor)
        except BaseException:
            # After a second Ctrl-C, handlers may still be running, so their jobs are not released.
            if executor.is_busy():
                for attempt in self._running:
                    attempt.abandon()
            raise

    def close(self) -> None:
        """Record or requeue every remaining attempt, stop renewal, and close the database."""
        if self._store is None:
            return
        with closing(self._store), closing(self._scheduler), ExitStack() as cleanup:
            cleanup.callback(self._shared_session.close)
            if self._settings.output_pattern:
                cleanup.callback(self._settings.output_pattern.close)
            self._flush()
            for attempt in self._running:
                if attempt.state is AttemptState.RUNNING:
                    attempt.abort()
                    self._report(attempt.events)
            with suppress(*DATABASE_ERRORS):
                self._retry_briefly().call(self._store.requeue_pending_claims)

    def _flush(self) -> None:
        """Record the successes. In an outage their leases expire, as they would after a crash."""
        while batch := self._next_successes(MAX_BATCH_SIZE):
            complete = partial(self._open_store().complete, [each.success() for each in batch])
            try:
                completions = self._retry_briefly().call(complete)
            except DATABASE_ERRORS:
                return
            self._handle_completions(completions)

    def _retry_briefly(self) -> RetryPolicy:
        return RetryPolicy(0, busy_timeout_seconds=self._settings.busy_timeout_seconds)

    def _sleep_during_outage(self, seconds: float) -> None:
        has_jobs = self._running or self._succeeded
        if self._is_stopping or (self.is_draining() and not has_jobs):
            raise _Stopped
        self.sleep(seconds)

    # ---- Database calls. These run once per retry, because an outage changes their arguments.

    def count_open_jobs(self) -> int:
        """Return the number of jobs in this worker's queues that are waiting or running."""
        return sum(map(self._store.count_open_jobs, self._queues)) if self._store else 0

    def _open_store(self) -> JobStore:
        if self._store is None:
            self._store = self.retry.call(self._new_store)
            self._shared_session.owner_session = self._store.session
        return self._store

    def _new_store(self) -> JobStore:
        session = self._settings.backend.session(self._settings.busy_timeout_seconds)
        try:
            return JobStore(session)
        except BaseException:
            session.close()
            raise

    def _count_free_slots(self) -> int:
        if self._is_stopping or self.is_draining():
            return 0
        return self._settings.concurrency - len(self._running)

    def _has_open_job(self) -> bool:
        return any(map(self._open_store().has_open_job, self._queues))

    def _can_claim(self) -> bool:
        if self._count_free_slots() <= 0:
            return False
        store, grace_ms, admission = (
            self._open_store(),
            self.retry.lease_grace_ms(),
            self._admission(),
        )
        return any(
            store.has_claimable_job(queue, grace_ms=grace_ms, admission=admission)
            for queue in self._queues
        )

    def _admission(self) -> Admission:
        admission = Admission(min(self._settings.max_attempts, LARGEST))
        for attempt in self._running:
            admission = admission.beside(attempt.claimed)
        return admission

    def _next_successes(self, max_count: int) -> list[Attempt]:
        """Return the successes that fit in one transaction."""
        batch: list[Attempt] = []
        batch_bytes = 0
        for attempt in self._succeeded[:max_count]:
            batch.append(attempt)
            if isinstance(attempt.outcome, JobResult):
                batch_bytes += len(attempt.outcome.json or "")
            if batch_bytes >= MAX_BATCH_BYTES:
                break
        return batch

    def _complete_and_claim(self) -> QueueStep:
        store = self._open_store()
        batch = self._next_successes(self._batch_size)
        successes = [attempt.success() for attempt in batch]
        slots = min(self._count_free_slots(), self._batch_size)
        try:
            # Claim only with the last batch, or the worker could take over its own successes.
            if slots and len(batch) == len(self._succeeded):
                own = {attempt.name for attempt in (*self._running, *batch)}
                running = [attempt.queue for attempt in self._running]
                queues = [(queue, running.count(queue)) for queue in self._queues]
                grace_ms = self.retry.lease_grace_ms()
                request = ClaimRequest(self._claim, slots, queues, grace_ms, own, self._admission())
                step = store.complete_and_claim(successes, request)
            else:
                completions = store.complete(successes)
                given_up = store.requeue_pending_claims()
                step = QueueStep(completions, given_up=given_up, has_more=bool(slots))
        except DATABASE_ERRORS:
            for attempt in batch:  # their leases are no longer renewed
                attempt.note_outage()
            # The cause may be one job's locked row, or the size of the batch. Try each job in turn.
            self._batch_size = 1
            self._succeeded = self._succeeded[1:] + self._succeeded[:1]
            raise
        self._batch_size = MAX_BATCH_SIZE
        return step

    def _claim(self, job: JobRecord, now: int) -> JobRecord:
        """Claim `job`. This runs inside a transaction, so it must not access the output files."""
        settings = self._settings
        pattern = settings.output_pattern
        return transitions.claim(
            job,
            now,
            worker=self._id,
            max_attempts=settings.max_attempts,
            ttl_ms=settings.ttl_ms,
            staging_dir=pattern.new_staging_dir(job.name) if pattern else None,
        )

    # ---- Bookkeeping

    def _new_attempt(self, store: JobStore, claim: Claim) -> Attempt:
        attempt = Attempt(
            claim, self._settings, store, self._scheduler, self._shared_session, self.retry
        )
        self._running.append(attempt)
        self._queues.sort(key=claim.queue.__eq__)  # moves it to the end
        attempt.start_renewal()  # now, because setting up the batch's other jobs can take long
        return attempt

    def _report_start(self, event: NewEvent) -> None:
        is_takeover = event.kind == "taken_over"
        message = f"{quoted(event.name)} was taken over {event.detail}" if is_takeover else ""
        self._reporter.event(event, message)

    def _report(
        self, events: Sequence[NewEvent], message: str = "", error: BaseException | None = None
    ) -> None:
        """Report the events of one outcome. Its message belongs to the last of them."""
        for event in events[:-1]:
            self._reporter.event(event)
        if events:
            self._reporter.event(events[-1], message, error)

    def _handle_completions(self, completions: Sequence[Completion]) -> None:
        """Report what became of the first successes."""
        batch = self._succeeded[: len(completions)]
        del self._succeeded[: len(batch)]
        for attempt, completion in zip(batch, completions, strict=True):
            if not completion.is_recorded:
                outcome = attempt.finish_refused(completion.job, self._retry_briefly())
                self._handle_outcome(completion.events, outcome)
                continue
            self.done_count += 1
            name, messages = quoted(attempt.name), []
            if completion.was_given_up:
                messages.append(f"{name} completed after it was given up, and is now done")
            if isinstance(attempt.outcome, JobResult) and attempt.outcome.error:
                messages.append(f"the result of {name} is not stored: {attempt.outcome.error}")
            self._reporter.event(completion.events[0], "; ".join(messages))

    def _handle_outcome(self, events: Sequence[NewEvent], outcome: AttemptOutcome) -> None:
        """Report an outcome, and stop the worker if it repeatedly cannot set up an output."""
        if outcome.kind is OutcomeKind.SETUP_FAILED:
            self._setup_failures += 1
            if self._setup_failures == MAX_SETUP_FAILURES and outcome.error:
                self._report(events)
                raise outcome.error
            self._report(events, outcome.message)
            return
        self._setup_failures = 0
        self._report(events, outcome.message, outcome.error)
        if outcome.kind in (OutcomeKind.GIVEN_UP, OutcomeKind.UNKNOWN):
            self.given_up.append(events[0].name)
        if outcome.kind is OutcomeKind.UNKNOWN:
            self.unknown_count += 1
