"""Compare acknowledgements with the database, without using the library under test.

The database may be ahead of the logs, because a worker can be killed between a commit and its
record. It must never be behind them. Violations are strings of the form "kind: details".
"""

import sqlite3
from contextlib import closing

from tests.faults.stress.config import (
    COMMIT_PREFIX,
    HEARTBEAT_PREFIX,
    HEARTBEAT_TTL_MS,
    MAX_JOB_ATTEMPTS,
    ROLLBACK_PREFIX,
)
from tests.faults.stress.records import facts_of

UNSTORED_FACTS = ("loss", "stall")  # see `check_losses`


class StoredState:
    """The contents of a database. Each kind of fact is checked by the method `has_<kind>`."""

    def __init__(self, connection):
        def read_table(table, key):
            return {row[key]: row for row in connection.execute(f"SELECT * FROM {table}")}

        connection.row_factory = sqlite3.Row
        self.leases = read_table("lease", "resource")
        self.sink = read_table("sink", "resource")
        self.jobs = read_table("leases_queue", "name")
        self.ledger = read_table("ledger", "name")
        (self.counter,) = connection.execute("SELECT sum(value) FROM counter").fetchone()

    def _lease_satisfies(self, name, epoch, condition):
        """Return whether the lease of this epoch satisfies the condition or was superseded."""
        row = self.leases.get(name)
        if row is None or row["epoch"] < epoch:
            return False
        return row["epoch"] > epoch or condition(row)

    def has_grant(self, name, epoch, owner=None):
        return self._lease_satisfies(name, epoch, lambda row: owner in (None, row["owner"]))

    def has_renewal(self, name, epoch, deadline):
        return self.has_release(name, epoch) or self._lease_satisfies(
            name, epoch, lambda row: row["deadline"] >= deadline
        )

    def has_release(self, name, epoch):
        return self._lease_satisfies(name, epoch, lambda row: row["deadline"] == 0)

    def has_result(self, name, result):
        return name in self.leases and self.leases[name]["result"] == result

    def has_fence(self, name, epoch):
        return name in self.sink and self.sink[name]["fence"] >= epoch

    def has_value(self, name, epoch, seq, value):
        if not self.has_fence(name, epoch):
            return False
        row = self.sink[name]
        version = (row["epoch"], row["seq"])
        return version > (epoch, seq) or (version == (epoch, seq) and row["value"] == value)

    def has_ledger(self, name):
        return name in self.ledger

    def has_job(self, name):
        return name in self.jobs

    def has_finished_job(self, name):
        job = self.jobs.get(name)
        if job is None:
            return False
        if job["state"] == "given up":  # Every attempt was killed or suspended.
            return job["attempts"] >= MAX_JOB_ATTEMPTS
        return job["state"] == "done" and self.has_result(name, "done")


def verify(database, records, journal_mode):
    """Yield all violations."""
    yield from check_unique_epochs(records)
    yield from check_losses(records)
    try:
        with closing(sqlite3.connect(database)) as connection:
            yield from check_file(connection, journal_mode)
            state = StoredState(connection)
        yield from check_acknowledgements(state, records)
        yield from check_transactions(state)
        yield from check_fences(state)
        yield from check_jobs(state, records)
        yield from check_heartbeat_jobs(state)
    except (sqlite3.DatabaseError, TypeError) as error:  # A damaged row can hold any type.
        yield f"corrupt database: {error}"


def check_file(connection, journal_mode):
    for (message,) in connection.execute("PRAGMA integrity_check(10)").fetchall():
        if message != "ok":
            yield f"corrupt database: {' '.join(message.split())}"
    (mode,) = connection.execute("PRAGMA journal_mode").fetchone()
    if mode != journal_mode:
        yield f"wrong journal mode: expected {journal_mode}, found {mode}"


def grants(records):
    for record in records:
        for kind, name, *details in record.facts:
            if kind == "grant":
                yield name, details[0], record.source


def check_unique_epochs(records):
    sources = {}
    for name, epoch, source in grants(records):
        if (name, epoch) in sources:
            yield f"epoch granted twice: {name!r} epoch {epoch} ({sources[name, epoch]}, {source})"
        sources[name, epoch] = source


def check_losses(records):
    """Check that a heartbeat lost its lease only if a stall followed its last renewal."""
    stalls = list(facts_of(records, "stall"))
    for name, worker, deadline_ms in facts_of(records, "loss"):
        renewed_ms = deadline_ms - HEARTBEAT_TTL_MS
        if not any(
            stalled in (worker, None) and start_ms <= deadline_ms and renewed_ms <= end_ms
            for stalled, start_ms, end_ms in stalls
        ):
            yield f"lease lost without a cause: {name!r} by {worker} at {deadline_ms}"


def check_acknowledgements(state, records):
    for record in records:
        for kind, *arguments in record.facts:
            if kind not in UNSTORED_FACTS and not getattr(state, f"has_{kind}")(*arguments):
                yield f"lost write: {kind} {arguments} from {record.operation} ({record.source})"


def check_transactions(state):
    """Check that every block is atomic, whether or not it was acknowledged."""
    tables = (state.ledger, state.leases, state.sink)
    for name in set().union(*tables):
        if str(name).startswith(ROLLBACK_PREFIX):
            yield f"rolled-back write stored: {name!r}"
        elif str(name).startswith(COMMIT_PREFIX) and not all(name in table for table in tables):
            yield f"partial transaction: {name!r}"
    if state.counter != len(state.ledger):
        yield f"partial transaction: counter is {state.counter} for {len(state.ledger)} ledger rows"


def check_fences(state):
    for name, row in state.sink.items():
        if not state.has_grant(name, row["fence"]):
            yield f"fence ahead of lease: {name!r} has fence {row['fence']}"


def check_jobs(state, records):
    executed = {name for name, _, _ in grants(records)}
    for name, job in state.jobs.items():
        if job["state"] == "done" and name not in executed:
            yield f"job done without running: {name!r}"


def check_heartbeat_jobs(state):
    """Compare each result with the stored value, without relying on the sink's epochs."""
    for name, lease in state.leases.items():
        if not str(name).startswith(HEARTBEAT_PREFIX):
            continue
        value = state.sink[name]["value"] if name in state.sink else None
        if lease["result"] is None:
            yield f"unfinished job: {name!r}"
        elif value != lease["result"]:
            yield f"stale write stored: {name!r} has {value!r} instead of {lease['result']!r}"
