"""On Linux, a process can read or copy its open database without losing locks or commits."""

import os
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from unittest import mock

import leases
from leases import LeaseRow, LeaseTable
from tests.core.helpers import (
    JOURNAL_MODES,
    LOCK_DROPPING_ACTIONS,
    TRY_CLAIM_SCRIPT,
    MultiprocessTestCase,
    copy_directory,
    read_file,
    requires_linux,
)
from tests.support.core import two_threads
from tests.support.slow import slow
from tests.support.spawned import TIMEOUT_SECONDS


@requires_linux
class FileCopyTest(MultiprocessTestCase):
    """Closing any descriptor of a file drops all of the process's POSIX locks on that file."""

    @slow
    def test_reading_or_copying_the_file_loses_no_commits(self):
        link = self.folder / "link.db"
        link.symlink_to(self.path)
        with self.table() as table, LeaseTable(link) as linked, self.sink() as sink:
            for number, drop_locks in enumerate(LOCK_DROPPING_ACTIONS):
                for store in (table, linked):
                    name = f"{number} {store is linked}"
                    with store.together():  # also takes and releases an OFD write lock
                        lease = store.claim(name, "A", now=0, ttl=10)
                    drop_locks(self.path)
                    self.open_and_close_in_subprocess()
                    self.assertTrue(store.complete(lease, "done", now=0))
                self.assertEqual(sink.write("r", number + 1, "v"), "written")
        self.assertEqual({LeaseRow(*row).result for row in self.stored()}, {"done"})
        self.assertEqual(
            (len(self.resources()), self.stored_sink_rows()), (10, [("r", 5, 5, 0, "v")])
        )

    @slow
    def test_closing_one_connection_keeps_the_others_protected(self):
        with self.table() as table:
            for close in (self.table().close, self.sink().close, sqlite3.connect(self.path).close):
                close()
                read_file(self.path)
                self.open_and_close_in_subprocess()
            self.assertIsNotNone(table.claim("r", "A", now=0, ttl=10))
        self.assertEqual(self.resources(), ["r"])

    @slow
    def test_failed_close_from_another_thread_keeps_the_locks(self):
        with two_threads() as threads:
            for name, (in_owner_thread, in_other_thread) in zip("ab", threads, strict=True):
                table = in_owner_thread(partial(LeaseTable, self.path))
                with self.assertRaisesRegex(sqlite3.ProgrammingError, "thread"):
                    in_other_thread(table.close)
                read_file(self.path)
                self.open_and_close_in_subprocess()
                self.assertIsNotNone(
                    in_owner_thread(partial(table.claim, name, "A", now=0, ttl=10))
                )
                epoch = self.run_script(f"print(LeaseTable(sys.argv[1]).get({name!r}).epoch)")
                self.assertEqual(epoch, "1")
                in_owner_thread(table.close)

    def test_close_ends_an_interrupted_transaction(self):
        """Otherwise its lock would last as long as another object has the file open."""
        with self.table(timeout=0) as other:
            table = self.table()
            table._db._begin()
            table.close()
            self.assertIsNotNone(other.claim("r", "A", now=0, ttl=10))
        self.assertEqual(self.resources(), ["r"])

    @slow
    def test_last_close_deletes_the_wal(self):
        wal = self.path.with_name("leases.db-wal")
        for ending in ("table.close()", "del table", "pass", "sink = FencedSink(table); del sink"):
            script = (
                f"table = LeaseTable(sys.argv[1])\ntable.claim('r', 'A', now=0, ttl=1)\n{ending}"
            )
            self.run_script(script)
            self.assertFalse(wal.exists(), ending)
        self.run_script("""
import threading
tables = []
thread = threading.Thread(target=lambda: tables.append(LeaseTable(sys.argv[1])))
thread.start()
thread.join()  # no other thread can close that table
""")
        self.assertFalse(wal.exists(), "opened in a thread that has ended")

    def test_unrelated_read_only_descriptor_is_not_used_for_locking(self):
        """A read-only descriptor cannot take a write lock."""
        self.table().close()
        self.stored("PRAGMA journal_mode = DELETE")
        placeholder_fds = [os.open(os.devnull, os.O_RDONLY) for _ in range(9)]
        with self.path.open("rb"):
            for number in placeholder_fds:  # so that SQLite's descriptors get lower numbers
                os.close(number)
            with self.table(timeout=0) as table, table.together():
                self.assertIsNotNone(table.claim("r", "A", now=0, ttl=10))
        self.assertEqual(self.resources(), ["r"])

    def test_second_sqlite_library_can_close_its_descriptors(self):
        """A second copy of SQLite can close the descriptors that the library has borrowed."""
        with self.table() as table, self.sink() as sink:
            foreign_fds = [os.open(f"{self.path}{suffix}", os.O_RDWR) for suffix in ("", "-shm")]
            with self.table() as third, third.together():  # opened while those exist
                for descriptor in foreign_fds:
                    os.close(descriptor)
                self.open_and_close_in_subprocess()
                self.assertIsNotNone(third.claim("r", "A", now=0, ttl=10))
            with sink.transaction("r", 1):
                pass
            self.assertIsNotNone(table.claim("s", "A", now=0, ttl=10))
        self.assertEqual(self.resources(), ["r", "s"])

    @slow
    def test_copy_inside_a_block_keeps_the_write_lock(self):
        claim_script = (
            "LeaseTable(sys.argv[1], timeout=0).claim(sys.stdin.read(), 'B', now=0, ttl=9)"
        )
        for mode in JOURNAL_MODES:
            self.table().close()
            self.stored(f"PRAGMA journal_mode = {mode}")
            with self.table() as table:
                with table.together():
                    self.assertIsNotNone(table.claim(f"{mode} A", "A", now=0, ttl=10))
                    copy_directory(self.path)
                    self.assertIn("locked", self.run_script(TRY_CLAIM_SCRIPT))
                self.run_script(claim_script, f"{mode} C")
        self.assertEqual(self.resources(), ["DELETE A", "DELETE C", "WAL A", "WAL C"])

    def test_copy_after_a_block_keeps_the_shm_file_locked(self):
        """A process that could lock the -shm file exclusively would reinitialize it."""
        with self.table() as table:
            with table.together():
                self.assertIsNotNone(table.claim("r", "A", now=0, ttl=10))
            copy_directory(self.path)
            offset, length = leases.SHM_IN_USE_LOCK
            output = self.run_script(
                f"""
import fcntl
with open(sys.argv[1] + "-shm", "r+b") as index:
    try:
        fcntl.lockf(index, fcntl.LOCK_EX | fcntl.LOCK_NB, {length}, {offset})
    except OSError:
        print("refused")
"""
            )
        self.assertEqual(output, "refused")

    @slow
    def test_copy_after_a_switch_to_wal_mode_keeps_the_write_lock(self):
        self.table().close()
        self.stored("PRAGMA journal_mode = DELETE")
        with self.table() as table:
            self.stored("PRAGMA journal_mode = WAL")
            with table.together():
                self.assertIsNotNone(table.claim("r", "A", now=0, ttl=10))
                copy_directory(self.path)
                self.assertIn("locked", self.run_script(TRY_CLAIM_SCRIPT))
        self.assertEqual(self.resources(), ["r"])

    @mock.patch("leases._is_multithreaded", lambda: True)  # whatever other tests left
    def test_copy_by_another_thread_during_a_call_keeps_the_write_lock(self):
        output = []

        def copy_before_commit(sql):
            if sql.startswith("COMMIT"):
                thread.submit(copy_directory, self.path).result(TIMEOUT_SECONDS)
                output.append(self.run_script(TRY_CLAIM_SCRIPT))

        with self.table() as table, ThreadPoolExecutor(1) as thread:
            table._db.connection.set_trace_callback(copy_before_commit)
            self.assertIsNotNone(table.claim("r", "A", now=0, ttl=10))
            table._db.connection.set_trace_callback(None)
        self.assertEqual(len(output), 1)
        self.assertIn("locked", output[0])
        self.assertEqual(self.resources(), ["r"])

    def test_timeout_in_another_thread_keeps_the_write_lock(self):
        """An OFD lock belongs to a descriptor, which all threads share."""
        with self.table() as table, two_threads() as ((_, in_thread), _):
            other = in_thread(partial(LeaseTable, self.path, timeout=0))
            self.assertIsNotNone(in_thread(partial(other.claim, "q", "B", now=0, ttl=10)))
            with table.together():
                self.assertIsNotNone(table.claim("r", "A", now=0, ttl=10))
                with self.assertRaisesRegex(sqlite3.OperationalError, "locked"):
                    in_thread(partial(other.claim, "s", "B", now=0, ttl=10))
                third = in_thread(partial(LeaseTable, self.path, timeout=0))
                in_thread(third.close)
                copy_directory(self.path)
                self.assertIn("locked", self.run_script(TRY_CLAIM_SCRIPT))
            in_thread(other.close)
        self.assertEqual(self.resources(), ["q", "r"])

    def test_block_that_copies_the_file_commits(self):
        with self.sink().transaction("r", 1) as connection:
            connection.execute("CREATE TABLE work (id)")
            copy_directory(self.path)
        self.assertEqual(self.stored_sink_rows(), [("r", 1, 0, 0, None)])
