"""Waiting for a locked database, and detecting a deadlock within one thread."""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Callable
from functools import partial
from typing import Any
from unittest import mock

import leases
from leases import FencedSink, LeaseRow, LeaseTable
from tests.support.core import DatabaseTest, Time, two_threads, waiting, writing


class WaitingTest(DatabaseTest):
    """A busy database is waited for, up to the timeout, and then nothing has changed."""

    def held(self, how: str = "BEGIN IMMEDIATE") -> sqlite3.Connection:
        other = self.plain()
        other.execute(how)
        return other

    def rollback_journal(self) -> Any:
        """Open as on a file system that takes no write-ahead log."""
        return mock.patch.object(leases, "WRITE_AHEAD", "PRAGMA journal_mode = DELETE")

    def test_every_writing_call_waits_and_succeeds(self) -> None:
        table, sink = self.table(), self.sink()
        granted = table.claim("r", "A", now=0, ttl=10)
        for call in writing(table, sink, granted):
            other = self.held()
            with waiting(Time(other.rollback)) as time:
                call()
            self.assertGreaterEqual(time.sleeps, 1)

    def test_a_call_gives_up_at_its_timeout_unchanged(self) -> None:
        table, sink = self.table(timeout=0.5), self.sink(timeout=0.5)
        granted = table.claim("r", "A", now=0, ttl=10)
        before = self.stored()
        other = self.held()
        call: Callable[[], object]
        for call in writing(table, sink, granted):
            with waiting(Time()) as time, self.assertRaises(sqlite3.OperationalError) as caught:
                call()
            self.assertRegex(str(caught.exception), "database is locked.*leases.db")
            self.assertTrue(1000.5 <= time.now <= 1000.6, time.now)
        other.execute("ROLLBACK")
        self.assertEqual(self.stored() + self.sunk(), before)
        self.assert_usable(table, sink)

    def test_without_a_timeout_a_call_fails_at_once(self) -> None:
        table = self.table(timeout=0)
        self.held()
        with waiting(Time()) as time, self.assertRaises(sqlite3.OperationalError):
            table.claim("r", "A", now=0, ttl=1)
        self.assertEqual(time.sleeps, 0)

    def test_c09_opening_waits_while_another_creates(self) -> None:
        for kind in (LeaseTable, FencedSink):
            self.path = self.folder / kind.__name__
            other = self.held()
            with waiting(Time(other.rollback)) as time:
                kind(self.path, timeout=3).close()
            self.assertGreaterEqual(time.sleeps, 1)

    def test_c09_a_table_that_another_made_meanwhile_is_taken(self) -> None:
        self.plain().execute("PRAGMA journal_mode = WAL")  # so that opening waits only to create
        for kind in (LeaseTable, FencedSink):
            other = self.held()
            other.execute(kind._create_sql)
            with waiting(Time(other.commit)) as time:
                kind(self.path, timeout=3).close()
            self.assertGreaterEqual(time.sleeps, 1)

    def test_c09_opening_gives_up_at_its_timeout(self) -> None:
        self.held()
        with waiting(Time()) as time, self.assertRaisesRegex(sqlite3.OperationalError, "locked"):
            LeaseTable(self.path, timeout=0.5)
        self.assertTrue(1000.5 <= time.now <= 1000.6, time.now)

    def test_reading_waits_on_a_rollback_journal(self) -> None:
        with self.rollback_journal():
            table = self.table()
        table.claim("r", "A", now=0, ttl=10)
        read: Callable[[], object]
        for read in (lambda: table.get("r"), lambda: next(table.rows())):
            other = self.held("BEGIN EXCLUSIVE")
            with waiting(Time(other.rollback)) as time:
                self.assertEqual(read(), LeaseRow("r", "A", 1, 10, None))
            self.assertGreaterEqual(time.sleeps, 1)

    def test_committing_waits_on_a_rollback_journal(self) -> None:
        with self.rollback_journal():
            table, sink = self.table(), self.sink()
        table.claim("r", "A", now=0, ttl=10)

        def block() -> None:
            with sink.transaction("r", 1):
                pass

        call: Callable[[], object]
        for call in (lambda: table.claim("s", "A", now=0, ttl=10), block):
            reader = self.held("BEGIN")
            reader.execute("SELECT * FROM lease").fetchall()
            with waiting(Time(reader.rollback)) as time:
                call()
            self.assertGreaterEqual(time.sleeps, 1)
        self.assertEqual([row[0] for row in self.stored()], ["r", "s"])
        self.assertEqual(self.sunk(), [("r", 1, 0, 0, None)])

    def test_each_call_has_its_timeout_for_itself(self) -> None:
        with self.rollback_journal():
            table, sink = self.table(timeout=2), self.sink(timeout=2)

        def busy(how: str, read: str = "") -> None:
            """Keep the others waiting for a second and a half."""
            other, until = self.held(how), time.now + 1.5
            other.execute(read or "SELECT 1").fetchall()
            time.during = lambda: other.rollback() if time.now >= until else None

        with waiting(Time()) as time:
            for name in "ab":
                busy("BEGIN IMMEDIATE")
                self.assertIsNotNone(table.claim(name, "A", now=0, ttl=1))
            busy("BEGIN IMMEDIATE")
            with sink.transaction("r", 1):
                busy("BEGIN", read="SELECT * FROM lease")
        self.assertGreaterEqual(time.now, 1006)
        self.assertEqual(self.sunk(), [("r", 1, 0, 0, None)])

    def test_a_timeout_is_five_seconds_unless_another_is_given(self) -> None:
        for opened in (self.table(), self.sink()):
            other = self.held()
            with waiting(Time()) as time, self.assertRaises(sqlite3.OperationalError):
                opened.seal("r", 1) if hasattr(opened, "seal") else opened.advance("r", 1)
            self.assertTrue(1005 <= time.now <= 1005.1, time.now)
            other.rollback()

    def test_a_commit_that_gives_up_has_changed_nothing(self) -> None:
        with self.rollback_journal():
            table = self.table(timeout=1)
        table.claim("r", "A", now=0, ttl=10)
        reader = self.held("BEGIN")
        reader.execute("SELECT * FROM lease").fetchall()
        with waiting(Time()) as time, self.assertRaises(sqlite3.OperationalError):
            table.claim("s", "A", now=0, ttl=10)
        self.assertTrue(1001 <= time.now <= 1001.1, time.now)
        reader.execute("ROLLBACK")
        self.assertEqual([row[0] for row in self.stored()], ["r"])
        self.assert_usable(table)

    def slept(self, random: int) -> list[float]:
        """Let a call give up while each random byte is the same, and answer its sleeps."""
        table = self.table(timeout=1)
        other = self.held()
        with waiting(Time()) as time, self.assertRaises(sqlite3.OperationalError):
            with mock.patch("os.urandom", lambda count: bytes([random]) * count):
                table.claim("r", "A", now=0, ttl=1)
        other.close()
        slept: list[float] = time.slept
        return slept

    def test_the_longest_waiter_tries_most_often(self) -> None:
        bounds = self.slept(255)
        self.assertEqual(bounds, sorted(bounds, reverse=True))
        self.assertLess(20 * bounds[50], 1.001 * bounds[0])  # a newcomer steps back this far
        self.assertGreater(bounds[1], bounds[2])  # and comes nearer with each try
        self.assertEqual(len(set(bounds[50:])), 1)  # down to a rest that leaves others the cores
        self.assertTrue(0 < bounds[-1] <= bounds[0] <= 0.02, bounds)

    def test_two_that_began_together_try_apart(self) -> None:
        sides = self.slept(255), self.slept(51), self.slept(0)
        for bound, fifth, none in zip(*sides, strict=False):  # a shorter sleep, more of them
            self.assertAlmostEqual(fifth, bound / 5)
            self.assertEqual(none, 0)

    def test_a_refused_claim_waits_for_nobody_who_writes(self) -> None:
        table = self.table(timeout=1)
        table.claim("r", "A", now=0, ttl=10)
        self.held()
        with waiting(Time()) as time:
            self.assertIsNone(table.claim("r", "B", now=0, ttl=10))
            self.assertEqual(time.sleeps, 0)
            with self.assertRaises(sqlite3.OperationalError):  # it looks free, and may not be
                table.claim("r", "B", now=10, ttl=10)
        self.assertEqual(self.stored(), [("r", "A", 1, 10, None)])

    def test_a_claim_compares_again_what_has_changed_while_it_waited(self) -> None:
        table = self.table()
        for name, change, epoch in (
            ("taken", "owner = 'B', epoch = 2, deadline = 9", 2),
            ("held", "deadline = 9", 1),  # by a renewal whose clock is behind
            ("done", "result = 'x'", 1),  # likewise
            ("advanced", "epoch = 5", 6),
        ):
            self.assertIsNotNone(table.claim(name, "A", now=0, ttl=1))
            other = self.held()
            other.execute(f"UPDATE lease SET {change} WHERE resource = ?", (name,))
            with waiting(Time(other.commit)):
                granted = table.claim(name, "C", now=5, ttl=1)
            self.assertEqual(granted is not None, name == "advanced", name)
            self.assertIn((name, epoch), self.stored("SELECT resource, epoch FROM lease"))

    def test_other_errors_are_not_waited_for(self) -> None:
        table = self.table()
        self.plain().execute("DROP TABLE lease")
        with waiting(Time()) as time, self.assertRaises(sqlite3.OperationalError):
            table.get("r")
        self.assertEqual(time.sleeps, 0)


class OneThreadTest(DatabaseTest):
    """A call on a file on which the same thread has a block open would wait for itself."""

    def test_c26_waiting_for_oneself_is_an_error_at_once(self) -> None:
        sink, table, other = self.sink(), self.table(), self.sink()
        granted = table.claim("r", "A", now=0, ttl=10)
        before = self.stored()
        with waiting(Time(partial(self.fail, "it waited"))):
            with sink.transaction("r", 1):
                for call in writing(table, other, granted):
                    with self.assertRaisesRegex(RuntimeError, "leases.db: deadlock: this thread"):
                        call()
                self.assertEqual((table.get("r"), [*other.rows()]), (LeaseRow(*before[0]), []))
            with table.guard(granted, now=0), self.assertRaisesRegex(RuntimeError, "deadlock"):
                sink.seal("t", 1)
        self.assertEqual((self.stored(), self.sunk()), (before, [("r", 1, 0, 0, None)]))
        self.assert_usable(table, sink, other)

    def test_it_is_the_file_that_counts_not_its_name(self) -> None:
        sink = self.sink()
        link = self.folder / "link.db"
        link.symlink_to(self.path)
        with FencedSink(link) as other, FencedSink(self.folder / "apart.db") as apart:
            with sink.transaction("r", 1):
                self.assertRaises(RuntimeError, other.seal, "t", 1)
                self.assertEqual(apart.seal("t", 1), "sealed")
                with FencedSink(":memory:") as memory, memory.transaction("r", 1):
                    self.assertEqual(apart.seal("u", 1), "sealed")

    def test_files_of_one_number_on_two_disks_are_two(self) -> None:
        found = [os.stat_result((0, 7, disk, *range(7))) for disk in (1, 2)]
        with mock.patch("os.stat", side_effect=found):
            self.assertNotEqual(leases._file_id("a"), leases._file_id("b"))

    def test_another_thread_waits_as_ever(self) -> None:
        def seal(timeout: float) -> str:
            with FencedSink(self.path, timeout=timeout) as other:
                return other.seal("t", 1)

        with two_threads() as threads:
            for its, others in threads:
                sink = its(partial(FencedSink, self.path))
                block = sink.transaction("r", 1)
                its(block.__enter__)
                with waiting(Time()) as time:
                    with self.assertRaisesRegex(sqlite3.OperationalError, "locked"):
                        others(partial(seal, 0.5))
                self.assertGreater(time.sleeps, 0)
                its(partial(block.__exit__, None, None, None))
                its(sink.close)
                self.assertIn(others(partial(seal, 0)), ("sealed", "replay"))

    def test_an_abandoned_block_holds_nobody_up(self) -> None:
        block = self.sink().transaction("r", 1)
        block.__enter__()
        del block
        self.assertEqual(self.sink().seal("t", 1), "sealed")
