"""The state of work that runs under a lease: output file, time limit and loss notification."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from contextlib import ExitStack
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from leasekit.backends.base import Backend
from leasekit.lease.keeper import Cancellation, LeaseKeeper, start_with_signals_blocked
from leases import to_seconds

if TYPE_CHECKING:  # these take as long to import as all others, and only files need them
    from pathlib import Path

    from leasekit.files.publish import StagedFile

SHORTEST: Final = 0.1  # seconds: a lease that ends sooner ends between two renewals


class Held(NamedTuple):
    """The lease that a `hold` block or a `work` handler runs under. A named tuple.

    Attributes:
        name: Name of the lease or job.
        epoch: The fencing token. Send it with each write to another store, so that the store can
            reject writes from superseded workers. It does not change during the work.
        lost: A `threading.Event` that is set when the work should stop because its result will be
            discarded: the lease was taken over or revoked, `limit` has passed, or the database has
            been unavailable for too long. Detection takes time, so an unset event does not prove
            that the lease is still held.
        output: The `pathlib.Path` to write the new file to, or `None` if no `output` was given. It
            has the target's file name, is in a private staging directory, and does not exist until
            the work creates it.
    """

    name: str
    epoch: int
    lost: threading.Event
    output: Path | Any  # None if no file was named; with that type, each use would have to ask


class Block:
    """The work under a lease that was taken: `hold`'s block, or an attempt at a job."""

    def __init__(
        self, kept: LeaseKeeper, alarm: Cancellation, output: StagedFile | None, limit: float | None
    ) -> None:
        self.kept, self.output = kept, output
        self._alarm, self._limit = alarm, limit
        self._name, self._epoch, *_ = kept.lease[::2]  # a pause may raise the lease's epoch

    def begin(self, leaving: ExitStack, take: Callable[[str], LeaseKeeper]) -> Held:
        """Make a place for the file, which `take` leases; `leaving` ends all that is begun."""
        path = None
        if self.output:
            self.output.retry_guards = self.check, self.kept.confirm
            leaving.callback(self.output.end)
            path = self.output.begin(take)
        if self._limit is not None:
            timer = threading.Timer(min(self._limit, threading.TIMEOUT_MAX), self._expire)
            timer.daemon = True
            leaving.callback(timer.cancel)
            start_with_signals_blocked(timer)
        return Held(self._name, self._epoch, self._alarm.lost, path)

    def confirm(self) -> None:
        """Make sure of the name and the file now; raise LeaseLost if somebody else has come."""
        self.kept.confirm()
        if self.output:
            self.output.check()

    def check(self) -> None:
        """Raise what has ended the block early, if anything has."""
        if self._alarm.reason:
            raise self._alarm.reason

    def record(self) -> bool:
        """Record the work as done for ever; False if the lease has run out by now."""
        return self.kept.record(self._epoch)

    def warn_if_discarded(self, error: BaseException, *, once: bool = False) -> None:
        """Log the work that is lost to an exception for which Python prints no traceback."""
        if not isinstance(error, (SystemExit, GeneratorExit)):
            return
        if self.output and os.path.lexists(self.output.path):
            consequence = f"its output was not published to {self.output.file!r}"
        elif once:
            consequence = "it was not recorded as done"
        else:
            return
        import logging  # slow to import

        logging.getLogger("leasekit").warning(
            "%r ended with %r, so %s", self._name, error, consequence
        )

    def _expire(self) -> None:
        self._alarm.cancel(TimeoutError(f"{self._name!r} has taken longer than {self._limit:g} s"))


def wait_seconds(wait: float | timedelta) -> float:
    """Return `wait` in seconds. Unlike other durations, it may be infinite."""
    return float("inf") if wait == float("inf") else to_seconds("wait", wait)


def check_times(
    ttl: float | timedelta, limit: float | timedelta | None
) -> tuple[float, float | None]:
    """Return a block's `ttl` and `limit` in seconds. Raise TypeError or ValueError if invalid."""
    ttl = to_seconds("ttl", ttl)
    limit = None if limit is None else to_seconds("limit", limit)
    if limit == 0:
        raise ValueError("limit must be more than 0 seconds")
    if not SHORTEST <= ttl <= threading.TIMEOUT_MAX:
        longest = f"{threading.TIMEOUT_MAX:.0f}"
        raise ValueError(f"ttl must be from {SHORTEST} to {longest} seconds, not {ttl:g}")
    return ttl, limit


def open_output(path: str | os.PathLike[str], database: Backend, *, token: str = "") -> StagedFile:
    """Return the file at a path, which a block is to replace; raise an error if that can't be."""
    from leasekit.files.publish import StagedFile

    return StagedFile(path, database, token=token)
