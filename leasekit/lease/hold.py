"""`hold`: keep a lease while a block runs, and publish its output if it succeeds."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from datetime import timedelta
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Final

from leasekit.backends.base import FILE_SCHEME, HAS_QUEUE, Backend, Session
from leasekit.backends.urls import locate
from leasekit.errors import Closed, Done, Taken
from leasekit.lease.block import Block, Held, check_times, open_output, wait_seconds
from leasekit.lease.keeper import Cancellation, LeaseKeeper, patience, take, wait_for
from leases import check_name

if TYPE_CHECKING:  # this takes as long to import as all others, and only files need it
    from leasekit.files.publish import StagedFile

__all__ = ["Done", "Held", "Holding", "Taken", "hold"]

CLOSED: Final = """
SELECT state FROM leases_job WHERE name = {name} AND state IN ('given up', 'cancelled')
"""


def hold(
    name: str,
    *,
    output: str | os.PathLike[str] | None = None,
    once: bool = False,
    ttl: float | timedelta = 30.0,
    wait: float | timedelta = 0.0,
    limit: float | timedelta | None = None,
    db: str | os.PathLike[str] | None = None,
) -> Holding:
    """Return a context manager that holds the lease on `name` while its block runs.

        with hold("report/2026-12-02", output="report.md", once=True) as held:
            held.output.write_text("All is well.")

    Entering the block acquires the lease, a background thread renews it, and leaving the block
    releases it. If the lease expires during a long pause and no other worker takes it, it is
    reacquired and the work continues. The block is never interrupted: long-running work should
    check `held.lost.is_set()` and stop early.

    When the block exits without an exception, `hold` verifies that it still has the lease,
    publishes the output file if there is one, and then records completion if `once` is true. After
    a crash or a takeover between the last two steps, the file is published but the work can run
    again.

    If the block raises an exception, including `SystemExit`, nothing is published or recorded and
    the exception propagates. The one special case is `FileNotFoundError`, which becomes `LeaseLost`
    if a newer holder has removed the directory of `held.output`.

    If the database is locked or unavailable, `hold` retries for `wait` on entering and for `ttl` on
    leaving, and then raises the database's error. If an outage during the block lasts for `ttl`
    beyond the lease's expiry, `held.lost` is set, and leaving the block raises that error.

    Args:
        name: Name of the lease. It must not be empty, contain NUL or start with `file://`.
        output: File to replace atomically with what the block writes to `held.output`. Its
            directory must exist. The file gets a lease of its own, so two holders that name the
            same file exclude each other even if their names differ.
        once: Whether to record `name` as done when the block succeeds. Later holds raise `Done`
            until `forget` is called, so name one run of a job, such as `"report/2026-12-02"`.
        ttl: Lease duration in seconds, at least 0.1. Another worker can take over this long after
            the last renewal. It does not limit how long the block can run.
        wait: Seconds to wait for another holder or an unavailable database. `math.inf` waits
            forever. Waiters poll, and are not served in order of arrival.
        limit: Maximum run time of the block in seconds, or `None` for no limit. When it passes,
            `held.lost` is set and renewal stops.
        db: Database path or URL. Defaults to the `LEASES_DB` environment variable.

    Yields:
        A `Held` with the name, the epoch, the `lost` event and the path to write the output to.

    Raises:
        Taken: On entering, if another worker still holds the name or the output file after `wait`.
        Closed: On entering with `once=True`, if `name` is a queue job that was cancelled or given
            up. A subclass of `Taken`.
        Done: On entering, with or without `once`, if `name` is already recorded as done.
        LeaseLost: On leaving, if another worker took over the name or the file, or `reconcile`
            ended the lease. Nothing is published after the loss is detected. Also on entering, if
            the file is taken over before the block starts.
        Cancelled: On leaving, if `cancel` revoked the lease. A subclass of `LeaseLost`.
        TimeoutError: On leaving, if the block ran longer than `limit`. Nothing is published or
            recorded.
        FileNotFoundError: From the call itself, if the directory of `output` does not exist. On
            leaving, if the block did not create `held.output`.
        OSError: On entering, if the staging directory cannot be created next to `output`, or the
            file's ownership cannot be preserved. On leaving, if publishing fails; unless the file
            was already replaced, the message says where the output was kept.
        TypeError: From the call itself, if an argument has the wrong type.
        ValueError: From the call itself, if an argument is invalid, no database is specified, or
            `output` cannot be replaced, for example because it is a directory. On leaving, if
            `held.output` is not a regular file.
        RuntimeError: On entering, if this context manager is already in use. On leaving, in a child
            process that was forked inside the block.
    """
    check_name("name", name)
    if name.startswith(FILE_SCHEME):
        raise ValueError(
            f"name must not start with {FILE_SCHEME}, which is reserved for files: {name!r}"
        )
    ttl, limit = check_times(ttl, limit)
    wait = wait_seconds(wait)
    database = locate(db)
    file = None if output is None else open_output(output, database)
    return Holding(database, name, file, once=once, ttl=ttl, wait=wait, limit=limit)


class Holding:
    """The context manager that `hold` returns. Entering it yields a `Held`.

    Create it with `hold`, which describes the arguments and exceptions. It can be reused after its
    block has ended, but it is not reentrant.

    Attributes:
        output: The object that publishes the output file, or `None`.
        wait: Seconds to wait on entering for another holder or an unavailable database.
        patience: Seconds to wait on leaving for an unavailable database, if longer than `ttl`.
        tell: Optional callback that receives the exception that causes a wait. It is called at most
            once on entering and once on leaving.
        sleep: The function that sleeps between retries. It can raise an exception to end the wait.
        alarm: The class that notifies the block of a lost lease.
    """

    patience = 0.0  # or as long as `ttl`, if that is longer
    alarm = Cancellation

    def __init__(
        self,
        database: Backend,
        name: str,
        output: StagedFile | None,
        *,
        once: bool,
        ttl: float,
        wait: float,
        limit: float | None,
    ) -> None:
        self._database, self._name, self.output = database, name, output
        self._once, self._ttl, self.wait, self._limit = once, round(ttl * 1000), wait, limit
        self._entered = threading.Lock()
        self.tell: Callable[[Exception], None] | None = None
        self.sleep: Callable[[float], object] = time.sleep

    def __enter__(self) -> Held:
        if not self._entered.acquire(blocking=False):
            raise RuntimeError(
                f"the context manager for {self._name!r} is already in use; create a new one"
            )
        self._leaving = ExitStack()
        try:  # not a `with`: an interrupt between its end and ours would leave all behind
            self._leaving.callback(self._entered.release)
            self._process, self._finished, self._is_told = os.getpid(), False, False
            self._alarm = self.alarm()
            taking = self._open()
            self._block = Block(taking(self._name), self._alarm, self.output, self._limit)
            self._leaving.callback(self._block.kept.release)
            self._block.kept.start()
            if self._once:
                _check_open(self._session, self._name)
            return self._block.begin(self._leaving, taking)
        except BaseException:
            self._leaving.close()
            raise

    def _open(self) -> Callable[[str], LeaseKeeper]:
        """Open the database, and return what takes the name or the file there."""
        until = time.monotonic() + self.wait
        waiting = partial(wait_for, until=until, tell=self._tell, sleep=self.sleep)
        self._session = session = waiting(lambda: self._database.session(patience(self._ttl)))
        # Who closes a database last empties its log, by several syncs. So this stays open.
        self._leaving.callback(session.close)
        taking = partial(take, session, alarm=self._alarm, ttl=self._ttl, until=until)
        return lambda resource: waiting(lambda: taking(resource, tell=self._tell, sleep=self.sleep))

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if os.getpid() != self._process:  # the block goes on in the parent, and so does its lease
            if error is None:
                raise RuntimeError(
                    f"{self._name!r} is held by the parent process; "
                    "a forked child cannot complete the block"
                )
            return
        with self._leaving:
            if error is None:
                self.finish()
            elif isinstance(error, FileNotFoundError) and self.output:
                self.output.check()  # the work may have met its loss before we did
            else:
                self._block.warn_if_discarded(error, once=self._once)

    def confirm(self) -> None:
        """Verify that the name and the output file are still held.

        Raises:
            LeaseLost: Another worker took over, or the lease was revoked.
        """
        self._block.confirm()

    def _tell(self, reason: Exception) -> None:
        if self.tell and not self._is_told:
            self._is_told = True
            self.tell(reason)

    def finish(self) -> None:
        """Publish the output and, with `once`, record completion.

        Leaving the block calls this method, and `hold` lists its exceptions. After a database error
        it can be called again, and skips the steps that have already succeeded.
        """
        if self._finished:
            return
        kept, self._is_told = self._block.kept, False
        self._block.check()
        insist = partial(kept.insist, seconds=self.patience, tell=self._tell, sleep=self.sleep)
        insist(kept.confirm)
        # Recorded as done only once its file is on disk: a death in between repeats the work.
        if self.output:
            self.output.publish()
        while self._once and not insist(self._block.record):
            insist(kept.confirm)  # the lease ran out as the disk was slow; go on if nobody came
        self._finished = True


def _check_open(session: Session, name: str) -> None:
    """Raise Closed if the queue says that nobody is to take a name; it need not know it."""
    if session.read((HAS_QUEUE, {})).results[0]:
        for (state,) in session.read((CLOSED, {"name": name})).results[0]:
            raise Closed(name, state)
