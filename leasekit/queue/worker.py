"""A worker that takes one job after the other, until nothing is left for anybody."""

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

from leasekit.holding.block import Held, check_times
from leasekit.holding.keeping import POLL, Watch, me, patience
from leasekit.queue import rules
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
from leasekit.queue.rules import Job
from leasekit.queue.table import Jobs
from leasekit.stores.address import locate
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
    """Call `function` for one job after the other, until all are done, given up or cancelled.

        def report(held):
            held.output.write_text(f"All is well on {held.name}.")

        work(report, output="reports/{name}.md")

    It is given what `hold` gives its block, and a job is done once it has returned. If it raises an
    exception, that is logged, and the job is tried again: after a second, then after 4, 16 and so
    on, by whichever worker is free, up to `attempts` times in all. A worker that dies has made an
    attempt. One that is interrupted has not: let SIGTERM raise SystemExit, where it ends workers.
    A function that calls sys.exit() itself has failed; status 0, 130 or 143 also stops the worker.

    While others work on the last jobs this waits, since they may fail. A busy database is waited
    for, too, and a job that was lost to others is theirs.

    `output` is a path with {name} in it, so that each job has a file of its own. A "/" in a name
    makes folders. A name that would lead elsewhere, by ".." or an empty part, is given up at once.

    `ttl` and `limit` are seconds or timedeltas, as in `hold`, and `db` is a path or URL.

    Return the names that were given up here. Raise TypeError and ValueError for wrong arguments.
    If `function` returns an unstarted coroutine or generator, requeue the job and raise TypeError.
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
        self._jobs: Jobs | None = None
        self._me = me()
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
            self._sleep(POLL)  # others have all that are left, or they are not due yet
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
                    self._tell(Notice(f"{quoted(ended.name)} is done, although it was given up"))
            lease = None
            if job and jobs.begun:
                if jobs.previous_worker:
                    previous = f"{jobs.previous_worker}, whose lease has ended"
                    self._tell(Notice(f"{quoted(job.name)} was taken over from {previous}"))
                return Attempt(self._settings, jobs, jobs.begun, job)
            if job and job.state == "given up":
                told = f"{quoted(job.name)} is given up: {job.reason}"
                self.settle(Over(told, given_up=job.name))
        return None

    def _take(
        self, jobs: Jobs, ended: Lease | None, known: Job | None
    ) -> tuple[Job | None, Job | None]:
        most, ttl = self._settings.attempts, round(self._settings.ttl * 1000)
        return jobs.next(ended, known, self._me, most=most, ttl=ttl, place=self._settings.place)

    def _open(self) -> Jobs:
        if not self._jobs:
            seconds = min(HEED, patience(round(self._settings.ttl * 1000)))
            self._jobs = self.ask(lambda: Jobs(self.database.session(seconds), self.ask.away))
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
            job = self._open().change(ended.name, rules.finish, lease)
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
            f"output must have {NAME} in it, so that each job has its file: {pattern!r}"
        )
    if not os.path.isdir(folder := os.path.dirname(fixed) or "."):
        raise FileNotFoundError(errno.ENOENT, "there is no such folder", folder)
    from leasekit.holding.output import check_windows_path  # slow to import

    check_windows_path(pattern)  # otherwise every job would fail permanently
    return os.path.join(os.getcwd(), pattern)


def log(over: Over) -> None:
    """Log what came to nothing, with a failure's traceback; unconfigured, to standard error."""
    import logging  # slow to import, and the command has no use for it

    if over.told:
        says_all = isinstance(over, (Lost, Unbegun)) or isinstance(over.__cause__, TimeoutError)
        cause = None if says_all else over.__cause__
        logging.getLogger("leasekit").warning("%s", over.told, exc_info=cause)
