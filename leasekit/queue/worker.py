"""The queue worker, which runs jobs until all are done, given up or cancelled.

`Worker.run` is the main loop. Python handlers, commands and coroutines differ only in the executor,
which runs the user's code for one attempt.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from contextlib import closing, suppress
from datetime import timedelta
from functools import partial
from typing import Final, Protocol

from leasekit.backends.retry import DATABASE_ERRORS, POLL_SECONDS, RetryPolicy, Sleep
from leasekit.backends.urls import locate
from leasekit.lease.block import Held
from leasekit.lease.durations import check_times
from leasekit.lease.keeper import busy_timeout_seconds, worker_id
from leasekit.lease.renewal import RenewalScheduler
from leasekit.queue import transitions
from leasekit.queue.attempt import (
    Attempt,
    AttemptState,
    WorkerSettings,
    given_up_outcome,
    lost_outcome,
)
from leasekit.queue.names import quoted
from leasekit.queue.outage import OutagePolicy
from leasekit.queue.outcomes import AttemptOutcome, Failure, OutcomeKind
from leasekit.queue.store import Claim, Completion, JobStore, QueueStep
from leasekit.queue.transitions import JobRecord

MAX_BUSY_TIMEOUT_SECONDS: Final = 1.0  # short, so that a blocked worker still reacts to signals
MAX_SETUP_FAILURES: Final = 3  # in a row; the remaining jobs would probably fail in the same way

# Returns None on success. If it raises an exception, the job is requeued and the worker stops.
Executor = Callable[[Held], Failure | None]


def work(
    function: Callable[[Held], object],
    *,
    output: str | os.PathLike[str] | None = None,
    attempts: int = 5,
    ttl: float | timedelta = 30.0,
    limit: float | timedelta | None = None,
    db: str | os.PathLike[str] | None = None,
) -> list[str]:
    """Call `function` for each job in the queue, until all are done, given up or cancelled.

        def report(held):
            held.output.write_text(f"All is well on {held.name}.")

        work(report, output="reports/{name}.md")

    Any number of workers can share a queue. Each runs one job at a time under a lease, taking new
    jobs in the order in which they were added, and then retries. When `function` returns, the
    worker publishes the output file and then records the job as done. An idle worker waits for jobs
    that other workers are running, because those may fail.

    Execution is at-least-once, so side effects must be idempotent, even if they are fenced.
    Even with `attempts=1`, a job runs again if its worker is shut down during the attempt.
    Completion is recorded once, and a stale worker cannot overwrite its successor's file.

    An attempt fails if `function` raises an exception, exceeds `limit` or does not create the
    required output, or if its worker dies. The job is retried with exponential backoff (1 s, 4 s,
    16 s and so on, up to an hour), and is given up when it has no attempts left. Failures and lost
    leases are logged as warnings on the `leasekit` logger instead of being raised.

    On Ctrl-C, or when a signal handler raises `SystemExit`, the job is requeued without counting
    the attempt, and the exception propagates. `work` installs no signal handlers, so an unhandled
    SIGTERM counts as the worker's death. If `function` itself calls `sys.exit()`, the attempt
    fails.

    Database outages do not count against `attempts`. The worker waits up to an hour for a database
    that is locked, full or unavailable, and then raises the database's error.

    Args:
        function: The handler, called with a `Held` for each attempt. It must finish its work before
            it returns, and its return value is not stored. The worker does not interrupt it, so a
            long-running handler should stop when `held.lost` is set.
        output: Path pattern of each job's output file, which must contain `{name}`. A `/` in a
            job's name creates subdirectories. A job is given up immediately if its name is absolute
            or has an empty, `.` or `..` component, other than a leading `./`.
        attempts: Maximum number of attempts per job, counted across all workers. At least 1.
        ttl: Lease duration in seconds, at least 0.1. The lease is renewed automatically.
        limit: Maximum run time of an attempt in seconds, or `None` for no limit. When it passes,
            `held.lost` is set and renewal stops.
        db: Database path or URL. Defaults to the `LEASES_DB` environment variable.

    Returns:
        The names of the jobs that this call gave up. Jobs that other workers gave up are not
        included.

    Raises:
        TypeError: `function` is not callable, or is a coroutine or generator function. Also raised
            if it returns an unstarted coroutine or generator; the job is then requeued without
            counting the attempt.
        FileNotFoundError: The directory before `{name}` in `output` does not exist.
        OSError: The output could not be set up three times in a row, for example because the disk
            is full. The jobs stay in the queue.
        SystemExit: `function` called `sys.exit()` with no status, or with 0, 130 or 143. After any
            other status, the worker continues.
    """
    from leasekit.queue import handlers  # slow to import, and `leases work` does not need it

    handlers.check_handler(function)
    worker = Worker(
        output=output, attempts=attempts, ttl=ttl, limit=limit, db=db, reporter=LogReporter()
    )
    return worker.run(partial(handlers.run_handler, function))


class Reporter(Protocol):
    """Receives a worker's messages."""

    def notice(self, message: str) -> None:
        """Report an event that is not a failure of this worker, such as a takeover."""

    def warning(self, message: str, error: BaseException | None = None) -> None:
        """Report a failed attempt or an outage."""


class LogReporter:
    """Logs every message as a warning, which Python prints even if logging is not configured."""

    def warning(self, message: str, error: BaseException | None = None) -> None:
        """Log a message, with the traceback of `error`."""
        import logging  # slow to import

        logging.getLogger("leasekit").warning("%s", message, exc_info=error)

    notice = warning


class Worker:
    """Claims jobs and records their outcomes. All methods must be called from one thread.

    `work` describes the arguments. `sleep` is called while the worker waits for a job or for the
    end of an outage, and can raise an exception to stop the worker.

    Attributes:
        backend: The queue's database.
        retry: Waits for that database during an outage, for up to an hour.
        given_up: The names of the jobs that this worker gave up.
    """

    def __init__(
        self,
        *,
        output: str | os.PathLike[str] | None,
        attempts: int,
        ttl: float | timedelta,
        limit: float | timedelta | None,
        db: str | os.PathLike[str] | None,
        reporter: Reporter,
        sleep: Sleep | None = None,
    ) -> None:
        if type(attempts) is not int:
            raise TypeError(f"attempts must be an int, not {type(attempts).__name__}")
        if attempts < 1:
            raise ValueError(f"attempts must be at least 1, not {attempts}")
        self.backend = locate(db)
        ttl_seconds, limit_seconds = check_times(ttl, limit)
        ttl_ms = round(ttl_seconds * 1000)
        pattern = None
        if output is not None:
            from leasekit.queue.output_pattern import OutputPattern  # slow to import

            pattern = OutputPattern(output)
        self._settings = WorkerSettings(
            output_pattern=pattern,
            max_attempts=attempts,
            ttl_ms=ttl_ms,
            limit_seconds=limit_seconds,
            busy_timeout_seconds=min(MAX_BUSY_TIMEOUT_SECONDS, busy_timeout_seconds(ttl_ms)),
        )
        self._reporter = reporter
        self._sleep = sleep or time.sleep
        self.retry = OutagePolicy(
            ttl_seconds, self._sleep, reporter.warning, self._settings.busy_timeout_seconds
        )
        self.given_up: list[str] = []
        self._id = worker_id()
        self._scheduler = RenewalScheduler(self.backend, ttl_ms)
        self._store: JobStore | None = None
        self._attempts: list[Attempt] = []  # those whose outcome is not recorded yet
        self._setup_failures = 0

    def run(self, execute: Executor, after_attempt: Callable[[], None] = lambda: None) -> list[str]:
        """Run jobs one at a time, and return `given_up`. `after_attempt` can raise to stop."""
        with closing(self):
            while attempt := self._wait_for_job():
                try:
                    if self.start(attempt):
                        self.finish(attempt, execute(attempt.held))
                except BaseException as error:
                    attempt.abort(error)
                    raise
                after_attempt()
        return self.given_up

    def _wait_for_job(self) -> Attempt | None:
        while not (attempt := self.claim_next()):
            if self.is_queue_drained():
                return None
            self._sleep(POLL_SECONDS)  # the remaining jobs are running elsewhere or not due yet
        return attempt

    def claim_next(self) -> Attempt | None:
        """Record a successful attempt, if there is one, and claim a job, if one is free."""
        store = self._open_store()
        while True:
            succeeded = self._find_succeeded()
            if not (succeeded or store.pending_claim or self.retry.call(self._has_claimable_job)):
                return None
            step = self.retry.call(partial(self._complete_and_claim, succeeded))
            if succeeded and step.completion:
                self._handle_completion(succeeded, step.completion)
            if job := step.given_up:
                self._handle_outcome(job.name, given_up_outcome(job.name, job.reason))
            if step.claim:
                return self._new_attempt(store, step.claim)

    def start(self, attempt: Attempt) -> bool:
        """Start a claimed attempt, and return whether to run its handler."""
        outcome = attempt.start()
        if outcome is None:
            return True
        self._attempts.remove(attempt)
        self._handle_outcome(attempt.name, outcome)
        return False

    def finish(self, attempt: Attempt, failure: Failure | None) -> None:
        """End an attempt whose handler has returned. `claim_next` or `close` records a success."""
        outcome = attempt.finish(failure)
        if outcome.kind is not OutcomeKind.SUCCEEDED:
            self._attempts.remove(attempt)
        self._handle_outcome(attempt.name, outcome)
        if failure and failure.stops_worker and failure.error:
            raise failure.error

    def is_queue_drained(self) -> bool:
        """Return whether every job is done, given up or cancelled."""
        return not self.retry.call(self._open_store().has_open_job)

    def flush(self) -> None:
        """Record successful attempts and requeue an unstarted claim, because the worker stops.

        This does not wait out an outage. The leases then expire, as they would after a crash.
        """
        store = self._open_store()
        retry = RetryPolicy(0, busy_timeout_seconds=self._settings.busy_timeout_seconds)
        with suppress(*DATABASE_ERRORS):
            while attempt := self._find_succeeded():
                completion = retry.call(partial(store.complete, attempt.final_claim()))
                self._handle_completion(attempt, completion)
            retry.call(store.requeue_pending_claim)

    def close(self) -> None:
        """Record or requeue every remaining attempt, stop renewal, and close the database."""
        if self._store:
            with closing(self._store), closing(self._scheduler):
                for attempt in self._attempts:
                    attempt.abort()
                self.flush()

    def _open_store(self) -> JobStore:
        if self._store is None:
            timeout = self._settings.busy_timeout_seconds
            self._store = self.retry.call(lambda: JobStore(self.backend.session(timeout)))
        return self._store

    def _find_succeeded(self) -> Attempt | None:
        for attempt in self._attempts:
            if attempt.state is AttemptState.SUCCEEDED:
                return attempt
        return None

    # The next two methods run once per retry, because the grace period grows during an outage.

    def _has_claimable_job(self) -> bool:
        return self._open_store().has_claimable_job(grace_ms=self.retry.lease_grace_ms())

    def _complete_and_claim(self, succeeded: Attempt | None) -> QueueStep:
        return self._open_store().complete_and_claim(
            succeeded.final_claim() if succeeded else None,
            self._claim_transition,
            grace_ms=self.retry.lease_grace_ms(),
        )

    def _claim_transition(self, job: JobRecord, now: int) -> JobRecord:
        """Claim `job`. This runs inside a transaction, so it must not access the output files."""
        pattern = self._settings.output_pattern
        return transitions.claim(
            job,
            now,
            worker=self._id,
            max_attempts=self._settings.max_attempts,
            ttl_ms=self._settings.ttl_ms,
            staging_dir=pattern.new_staging_dir(job.name) if pattern else None,
        )

    def _new_attempt(self, store: JobStore, claim: Claim) -> Attempt:
        attempt = Attempt(claim, self._settings, store, self._scheduler, self.retry)
        self._attempts.append(attempt)
        store.pending_claim = None  # only now, so that `close` finds the job after any interrupt
        if claim.previous_worker:
            self._reporter.notice(
                f"{quoted(attempt.name)} was taken over from {claim.previous_worker}, "
                "whose lease has ended"
            )
        return attempt

    def _handle_completion(self, attempt: Attempt, completion: Completion) -> None:
        self._attempts.remove(attempt)
        if not completion.is_recorded:
            self._handle_outcome(attempt.name, lost_outcome(attempt.name, completion.job))
        elif completion.was_given_up:
            self._reporter.notice(
                f"{quoted(attempt.name)} completed after it was given up, and is now done"
            )

    def _handle_outcome(self, name: str, outcome: AttemptOutcome) -> None:
        """Report an outcome, and stop the worker if it repeatedly cannot set up an output."""
        if outcome.kind is OutcomeKind.SETUP_FAILED:
            self._setup_failures += 1
            if self._setup_failures == MAX_SETUP_FAILURES and outcome.error:
                raise outcome.error
            self._reporter.warning(outcome.message)
            return
        self._setup_failures = 0
        if outcome.message:
            self._reporter.warning(outcome.message, outcome.error)
        if outcome.kind is OutcomeKind.GIVEN_UP:
            self.given_up.append(name)
