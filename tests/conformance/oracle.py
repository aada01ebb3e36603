"""The reference model (oracle): the expected return value and stored rows of every call.

It keeps rows in dictionaries and imports only record and exception types from the library, so a bug
goes undetected only if both implementations have it.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from types import SimpleNamespace
from typing import Any, NamedTuple

from leases import Fenced, Finding, Lease, LeaseLost, LeaseRow, SinkRow

MAX_INT = 2**63 - 1
DATABASES = ("leases", "sink")


class Snapshot(NamedTuple):
    """The contents of one database as a hashable value, sorted by resource."""

    rows: tuple[LeaseRow | SinkRow, ...]
    documents: tuple[tuple[str, str], ...]


class OracleState(NamedTuple):
    """Snapshots of the databases and of their backups, each in the order of `DATABASES`."""

    databases: tuple[Snapshot, ...]
    backups: tuple[Snapshot, ...]


class ModelDatabase:
    """One database: the library's rows and the application's documents, by resource."""

    def __init__(self) -> None:
        self.rows: dict[str, Any] = {}
        self.documents: dict[str, str] = {}

    def copy(self) -> ModelDatabase:
        """Return an independent copy."""
        copy = ModelDatabase()
        copy.rows = {**self.rows}
        copy.documents = {**self.documents}
        return copy

    def snapshot(self) -> Snapshot:
        return Snapshot(tuple(sorted(self.rows.values())), tuple(sorted(self.documents.items())))

    def restore(self, snapshot: Snapshot) -> None:
        self.rows = {row.resource: row for row in snapshot.rows}
        self.documents = dict(snapshot.documents)


class ModelTable:
    """The reads and transaction blocks that the lease table and the sink share."""

    def __init__(self, oracle: Oracle, name: str) -> None:
        self.oracle = oracle
        self.name = name

    @property
    def current_rows(self) -> dict[str, Any]:
        """The rows by resource, including the uncommitted changes of an open block."""
        return self.oracle.databases[self.name].rows

    def get(self, resource: str) -> Any:
        return self.current_rows.get(resource)

    def rows(self) -> Iterator[Any]:
        return iter(sorted(self.current_rows.values()))

    def together(self) -> Any:
        """Open an unconditional transaction block."""
        return self.block({})

    @contextmanager
    def block(self, rows: dict[str, Any]) -> Iterator[dict[str, str]]:
        """Apply `rows` and yield the documents. Roll both back on any exception."""
        databases = self.oracle.databases
        before = databases[self.name]
        databases[self.name] = before.copy()
        databases[self.name].rows.update(rows)
        try:
            yield databases[self.name].documents
        except BaseException:
            databases[self.name] = before
            raise


class ModelLeaseTable(ModelTable):
    """The rules of the lease table."""

    def claim(
        self, resource: str, owner: str, *, now: int, ttl: int, above: int = 0
    ) -> Lease | None:
        """Grant a free resource, with an epoch above both the previous one and `above`."""
        rows = self.current_rows
        until = deadline(now, ttl)
        last = rows.get(resource) or empty_lease_row(resource)
        if last.result is not None or now < last.deadline:
            return None
        if MAX_INT in (last.epoch, above):
            raise OverflowError
        rows[resource] = LeaseRow(resource, owner, max(last.epoch, above) + 1, until, None)
        return lease_of(rows[resource])

    def renew(self, lease: Lease, *, now: int, ttl: int) -> Lease | None:
        """Set a later deadline, if the lease is held."""
        rows = self.current_rows
        until = deadline(now, ttl)
        if not is_held(rows, lease, now):
            return None
        row = rows[lease.resource]
        if row.deadline < until:
            row = rows[lease.resource] = row._replace(deadline=until)
        return lease_of(row)

    def complete(self, lease: Lease, result: str, *, now: int) -> bool:
        """Record the result if the lease is held. Repeating the same result also succeeds."""
        rows = self.current_rows
        if is_held(rows, lease, now):
            rows[lease.resource] = rows[lease.resource]._replace(result=result)
        row = rows.get(lease.resource)
        return row is not None and identity(row) == identity(lease) and row.result == result

    def release(self, lease: Lease, *, now: int) -> bool:
        """End a lease that is held."""
        rows = self.current_rows
        held = is_held(rows, lease, now)
        if held:
            rows[lease.resource] = rows[lease.resource]._replace(deadline=0)
        return held

    def advance(self, resource: str, epoch: int) -> bool:
        """Raise the epoch of unfinished work, and end its lease."""
        rows = self.current_rows
        row = rows.get(resource) or empty_lease_row(resource)
        raised: bool = row.result is None and row.epoch < epoch
        if raised:
            rows[resource] = row._replace(epoch=epoch, deadline=0)
        return raised

    def guard(self, lease: Lease, *, now: int) -> Any:
        """Open a transaction block if the lease is held."""
        rows = self.current_rows
        if not is_held(rows, lease, now):
            row = rows.get(lease.resource)
            raise LeaseLost(lease.resource, lease.epoch, row.epoch if row else 0)
        return self.block({})


class ModelSink(ModelTable):
    """The rules of the sink."""

    def write(self, resource: str, epoch: int, value: str, *, seq: int = 0) -> str:
        """Store the value unless the epoch is fenced off or (epoch, seq) is not newer."""
        rows = self.current_rows
        row = rows.get(resource) or empty_sink_row(resource)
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
        rows = self.current_rows
        row = rows.get(resource) or empty_sink_row(resource)
        if epoch < row.fence:
            return "stale"
        if epoch == row.fence:
            return "replay"
        rows[resource] = row._replace(fence=epoch)
        return "sealed"

    def transaction(self, resource: str, epoch: int) -> Any:
        """Open a transaction block that also seals, unless the epoch is below the fence."""
        row = self.current_rows.get(resource) or empty_sink_row(resource)
        if epoch < row.fence:
            raise Fenced(resource, epoch, row.fence)
        return self.block({resource: row._replace(fence=epoch)})


def empty_lease_row(resource: str) -> LeaseRow:
    return LeaseRow(resource, owner="", epoch=0, deadline=0, result=None)


def empty_sink_row(resource: str) -> SinkRow:
    return SinkRow(resource, fence=0, epoch=0, seq=0, value=None)


def deadline(now: int, ttl: int) -> int:
    """Return `now + ttl`, or raise ValueError if it overflows."""
    if now + ttl > MAX_INT:
        raise ValueError
    return now + ttl


def lease_of(row: LeaseRow) -> Lease:
    return Lease(row.resource, row.owner, row.epoch, row.deadline)


def identity(lease: Lease | LeaseRow) -> tuple[str, str, int]:
    """Return the fields that identify a lease across renewals."""
    return lease.resource, lease.owner, lease.epoch


def is_held(rows: dict[str, Any], lease: Lease, now: int) -> bool:
    """Return whether the lease is current, unexpired and not completed."""
    row = rows.get(lease.resource)
    if row is None or identity(row) != identity(lease):
        return False
    return row.result is None and now < row.deadline


def take_over(
    leases: Any, sink: Any, resource: str, owner: str, *, now: int, ttl: int
) -> Lease | None:
    """Claim above the fence and seal. Release the lease if the seal is stale or raises."""
    row = sink.get(resource)
    lease = leases.claim(resource, owner, now=now, ttl=ttl, above=row.fence if row else 0)
    if lease is None:
        return None
    try:
        outcome = sink.seal(resource, lease.epoch)
    except BaseException:
        leases.release(lease, now=now)
        raise
    if outcome == "stale":
        leases.release(lease, now=now)
    return lease if outcome == "sealed" else None


def reconcile(leases: ModelLeaseTable, sink: ModelSink, *, margin: int) -> list[Finding]:
    """Raise epochs and fences above any that were granted, and return the inconsistencies."""
    lease_rows = leases.current_rows
    sink_rows = sink.current_rows
    findings: list[Finding] = []
    for name in sorted({*lease_rows, *sink_rows}):
        row = lease_rows.get(name) or empty_lease_row(name)
        sink_row = sink_rows.get(name) or empty_sink_row(name)
        if row.result is not None:
            target = row.epoch
            sink_rows[name] = sink_row._replace(fence=max(sink_row.fence, target))
        else:
            target = max(row.epoch, sink_row.fence) + margin
            if target > MAX_INT:
                findings.append(Finding(name, "exhausted", target - margin, MAX_INT))
                continue
            lease_rows[name] = row._replace(epoch=target, deadline=0)
            sink_rows[name] = sink_row._replace(fence=target)
            if row.epoch < sink_row.fence:
                findings.append(Finding(name, "lease", row.epoch, target))
        if sink_row.fence < row.epoch:
            findings.append(Finding(name, "fence", sink_row.fence, target))
        if row.result is not None and sink_row.epoch != row.epoch:
            findings.append(Finding(name, "value", sink_row.epoch, row.epoch))
    return findings


class Oracle:
    """A model of both databases and their backups. Calls are evaluated in `namespace`."""

    def __init__(self) -> None:
        self.databases = {name: ModelDatabase() for name in DATABASES}
        self.backups = {name: ModelDatabase() for name in DATABASES}
        # All state is in the databases, so both workers can use the same objects.
        worker = SimpleNamespace(
            leases=ModelLeaseTable(self, "leases"), sink=ModelSink(self, "sink")
        )
        self.namespace: dict[str, Any] = {
            "A": worker,
            "B": worker,
            "take_over": take_over,
            "reconcile": reconcile,
            "swap": self.swap,
            "copy": self.copy,
            "put_back": self.put_back,
            "reopen": self.reopen,
        }

    def swap(self, connection: dict[str, str], resource: str, value: str) -> str | None:
        """Replace a document and return its previous value."""
        before = connection.get(resource)
        connection[resource] = value
        return before

    def copy(self, *names: str) -> None:
        """Back up the named databases."""
        self.backups |= {name: self.databases[name].copy() for name in names}

    def put_back(self, *names: str) -> None:
        """Restore the named databases from their backups."""
        self.databases |= {name: self.backups[name].copy() for name in names}

    def reopen(self) -> None:
        """Do nothing: reopening a store must have no visible effect."""

    def state(self) -> OracleState:
        return OracleState(
            databases=tuple(self.databases[name].snapshot() for name in DATABASES),
            backups=tuple(self.backups[name].snapshot() for name in DATABASES),
        )

    def set_state(self, state: OracleState) -> None:
        for name, database, backup in zip(DATABASES, state.databases, state.backups, strict=True):
            self.databases[name].restore(database)
            self.backups[name].restore(backup)

    def tables(self) -> list[list[Any]]:
        """Return the lease rows, the sink rows, and the documents of both databases."""
        leases = self.databases["leases"].snapshot()
        sink = self.databases["sink"].snapshot()
        tables = (leases.rows, sink.rows, leases.documents, sink.documents)
        return [[tuple(row) for row in table] for table in tables]
