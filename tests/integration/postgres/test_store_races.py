"""Test races in the PostgreSQL store, and check that naive variants of it fail.

    python3 -m unittest tests.integration.postgres.test_store_races

Ordering does not depend on sleeps: one client pauses before COMMIT until the server reports that
the other is waiting for it.
"""

from collections.abc import Callable
from typing import Any

from leasekit.backends.postgres import tables
from leasekit.postgres import FencedSink, LeaseTable
from leases import Lease, LeaseLost, LeaseRow, OutcomeUnknown, SinkRow
from tests.integration.support.postgres import (
    BLOCKED,
    CREATE_DOCUMENT,
    INSERT_DOCUMENT,
    TERMINATE,
    TIMEOUT_SECONDS,
    Gate,
    GatedSink,
    GatedTable,
    PostgresTestCase,
)


class PlainRead:
    """SELECT without a lock, then upsert. This is safe only under SQLite's BEGIN IMMEDIATE."""

    def _insert_or_lock(self: Any, initial_row: tuple[Any, ...], **_: bool) -> Any:
        row = self._execute(self._get_sql, initial_row[:1]).fetchone()
        if row is None:
            self._execute(self.upsert, initial_row)
            return None
        return self._row_type._make(row)


class PlainReadSink(PlainRead, GatedSink):
    upsert = tables.INSERT_SINK.replace(
        "DO NOTHING",
        "DO UPDATE SET fence = excluded.fence, epoch = excluded.epoch, seq = excluded.seq, "
        "value = excluded.value",
    )


class PlainReadTable(PlainRead, GatedTable):
    upsert = tables.INSERT_LEASE.replace(
        "DO NOTHING",
        "DO UPDATE SET owner = excluded.owner, epoch = excluded.epoch, "
        "deadline = excluded.deadline",
    )


class LockAboveTheFenceSink(GatedSink):
    """Lock the row only to raise the fence, so that writes in the same epoch can race."""

    def _insert_or_lock(self: Any, initial_row: tuple[Any, ...], **_: bool) -> Any:
        if self._execute(self._insert_sql, initial_row).rowcount == 1:
            return None
        row = self._row_type._make(self._execute(self._get_sql, initial_row[:1]).fetchone())
        if initial_row[1] > row.fence:
            row = self._row_type._make(self._execute(self._lock_sql, initial_row[:1]).fetchone())
        return row


class OneSnapshotSink(GatedSink):
    """Insert and read in one statement, whose snapshot predates the lock wait."""

    def _insert_or_lock(self: Any, initial_row: tuple[Any, ...], **_: bool) -> Any:
        query = (
            f"WITH new AS ({self._insert_sql} RETURNING 1) SELECT * FROM sink WHERE resource = %s"
        )
        row = self._execute(query, (*initial_row, initial_row[0])).fetchone()
        return None if row is None else self._row_type._make(row)


class UnlockedGuardTable(GatedTable):
    """Check the lease without locking its row."""

    def _execute(self, query: Any, values: tuple[Any, ...] = ()) -> Any:
        unlocked = query.replace("FOR UPDATE", "") if query == tables.LOCK_HELD else query
        return super()._execute(unlocked, values)


def call(method: str, *values: Any) -> tuple[Any, ...]:
    """Describe a call for `race`. The last value is a dict of keyword arguments."""
    return (method, *values)


class SinkRaceTest(PostgresTestCase):
    """Concurrent writes. Each interleaving runs on the real sink and on a broken variant."""

    def first_writes(self, store_class: Callable[..., Any]) -> tuple[Any, list[SinkRow]]:
        a, b = call("write", "report", 2, "new", {}), call("write", "report", 1, "old", {})
        return self.race(store_class, self.sink_schema, a, b), self.sink_rows()

    def test_higher_epoch_wins_between_concurrent_first_writes(self) -> None:
        results, rows = self.first_writes(GatedSink)
        self.assertEqual(results, ("written", "stale"))
        self.assertEqual(rows, [SinkRow("report", 2, 2, 0, "new")])

    def test_plain_read_lets_the_lower_first_write_win(self) -> None:
        results, rows = self.first_writes(PlainReadSink)
        self.assertEqual(results, ("written", "written"))
        self.assertEqual(rows, [SinkRow("report", 1, 1, 0, "old")])

    def test_single_snapshot_acknowledges_a_write_that_was_not_stored(self) -> None:
        results, rows = self.first_writes(OneSnapshotSink)
        self.assertEqual(results, ("written", "written"))
        self.assertEqual(rows, [SinkRow("report", 2, 2, 0, "new")])

    def equal_first_writes(self, store_class: Callable[..., Any]) -> tuple[Any, list[SinkRow]]:
        a, b = call("write", "report", 1, "a", {}), call("write", "report", 1, "b", {})
        return self.race(store_class, self.sink_schema, a, b), self.sink_rows()

    def test_concurrent_first_writes_in_one_epoch_conflict(self) -> None:
        results, rows = self.equal_first_writes(GatedSink)
        self.assertEqual(results, ("written", "conflict"))
        self.assertEqual(rows, [SinkRow("report", 1, 1, 0, "a")])

    def test_plain_read_accepts_two_equal_first_writes(self) -> None:
        results, rows = self.equal_first_writes(PlainReadSink)
        self.assertEqual(results, ("written", "written"))
        self.assertEqual(rows, [SinkRow("report", 1, 1, 0, "b")])

    def equal_writes(self, store_class: Callable[..., Any]) -> tuple[Any, list[SinkRow]]:
        with FencedSink(self.sink_schema) as sink:
            sink.seal("report", 1)
        a, b = call("write", "report", 1, "a", {}), call("write", "report", 1, "b", {})
        return self.race(store_class, self.sink_schema, a, b, before=tables.STORE), self.sink_rows()

    def test_concurrent_writes_in_a_sealed_epoch_conflict(self) -> None:
        results, rows = self.equal_writes(GatedSink)
        self.assertEqual(results, ("written", "conflict"))
        self.assertEqual(rows, [SinkRow("report", 1, 1, 0, "a")])

    def test_lock_only_above_the_fence_accepts_two_equal_writes(self) -> None:
        results, rows = self.equal_writes(LockAboveTheFenceSink)
        self.assertEqual(results, ("written", "written"))
        self.assertEqual(rows, [SinkRow("report", 1, 1, 0, "a")])

    def raised_fence(self, store_class: Callable[..., Any]) -> tuple[Any, list[SinkRow]]:
        with FencedSink(self.sink_schema) as sink:
            sink.write("report", 1, "first")
        a, b = call("seal", "report", 3, {}), call("write", "report", 2, "old", {})
        return self.race(store_class, self.sink_schema, a, b), self.sink_rows()

    def test_blocked_write_sees_a_concurrently_raised_fence(self) -> None:
        results, rows = self.raised_fence(GatedSink)
        self.assertEqual(results, ("sealed", "stale"))
        self.assertEqual(rows, [SinkRow("report", 3, 1, 0, "first")])

    def test_plain_read_lowers_a_concurrently_raised_fence(self) -> None:
        results, rows = self.raised_fence(PlainReadSink)
        self.assertEqual(results, ("sealed", "written"))
        self.assertEqual(rows, [SinkRow("report", 2, 2, 0, "old")])

    def test_blocked_write_succeeds_after_the_first_is_rolled_back(self) -> None:
        a, b = self.actor(GatedSink, self.sink_schema), self.actor(GatedSink, self.sink_schema)
        a.store.gate = gate = Gate()
        lost = a.call("write", "report", 2, "new")
        self.assertTrue(gate.reached.wait(TIMEOUT_SECONDS))
        future = b.call("write", "report", 1, "old")
        self.wait_for_query(BLOCKED, b.pid)
        self.query_value(TERMINATE, a.pid)
        self.assertEqual(future.result(TIMEOUT_SECONDS), "written")
        gate.opened.set()
        # A commits on a dead connection and cannot know that the server never received it.
        self.assertRaises(OutcomeUnknown, lost.result, TIMEOUT_SECONDS)
        self.assertEqual(self.sink_rows(), [SinkRow("report", 1, 1, 0, "old")])


class LeaseRaceTest(PostgresTestCase):
    """Claims that race with other claims, updates and guard blocks."""

    def claims(self, store_class: Callable[..., Any], tick: int) -> tuple[Any, list[LeaseRow]]:
        options = {"now": tick, "ttl": 10}
        a, b = call("claim", "report", "A", options), ("claim", "report", "B", options)
        return self.race(store_class, self.lease_schema, a, b), self.lease_rows()

    def test_only_one_concurrent_first_claim_is_granted(self) -> None:
        results, rows = self.claims(GatedTable, 0)
        self.assertEqual(results, (Lease("report", "A", 1, 10), None))
        self.assertEqual(rows, [LeaseRow("report", "A", 1, 10, None)])

    def test_plain_read_grants_the_first_epoch_twice(self) -> None:
        results, _ = self.claims(PlainReadTable, 0)
        self.assertEqual([lease.epoch for lease in results], [1, 1])

    def test_only_one_concurrent_claim_of_an_expired_lease_is_granted(self) -> None:
        with LeaseTable(self.lease_schema) as table:
            table.claim("report", "old", now=0, ttl=10)
        results, rows = self.claims(GatedTable, 10)
        self.assertEqual(results, (Lease("report", "A", 2, 20), None))
        self.assertEqual(rows, [LeaseRow("report", "A", 2, 20, None)])

    def test_plain_read_grants_an_expired_lease_twice(self) -> None:
        with LeaseTable(self.lease_schema) as table:
            table.claim("report", "old", now=0, ttl=10)
        results, _ = self.claims(PlainReadTable, 10)
        self.assertEqual([lease.epoch for lease in results], [2, 2])

    def test_renewal_that_waited_for_a_claim_is_refused(self) -> None:
        with LeaseTable(self.lease_schema) as table:
            lease: Any = table.claim("report", "old", now=0, ttl=10)
        a, b = (
            ("claim", "report", "A", {"now": 10, "ttl": 10}),
            ("renew", lease, {"now": 9, "ttl": 9}),
        )
        results = self.race(GatedTable, self.lease_schema, a, b)
        self.assertEqual(results, (Lease("report", "A", 2, 20), None))
        self.assertEqual(self.lease_rows(), [LeaseRow("report", "A", 2, 20, None)])

    def test_completion_that_waited_for_a_claim_is_refused(self) -> None:
        with LeaseTable(self.lease_schema) as table:
            lease: Any = table.claim("report", "old", now=0, ttl=10)
        a, b = (
            ("claim", "report", "A", {"now": 10, "ttl": 10}),
            ("complete", lease, "r", {"now": 9}),
        )
        self.assertFalse(self.race(GatedTable, self.lease_schema, a, b)[1])
        self.assertEqual(self.lease_rows(), [LeaseRow("report", "A", 2, 20, None)])

    def test_advance_that_waited_for_a_claim_raises_its_epoch(self) -> None:
        a, b = call("claim", "report", "A", {"now": 0, "ttl": 10}), call("advance", "report", 5, {})
        self.assertTrue(self.race(GatedTable, self.lease_schema, a, b)[1])
        self.assertEqual(self.lease_rows(), [LeaseRow("report", "A", 5, 0, None)])

    def test_refused_claim_does_not_wait_for_the_row_lock(self) -> None:
        table, b = (
            self.enter_context(LeaseTable(self.lease_schema)),
            self.enter_context(LeaseTable(self.lease_schema, timeout=1)),
        )
        lease: Any = table.claim("report", "A", now=0, ttl=10)
        with table.guard(lease, now=9):
            self.assertIsNone(b.claim("report", "B", now=9, ttl=10))

    def test_claim_waits_for_a_guard_block(self) -> None:
        table, b = (
            self.enter_context(LeaseTable(self.lease_schema)),
            self.actor(GatedTable, self.lease_schema),
        )
        lease: Any = table.claim("report", "A", now=0, ttl=10)
        with table.guard(lease, now=9) as connection:
            future = b.call("claim", "report", "B", now=10, ttl=10)
            self.wait_for_query(BLOCKED, b.pid)
            connection.execute(CREATE_DOCUMENT)
        self.assertEqual(future.result(TIMEOUT_SECONDS), Lease("report", "B", 2, 20))

    def test_guard_without_a_lock_commits_a_stale_write(self) -> None:
        table, b = (
            self.enter_context(UnlockedGuardTable(self.lease_schema)),
            self.actor(GatedTable, self.lease_schema),
        )
        lease: Any = table.claim("report", "A", now=0, ttl=10)
        with table.guard(lease, now=9) as connection:
            future = b.call("claim", "report", "B", now=10, ttl=10)
            self.assertEqual(future.result(TIMEOUT_SECONDS), Lease("report", "B", 2, 20))
            connection.execute(CREATE_DOCUMENT)
            connection.execute(INSERT_DOCUMENT)  # commits although the lease was superseded
        self.assertEqual(self.documents(self.lease_schema), ["a"])

    def test_guard_that_waited_for_a_claim_is_refused(self) -> None:
        a, b = self.actor(GatedTable, self.lease_schema), self.actor(GatedTable, self.lease_schema)
        lease = a.call("claim", "report", "A", now=0, ttl=10).result(TIMEOUT_SECONDS)
        a.store.gate = gate = Gate()

        def guarded() -> None:
            with b.store.guard(lease, now=9):
                raise AssertionError("the block ran")

        a.call("claim", "report", "B", now=10, ttl=10)
        self.assertTrue(gate.reached.wait(TIMEOUT_SECONDS))
        lost = b.thread.submit(guarded)
        self.wait_for_query(BLOCKED, b.pid)
        gate.opened.set()
        self.assertRaisesRegex(LeaseLost, "current epoch: 2", lost.result, TIMEOUT_SECONDS)

    def test_claim_that_waited_for_a_completing_block_is_refused(self) -> None:
        table, b = (
            self.enter_context(LeaseTable(self.lease_schema)),
            self.actor(GatedTable, self.lease_schema),
        )
        lease: Any = table.claim("report", "A", now=0, ttl=10)
        with table.guard(lease, now=9):
            table.complete(lease, "done", now=9)
            future = b.call("claim", "report", "B", now=10, ttl=10)
            self.wait_for_query(BLOCKED, b.pid)
        self.assertIsNone(future.result(TIMEOUT_SECONDS))
        self.assertEqual(self.lease_rows(), [LeaseRow("report", "A", 1, 10, "done")])
