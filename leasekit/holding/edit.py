"""A copy of a file is changed, and replaces it unless others have changed it meanwhile."""

from __future__ import annotations

import logging
import os
import shutil
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path
from typing import IO, Any

from leasekit.holding import copies
from leasekit.holding.access import adopt
from leasekit.holding.block import Held, check_times, wait_seconds
from leasekit.holding.exchange import EMPTY, content, replace
from leasekit.holding.hold import Holding
from leasekit.holding.keeping import Alarm, Cancelled, Kept, me
from leasekit.holding.output import Output, syncing
from leasekit.stores.address import VARIABLE, locate
from leasekit.stores.database import SCHEME
from leases import Lease, LeasesError


def edit(
    file: str | os.PathLike[str],
    *,
    ttl: float | timedelta = 30.0,
    wait: float | timedelta = 10.0,
    limit: float | timedelta | None = None,
    db: str | os.PathLike[str] | None = None,
) -> Editing:
    """Return a context manager that lets its block change a copy of a file.

        with edit("plan.md") as held:
            held.output.write_text(held.input.read_text() + "one thing more")

    `held.output` begins as a copy, and `held.input` stays one. As the block ends well, the first
    replaces the file, unless others have changed that, with a lease or without. Then it stays as
    they left it, and Changed is raised, which says where the copy is. An identical change is a
    conflict too: two increments from 0 to 1 must not both succeed.

    Where a database is named, others who edit or replace the file wait. Without one nobody waits,
    and nothing is lost either. Arguments and errors are those of `hold`, but to lose the lease is
    no error: what counts is the content.
    """
    if os.name != "posix":
        raise NotImplementedError("edit needs a POSIX system")
    ttl, limit = check_times(ttl, limit)
    wait = wait_seconds(wait)
    database: Any = locate(db) if db is not None or os.environ.get(VARIABLE) else None
    output = Edited(file, database)
    name = output.resource.removeprefix(SCHEME)
    return Editing(database, name, output, once=False, ttl=ttl, wait=wait, limit=limit)


class Changed(LeasesError):
    """Others have changed `file`, and it stays so; `output` is our version, begun as `input`.

    If `identical` is true, the file already has our version's content. There is nothing to merge,
    and the next edit removes both copies.
    """

    identical = False

    def __init__(self, file: str, output: Path, input: Path, reason: str) -> None:  # noqa: A002
        super().__init__(file, output, input, reason)
        self.file, self.output, self.input, self.reason = file, output, input, reason

    def __str__(self) -> str:
        ours = f"yours is {str(self.output)!r}, and began as {str(self.input)!r}"
        if self.identical:
            ours = "it already matches your version, so repeat the edit if both changes must count"
        return f"{self.file!r} stays as it is, since {self.reason}; {ours}"


class HeldCopy(Held):
    """What the block of an edit is given: `input` is what `output` began as."""

    input: Path


class Edited(Output):
    """A file of which one holder changes a copy."""

    called, kind = "file", "edit"
    warn: Callable[[str], object] = logging.getLogger("leasekit").warning
    is_copied = False  # whether all that is written is in another copy, too
    _sign: IO[bytes] | None = None  # that the copy is in use
    _told: Path | None = None

    def begin(self, take: Callable[[str], Kept]) -> Path:
        """Copy the file, and shut out whoever may replace it by a lease that is over."""
        self._told = None
        path = super().begin(take)
        self._sign = copies.hide(self.place)
        self.input = copies.start(path, self.file)
        self._begun = content(self.input)
        return path

    def replace(self) -> None:
        """Put the copy in the file's place, if others have not changed it; else raise Changed."""
        written, begun = content(self.path), self._begun
        told = "read $LEASE_INPUT or {input}, and write $LEASE_OUTPUT or {output}"
        if content(self.input) != begun:
            if written == begun:  # swap the copies, so that --end can publish the change
                original = self.path.rename(f"{self.path}.new")
                self.input.rename(self.path)
                original.rename(self.input)
            raise ValueError(f"what was only to be read has changed; {told}")
        if written == EMPTY != begun:
            raise ValueError(f"{self.file!r} would be empty, which no edit may do; {told}")
        # Only --end, which sets `is_copied`, merges identical changes into one.
        if written == begun or (self.is_copied and written == content(self.file)):
            return
        # Nobody else has this one open, and the copy stays, whatever becomes of it.
        new = shutil.copyfile(self.path, f"{self.path}.new")
        with syncing(new):
            adopt(new, self.file)
        with syncing(self._folder):
            refused = replace(new, self.file, begun)
        if refused:
            changed = Changed(self.file, self.path, self.input, refused)
            if not self.is_copied:
                self._told = self.path
                if written == content(self.file):
                    changed.identical = True
                    copies.mark_redundant(self.path, self.file)
            raise changed
        if not os.path.exists(new):  # an exchange would have left the old file there
            self.warn(
                f"published {self.file!r} with a plain rename because atomic exchange is "
                "unavailable; a simultaneous write by a process without the lease could be lost"
            )

    def check(self) -> None:
        """Do nothing: nobody takes the place away."""

    def end(self) -> None:
        """Give the file back, and leave nothing but what was written and not published."""
        if self._sign:
            if self.is_copied:
                self.path.unlink(missing_ok=True)
            copies.leave(self._sign)
            self.place = ""  # for `left_over` to clear away
        super().end()
        self.name_left()

    def name_left(self) -> None:
        """Say where there is what was written to copies, by whomever, and never published."""
        paths = copies.left_over(self.file, keep=self._told)
        left = [repr(str(path)) for path in paths if path != self._told]
        if left:
            self.warn(f"written and not published: {', '.join(left[: copies.MOST])}")


class Unhurried(Alarm):
    """The alarm of an edit, whose work may count although its lease was lost."""

    def ring(self, reason: Exception) -> None:
        """End the work only if somebody wants that."""
        if isinstance(reason, (Cancelled, TimeoutError)):
            super().ring(reason)


class Free(Kept):
    """Stands for a lease where no database is named: nobody is held back."""

    def start(self) -> None:
        """Do nothing."""

    confirm = release = start


class Editing(Holding):
    """What `edit` returns."""

    alarm = Unhurried
    output: Edited

    def __enter__(self) -> HeldCopy:
        held = HeldCopy(*super().__enter__())
        held.input = self.output.input
        return held

    def _open(self) -> Callable[[str], Kept]:
        if self._database:
            return super()._open()
        nowhere: Any = None
        return lambda name: Free(nowhere, Lease(name, me(), 0, 0), 0, self._alarm)

    def confirm(self) -> None:
        """Raise Cancelled if somebody has ended this; who else has come does no harm."""
        try:
            super().confirm()
        except Exception as reason:
            self._alarm.ring(reason)
        self._block.check()

    def finish(self) -> None:
        """Publish what the block has written."""
        self.confirm()
        self.output.publish()
