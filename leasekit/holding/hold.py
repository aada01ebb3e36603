"""Hold a name while a block works, and replace its file as the block ends well."""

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

from leasekit.holding.block import Block, Held, check_times, open_output, wait_seconds
from leasekit.holding.keeping import (
    Alarm,
    Closed,
    Done,
    Kept,
    Taken,
    patience,
    take,
    wait_for,
)
from leasekit.stores.address import locate
from leasekit.stores.database import HAS_QUEUE, SCHEME, Database, Session
from leases import check_name

if TYPE_CHECKING:  # this takes as long to import as all others, and only files need it
    from leasekit.holding.output import Output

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
    """Return a context manager that holds a name while its block works.

        with hold("report/2026-12-02", output="report.md", once=True) as held:
            held.output.write_text("All is well.")

    The lease is kept alive until the block is left, and then given back. If a pause was so long
    that it ran out, and nobody came meanwhile, the work goes on.

    `output` names a file, which others who name it can't write meanwhile. As the block ends well,
    what it has written to `held.output` replaces the file in one step; whoever has lost it changes
    nothing. After an exception the file stays as it was.

    With `once`, a block that ends well is the last: NAME is done for ever. So name one run of a
    job, not the job. One that was cancelled or given up in the queue counts as taken.

    `ttl`, `wait` and `limit` are seconds or timedeltas: how long others wait for a holder that has
    died; how long to wait for a live holder or an unavailable database (`math.inf` waits forever);
    and how long the block may take. `db` is a path or URL, by default that in $LEASES_DB.

    Raise TypeError and ValueError for wrong arguments, at once. Entering the block, raise Taken
    while somebody else holds the name or the file, and Done once the name is done. Leaving it,
    raise leases.LeaseLost if somebody else has come, and TimeoutError past `limit`, with nothing
    published; FileNotFoundError if nothing was written to `held.output`.
    """
    check_name("name", name)
    if name.startswith(SCHEME):
        raise ValueError(f"a name can't begin with {SCHEME}, as the leases of files do: {name!r}")
    ttl, limit = check_times(ttl, limit)
    wait = wait_seconds(wait)
    database = locate(db)
    file = None if output is None else open_output(output, database)
    return Holding(database, name, file, once=once, ttl=ttl, wait=wait, limit=limit)


class Holding:
    """What `hold` returns: a context manager that gives its block a `Held`.

    `tell` is given the reason if it has to wait, once for its beginning and once for its end, for
    which it waits for up to `patience` seconds. An interrupt is raised by `sleep`.
    """

    patience = 0.0  # or as long as `ttl`, if that is longer
    alarm = Alarm

    def __init__(
        self,
        database: Database,
        name: str,
        output: Output | None,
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
            raise RuntimeError(f"{self._name!r} is held by this very object; call hold() again")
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

    def _open(self) -> Callable[[str], Kept]:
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
                raise RuntimeError(f"{self._name!r} is held by the process that forked this one")
            return
        with self._leaving:
            if error is None:
                self.finish()
            elif isinstance(error, FileNotFoundError) and self.output:
                self.output.check()  # the work may have met its loss before we did
            else:
                self._block.warn_if_discarded(error, once=self._once)

    def confirm(self) -> None:
        """Make sure of the name and the file now; raise LeaseLost if somebody else has come."""
        self._block.confirm()

    def _tell(self, reason: Exception) -> None:
        if self.tell and not self._is_told:
            self._is_told = True
            self.tell(reason)

    def finish(self) -> None:
        """Publish and record what the block has done; its end does so if nobody has before.

        After an error of the database this can be called again, and goes on where it was.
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
    if session.look((HAS_QUEUE, {})).found[0]:
        for (state,) in session.look((CLOSED, {"name": name})).found[0]:
            raise Closed(name, state)
