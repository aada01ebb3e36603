"""A locked, corrupt or incompatible database causes an error rather than data loss."""

from __future__ import annotations

import itertools
import os
import shutil
import sqlite3
import subprocess
import unittest
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any

from leases import FencedSink, Lease, LeaseRow, LeaseTable, SinkRow
from tests.support.core import DatabaseTest, mounted, writing
from tests.support.spawned import FOREVER

ROWS = 300


def calls(path: Path) -> list[Callable[[], object]]:
    """Open the path anew for one call of each kind, as a worker does that starts."""

    def call(kind: Any, name: str, *values: Any, **more: int) -> Callable[[], object]:
        def run() -> object:
            with kind(path, timeout=0) as opened:
                answer = getattr(opened, name)(*values, **more)
                return list(answer) if name == "rows" else answer

        return run

    return [
        call(LeaseTable, "get", "r150"),
        call(LeaseTable, "rows"),
        call(LeaseTable, "claim", "new", "B", now=0, ttl=1),
        call(LeaseTable, "claim", "r150", "B", now=99, ttl=1),
        call(FencedSink, "get", "r150"),
        call(FencedSink, "rows"),
        call(FencedSink, "write", "new", 1, "v"),
        call(FencedSink, "write", "r150", 2, "v"),
    ]


def remount(folder: Path, option: str) -> None:
    subprocess.run(["mount", "-o", f"remount,{option}", folder], check=True, timeout=FOREVER)


class HostileTest(DatabaseTest):
    def fill(self) -> bytes:
        """Make a database of a few pages; return what its file holds."""
        with LeaseTable(self.path), FencedSink(self.path), closing(self.plain()) as plain:
            names = [(f"r{number:03}",) for number in range(ROWS)]
            plain.execute("BEGIN")
            plain.executemany("INSERT INTO lease VALUES (?, 'A', 1, 10, NULL)", names)
            plain.executemany("INSERT INTO sink VALUES (?, 1, 1, 0, 'v')", names)
            plain.execute("COMMIT")
        return self.path.read_bytes()

    def assert_refused(self, call: Callable[[], object], cause: str) -> None:
        """It raises an error of SQLite's that names the cause and, once, the database."""
        with self.assertRaises(sqlite3.Error) as caught:
            call()
        told = str(caught.exception)
        self.assertRegex(told, cause)
        self.assertEqual((told.count("(database: "), len(told.splitlines())), (1, 1), told)
        self.assertIn("leases.db", told)

    def assert_whole(self) -> None:
        """Nothing that was there is lost, and nothing else has come."""
        whole = [(f"r{number:03}", "A", 1, 10, None) for number in range(ROWS)]
        self.assertEqual(self.stored(), whole)
        self.assertEqual(self.sunk(), [(row[0], 1, 1, 0, "v") for row in whole])
        self.assertEqual(self.stored("PRAGMA integrity_check"), [("ok",)])

    def test_a_file_that_another_program_locks_is_busy(self) -> None:
        self.fill()
        for journal in ("WAL", "DELETE"):
            with closing(self.plain()) as other:
                other.execute(f"PRAGMA journal_mode = {journal}")
                other.execute("PRAGMA locking_mode = EXCLUSIVE")
                other.execute("BEGIN EXCLUSIVE")
                other.execute("COMMIT")  # in this mode the lock stays
                for call in calls(self.path):
                    self.assert_refused(call, "database is locked")
            self.assert_whole()

    def test_a_file_that_was_cut_or_zeroed_is_malformed(self) -> None:
        whole = self.fill()
        page, pages = 4096, len(whole) // 4096
        self.assertGreater(pages, 7)
        malformed = "malformed|not a database"
        for wrong in (
            whole[:100],
            whole[:page],
            whole[: pages // 2 * page],
            bytes(page) + whole[page:],
            bytes(len(whole)),
        ):
            self.path.write_bytes(wrong)
            for call in calls(self.path):
                self.assert_refused(call, malformed)
            self.assertEqual(self.path.read_bytes(), wrong)
        for number, damage in itertools.product(range(1, pages), (bytes(page), b"\xff" * page)):
            for name in os.listdir(self.folder):
                (self.folder / name).unlink()  # what is left of the last round
            self.path.write_bytes(whole[: number * page] + damage + whole[(number + 1) * page :])
            refused = 0
            for call in calls(self.path):
                try:
                    call()
                except sqlite3.Error as error:
                    self.assertEqual(str(error).count("(database: "), 1, error)
                    self.assertRegex(str(error), malformed)
                    refused += 1
            self.assertGreater(refused, 0)

    def test_reading_rows_out_of_order_ends_in_an_error(self) -> None:
        """A damaged name at the end of a page would lead back to where the page began."""
        whole = self.fill()
        for number in (99, 199):
            self.path.write_bytes(whole.replace(b"r%03d" % number, b"a%03d" % number))
            for opened in (self.table(), self.sink()):
                rows = islice(opened.rows(), 2 * ROWS)
                self.assert_refused(partial(list, rows), "order")

    def test_a_later_error_names_the_database_too(self) -> None:
        self.fill()
        self.plain().execute("UPDATE lease SET owner = CAST(x'ff' AS TEXT)")  # that is no UTF-8
        table = self.table()
        for call in (partial(table.get, "r150"), partial(next, table.rows())):
            self.assert_refused(call, "decode")
        table.close()
        # Who may write to /dev, as root may, would find SQLite's journal of /dev/null left there.
        devices = ["/dev/null"] * (not os.access("/dev", os.W_OK)) + ["/dev/zero"]
        for device in devices if os.name == "posix" else ():
            with self.assertRaisesRegex(sqlite3.Error, rf"\(database: {device}\)"):
                LeaseTable(device)

    def test_a_file_damaged_while_open_raises(self) -> None:
        self.fill()
        for damage in ("zeroed", "cut", "emptied"):
            for name in os.listdir(self.folder):
                (self.folder / name).unlink()
            self.fill()
            size = self.path.stat().st_size
            table, sink = LeaseTable(self.path), FencedSink(self.path)
            granted = Lease("r150", "A", 1, 10)
            with self.path.open("r+b") as file:
                if damage == "zeroed":
                    file.write(bytes(size))
                else:
                    file.truncate(0 if damage == "emptied" else size // 8192 * 4096)
            reading: list[Callable[[], object]] = [
                partial(next, opened.rows()) for opened in (table, sink)
            ]
            for call in (*writing(table, sink, granted), *reading):
                with self.subTest(damage):
                    self.assert_refused(call, "malformed|not a database|disk I/O")
            table.close()
            sink.close()

    def test_a_table_made_by_others_works_or_is_refused(self) -> None:
        lease_columns, sink_columns = LeaseRow._fields, SinkRow._fields
        both = ", ".join(lease_columns), ", ".join(sink_columns)
        made = {
            "is a view": "CREATE TABLE a ({}); CREATE VIEW lease AS SELECT * FROM a;"
            "CREATE TABLE b ({}); CREATE VIEW sink AS SELECT * FROM b",
            "UPSERT": "CREATE TABLE a ({}); CREATE VIEW lease AS SELECT * FROM a;"
            "CREATE TABLE b ({}); CREATE VIEW sink AS SELECT * FROM b;"
            "CREATE TRIGGER c INSTEAD OF INSERT ON lease BEGIN SELECT 1; END;"
            "CREATE TRIGGER d INSTEAD OF INSERT ON sink BEGIN SELECT 1; END",
            "ON CONFLICT": "CREATE TABLE lease ({}); CREATE TABLE sink ({})",
            "already an index": "CREATE TABLE a ({}); CREATE INDEX lease ON a (owner);"
            "CREATE TABLE b ({}); CREATE INDEX sink ON b (value)",
            "columns": "CREATE TABLE lease ({}, more); CREATE TABLE sink ({}, more)",
        }
        for cause, sql in made.items():
            self.path.unlink(missing_ok=True)
            with closing(sqlite3.connect(self.path)) as plain:
                plain.executescript(sql.format(*both))
            for place in (2, 6):  # a claim and a write
                with self.subTest(cause):
                    self.assert_refused(calls(self.path)[place], cause)

    def test_no_trigger_keeps_a_row_out_in_silence(self) -> None:
        self.fill()
        table, sink, plain = self.table(), self.sink(), self.plain()
        for event, when in itertools.product(("INSERT", "UPDATE"), ("lease", "sink")):
            plain.execute(
                f"CREATE TRIGGER {event}_{when} BEFORE {event} ON {when} "
                f"WHEN new.resource NOT LIKE 'usable%' BEGIN SELECT RAISE(IGNORE); END"
            )
        granted = Lease("r150", "A", 1, 10)
        for call in (
            lambda: table.claim("new", "B", now=0, ttl=1),
            lambda: table.claim("r150", "B", now=99, ttl=1),
            lambda: sink.write("new", 1, "v"),
            lambda: sink.write("r150", 2, "v"),
            lambda: sink.seal("new", 1),
            lambda: sink.seal("r150", 2),
            lambda: sink.transaction("new", 1).__enter__(),
            lambda: sink.transaction("r150", 2).__enter__(),
        ):
            self.assert_refused(call, "a trigger suppressed a write")
        self.assertIsNone(table.renew(granted, now=0, ttl=99))
        self.assertFalse(table.complete(granted, "x", now=0))
        self.assertFalse(table.release(granted, now=0))
        self.assertFalse(table.advance("r150", 9))
        self.assert_whole()
        self.assert_usable(table, sink)

    def test_triggers_that_only_watch_are_allowed(self) -> None:
        table, sink, plain = self.table(), self.sink(), self.plain()
        plain.execute("CREATE TABLE seen (resource)")
        for event, when in itertools.product(("INSERT", "UPDATE"), ("lease", "sink")):
            plain.execute(
                f"CREATE TRIGGER {event}_{when} AFTER {event} ON {when} BEGIN "
                "INSERT INTO seen VALUES (new.resource), (new.resource); DELETE FROM seen; END"
            )
        for epoch in (1, 2):
            granted = table.claim("r", "A", now=epoch * 10, ttl=10)
            self.assertEqual(granted.epoch, epoch)
            self.assertEqual(sink.seal("r", epoch), "sealed")
            self.assertEqual(sink.write("r", epoch, "v"), "written")

    @unittest.skipUnless(hasattr(os, "fork"), "this platform has no fork")
    def test_with_another_files_journal_every_call_raises(self) -> None:
        """SQLite applies a hot journal to any file with a matching name, so calls must fail."""
        self.fill()
        with closing(self.plain()) as plain:
            plain.execute("PRAGMA journal_mode = DELETE")
        other = self.folder / "other.db"
        with closing(sqlite3.connect(other)) as plain, plain:
            plain.execute("CREATE TABLE x AS SELECT zeroblob(100000) AS y")
        child = os.fork()
        if child == 0:
            killed = sqlite3.connect(other, isolation_level=None)
            killed.execute("PRAGMA cache_size = 1")
            killed.execute("BEGIN")
            killed.execute("UPDATE x SET y = randomblob(100000)")
            os._exit(0)
        os.waitpid(child, 0)
        shutil.copy(f"{other}-journal", f"{self.path}-journal")
        with suppress(sqlite3.Error):
            self.table()  # it is the first to find the journal
        for call in calls(self.path):
            self.assert_refused(call, "malformed")

    def test_a_read_only_mount_refuses_and_loses_nothing(self) -> None:
        table = self.table()
        self.fill()
        table.claim("s", "A", now=0, ttl=1)  # as after a kill, the last commits are in the -wal
        with mounted(self, self.folder / "disk", "size=1m") as folder:
            for name in ("closed", "crashed"):
                (folder / name).mkdir()
                for end in ("", "-wal", "-shm"):
                    shutil.copy(f"{self.path}{end}", folder / name)
            self.path = folder / "closed" / self.path.name
            self.table().close()
            remount(folder, "ro")
            for call in calls(self.path):
                self.assert_refused(call, "readonly|unable to open")
            self.path = folder / "crashed" / self.path.name
            opened = calls(self.path)  # here reading may work
            for call in (*opened[2:4], *opened[6:]):
                self.assert_refused(call, "readonly|unable to open")
            remount(folder, "rw")
            for name in ("closed", "crashed"):
                self.path = folder / name / self.path.name
                names = [row[0] for row in self.stored()]
                self.assertEqual(names, [*(row[0] for row in self.sunk()), "s"])

    def test_a_disk_that_is_full_loses_nothing(self) -> None:
        with mounted(self, self.folder / "disk", "size=512k") as folder:
            self.path = folder / "leases.db"
            self.fill()
            table, sink = LeaseTable(self.path), FencedSink(self.path)
            with closing(table), closing(sink):
                with suppress(OSError), (folder / "fill").open("wb", buffering=0) as file:
                    while file.write(bytes(4096)):
                        pass
                for call in (
                    lambda: sink.write("new", 1, "v" * 100_000),
                    lambda: sink.write("r150", 2, "v" * 100_000),
                    lambda: table.claim("n" * 100_000, "A", now=0, ttl=1),
                ):
                    self.assert_refused(call, "full|disk I/O")
                self.assert_whole()
                (folder / "fill").unlink()
                self.assert_usable(table, sink)
