"""Stores and functions with one deliberate bug each, for checking that the tests detect it.

Each mutant wraps the library's own methods, so it does not depend on their source text. This module
imports only `leases` from the project, so that child processes start quickly.
"""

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


def execute(table: LeaseTable | FencedSink, sql: str, *values: str | int) -> None:
    """Run SQL directly, bypassing the library's rules."""
    table._db.execute(sql, *values)


# ---- Lease tables


class IgnoresAbove(LeaseTable):
    """`claim` ignores its `above` argument."""

    def claim(self, resource: str, owner: str, *, now: int, ttl: int, above: int = 0) -> Any:
        return super().claim(resource, owner, now=now, ttl=ttl)


class ClaimsOneTickEarly(LeaseTable):
    """`claim` treats a lease as expired one tick before its deadline."""

    def claim(self, resource: str, owner: str, *, now: int, ttl: int, above: int = 0) -> Any:
        row = self.get(resource)
        if row is not None and row.deadline == now + 1:
            now = row.deadline
        return super().claim(resource, owner, now=now, ttl=ttl, above=above)


class ReleaseDeletesRow(LeaseTable):
    """`release` deletes the row, so epochs restart at 1."""

    def release(self, lease: Lease, *, now: int) -> bool:
        released = super().release(lease, now=now)
        if released:
            execute(self, "DELETE FROM lease WHERE resource = ?", lease.resource)
        return released


class ReleaseSetsDeadlineToNow(LeaseTable):
    """`release` sets the deadline to `now` instead of 0, so a slow clock revives the lease."""

    def release(self, lease: Lease, *, now: int) -> bool:
        released = super().release(lease, now=now)
        if released:
            sql = "UPDATE lease SET deadline = ? WHERE resource = ?"
            execute(self, sql, now, lease.resource)
        return released


class RenewIgnoresEpoch(LeaseTable):
    """`renew` checks the owner but not the epoch."""

    def renew(self, lease: Lease, *, now: int, ttl: int) -> Lease | None:
        row = self.get(lease.resource)
        if row is not None and row.owner == lease.owner:
            lease = lease._replace(epoch=row.epoch)
        return super().renew(lease, now=now, ttl=ttl)


class RevivesExpired(LeaseTable):
    """`renew` accepts an expired lease if no other worker has claimed the resource."""

    def renew(self, lease: Lease, *, now: int, ttl: int) -> Lease | None:
        row = self.get(lease.resource)
        earlier = min(now, row.deadline - 1) if row and row.deadline else now
        return super().renew(lease, now=earlier, ttl=ttl + now - earlier)


class RenewShortens(LeaseTable):
    """`renew` sets the deadline to `now + ttl` even if that shortens the lease."""

    def renew(self, lease: Lease, *, now: int, ttl: int) -> Lease | None:
        renewed = super().renew(lease, now=now, ttl=ttl)
        if renewed and now + ttl < renewed.deadline:
            sql = "UPDATE lease SET deadline = ? WHERE resource = ?"
            execute(self, sql, now + ttl, lease.resource)
            return renewed._replace(deadline=now + ttl)
        return renewed


class CompletesLate(LeaseTable):
    """`complete` accepts an expired lease if no other worker has claimed the resource."""

    def complete(self, lease: Lease, result: str, *, now: int) -> bool:
        row = get_outside_block(self, lease.resource)
        earlier = min(now, row.deadline - 1) if row and row.deadline else now
        return super().complete(lease, result, now=earlier)


class CompleteIgnoresOwner(LeaseTable):
    """`complete` checks the epoch but not the owner."""

    def complete(self, lease: Lease, result: str, *, now: int) -> bool:
        row = get_outside_block(self, lease.resource)
        holder = lease._replace(owner=row.owner) if row and row.owner else lease
        return super().complete(holder, result, now=now)


class AdvancesCompletedResource(LeaseTable):
    """`advance` raises the epoch of a completed resource."""

    def advance(self, resource: str, epoch: int) -> bool:
        row = self.get(resource)
        if row and row.result is not None and row.epoch < epoch:
            sql = "UPDATE lease SET epoch = ?, deadline = 0 WHERE resource = ?"
            execute(self, sql, epoch, resource)
            return True
        return super().advance(resource, epoch)


class AdvanceKeepsDeadline(LeaseTable):
    """`advance` keeps the old deadline, which blocks new claims."""

    def advance(self, resource: str, epoch: int) -> bool:
        row = self.get(resource)
        raised = super().advance(resource, epoch)
        if row and raised:
            sql = "UPDATE lease SET deadline = ? WHERE resource = ?"
            execute(self, sql, row.deadline, resource)
        return raised


class GuardsAnyEpoch(LeaseTable):
    """`guard` accepts a superseded lease as long as the newer lease is held."""

    def guard(self, lease: Lease, *, now: int) -> Any:
        row = self.get(lease.resource)
        if row is not None and row.epoch > lease.epoch:
            lease = Lease(row.resource, row.owner, row.epoch, row.deadline)
        return super().guard(lease, now=now)


class CommitsFailedBlock(LeaseTable):
    """`guard` commits a block that raised, then re-raises the exception."""

    @contextlib.contextmanager
    def guard(self, lease: Lease, *, now: int) -> Iterator[sqlite3.Connection]:
        failure = None
        with super().guard(lease, now=now) as connection:
            try:
                yield connection
            except BaseException as error:
                failure = error
        if failure:
            raise failure


class LeaseLostOmitsEpoch(LeaseTable):
    """`guard` raises `LeaseLost` with 0 instead of the current epoch."""

    @contextlib.contextmanager
    def guard(self, lease: Lease, *, now: int) -> Iterator[sqlite3.Connection]:
        try:
            with super().guard(lease, now=now) as connection:
                yield connection
        except LeaseLost as lost:
            raise LeaseLost(lost.resource, lost.epoch, 0) from None


class CachesRows(LeaseTable):
    """`get` always returns what it first read for the resource."""

    def __init__(self, database: Any, **options: Any) -> None:
        super().__init__(database, **options)
        self.cache: dict[str, LeaseRow | None] = {}

    def get(self, resource: str) -> LeaseRow | None:
        return self.cache.setdefault(resource, super().get(resource))


class OpenDeletesRows(LeaseTable):
    """Opening the table deletes its rows."""

    def __init__(self, database: Any, **options: Any) -> None:
        super().__init__(database, **options)
        execute(self, "DELETE FROM lease")


def get_outside_block(table: LeaseTable, resource: str) -> LeaseRow | None:
    """Return a row, or None inside a transaction block, where `get` is not allowed."""
    with contextlib.suppress(RuntimeError):
        return table.get(resource)
    return None


# ---- Sinks


class AcceptsStaleEpoch(FencedSink):
    """`write` accepts any epoch that differs from the last one, as a well-known demo does."""

    def write(self, resource: str, epoch: int, value: str, *, seq: int = 0) -> Any:
        row = self.get(resource)
        if row is not None and row.epoch != epoch and epoch < row.fence:
            force_write(self, resource, epoch, seq, value)
            return "written"
        return super().write(resource, epoch, value, seq=seq)


class StrictlyHigher(FencedSink):
    """`write` rejects an epoch equal to the fence, so a worker cannot write after its own seal."""

    def write(self, resource: str, epoch: int, value: str, *, seq: int = 0) -> Any:
        row = self.get(resource)
        stale = row is not None and epoch <= row.fence
        return "stale" if stale else super().write(resource, epoch, value, seq=seq)


class IgnoresSeq(FencedSink):
    """`write` lets a lower `seq` overwrite a higher one within an epoch."""

    def write(self, resource: str, epoch: int, value: str, *, seq: int = 0) -> Any:
        outcome = super().write(resource, epoch, value, seq=seq)
        if outcome == "passed":
            force_write(self, resource, epoch, seq, value)
        return "written" if outcome == "passed" else outcome


class TwoTransactions(FencedSink):
    """`write` checks the fence in one transaction and writes in another.

    It forces the bad interleaving in `test_leases.ProcessTest`. The process with the odd epochs
    pauses once between its check and its write. The other process waits for that pause, writes all
    the even epochs, and then resumes it. They synchronize by opening named pipes, which blocks
    without using the CPU until both ends are open.
    """

    FIRST_EVEN_EPOCH = 2
    LAST_EVEN_EPOCH = 300  # test_leases.RACE_LAST_EPOCH

    def write(self, resource: str, epoch: int, value: str, *, seq: int = 0) -> Any:
        paused = f"{self._db.path}.paused"
        done = f"{self._db.path}.done"
        for pipe in (paused, done):
            with contextlib.suppress(FileExistsError):
                os.mkfifo(pipe)
        if epoch == self.FIRST_EVEN_EPOCH:
            open(paused, "rb").close()
        row = self.get(resource)
        written = row is None or epoch > row.fence
        if epoch % 2 and written:
            with contextlib.suppress(FileExistsError):
                Path(f"{self._db.path}.chosen").touch(exist_ok=False)
                open(paused, "wb").close()
                open(done, "rb").close()
        if written:
            force_write(self, resource, epoch, seq, value)
        if epoch == self.LAST_EVEN_EPOCH:
            open(done, "wb").close()
        return "written" if written else "stale"


class SealLeavesNoRow(FencedSink):
    """`seal` reports success for a new resource but stores no fence."""

    def seal(self, resource: str, epoch: int) -> Any:
        return "sealed" if self.get(resource) is None else super().seal(resource, epoch)


class SealWrites(FencedSink):
    """`seal` also writes a value, so the epoch's first real write conflicts."""

    def seal(self, resource: str, epoch: int) -> Any:
        outcome = super().seal(resource, epoch)
        if outcome == "sealed":
            super().write(resource, epoch, "")
        return outcome


class SealLowers(FencedSink):
    """`seal` accepts a stale epoch and lowers the fence."""

    def seal(self, resource: str, epoch: int) -> Any:
        outcome = super().seal(resource, epoch)
        if outcome == "stale":
            sql = "UPDATE sink SET fence = ?, epoch = min(epoch, ?) WHERE resource = ?"
            execute(self, sql, epoch, epoch, resource)
        return "sealed" if outcome == "stale" else outcome


class CachesHighestFence(FencedSink):
    """`get` returns the row with the highest fence it has seen, even after a restore."""

    def __init__(self, database: Any, **options: Any) -> None:
        super().__init__(database, **options)
        self.cache: dict[str, SinkRow] = {}

    def get(self, resource: str) -> SinkRow | None:
        row = super().get(resource)
        cached = self.cache.get(resource)
        if row and (cached is None or row.fence >= cached.fence):
            self.cache[resource] = row
        return self.cache.get(resource)


def force_write(sink: FencedSink, resource: str, epoch: int, seq: int, value: str) -> None:
    """Store a value without checking the fence."""
    sql = "REPLACE INTO sink (resource, fence, epoch, seq, value) VALUES (?, ?, ?, ?, ?)"
    execute(sink, sql, resource, epoch, epoch, seq, value)


# ---- Functions: each calls the real function with a faulty argument


def with_methods(table: Any, **overrides: Callable[..., object]) -> Any:
    """Return a proxy for a lease table or sink, with some methods replaced."""
    names = ("claim", "release", "advance", "seal", "get", "rows")
    methods = {name: getattr(table, name) for name in names if hasattr(table, name)}
    methods.update(overrides)
    return SimpleNamespace(**methods)


def do_nothing(*_: object, **__: object) -> None:
    """Accept and ignore any arguments."""


def never_seals(table: Any, sink: Any, resource: str, owner: str, **ticks: int) -> Any:
    """Take over, but read the fence instead of raising it."""

    def seal(resource: str, epoch: int) -> str:
        sink.get(resource)
        return "sealed"

    return take_over(table, with_methods(sink, seal=seal), resource, owner, **ticks)


def only_claims(table: Any, sink: Any, resource: str, owner: str, **ticks: int) -> Any:
    """Take over, but return right after the claim."""
    return take_over(table, with_methods(sink, seal=lambda *_: "sealed"), resource, owner, **ticks)


def forgets_above(table: Any, sink: Any, resource: str, owner: str, **ticks: int) -> Any:
    """Take over without claiming above the fence."""

    def claim(resource: str, owner: str, *, now: int, ttl: int, above: int) -> Any:
        return table.claim(resource, owner, now=now, ttl=ttl, above=0)

    return take_over(with_methods(table, claim=claim), sink, resource, owner, **ticks)


def accepts_replayed_seal(table: Any, sink: Any, resource: str, owner: str, **ticks: int) -> Any:
    """Take over even if another worker has already sealed the same epoch."""

    def seal(resource: str, epoch: int) -> Any:
        outcome = sink.seal(resource, epoch)
        return "sealed" if outcome == "replay" else outcome

    return take_over(table, with_methods(sink, seal=seal), resource, owner, **ticks)


def keeps_superseded_lease(table: Any, sink: Any, resource: str, owner: str, **ticks: int) -> Any:
    """Take over, but do not release the lease if a newer epoch was sealed first."""

    def seal(resource: str, epoch: int) -> Any:
        outcome = sink.seal(resource, epoch)
        return "replay" if outcome == "stale" else outcome

    return take_over(table, with_methods(sink, seal=seal), resource, owner, **ticks)


def keeps_lease_after_seal_error(
    table: Any, sink: Any, resource: str, owner: str, **ticks: int
) -> Any:
    """Take over, but do not release the lease if `seal` raises."""
    errors: list[BaseException] = []

    def seal(resource: str, epoch: int) -> Any:
        try:
            return sink.seal(resource, epoch)
        except BaseException as error:
            errors.append(error)
            return "replay"

    lease = take_over(table, with_methods(sink, seal=seal), resource, owner, **ticks)
    if errors:
        raise errors[0]
    return lease


def with_a_margin_of_one(table: Any, sink: Any, *, margin: int = 1000) -> list[Finding]:
    """Reconcile without a margin for the epochs that the restore lost."""
    return reconcile(table, sink, margin=1)


def skips_advance(table: Any, sink: Any, *, margin: int = 1000) -> list[Finding]:
    """Reconcile without advancing the lease table."""
    return reconcile(with_methods(table, advance=do_nothing), sink, margin=margin)


def skips_seal(table: Any, sink: Any, *, margin: int = 1000) -> list[Finding]:
    """Reconcile without sealing the sink."""
    return reconcile(table, with_methods(sink, seal=do_nothing), margin=margin)


def skips_sink_only_resources(table: Any, sink: Any, *, margin: int = 1000) -> list[Finding]:
    """Reconcile only the resources that have a row in the lease table."""
    known = {row.resource for row in table.rows()}
    fenced = [row for row in sink.rows() if row.resource in known]
    return reconcile(table, with_methods(sink, rows=lambda: fenced), margin=margin)


def stops_after_first_resource(table: Any, sink: Any, *, margin: int = 1000) -> list[Finding]:
    """Reconcile only the first resource."""
    lease_rows = list(table.rows())
    sink_rows = list(sink.rows())
    first = min((row.resource for row in lease_rows + sink_rows), default="")
    return reconcile(
        with_methods(table, rows=lambda: [row for row in lease_rows if row.resource == first]),
        with_methods(sink, rows=lambda: [row for row in sink_rows if row.resource == first]),
        margin=margin,
    )


# The mutants, by the name in `leases` that they replace.
MUTANTS: dict[str, tuple[Any, ...]] = {
    "LeaseTable": (
        IgnoresAbove,
        ClaimsOneTickEarly,
        ReleaseDeletesRow,
        ReleaseSetsDeadlineToNow,
        RenewIgnoresEpoch,
        RevivesExpired,
        RenewShortens,
        CompletesLate,
        CompleteIgnoresOwner,
        AdvancesCompletedResource,
        AdvanceKeepsDeadline,
        GuardsAnyEpoch,
        CommitsFailedBlock,
        LeaseLostOmitsEpoch,
        CachesRows,
        OpenDeletesRows,
    ),
    "FencedSink": (
        AcceptsStaleEpoch,
        StrictlyHigher,
        IgnoresSeq,
        TwoTransactions,
        SealLeavesNoRow,
        SealWrites,
        SealLowers,
        CachesHighestFence,
    ),
    "take_over": (
        never_seals,
        only_claims,
        forgets_above,
        accepts_replayed_seal,
        keeps_superseded_lease,
        keeps_lease_after_seal_error,
    ),
    "reconcile": (
        with_a_margin_of_one,
        skips_advance,
        skips_seal,
        skips_sink_only_resources,
        stops_after_first_resource,
    ),
}


def patch_target(mutant: Any) -> str:
    """Return the name of the class or function in `leases` that a mutant replaces."""
    return next(name for name, mutants in MUTANTS.items() if mutant in mutants)
