"""Test races in the PostgreSQL store, and check that naive variants of it fail.

    python3 -m unittest tests.integration.test_postgres_races

Ordering does not depend on sleeps: one client pauses before COMMIT until the server reports that
the other is waiting for it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from leasekit.postgres import FencedSink, LeaseTable, tables
from leases import Lease, LeaseLost, LeaseRow, OutcomeUnknown, SinkRow
from tests.integration.postgres_support import (
    BLOCKED,
    DOCUMENT,
    INSERT,
    LIMIT,
    TERMINATE,
    Gate,
    HeldSink,
    HeldTable,
    Postgres,
)


class PlainRead:
    """Decide by a plain SELECT, then upsert: right under SQLite's BEGIN IMMEDIATE, wrong here."""

    def _insert_or_lock(self: Any, first: tuple[Any, ...], **_: bool) -> Any:
        row = self._execute(self._get_sql, first[:1]).fetchone()
        if row is None:
            self._execute(self.upsert, first)
            return None
        return self._row_type._make(row)


class PlainReadSink(PlainRead, HeldSink):
    upsert = tables.INSERT_SINK.replace(
        "DO NOTHING",
        "DO UPDATE SET fence = excluded.fence, epoch = excluded.epoch, seq = excluded.seq, "
        "value = excluded.value",
    )


class PlainReadTable(PlainRead, HeldTable):
    upsert = tables.INSERT_LEASE.replace(
        "DO NOTHING",
        "DO UPDATE SET owner = excluded.owner, epoch = excluded.epoch, "
        "deadline = excluded.deadline",
    )


class LockAboveTheFenceSink(HeldSink):
    """Lock the row only where the fence must be raised: equal epochs then go by a plain read."""

    def _insert_or_lock(self: Any, first: tuple[Any, ...], **_: bool) -> Any:
        if self._execute(self._insert_sql, first).rowcount == 1:
            return None
        row = self._row_type._make(self._execute(self._get_sql, first[:1]).fetchone())
        if first[1] > row.fence:
            row = self._row_type._make(self._execute(self._lock_sql, first[:1]).fetchone())
        return row


class OneSnapshotSink(HeldSink):
    """Insert and read in one statement: it reads in the snapshot from before the wait."""

    def _insert_or_lock(self: Any, first: tuple[Any, ...], **_: bool) -> Any:
        both = (
            f"WITH new AS ({self._insert_sql} RETURNING 1) SELECT * FROM sink WHERE resource = %s"
        )
        row = self._execute(both, (*first, first[0])).fetchone()
        return None if row is None else self._row_type._make(row)


class UnlockedGuardTable(HeldTable):
    """Ask for the lease without locking its row."""

    def _execute(self, query: Any, values: tuple[Any, ...] = ()) -> Any:
        unlocked = query.replace("FOR UPDATE", "") if query == tables.LOCK_HELD else query
        return super()._execute(unlocked, values)


def call(method: str, *values: Any) -> tuple[Any, ...]:
    """Name a method and its arguments, those by keyword in a dict at the end."""
    return (method, *values)


class SinkRaces(Postgres):
    """Two writes of one resource; each schedule with the store, then with a twin that breaks."""

    def first_writes(self, kind: Callable[..., Any]) -> tuple[Any, list[SinkRow]]:
        a, b = call("write", "report", 2, "new", {}), call("write", "report", 1, "old", {})
        return self.race(kind, self.sink, a, b), self.sink_rows()

    def test_of_two_first_writes_the_higher_epoch_stays(self) -> None:
        answers, rows = self.first_writes(HeldSink)
        self.assertEqual(answers, ("written", "stale"))
        self.assertEqual(rows, [SinkRow("report", 2, 2, 0, "new")])

    def test_a_plain_read_lets_the_lower_first_write_win(self) -> None:
        answers, rows = self.first_writes(PlainReadSink)
        self.assertEqual(answers, ("written", "written"))
        self.assertEqual(rows, [SinkRow("report", 1, 1, 0, "old")])

    def test_one_snapshot_for_insert_and_read_answers_for_a_write_it_never_made(self) -> None:
        answers, rows = self.first_writes(OneSnapshotSink)
        self.assertEqual(answers, ("written", "written"))
        self.assertEqual(rows, [SinkRow("report", 2, 2, 0, "new")])

    def equal_first_writes(self, kind: Callable[..., Any]) -> tuple[Any, list[SinkRow]]:
        a, b = call("write", "report", 1, "a", {}), call("write", "report", 1, "b", {})
        return self.race(kind, self.sink, a, b), self.sink_rows()

    def test_of_two_equal_first_writes_the_second_is_a_conflict(self) -> None:
        answers, rows = self.equal_first_writes(HeldSink)
        self.assertEqual(answers, ("written", "conflict"))
        self.assertEqual(rows, [SinkRow("report", 1, 1, 0, "a")])

    def test_a_plain_read_accepts_two_equal_first_writes(self) -> None:
        answers, rows = self.equal_first_writes(PlainReadSink)
        self.assertEqual(answers, ("written", "written"))
        self.assertEqual(rows, [SinkRow("report", 1, 1, 0, "b")])

    def equal_writes(self, kind: Callable[..., Any]) -> tuple[Any, list[SinkRow]]:
        with FencedSink(self.sink) as sink:
            sink.seal("report", 1)
        a, b = call("write", "report", 1, "a", {}), call("write", "report", 1, "b", {})
        return self.race(kind, self.sink, a, b, before=tables.STORE), self.sink_rows()

    def test_equal_writes_in_a_sealed_term_conflict(self) -> None:
        answers, rows = self.equal_writes(HeldSink)
        self.assertEqual(answers, ("written", "conflict"))
        self.assertEqual(rows, [SinkRow("report", 1, 1, 0, "a")])

    def test_a_lock_only_above_the_fence_accepts_two_equal_writes(self) -> None:
        answers, rows = self.equal_writes(LockAboveTheFenceSink)
        self.assertEqual(answers, ("written", "written"))
        self.assertEqual(rows, [SinkRow("report", 1, 1, 0, "a")])

    def raised_fence(self, kind: Callable[..., Any]) -> tuple[Any, list[SinkRow]]:
        with FencedSink(self.sink) as sink:
            sink.write("report", 1, "first")
        a, b = call("seal", "report", 3, {}), call("write", "report", 2, "old", {})
        return self.race(kind, self.sink, a, b), self.sink_rows()

    def test_a_write_that_waited_sees_the_fence_raised_meanwhile(self) -> None:
        answers, rows = self.raised_fence(HeldSink)
        self.assertEqual(answers, ("sealed", "stale"))
        self.assertEqual(rows, [SinkRow("report", 3, 1, 0, "first")])

    def test_a_plain_read_lowers_the_fence_raised_meanwhile(self) -> None:
        answers, rows = self.raised_fence(PlainReadSink)
        self.assertEqual(answers, ("sealed", "written"))
        self.assertEqual(rows, [SinkRow("report", 2, 2, 0, "old")])

    def test_a_first_write_that_was_rolled_back_leaves_the_way_to_the_next(self) -> None:
        a, b = self.actor(HeldSink, self.sink), self.actor(HeldSink, self.sink)
        a.store.gate = gate = Gate()
        lost = a.call("write", "report", 2, "new")
        self.assertTrue(gate.reached.wait(LIMIT))
        answer = b.call("write", "report", 1, "old")
        self.until(BLOCKED, b.pid)
        self.ask(TERMINATE, a.pid)
        self.assertEqual(answer.result(LIMIT), "written")
        gate.opened.set()
        # A's COMMIT met a connection that was gone; that it was never sent can't be told.
        self.assertRaises(OutcomeUnknown, lost.result, LIMIT)
        self.assertEqual(self.sink_rows(), [SinkRow("report", 1, 1, 0, "old")])


class LeaseRaces(Postgres):
    """Two claims of one resource, and a claim beside a guard's block."""

    def claims(self, kind: Callable[..., Any], tick: int) -> tuple[Any, list[LeaseRow]]:
        options = {"now": tick, "ttl": 10}
        a, b = call("claim", "report", "A", options), ("claim", "report", "B", options)
        return self.race(kind, self.lease, a, b), self.lease_rows()

    def test_of_two_first_claims_one_is_granted(self) -> None:
        answers, rows = self.claims(HeldTable, 0)
        self.assertEqual(answers, (Lease("report", "A", 1, 10), None))
        self.assertEqual(rows, [LeaseRow("report", "A", 1, 10, None)])

    def test_a_plain_read_grants_the_first_epoch_twice(self) -> None:
        answers, _ = self.claims(PlainReadTable, 0)
        self.assertEqual([lease.epoch for lease in answers], [1, 1])

    def test_of_two_claims_of_an_expired_lease_one_is_granted(self) -> None:
        with LeaseTable(self.lease) as table:
            table.claim("report", "old", now=0, ttl=10)
        answers, rows = self.claims(HeldTable, 10)
        self.assertEqual(answers, (Lease("report", "A", 2, 20), None))
        self.assertEqual(rows, [LeaseRow("report", "A", 2, 20, None)])

    def test_a_plain_read_grants_an_expired_lease_twice(self) -> None:
        with LeaseTable(self.lease) as table:
            table.claim("report", "old", now=0, ttl=10)
        answers, _ = self.claims(PlainReadTable, 10)
        self.assertEqual([lease.epoch for lease in answers], [2, 2])

    def test_a_renewal_that_waited_for_a_claim_is_refused(self) -> None:
        with LeaseTable(self.lease) as table:
            lease: Any = table.claim("report", "old", now=0, ttl=10)
        a, b = (
            ("claim", "report", "A", {"now": 10, "ttl": 10}),
            ("renew", lease, {"now": 9, "ttl": 9}),
        )
        answers = self.race(HeldTable, self.lease, a, b)
        self.assertEqual(answers, (Lease("report", "A", 2, 20), None))
        self.assertEqual(self.lease_rows(), [LeaseRow("report", "A", 2, 20, None)])

    def test_a_completion_that_waited_for_a_claim_is_refused(self) -> None:
        with LeaseTable(self.lease) as table:
            lease: Any = table.claim("report", "old", now=0, ttl=10)
        a, b = (
            ("claim", "report", "A", {"now": 10, "ttl": 10}),
            ("complete", lease, "r", {"now": 9}),
        )
        self.assertFalse(self.race(HeldTable, self.lease, a, b)[1])
        self.assertEqual(self.lease_rows(), [LeaseRow("report", "A", 2, 20, None)])

    def test_an_advance_that_waited_for_a_claim_raises_its_epoch(self) -> None:
        a, b = call("claim", "report", "A", {"now": 0, "ttl": 10}), call("advance", "report", 5, {})
        self.assertTrue(self.race(HeldTable, self.lease, a, b)[1])
        self.assertEqual(self.lease_rows(), [LeaseRow("report", "A", 5, 0, None)])

    def test_a_claim_that_is_refused_waits_for_nobody(self) -> None:
        table, b = self.enter(LeaseTable(self.lease)), self.enter(LeaseTable(self.lease, timeout=1))
        lease: Any = table.claim("report", "A", now=0, ttl=10)
        with table.guard(lease, now=9):
            self.assertIsNone(b.claim("report", "B", now=9, ttl=10))

    def test_a_claim_waits_for_the_block_of_a_guard(self) -> None:
        table, b = self.enter(LeaseTable(self.lease)), self.actor(HeldTable, self.lease)
        lease: Any = table.claim("report", "A", now=0, ttl=10)
        with table.guard(lease, now=9) as connection:
            answer = b.call("claim", "report", "B", now=10, ttl=10)
            self.until(BLOCKED, b.pid)
            connection.execute(DOCUMENT)
        self.assertEqual(answer.result(LIMIT), Lease("report", "B", 2, 20))

    def test_a_guard_that_locks_nothing_lets_a_claim_in_before_its_write(self) -> None:
        table, b = self.enter(UnlockedGuardTable(self.lease)), self.actor(HeldTable, self.lease)
        lease: Any = table.claim("report", "A", now=0, ttl=10)
        with table.guard(lease, now=9) as connection:
            answer = b.call("claim", "report", "B", now=10, ttl=10)
            self.assertEqual(answer.result(LIMIT), Lease("report", "B", 2, 20))
            connection.execute(DOCUMENT)
            connection.execute(INSERT)  # of an epoch that was over before it, and it is committed
        self.assertEqual(self.documents(self.lease), ["a"])

    def test_a_guard_that_waited_for_a_claim_is_refused(self) -> None:
        a, b = self.actor(HeldTable, self.lease), self.actor(HeldTable, self.lease)
        lease = a.call("claim", "report", "A", now=0, ttl=10).result(LIMIT)
        a.store.gate = gate = Gate()

        def guarded() -> None:
            with b.store.guard(lease, now=9):
                raise AssertionError("the block ran")

        a.call("claim", "report", "B", now=10, ttl=10)
        self.assertTrue(gate.reached.wait(LIMIT))
        lost = b.thread.submit(guarded)
        self.until(BLOCKED, b.pid)
        gate.opened.set()
        self.assertRaisesRegex(LeaseLost, "current epoch: 2", lost.result, LIMIT)

    def test_a_claim_that_waited_for_a_completing_block_is_refused(self) -> None:
        table, b = self.enter(LeaseTable(self.lease)), self.actor(HeldTable, self.lease)
        lease: Any = table.claim("report", "A", now=0, ttl=10)
        with table.guard(lease, now=9):
            table.complete(lease, "done", now=9)
            answer = b.call("claim", "report", "B", now=10, ttl=10)
            self.until(BLOCKED, b.pid)
        self.assertIsNone(answer.result(LIMIT))
        self.assertEqual(self.lease_rows(), [LeaseRow("report", "A", 1, 10, "done")])
