"""A sink can share the connection of a lease table."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from typing import Any

from leases import FencedSink, Lease, LeaseRow, LeaseTable, take_over
from tests.support.core import DatabaseTest, Time, waiting


class SharedTest(DatabaseTest):
    """One connection for a lease table and a sink."""

    def setUp(self) -> None:
        super().setUp()
        self.leases = self.table(timeout=1, foreign_keys=True)
        self.fenced = FencedSink(self.leases)

    def statements(self, call: Any) -> list[str]:
        """Return the first words of the SQL that a call runs."""
        traced = list[str]()
        self.leases.get("r")  # whatever a block has set is off by then
        self.leases._db.connection.set_trace_callback(traced.append)
        call()
        self.leases._db.connection.set_trace_callback(None)
        return [sql.split()[0] for sql in traced]

    def take(self, owner: str, now: int) -> Lease | None:
        return take_over(self.leases, self.fenced, "r", owner, now=now, ttl=10)

    def test_the_sink_takes_no_options_of_its_own(self) -> None:
        options: Any
        for options in ({"timeout": 5.0}, {"foreign_keys": True}, {"timeout": 1}):
            with self.assertRaisesRegex(TypeError, "timeout or foreign_keys"):
                FencedSink(self.leases, **options)

    def test_the_lease_table_is_what_closes_the_file(self) -> None:
        with self.fenced:
            self.assertEqual(self.fenced.write("r", 1, "v"), "written")
        self.assertEqual(self.fenced.write("r", 2, "w"), "written")
        self.leases.close()
        self.assertRaises(sqlite3.ProgrammingError, self.fenced.get, "r")

    def test_a_sink_is_opened_before_a_block(self) -> None:
        with self.leases.together():
            self.assertRaisesRegex(RuntimeError, "in use", FencedSink, self.leases)

    def test_a_takeover_is_one_transaction(self) -> None:
        took = self.statements(lambda: self.assertEqual(self.take("A", 0), Lease("r", "A", 1, 10)))
        self.assertEqual(took.count("BEGIN"), 1)
        refused = self.statements(lambda: self.assertIsNone(self.take("B", 9)))
        self.assertEqual({*refused}, {"SELECT"})  # it holds up nobody
        self.assertEqual(self.take("B", 10), Lease("r", "B", 2, 20))
        self.assertEqual(self.sunk(), [("r", 2, 0, 0, None)])

    def test_a_takeover_may_stand_in_a_block(self) -> None:
        with self.assertRaises(LookupError), self.leases.together():
            self.assertEqual(self.take("A", 0), Lease("r", "A", 1, 10))
            raise LookupError
        self.assertEqual(self.stored() + self.sunk(), [])

    def test_not_with_a_sink_elsewhere(self) -> None:
        """A rollback would undo the claim but not the seal, or the reverse."""
        with FencedSink(self.folder / "sink.db") as elsewhere:
            for block in (self.leases.together(), elsewhere.together()):
                with block, self.assertRaisesRegex(RuntimeError, "requires a shared connection"):
                    take_over(self.leases, elsewhere, "r", "A", now=0, ttl=10)
            self.assertIsNone(elsewhere.get("r"))
        self.assertEqual(self.stored(), [])

    def test_another_object_on_the_file_is_told_at_once(self) -> None:
        with self.leases.together(), LeaseTable(self.path) as other:
            with waiting(Time(self.fail)), self.assertRaisesRegex(RuntimeError, "together"):
                other.advance("r", 1)
        self.assertIsNone(self.leases.get("r"))

    def test_a_renewal_waits_for_no_disk(self) -> None:
        held: Any = self.leases.claim("r", "A", now=0, ttl=10)
        calls: list[tuple[Callable[[], object], int]] = [
            (lambda: self.leases.renew(held, now=0, ttl=20), 1),
            (lambda: self.leases.claim("s", "A", now=0, ttl=20), 3),
            (lambda: self.fenced.write("r", 1, "v"), 3),
        ]
        for call, level in calls:
            call()
            self.assertEqual(self.leases._db.query("PRAGMA synchronous"), [(level,)])
        self.assertEqual(self.leases.get("r"), LeaseRow("r", "A", 1, 20, None))
