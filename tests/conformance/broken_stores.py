"""Stores and functions with one deliberate bug each, for checking that the tests detect it.

Each mutant wraps the library's own methods, so it does not depend on their source text. This module
imports only `leases` from the project, so that child processes start quickly.
"""

from __future__ import annotations

import contextlib
import os
import sqlite3
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from leases import (
    FencedSink,
    Finding,
    Lease,
    LeaseLost,
    LeaseRow,
    LeaseTable,
    SinkRow,
    reconcile,
    take_over,
)


def change(opened: LeaseTable | FencedSink, sql: str, *values: str | int) -> None:
    """Change a row as no call of the library would."""
    opened._db.execute(sql, *values)


# ---- Lease tables


class IgnoresAbove(LeaseTable):
    """Claims the next epoch, whatever the fence is."""

    def claim(self, resource: str, owner: str, *, now: int, ttl: int, above: int = 0) -> Any:
        """Claim as if the sink had never been asked."""
        return super().claim(resource, owner, now=now, ttl=ttl)


class TakesTheLastTick(LeaseTable):
    """Grants a lease to the next one a tick before the deadline."""

    def claim(self, resource: str, owner: str, *, now: int, ttl: int, above: int = 0) -> Any:
        """Claim at the deadline, one tick early."""
        row = self.get(resource)
        early = row is not None and row.deadline == now + 1
        return super().claim(resource, owner, now=now + early, ttl=ttl, above=above)


class ForgetsTheEpoch(LeaseTable):
    """Deletes the row on release, so that the epoch starts again."""

    def release(self, lease: Lease, *, now: int) -> bool:
        """Give the lease back, and with it what was known of its epochs."""
        released = super().release(lease, now=now)
        if released:
            change(self, "DELETE FROM lease WHERE resource = ?", lease.resource)
        return released


class ReleaseAtNow(LeaseTable):
    """Ends a released lease now rather than at tick 0."""

    def release(self, lease: Lease, *, now: int) -> bool:
        """Give the lease back as of now."""
        released = super().release(lease, now=now)
        if released:
            late = "UPDATE lease SET deadline = ? WHERE resource = ?"
            change(self, late, now, lease.resource)
        return released


class OwnerOnlyHeartbeat(LeaseTable):
    """Renews for the owner's name, whatever its epoch."""

    def renew(self, lease: Lease, *, now: int, ttl: int) -> Lease | None:
        """Renew whatever lease the owner has now."""
        row = self.get(lease.resource)
        mine = row is not None and row.owner == lease.owner
        return super().renew(
            lease._replace(epoch=row.epoch) if row and mine else lease, now=now, ttl=ttl
        )


class RevivesExpired(LeaseTable):
    """Renews a lease after its deadline, if nobody has taken it."""

    def renew(self, lease: Lease, *, now: int, ttl: int) -> Lease | None:
        """Renew as if the deadline had not passed."""
        row = self.get(lease.resource)
        early = min(now, row.deadline - 1) if row and row.deadline else now
        return super().renew(lease, now=early, ttl=ttl + now - early)


class RenewShortens(LeaseTable):
    """Renews until now + ttl, also where the lease was longer."""

    def renew(self, lease: Lease, *, now: int, ttl: int) -> Lease | None:
        """Renew, and set the deadline that was asked for."""
        renewed = super().renew(lease, now=now, ttl=ttl)
        if renewed and now + ttl < renewed.deadline:
            shorter = "UPDATE lease SET deadline = ? WHERE resource = ?"
            change(self, shorter, now + ttl, lease.resource)
            return renewed._replace(deadline=now + ttl)
        return renewed


class CompletesLate(LeaseTable):
    """Records a result after the deadline, if nobody has taken the lease."""

    def complete(self, lease: Lease, result: str, *, now: int) -> bool:
        """Complete as if the deadline had not passed."""
        row = outside(self, lease.resource)
        early = min(now, row.deadline - 1) if row and row.deadline else now
        return super().complete(lease, result, now=early)


class CompletesForAnybody(LeaseTable):
    """Records a result for whoever knows the epoch."""

    def complete(self, lease: Lease, result: str, *, now: int) -> bool:
        """Complete in the holder's name."""
        row = outside(self, lease.resource)
        holder = lease._replace(owner=row.owner) if row and row.owner else lease
        return super().complete(holder, result, now=now)


class AdvancesOverAResult(LeaseTable):
    """Raises the epoch of finished work."""

    def advance(self, resource: str, epoch: int) -> bool:
        """Advance, whether there is a result or not."""
        row = self.get(resource)
        if row and row.result is not None and row.epoch < epoch:
            raises = "UPDATE lease SET epoch = ?, deadline = 0 WHERE resource = ?"
            change(self, raises, epoch, resource)
            return True
        return super().advance(resource, epoch)


class AdvanceLeavesTheDeadline(LeaseTable):
    """Raises the epoch, and lets the old lease keep everybody out."""

    def advance(self, resource: str, epoch: int) -> bool:
        """Advance, and put the deadline back."""
        row = self.get(resource)
        raised = super().advance(resource, epoch)
        if row and raised:
            keeps = "UPDATE lease SET deadline = ? WHERE resource = ?"
            change(self, keeps, row.deadline, resource)
        return raised


class GuardsAnyEpoch(LeaseTable):
    """Lets a block run for an owner whose lease is over, if it has a newer one."""

    def guard(self, lease: Lease, *, now: int) -> Any:
        """Guard whatever lease there is, in the holder's name."""
        row = self.get(lease.resource)
        newer = row is not None and row.epoch > lease.epoch
        return super().guard(Lease(*row[:4]) if row and newer else lease, now=now)


class CommitsWhatFailed(LeaseTable):
    """Keeps what a block has done before its exception."""

    @contextlib.contextmanager
    def guard(self, lease: Lease, *, now: int) -> Iterator[sqlite3.Connection]:
        """Guard a block, and let its exception out after the commit."""
        failed = None
        with super().guard(lease, now=now) as connection:
            try:
                yield connection
            except BaseException as error:
                failed = error
        if failed:
            raise failed


class LosesWithoutEvidence(LeaseTable):
    """Says of a lease that is lost that there is none."""

    @contextlib.contextmanager
    def guard(self, lease: Lease, *, now: int) -> Iterator[sqlite3.Connection]:
        """Guard a block, and name no epoch where it is not run."""
        try:
            with super().guard(lease, now=now) as connection:
                yield connection
        except LeaseLost as lost:
            raise LeaseLost(lost.resource, lost.epoch, 0) from None


class RemembersItsRows(LeaseTable):
    """Reads each row once."""

    def get(self, resource: str) -> LeaseRow | None:
        """Return what was read the first time."""
        row: LeaseRow | None = self.__dict__.setdefault(resource, super().get(resource))
        return row


class OpensEmpty(LeaseTable):
    """Removes what is there as it is opened."""

    def __init__(self, database: Any, **options: Any) -> None:
        super().__init__(database, **options)
        change(self, "DELETE FROM lease")


def outside(table: LeaseTable, resource: str) -> LeaseRow | None:
    """Read a row, but not inside a block, where nothing is read."""
    with contextlib.suppress(RuntimeError):
        return table.get(resource)
    return None


# ---- Sinks


class FirstWins(FencedSink):
    """Accepts whatever has another epoch than the last, as a well-known demo does."""

    def write(self, resource: str, epoch: int, value: str, *, seq: int = 0) -> Any:
        """Write below the fence too, if the epoch is not the last one's."""
        row = self.get(resource)
        wrong = row is not None and row.epoch != epoch and epoch < row.fence
        if wrong:
            put(self, resource, epoch, seq, value)
        return "written" if wrong else super().write(resource, epoch, value, seq=seq)


class StrictlyHigher(FencedSink):
    """Refuses its own fence's epoch: nothing can be written after a seal."""

    def write(self, resource: str, epoch: int, value: str, *, seq: int = 0) -> Any:
        """Write above the fence only."""
        row = self.get(resource)
        stale = row is not None and epoch <= row.fence
        return "stale" if stale else super().write(resource, epoch, value, seq=seq)


class IgnoresTheOrder(FencedSink):
    """Lets an earlier write of a term take the place of a later one."""

    def write(self, resource: str, epoch: int, value: str, *, seq: int = 0) -> Any:
        """Write whatever is another than the last."""
        answer = super().write(resource, epoch, value, seq=seq)
        if answer == "passed":
            put(self, resource, epoch, seq, value)
        return "written" if answer == "passed" else answer


class TwoTransactions(FencedSink):
    """Checks the fence in one transaction and writes in the next.

    Put to `race` in test_leases.py, one process is paused between the two until the writer of the
    last epoch is done, which has not begun before that pause. Each waits by opening a named pipe,
    which takes until the other opens it too, and no processor meanwhile.
    """

    def write(self, resource: str, epoch: int, value: str, *, seq: int = 0) -> Any:
        """Check, and then write, with a pause in between."""
        paused, done = f"{self._db.path}.paused", f"{self._db.path}.done"
        for pipe in (paused, done):
            with contextlib.suppress(FileExistsError):
                os.mkfifo(pipe)
        if epoch == 2:
            open(paused, "rb").close()
        row = self.get(resource)
        written = row is None or epoch > row.fence
        if epoch % 2 and written:
            with contextlib.suppress(FileExistsError):
                Path(f"{self._db.path}.chosen").touch(exist_ok=False)
                open(paused, "wb").close()
                open(done, "rb").close()
        if written:
            put(self, resource, epoch, seq, value)
        if epoch == 300:
            open(done, "wb").close()
        return "written" if written else "stale"


class SealLeavesNoRow(FencedSink):
    """Answers rightly where nothing was written, and keeps nothing."""

    def seal(self, resource: str, epoch: int) -> Any:
        """Return "sealed" where there is no row yet, and make none."""
        return "sealed" if self.get(resource) is None else super().seal(resource, epoch)


class SealWrites(FencedSink):
    """Seals by a write, so that the new term can write nothing else."""

    def seal(self, resource: str, epoch: int) -> Any:
        """Write nothing, but write."""
        answer = super().seal(resource, epoch)
        if answer == "sealed":
            super().write(resource, epoch, "")
        return answer


class SealLowers(FencedSink):
    """Sets the fence to what it is told."""

    def seal(self, resource: str, epoch: int) -> Any:
        """Seal, also below the fence."""
        answer = super().seal(resource, epoch)
        if answer == "stale":
            lower = "UPDATE sink SET fence = ?, epoch = min(epoch, ?) WHERE resource = ?"
            change(self, lower, epoch, epoch, resource)
        return "sealed" if answer == "stale" else answer


class OutlivesARestore(FencedSink):
    """Keeps the highest fence that it has read in mind, also when a backup is put back."""

    def get(self, resource: str) -> SinkRow | None:
        """Read a row, or remember a higher one."""
        row, kept = super().get(resource), self.__dict__.get(resource)
        if row and (kept is None or row.fence >= kept.fence):
            kept = self.__dict__[resource] = row
        return kept


def put(sink: FencedSink, resource: str, epoch: int, seq: int, value: str) -> None:
    """Store a value without asking whether it may be."""
    row = (resource, epoch, epoch, seq, value)
    change(
        sink, "REPLACE INTO sink (resource, fence, epoch, seq, value) VALUES (?, ?, ?, ?, ?)", *row
    )


# ---- Protocols: the library's own, over a lease table or a sink of which one call is another


def instead(opened: Any, **calls: Callable[..., object]) -> Any:
    """Return the calls of a lease table or a sink, some of them replaced."""
    names = ("claim", "release", "advance", "seal", "get", "rows")
    kept = {name: getattr(opened, name) for name in names if hasattr(opened, name)}
    return SimpleNamespace(**{**kept, **calls})


def nothing(*_: object, **__: object) -> None:
    """Do nothing."""


def never_seals(table: Any, sink: Any, resource: str, owner: str, **ticks: int) -> Any:
    """Take over, and leave the fence where it is."""

    def seal(resource: str, epoch: int) -> str:
        """Look at the fence, and say that it was raised."""
        sink.get(resource)
        return "sealed"

    return take_over(table, instead(sink, seal=seal), resource, owner, **ticks)


def only_claims(table: Any, sink: Any, resource: str, owner: str, **ticks: int) -> Any:
    """Take over, and return before the seal."""
    return take_over(table, instead(sink, seal=lambda *_: "sealed"), resource, owner, **ticks)


def forgets_above(table: Any, sink: Any, resource: str, owner: str, **ticks: int) -> Any:
    """Take over by a claim that goes by the lease table alone."""

    def claim(resource: str, owner: str, *, now: int, ttl: int, above: int) -> Any:
        """Claim the next epoch."""
        return table.claim(resource, owner, now=now, ttl=ttl, above=0)

    return take_over(instead(table, claim=claim), sink, resource, owner, **ticks)


def takes_a_replay(table: Any, sink: Any, resource: str, owner: str, **ticks: int) -> Any:
    """Take over, content to find the fence where it should be."""

    def seal(resource: str, epoch: int) -> Any:
        """Seal, or find it sealed."""
        answer = sink.seal(resource, epoch)
        return "sealed" if answer == "replay" else answer

    return take_over(table, instead(sink, seal=seal), resource, owner, **ticks)


def keeps_what_is_stale(table: Any, sink: Any, resource: str, owner: str, **ticks: int) -> Any:
    """Take over, and give nothing back where somebody newer was faster."""

    def seal(resource: str, epoch: int) -> Any:
        """Seal, or find it sealed by somebody else."""
        answer = sink.seal(resource, epoch)
        return "replay" if answer == "stale" else answer

    return take_over(table, instead(sink, seal=seal), resource, owner, **ticks)


def keeps_what_failed(table: Any, sink: Any, resource: str, owner: str, **ticks: int) -> Any:
    """Take over, and give nothing back where sealing raises."""
    errors = list[BaseException]()

    def seal(resource: str, epoch: int) -> Any:
        """Seal, or keep the error for later."""
        try:
            return sink.seal(resource, epoch)
        except BaseException as error:
            errors.append(error)
            return "replay"

    taken = take_over(table, instead(sink, seal=seal), resource, owner, **ticks)
    if errors:
        raise errors[0]
    return taken


def with_a_margin_of_one(table: Any, sink: Any, *, margin: int = 1000) -> list[Finding]:
    """Reconcile, and leave no room for epochs that were lost."""
    return reconcile(table, sink, margin=1)


def leaves_the_lease(table: Any, sink: Any, *, margin: int = 1000) -> list[Finding]:
    """Reconcile the sink alone."""
    return reconcile(instead(table, advance=nothing), sink, margin=margin)


def leaves_the_fence(table: Any, sink: Any, *, margin: int = 1000) -> list[Finding]:
    """Reconcile the lease table alone."""
    return reconcile(table, instead(sink, seal=nothing), margin=margin)


def skips_what_has_no_lease(table: Any, sink: Any, *, margin: int = 1000) -> list[Finding]:
    """Reconcile what the lease table knows of."""
    known = {row.resource for row in table.rows()}
    fenced = [row for row in sink.rows() if row.resource in known]
    return reconcile(table, instead(sink, rows=lambda: fenced), margin=margin)


def skips_the_second(table: Any, sink: Any, *, margin: int = 1000) -> list[Finding]:
    """Reconcile one resource."""
    both = [[*table.rows()], [*sink.rows()]]
    first = min((row.resource for rows in both for row in rows), default="")
    leased, fenced = ([row for row in rows if row.resource == first] for rows in both)
    return reconcile(
        instead(table, rows=lambda: leased), instead(sink, rows=lambda: fenced), margin=margin
    )


# What in `leases` each of them takes the place of.
BUGS: dict[str, tuple[Any, ...]] = {
    "LeaseTable": (
        IgnoresAbove, TakesTheLastTick, ForgetsTheEpoch, ReleaseAtNow, OwnerOnlyHeartbeat,
        RevivesExpired, RenewShortens, CompletesLate, CompletesForAnybody, AdvancesOverAResult,
        AdvanceLeavesTheDeadline, GuardsAnyEpoch, CommitsWhatFailed, LosesWithoutEvidence,
        RemembersItsRows, OpensEmpty,
    ),
    "FencedSink": (
        FirstWins, StrictlyHigher, IgnoresTheOrder, TwoTransactions, SealLeavesNoRow,
        SealWrites, SealLowers, OutlivesARestore,
    ),
    "take_over": (
        never_seals, only_claims, forgets_above, takes_a_replay, keeps_what_is_stale,
        keeps_what_failed,
    ),
    "reconcile": (
        with_a_margin_of_one, leaves_the_lease, leaves_the_fence, skips_what_has_no_lease,
        skips_the_second,
    ),
}  # fmt: skip


def replaced(bug: Any) -> str:
    """Return the name of what a bug replaces in the library."""
    return next(name for name, bugs in BUGS.items() if bug in bugs)
