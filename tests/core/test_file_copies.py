"""Acknowledged writes survive file copies, forks, backups and other SQLite clients."""

from __future__ import annotations

import os
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any
from unittest import mock

import leases
from leases import LeaseTable
from tests.core.helpers import (
    LINUX,
    REFUSED,
    WAYS,
    BesideTest,
    copy_folder,
    read,
)
from tests.support.core import two_threads
from tests.support.spawned import FOREVER


@LINUX
class OwnReaderTest(BesideTest):
    """C31: to close any descriptor of a file takes the process's locks on it away."""

    def test_c31_what_reads_the_file_takes_nothing_away(self) -> None:
        link = self.folder / "link.db"
        link.symlink_to(self.path)
        with self.table() as table, LeaseTable(link) as linked, self.sink() as sink:
            for number, way in enumerate(WAYS):
                for opened in (table, linked):
                    name = f"{number} {opened is linked}"
                    with opened.together():  # which has a lock of its own
                        granted: Any = opened.claim(name, "A", now=0, ttl=10)
                    way(self.path)
                    self.open_elsewhere()
                    self.assertTrue(opened.complete(granted, "done", now=0))
                self.assertEqual(sink.write("r", number + 1, "v"), "written")
        self.assertEqual({row[4] for row in self.stored()}, {"done"})
        self.assertEqual((len(self.names()), self.sunk()), (10, [("r", 5, 5, 0, "v")]))

    def test_one_of_several_that_is_closed_takes_nothing_from_the_others(self) -> None:
        with self.table() as table:
            for closes in (self.table().close, self.sink().close, sqlite3.connect(self.path).close):
                closes()
                read(self.path)
                self.open_elsewhere()
            self.assertIsNotNone(table.claim("r", "A", now=0, ttl=10))
        self.assertEqual(self.names(), ["r"])

    def test_another_thread_that_closes_in_vain_takes_nothing_away(self) -> None:
        with two_threads() as threads:
            for name, (its, others) in zip("ab", threads, strict=True):
                table = its(partial(LeaseTable, self.path))
                with self.assertRaisesRegex(sqlite3.ProgrammingError, "thread"):
                    others(table.close)
                read(self.path)
                self.open_elsewhere()
                self.assertIsNotNone(its(partial(table.claim, name, "A", now=0, ttl=10)))
                found = self.elsewhere(f"print(LeaseTable(sys.argv[1]).get({name!r}).epoch)")
                self.assertEqual(found, "1")
                its(table.close)

    def test_what_an_interrupt_has_left_open_ends_with_its_object(self) -> None:
        """Otherwise its lock would last as long as another object has the file open."""
        with self.table(timeout=0) as other:
            table = self.table()
            table._db._begin()
            table.close()
            self.assertIsNotNone(other.claim("r", "A", now=0, ttl=10))
        self.assertEqual(self.names(), ["r"])

    def test_whoever_closes_the_file_last_removes_the_log(self) -> None:
        log = self.path.with_name("leases.db-wal")
        for ends in ("table.close()", "del table", "pass", "sink = FencedSink(table); del sink"):
            left = f"table = LeaseTable(sys.argv[1])\ntable.claim('r', 'A', now=0, ttl=1)\n{ends}"
            self.elsewhere(left)
            self.assertFalse(log.exists(), ends)
        self.elsewhere("""
import threading
left = []
thread = threading.Thread(target=lambda: left.append(LeaseTable(sys.argv[1])))
thread.start()
thread.join()  # no other one can close its table
""")
        self.assertFalse(log.exists(), "opened in a thread that has ended")

    def test_a_plain_readers_descriptor_is_not_taken_for_sqlites(self) -> None:
        """A read-only descriptor cannot take a write lock."""
        self.table().close()
        self.stored("PRAGMA journal_mode = DELETE")
        lower = [os.open(os.devnull, os.O_RDONLY) for _ in range(9)]
        with self.path.open("rb"):
            for number in lower:  # where SQLite's will be
                os.close(number)
            with self.table(timeout=0) as table, table.together():
                self.assertIsNotNone(table.claim("r", "A", now=0, ttl=10))
        self.assertEqual(self.names(), ["r"])

    def test_another_copy_of_sqlite_comes_and_goes(self) -> None:
        """A second copy of SQLite can close the descriptors that the library has borrowed."""
        with self.table() as table, self.sink() as sink:
            theirs = [os.open(f"{self.path}{end}", os.O_RDWR) for end in ("", "-shm")]
            with self.table() as third, third.together():  # it has looked at theirs
                for descriptor in theirs:
                    os.close(descriptor)
                self.open_elsewhere()
                self.assertIsNotNone(third.claim("r", "A", now=0, ttl=10))
            with sink.transaction("r", 1):
                pass
            self.assertIsNotNone(table.claim("s", "A", now=0, ttl=10))
        self.assertEqual(self.names(), ["r", "s"])

    def test_nobody_else_writes_in_the_midst_of_a_block_that_copies_the_file(self) -> None:
        rival = "LeaseTable(sys.argv[1], timeout=0).claim(sys.stdin.read(), 'B', now=0, ttl=9)"
        for mode in ("WAL", "DELETE"):
            self.table().close()
            self.stored(f"PRAGMA journal_mode = {mode}")
            with self.table() as table:
                with table.together():
                    self.assertIsNotNone(table.claim(f"{mode} A", "A", now=0, ttl=10))
                    copy_folder(self.path)
                    self.assertIn("locked", self.elsewhere(REFUSED))
                self.elsewhere(rival, f"{mode} C")
        self.assertEqual(self.names(), ["DELETE A", "DELETE C", "WAL A", "WAL C"])

    def test_after_its_end_the_logs_index_is_still_locked(self) -> None:
        """A process that could lock the -shm file exclusively would reinitialize it."""
        with self.table() as table:
            with table.together():
                self.assertIsNotNone(table.claim("r", "A", now=0, ttl=10))
            copy_folder(self.path)
            told = self.elsewhere(
                """
import fcntl
with open(sys.argv[1] + "-shm", "r+b") as index:
    try:
        fcntl.lockf(index, fcntl.LOCK_EX | fcntl.LOCK_NB, *reversed(INDEX_OPEN))
    except OSError:
        print("refused")
""".replace("INDEX_OPEN", str(leases.SHM_IN_USE_LOCK))
            )
        self.assertEqual(told, "refused")

    def test_nor_after_its_owner_has_changed_the_journal_mode(self) -> None:
        self.table().close()
        self.stored("PRAGMA journal_mode = DELETE")
        with self.table() as table:
            self.stored("PRAGMA journal_mode = WAL")
            with table.together():
                self.assertIsNotNone(table.claim("r", "A", now=0, ttl=10))
                copy_folder(self.path)
                self.assertIn("locked", self.elsewhere(REFUSED))
        self.assertEqual(self.names(), ["r"])

    @mock.patch("threading.active_count", lambda: 2)  # whatever another test has left
    def test_nor_in_the_midst_of_a_call_while_another_thread_copies_it(self) -> None:
        told = list[str]()

        def midst(sql: str) -> None:
            if sql.startswith("COMMIT"):
                thread.submit(copy_folder, self.path).result(FOREVER)
                told.append(self.elsewhere(REFUSED))

        with self.table() as table, ThreadPoolExecutor(1) as thread:
            table._db.connection.set_trace_callback(midst)
            self.assertIsNotNone(table.claim("r", "A", now=0, ttl=10))
            table._db.connection.set_trace_callback(None)
        self.assertEqual(len(told), 1)
        self.assertIn("locked", told[0])
        self.assertEqual(self.names(), ["r"])

    def test_another_thread_that_waits_in_vain_takes_no_lock_away(self) -> None:
        """An OFD lock belongs to a descriptor, which all threads share."""
        with self.table() as table, two_threads() as ((_, there), _):
            other = there(partial(LeaseTable, self.path, timeout=0))
            self.assertIsNotNone(there(partial(other.claim, "q", "B", now=0, ttl=10)))
            with table.together():
                self.assertIsNotNone(table.claim("r", "A", now=0, ttl=10))
                with self.assertRaisesRegex(sqlite3.OperationalError, "locked"):
                    there(partial(other.claim, "s", "B", now=0, ttl=10))
                there(there(partial(LeaseTable, self.path, timeout=0)).close)
                copy_folder(self.path)
                self.assertIn("locked", self.elsewhere(REFUSED))
            there(other.close)
        self.assertEqual(self.names(), ["q", "r"])

    def test_a_copy_inside_a_block_alone_does_no_harm(self) -> None:
        with self.sink().transaction("r", 1) as connection:
            connection.execute("CREATE TABLE work (id)")
            copy_folder(self.path)
        self.assertEqual(self.sunk(), [("r", 1, 0, 0, None)])
