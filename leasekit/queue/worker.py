"""The queue worker, which runs jobs until all are done, given up or cancelled."""

from __future__ import annotations

import errno
import os
import sqlite3
import time
from collections.abc import Callable
from contextlib import closing, suppress
from datetime import timedelta
from functools import partial
from typing import Final

from leasekit.backends.urls import locate
from leasekit.lease.block import Held, check_times
from leasekit.lease.keeper import POLL_SECONDS, Watch, patience, worker_id
from leasekit.queue import transitions
from leasekit.queue.attempt import (
    Asking,
    Attempt,
    FatalFailure,
    Lost,
    Notice,
    Over,
    Settings,
    Unable,
    Unbegun,
    lost,
)
from leasekit.queue.names import NAME, quoted
from leasekit.queue.store import JobStore
from leasekit.queue.transitions import Job
from leases import Lease, LeasesError

HEED: Final = 1.0  # seconds that a call may wait, so that a worker who is to end does
ENOUGH: Final = 3  # jobs, one after the other, that can't begin: no other would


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
    from leasekit.queue import handlers  # slow to import, and the command has no use for it

    handlers.check_handler(function)

    def carry_out(attempt: Attempt) -> None:
        """Hold a job while the function works."""
        with attempt.hold() as held:
            try:
                result = function(held)
            except BaseException as error:
                handlers.raise_if_job_exited(error)
                raise
            handlers.check_result(result)

    worker = Worker(output=output, attempts=attempts, ttl=ttl, limit=limit, db=db, tell=log)
    try:
        return worker.work(carry_out)
    except Unable as error:
        raise TypeError(*error.args) from None


class Worker:
    """What takes jobs, for functions, coroutines and commands alike.

    `given_up` are the names that were given up here. An interrupt is raised by `sleep`, which is
    time.sleep unless another is given; `tell` is given what came to nothing.
    """

    def __init__(
        self,
        *,
        output: str | os.PathLike[str] | None,
        attempts: int,
        ttl: float | timedelta,
        limit: float | timedelta | None,
        db: str | os.PathLike[str] | None,
        tell: Callable[[Over], None],
        sleep: Callable[[float], object] | None = None,
    ) -> None:
        if type(attempts) is not int:
            raise TypeError(f"attempts must be an int, not {type(attempts).__name__}")
        if attempts < 1:
            raise ValueError(f"attempts must be at least 1, not {attempts}")
        self.database = locate(db)
        ttl, limit = check_times(ttl, limit)
        pattern = None if output is None else _pattern(output)
        self._sleep, self._tell = sleep or time.sleep, tell
        self.ask = Asking(self._sleep, tell, ttl)
        self._settings = Settings(pattern, attempts, ttl, limit, self.ask, Watch(ttl))
        self._unbegun = 0  # how many since the last that was done
        self.given_up = list[str]()
        self._jobs: JobStore | None = None
        self._me = worker_id()
        self._ended: Attempt | None = None  # is done, and on record with the next beginning

    def work(self, carry_out: Callable[[Attempt], None]) -> list[str]:
        """Let each job be carried out, and return the names that were given up."""
        with closing(self):
            while attempt := self._next():
                self._ended = attempt
                try:
                    carry_out(attempt)
                except Over as over:
                    self.settle(over)
        return self.given_up

    def _next(self) -> Attempt | None:
        """Return the next attempt, once there is one; None when nothing is left for anybody."""
        while not (attempt := self.step(self._ended)):
            self._ended = None
            if self.is_over():
                return None
            self._sleep(POLL_SECONDS)  # others have all that are left, or they are not due yet
        return attempt

    def step(self, ended: Attempt | None) -> Attempt | None:
        """Record one attempt, if it has succeeded, and begin another, if a job is free."""
        jobs = self._open()
        lease = ended.stop() if ended and ended.is_done else None
        if lease:
            self._unbegun = 0
        known = ended.job if ended else None
        # Who only looks takes no lock.
        while lease or jobs.begun or self.ask(jobs.is_any):
            done, job = self.ask(partial(self._take, jobs, lease, known))
            if lease and ended:
                if not ended.has_completed(done):
                    self.settle(lost(lease, done))
                elif jobs.was_given_up:
                    self._tell(
                        Notice(
                            f"{quoted(ended.name)} completed after it was given up, and is now done"
                        )
                    )
            lease = None
            if job and jobs.begun:
                if jobs.previous_worker:
                    previous = f"{jobs.previous_worker}, whose lease has ended"
                    self._tell(Notice(f"{quoted(job.name)} was taken over from {previous}"))
                return Attempt(self._settings, jobs, jobs.begun, job)
            if job and job.state == "given up":
                told = f"{quoted(job.name)} was given up: {job.reason}"
                self.settle(Over(told, given_up=job.name))
        return None

    def _take(
        self, jobs: JobStore, ended: Lease | None, known: Job | None
    ) -> tuple[Job | None, Job | None]:
        most, ttl = self._settings.attempts, round(self._settings.ttl * 1000)
        return jobs.next(ended, known, self._me, most=most, ttl=ttl, place=self._settings.place)

    def _open(self) -> JobStore:
        if not self._jobs:
            seconds = min(HEED, patience(round(self._settings.ttl * 1000)))
            self._jobs = self.ask(lambda: JobStore(self.database.session(seconds), self.ask.away))
        return self._jobs

    def is_over(self) -> bool:
        """Tell whether nothing is left for anybody."""
        return not self.ask(self._open().is_open)

    def settle(self, over: Over) -> None:
        """Take note of an attempt that came to nothing; end where none can begin."""
        self._unbegun = self._unbegun + 1 if isinstance(over, Unbegun) else 0
        if self._unbegun == ENOUGH and over.__cause__:
            raise over.__cause__
        self._tell(over)
        if over.given_up:
            self.given_up.append(over.given_up)
        failure = over.__cause__
        if isinstance(failure, FatalFailure) and failure.__cause__:
            raise failure.__cause__

    def record(self, ended: Attempt) -> None:
        """Record an attempt that has succeeded, if none comes after it."""
        if ended.is_done:
            lease = ended.stop()
            job = self._open().change(ended.name, transitions.finish, lease)
            if not ended.has_completed(job):
                self._tell(lost(lease, job))

    def close(self) -> None:
        """Leave nothing begun, nor done and not on record, in the thread that looks for jobs."""
        self._settings.watch.close()
        if self._jobs:
            with closing(self._jobs), suppress(sqlite3.Error, LeasesError):
                if self._ended:  # whoever has interrupted does not wait
                    self.record(self._ended)
                self._jobs.give_back()


def _pattern(output: str | os.PathLike[str]) -> str:
    """Return a path with {name} in it, which names the same files after a change of the folder."""
    pattern = os.fspath(output)
    if not isinstance(pattern, str):
        raise TypeError(f"output must be a str or a path of str, not {type(pattern).__name__}")
    fixed, name, _ = pattern.partition(NAME)
    if not name:
        raise ValueError(
            f"output must contain {NAME}, so that each job has its own file: {pattern!r}"
        )
    if not os.path.isdir(folder := os.path.dirname(fixed) or "."):
        raise FileNotFoundError(errno.ENOENT, "no such directory", folder)
    from leasekit.files.publish import check_windows_path  # slow to import

    check_windows_path(pattern)  # otherwise every job would fail permanently
    return os.path.join(os.getcwd(), pattern)


def log(over: Over) -> None:
    """Log what came to nothing, with a failure's traceback; unconfigured, to standard error."""
    import logging  # slow to import, and the command has no use for it

    if over.told:
        says_all = isinstance(over, (Lost, Unbegun)) or isinstance(over.__cause__, TimeoutError)
        cause = None if says_all else over.__cause__
        logging.getLogger("leasekit").warning("%s", over.told, exc_info=cause)
