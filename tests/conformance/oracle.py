"""The reference model (oracle): the expected return value and stored rows of every call.

It keeps rows in dictionaries and imports only record and exception types from the library, so a bug
goes undetected only if both implementations have it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import SimpleNamespace
from typing import Any

from leases import Fenced, Finding, Lease, LeaseLost, LeaseRow, SinkRow

TOP = 2**63 - 1
BOTH = ("leases", "sink")


class Database:
    """One database: its rows and its documents, by resource."""

    def __init__(self) -> None:
        self.rows: dict[str, Any] = {}
        self.documents: dict[str, str] = {}

    def copied(self) -> Database:
        """Return a copy that a later change leaves as it is."""
        copy = Database()
        copy.rows, copy.documents = {**self.rows}, {**self.documents}
        return copy


class Opened:
    """What lease table and sink have in common: reading, and blocks."""

    def __init__(self, oracle: Oracle, name: str) -> None:
        self.oracle, self.name = oracle, name

    @property
    def rows_now(self) -> dict[str, Any]:
        """Return the rows; those of an open block are its own until its end."""
        return self.oracle.databases[self.name].rows

    def get(self, resource: str) -> Any:
        """Read a row."""
        return self.rows_now.get(resource)

    def rows(self) -> Iterator[Any]:
        """Read all rows in their order."""
        return iter(sorted(self.rows_now.values()))

    def together(self) -> Any:
        """Admit a block without a condition."""
        return self.block({})

    @contextmanager
    def block(self, rows: dict[str, Any]) -> Iterator[dict[str, str]]:
        """Keep these rows and the block's documents, or neither after any exception."""
        databases = self.oracle.databases
        before = databases[self.name]
        databases[self.name] = before.copied()
        databases[self.name].rows.update(rows)
        try:
            yield databases[self.name].documents
        except BaseException:
            databases[self.name] = before
            raise


class Leases(Opened):
    """The rules of the lease table."""

    def claim(self, resource: str, owner: str, *, now: int, ttl: int, above: int = 0) -> Any:
        """Grant what is free, in the next epoch or in one higher than `above`."""
        rows, until = self.rows_now, deadline(now, ttl)
        last = rows.get(resource) or LeaseRow(resource, "", 0, 0, None)
        if last.result is not None or now < last.deadline:
            return None
        if TOP in (last.epoch, above):
            raise OverflowError
        rows[resource] = LeaseRow(resource, owner, max(last.epoch, above) + 1, until, None)
        return lease_of(rows[resource])

    def renew(self, lease: Lease, *, now: int, ttl: int) -> Any:
        """Set a later deadline, if the lease is held."""
        rows, until = self.rows_now, deadline(now, ttl)
        if not held(rows, lease, now):
            return None
        row = rows[lease.resource]
        if row.deadline < until:
            row = rows[lease.resource] = row._replace(deadline=until)
        return lease_of(row)

    def complete(self, lease: Lease, result: str, *, now: int) -> bool:
        """Record a result where there is none, if the lease is held; the same one is no other."""
        rows = self.rows_now
        if held(rows, lease, now):
            rows[lease.resource] = rows[lease.resource]._replace(result=result)
        row = rows.get(lease.resource)
        return row is not None and term(row) == term(lease) and row.result == result

    def release(self, lease: Lease, *, now: int) -> bool:
        """End a lease that is held."""
        rows = self.rows_now
        mine = held(rows, lease, now)
        if mine:
            rows[lease.resource] = rows[lease.resource]._replace(deadline=0)
        return mine

    def advance(self, resource: str, epoch: int) -> bool:
        """Raise the epoch of unfinished work, and end its lease."""
        rows = self.rows_now
        row = rows.get(resource) or LeaseRow(resource, "", 0, 0, None)
        raised: bool = row.result is None and row.epoch < epoch
        if raised:
            rows[resource] = row._replace(epoch=epoch, deadline=0)
        return raised

    def guard(self, lease: Lease, *, now: int) -> Any:
        """Admit a block while the lease is held."""
        rows = self.rows_now
        if not held(rows, lease, now):
            row = rows.get(lease.resource)
            raise LeaseLost(lease.resource, lease.epoch, row.epoch if row else 0)
        return self.block({})


class Sink(Opened):
    """The rules of the sink."""

    def write(self, resource: str, epoch: int, value: str, *, seq: int = 0) -> str:
        """Keep what comes later, by its term and then by its number."""
        rows = self.rows_now
        row = rows.get(resource) or SinkRow(resource, 0, 0, 0, None)
        if epoch < row.fence:
            return "stale"
        if (epoch, seq) < (row.epoch, row.seq):
            return "passed"
        if (epoch, seq) == (row.epoch, row.seq):
            return "replay" if row.value == value else "conflict"
        rows[resource] = SinkRow(resource, epoch, epoch, seq, value)
        return "written"

    def seal(self, resource: str, epoch: int) -> str:
        """Raise a lower fence, and leave the value as it is."""
        rows = self.rows_now
        row = rows.get(resource) or SinkRow(resource, 0, 0, 0, None)
        rows[resource] = row._replace(fence=max(row.fence, epoch))
        return "sealed" if epoch > row.fence else "stale" if epoch < row.fence else "replay"

    def transaction(self, resource: str, epoch: int) -> Any:
        """Admit a block at the fence or above it, where it is a seal too."""
        row = self.rows_now.get(resource) or SinkRow(resource, 0, 0, 0, None)
        if epoch < row.fence:
            raise Fenced(resource, epoch, row.fence)
        return self.block({resource: row._replace(fence=epoch)})


def deadline(now: int, ttl: int) -> int:
    """Return a deadline; raise ValueError if it doesn't fit."""
    if now + ttl > TOP:
        raise ValueError
    return now + ttl


def lease_of(row: LeaseRow) -> Lease:
    """Return the lease that a row is about."""
    return Lease(row.resource, row.owner, row.epoch, row.deadline)


def term(lease: Lease | LeaseRow) -> tuple[str, str, int]:
    """Return what a lease is known by, however often it is renewed."""
    return lease.resource, lease.owner, lease.epoch


def held(rows: dict[str, Any], lease: Lease, now: int) -> bool:
    """Return whether work may be done under a lease."""
    row = rows.get(lease.resource)
    if row is None or term(row) != term(lease):
        return False
    return row.result is None and now < int(row.deadline)


def take_over(
    leases: Any, sink: Any, resource: str, owner: str, *, now: int, ttl: int
) -> Lease | None:
    """Claim above the fence; who has sealed holds, and who came too late gives back."""
    fence = sink.get(resource).fence if sink.get(resource) else 0
    lease: Lease | None = leases.claim(resource, owner, now=now, ttl=ttl, above=fence)
    sealed = "stale"
    try:
        if lease:
            sealed = sink.seal(resource, lease.epoch)
    finally:
        if lease and sealed == "stale":
            leases.release(lease, now=now)
    return lease if sealed == "sealed" else None


def reconcile(leases: Leases, sink: Sink, *, margin: int = 1000) -> list[Finding]:
    """Put both above all that was ever handed out, and name what was behind."""
    leased, fenced, found = leases.rows_now, sink.rows_now, list[Finding]()
    for name in sorted({*leased, *fenced}):
        row = leased.get(name) or LeaseRow(name, "", 0, 0, None)
        kept = fenced.get(name) or SinkRow(name, 0, 0, 0, None)
        if row.result is not None:
            goal = row.epoch
            fenced[name] = kept._replace(fence=max(kept.fence, goal))
        else:
            goal = max(row.epoch, kept.fence) + margin
            if goal > TOP:
                found.append(Finding(name, "exhausted", goal - margin, TOP))
                continue
            leased[name] = row._replace(epoch=goal, deadline=0)
            fenced[name] = kept._replace(fence=goal)
            if row.epoch < kept.fence:
                found.append(Finding(name, "lease", row.epoch, goal))
        if kept.fence < row.epoch:
            found.append(Finding(name, "fence", kept.fence, goal))
        if row.result is not None and kept.epoch != row.epoch:
            found.append(Finding(name, "value", kept.epoch, row.epoch))
    return found


class Oracle:
    """Both databases and their copies; `names` is what the lines of a program are made with."""

    def __init__(self) -> None:
        self.databases = {name: Database() for name in BOTH}
        self.copies = {name: Database() for name in BOTH}
        workers = {name: SimpleNamespace() for name in "AB"}
        for worker in workers.values():
            worker.leases, worker.sink = Leases(self, "leases"), Sink(self, "sink")
        functions: list[Callable[..., object]] = [take_over, reconcile]
        functions += [self.swap, self.copy, self.put_back, self.reopen]
        self.names: dict[str, Any] = {**workers, **{one.__name__: one for one in functions}}

    def swap(self, connection: dict[str, str], resource: str, value: str) -> str | None:
        """Put a document in place of another, and return that one."""
        before = connection.get(resource)
        connection[resource] = value
        return before

    def copy(self, *names: str) -> None:
        """Keep a copy of these databases."""
        self.copies |= {name: self.databases[name].copied() for name in names}

    def put_back(self, *names: str) -> None:
        """Put back what was kept of these databases."""
        self.databases |= {name: self.copies[name].copied() for name in names}

    def reopen(self) -> None:
        """Nothing is remembered but what the databases hold."""

    def state(self) -> tuple[Any, ...]:
        """Return as a value what the databases hold, and their copies: rows, and documents."""
        return tuple(
            (
                tuple(row for _, row in sorted(one.rows.items())),
                tuple(sorted(one.documents.items())),
            )
            for one in (*self.databases.values(), *self.copies.values())
        )

    def put(self, state: tuple[Any, ...]) -> None:
        """Hold what was held when this state was given."""
        for name, (now, kept) in zip(BOTH, zip(state[:2], state[2:], strict=True), strict=True):
            for databases, (rows, documents) in ((self.databases, now), (self.copies, kept)):
                databases[name] = Database()
                databases[name].rows |= {row.resource: row for row in rows}
                databases[name].documents |= documents

    def tables(self) -> list[list[Any]]:
        """Return the rows of both tables, and the documents of both databases."""
        return tables_in(self.state())


def tables_in(state: tuple[Any, ...]) -> list[list[Any]]:
    """Return what a state has in both tables, and the documents of both databases."""
    (leased, beside_leases), (sunk, beside_sink), *_ = state
    return [[tuple(row) for row in table] for table in (leased, sunk, beside_leases, beside_sink)]
