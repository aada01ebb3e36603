"""One attempt at a job. Its lease and attempt count are committed before the work starts."""

from __future__ import annotations

import errno
import os
import sqlite3
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Final, NamedTuple, TypeVar

from leasekit.backends.base import BUSY_TIMEOUT_SECONDS, clock, is_transient
from leasekit.backends.lock_holder import explain_error
from leasekit.backends.passwords import redact
from leasekit.errors import Cancelled, Taken
from leasekit.lease.block import Block, Held, open_output
from leasekit.lease.keeper import (
    MAX_OUTAGE_SECONDS,
    POLL_SECONDS,
    Cancellation,
    LeaseKeeper,
    Watch,
    loss_of,
    take,
)
from leasekit.queue import transitions
from leasekit.queue.names import NAME, output_path, prepare_output_path, quoted
from leasekit.queue.store import JobStore
from leasekit.queue.transitions import Job
from leases import Lease, LeaseLost, LeasesError

_Answer = TypeVar("_Answer")

# What the system says of a name that can't be a file's beside the others.
UNFIT: Final = errno.ENAMETOOLONG, errno.ENOTDIR, errno.EEXIST, errno.EISDIR
MAX_REASON_LENGTH: Final = 4000  # characters
LATER: Final = 1000  # milliseconds until a job is offered again that can't begin yet


class Over(Exception):
    """An attempt came to nothing, and the queue knows.

    `given_up` is the job's name if nobody is to try it again.
    """

    def __init__(self, told: str = "", *, given_up: str = "") -> None:
        super().__init__(told)
        self.told, self.given_up = told, given_up


class Lost(Over):
    """Others have come, perhaps, or somebody has cancelled it: that is no failure of its work."""


class Unbegun(Over):
    """Nothing is wrong with the job, but it can't begin here: a folder is full, or closed to us."""


class Notice(Over):
    """An event to log that is not a failure of this worker, such as a takeover."""


class Failure(Exception):
    """An attempt has failed, for a reason that is told as it is."""


class FatalFailure(Failure):
    """A failure after which the worker stops by raising its `__cause__`."""


class Unable(BaseException):
    """No attempt can succeed here: the worker is to end, and this one does not count."""


class Asking:
    """Make a worker's calls, and again while the database is busy or away.

    That ends after an hour without an answer, or as `sleep` raises an interrupt.
    """

    def __init__(
        self, sleep: Callable[[float], object], tell: Callable[[Over], None], ttl: float
    ) -> None:
        self._sleep, self._tell = sleep, tell
        self._since = 0.0  # when it first gave no answer; 0 while it answers
        self._is_told = False
        self._lasted, self._until = 0.0, 0.0  # how long it was away last; until when that counts
        self._spare = ttl / 10 + 2  # seconds in which others renew as it is back

    def __call__(self, call: Callable[[], _Answer]) -> _Answer:
        """Return what a call returns."""
        while True:
            try:
                answer = call()
            except Exception as error:
                if not is_transient(error):
                    raise
                self._wait(error)
            else:
                if self._since:
                    now = time.monotonic()
                    self._lasted, self._until = now - self._since, now + self._spare
                    self._since, self._is_told = 0.0, False
                return answer

    def away(self) -> int:
        """Return for how many milliseconds nobody can have renewed a lease."""
        now = time.monotonic()
        lasted = self._lasted if now < self._until else 0.0
        return round(1000 * (now - self._since if self._since else lasted))

    def _wait(self, error: Exception) -> None:
        now = time.monotonic()
        self._since = self._since or now
        if now - self._since > MAX_OUTAGE_SECONDS:
            raise error
        if now - self._since > BUSY_TIMEOUT_SECONDS and not self._is_told:
            self._is_told = True
            self._tell(Over(f"{explain_error(error)}; waiting"))
        self._sleep(POLL_SECONDS)


class Settings(NamedTuple):
    """What a worker goes by: the same for each job. `pattern` is a path with {name} in it."""

    pattern: str | None
    attempts: int
    ttl: float
    limit: float | None
    ask: Asking
    watch: Watch

    def place(self, name: str) -> str | None:
        """Return where a job's file will be written, by its name alone: others wait meanwhile."""
        if self.pattern is None:
            return None
        from leasekit.files.publish import new_token, staging_path  # only files need them

        return staging_path(output_path(self.pattern, name), new_token())


class Attempt:
    """One attempt at one job. If it `is_done`, that is recorded as the next one begins."""

    is_done = False

    def __init__(self, given: Settings, jobs: JobStore, lease: Lease, job: Job) -> None:
        self._given, self._jobs, self.job = given, jobs, job  # as it was begun
        self._alarm, self.name, self._ttl = Cancellation(), lease.resource, round(given.ttl * 1000)
        self._kept = LeaseKeeper(jobs.session, lease, self._ttl, self._alarm, given.watch)

    @contextmanager
    def hold(self) -> Iterator[Held]:
        """Hold the job while a block works.

        Raise Over, also in place of the block's own exception.
        """
        with ExitStack() as leaving:
            leaving.callback(self._kept.stop)
            self._jobs.begun = None
            self._kept.start()
            try:
                held = self._begin(leaving)
            except (Taken, LeaseLost):  # its file
                self.settle(lambda job, now: transitions.give_back(job, due=now + LATER))
                raise Over from None
            except (OSError, ValueError) as error:
                raise self._refuse(error) from error
            except Exception as error:
                if not is_transient(error):
                    raise
                self.give_back()
                raise Over from None
            except BaseException:
                self._leave()
                raise
            try:
                yield held
                self._publish()
                self.is_done = True
            except Exception as error:
                raise self._fail(error) from error
            except BaseException as error:
                self._block.warn_if_discarded(error)
                self._leave()
                raise

    def _begin(self, leaving: ExitStack) -> Held:
        output = None
        place = self.job.place or ""
        if place and (pattern := self._given.pattern):
            self._skip_if_directory(pattern)
            path = prepare_output_path(pattern, self.name)
            token = place.rpartition("-")[2]
            output = open_output(path, self._jobs.session.database, token=token)
        self._block = Block(self._kept, self._alarm, output, self._given.limit)
        held = self._block.begin(leaving, self._take_file)
        # `cancel` takes the place away that is on record; whoever was faster shows at the end.
        if output and output.place != os.path.realpath(place):  # behind a link
            self._change(lambda job, _: job._replace(place=output.place))
        return held

    def _skip_if_directory(self, pattern: str) -> None:
        """Cancel the job if its output file would take the place of other jobs' directory.

        `find` lists each directory before its contents.
        """
        is_directory = pattern.endswith(NAME) and os.path.isdir(self.name)
        if is_directory and self._jobs.has_jobs_under(self.name):
            reason = "it is a directory that contains other jobs"
            self.settle(lambda job, _: transitions.skip(job, reason))
            raise Over(f"{quoted(self.name)} was skipped: {reason}")

    def _take_file(self, resource: str) -> LeaseKeeper:
        """Lease the file, for which nobody waits, unless others have come while this one slept.

        Nobody would take its place away any more, were it killed once the job is done.
        """
        kept = take(
            self._jobs.session,
            resource,
            self._alarm,
            ttl=self._ttl,
            until=0,
            tell=lambda _: None,
            watch=self._given.watch,
        )
        if self._kept.lease.deadline <= clock():
            try:
                self._kept.confirm()
            except BaseException:
                kept.release()
                raise
        return kept

    def _publish(self) -> None:
        self._block.check()
        if self._block.output:
            self._given.ask(self._kept.confirm)
            if self._kept.lease.epoch != self.job.begun:
                # The lease expired during the attempt, so the job may have been forgotten.
                job = self._given.ask(lambda: self._jobs.find(self.name))
                if job is None or not job.can_be_finished_by(self._kept.lease):
                    raise self._kept.loss()
            self._given.ask(self._block.output.publish)

    def confirm(self) -> None:
        """Raise LeaseLost if somebody else has come."""
        self._block.confirm()

    def has_completed(self, job: Job | None) -> bool:
        """Return whether `job` records the success of this attempt, and not of another."""
        if job is None or job.state != "done":
            return False
        return (job.begun, job.lease.owner) == (self.job.begun, self.job.worker)

    def stop(self) -> Lease:
        """Renew the job's lease no more, and return it, to be settled."""
        return self._kept.stop()

    def settle(self, rule: Callable[[Job, int], Job]) -> Job:
        """Settle the attempt by a rule; raise Over if others have come meanwhile."""
        self.stop()
        return self._change(rule)

    def _change(self, rule: Callable[[Job, int], Job]) -> Job:
        lease = self._kept.lease
        job = self._given.ask(lambda: self._jobs.change(self.name, rule, lease))
        if job is None or not job.is_held_by(lease):
            raise lost(lease, job)
        return job

    def give_back(self, *, after: int = 0) -> None:
        """Count the attempt no more, and let others have the job, now or later."""
        with suppress(Over):
            self.settle(
                lambda job, now: transitions.give_back(job, due=now + after if after else 0)
            )

    def _leave(self) -> None:
        """Give it back once, as whoever interrupts does not wait."""
        with suppress(sqlite3.Error, LeasesError):
            self._jobs.change(self.name, transitions.give_back, self.stop())

    def _fail(self, error: Exception) -> Over:
        """Settle an attempt that has failed, or has lost its file or its database."""
        ended = self._alarm.reason
        if ended and is_transient(ended):  # for so long that others may have come
            self.give_back()
            return Lost(
                f"{quoted(self.name)} was stopped by a database outage and will be retried: {ended}"
            )
        try:
            if self._block.output:
                self._block.output.check()
        except LeaseLost:
            try:
                self.settle(transitions.give_back)
            except Over as over:  # the job was lost, too
                return over
            return Lost(f"lost the lease on the output file of {quoted(self.name)}; job requeued")
        return self._count(error, self._given.attempts)

    def _refuse(self, error: OSError | ValueError) -> Over:
        """Settle what could not begin, for ever if no time or place can mend it."""
        if isinstance(error, OSError) and error.errno not in UNFIT:
            self.give_back(after=LATER)
            return Unbegun(f"cannot set up the output of {quoted(self.name)}: {_reason(error)}")
        return self._count(Failure(str(error)), 0)

    def _count(self, error: Exception, most: int) -> Over:
        """Settle a failure, and return what is to be told."""
        reason = _reason(error)
        try:
            job = self.settle(lambda job, now: transitions.fail(job, reason, now=now, most=most))
        except Over as over:
            return over
        if job.state == "open":
            again = f"retrying in {transitions.delay(job.attempts) / 1000:g} s"
            told = (
                f"{quoted(self.name)} failed (attempt {job.attempts} of {most}): {reason}; {again}"
            )
            return Over(told)
        return Over(f"{quoted(self.name)} was given up: {reason}", given_up=self.name)


def lost(lease: Lease, job: Job | None) -> Lost:
    """Return what is to be told of a job that others have, or nobody."""
    if isinstance(loss_of(lease, job and job.lease), Cancelled):
        return Lost(f"{quoted(lease.resource)} was cancelled")
    return Lost(f"lost the lease on {quoted(lease.resource)}")


def _reason(error: Exception) -> str:
    """Return one line that says why an attempt came to nothing, and that can be stored."""
    if isinstance(error, (Failure, TimeoutError)):
        text = str(error)
    else:
        from traceback import format_exception_only  # knows how to tell any error

        text = " ".join("".join(format_exception_only(error)).split())
    text = redact(text[: 2 * MAX_REASON_LENGTH])  # first, or truncation could split a URL
    if len(text) > MAX_REASON_LENGTH:
        text = f"{text[:MAX_REASON_LENGTH]}... (truncated)"
    return text.replace("\0", "\\x00").encode(errors="backslashreplace").decode()
