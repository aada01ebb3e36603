"""The lifetime of the library's own file descriptors: open, close, garbage collection and fork."""

import errno
import gc
import os
import sqlite3
import warnings
from contextlib import closing
from unittest import mock

from leases import LeaseTable
from tests.core.helpers import (
    KEEP_OPEN_SCRIPT,
    TRY_CLAIM_SCRIPT,
    MultiprocessTestCase,
    copy_directory,
    requires_linux,
)
from tests.support.core import run_in_thread
from tests.support.slow import slow


@requires_linux
class DescriptorTest(MultiprocessTestCase):
    def descriptors(self):
        """Count this process's descriptors of the database's files."""
        targets = [os.path.realpath(f"/proc/self/fd/{fd}") for fd in os.listdir("/proc/self/fd")]
        return sum(target.startswith(str(self.path.resolve())) for target in targets)

    def has_wal(self):
        return os.path.exists(f"{self.path}-wal")

    @slow
    def test_closing_keeps_the_locks_of_the_programs_own_connection(self):
        for threads in 1, 2:
            with mock.patch("leases._is_multithreaded", return_value=threads > 1):
                with closing(sqlite3.connect(self.path)) as own:
                    with self.table():
                        own.execute("BEGIN IMMEDIATE")
                    self.assertIn("locked", self.run_script(TRY_CLAIM_SCRIPT))
                self.table().close()
            self.assertEqual(self.descriptors(), 0)

    @slow
    def test_descriptors_do_not_accumulate_while_another_process_uses_the_database(self):
        for threads, kept in (1, 0), (2, 2):
            with mock.patch("leases._is_multithreaded", return_value=threads > 1):
                with self.background_script(KEEP_OPEN_SCRIPT):
                    for _ in range(10):
                        self.table().close()
                    self.assertEqual(self.descriptors(), kept)
                self.assertFalse(self.has_wal())  # kept descriptors hold no locks
                LeaseTable(self.folder / "other.db").close()
            self.assertEqual(self.descriptors(), 0)

    def test_closing_after_a_busy_timeout_really_closes_the_connection(self):
        table = self.table(timeout=0)
        other = self.connect()
        other.execute("BEGIN IMMEDIATE")
        self.assertRaises(sqlite3.OperationalError, table.claim, "r", "A", now=0, ttl=9)
        other.close()
        table.close()
        self.assertEqual((self.descriptors(), self.has_wal()), (0, False))

    @slow
    def test_a_kept_descriptor_whose_number_the_program_reused_is_not_closed(self):
        with self.background_script(KEEP_OPEN_SCRIPT):
            output = self.run_script("""
import os, threading
threading.Thread(target=threading.Event().wait, daemon=True).start()
LeaseTable(sys.argv[1]).close()
os.closerange(3, 20)
reused = [os.open(f"{sys.argv[1]}.{n}", os.O_CREAT | os.O_RDWR) for n in range(17)]
LeaseTable(sys.argv[1] + "2").close()
print(sum(os.write(fd, b"x") for fd in reused))""")
        self.assertEqual(output, "17")

    def test_a_table_in_a_reference_cycle_is_unpinned_when_it_is_collected(self):
        table = LeaseTable(self.path)
        table.cycle = table
        # Free-threaded Python can finalize the unclosed connection first, and sqlite3 then warns.
        with warnings.catch_warnings(action="ignore", category=ResourceWarning):
            del table
            gc.collect()
        self.assertFalse(self.has_wal())

    @slow
    def test_a_table_that_another_thread_frees_is_unpinned(self):
        output = self.run_script("""
import os, threading
tables = [LeaseTable(sys.argv[1])]
thread = threading.Thread(target=tables.clear)
thread.start()
thread.join()
import gc
gc.collect()
print(os.path.exists(sys.argv[1] + "-wal"))""")
        self.assertEqual(output, "False")

    @slow
    def test_a_read_only_opener_pins_the_wal(self):
        real_open = os.open

        def read_only(path, flags, *mode):
            if flags & os.O_RDWR:
                raise OSError(errno.EACCES, "Permission denied")
            return real_open(path, flags, *mode)

        self.table().close()
        with mock.patch.object(os, "open", read_only):
            self.table()
        copy_directory(self.path)
        self.open_and_close_in_subprocess()
        self.assertTrue(self.has_wal())

    def test_opening_does_not_examine_unrelated_descriptors(self):
        unrelated = {os.open(os.devnull, os.O_RDONLY) for _ in range(200)}
        for fd in unrelated:
            self.addCleanup(os.close, fd)
        with mock.patch.object(os, "stat", wraps=os.stat) as stat:
            run_in_thread(lambda: LeaseTable(self.path).close())
        self.assertEqual(unrelated & {call.args[0] for call in stat.call_args_list}, set())

    @slow
    def test_without_ctypes_a_forked_child_refuses_all_inherited_databases(self):
        output = self.run_script("""
import os
sys.modules["ctypes"] = None
paths = [sys.argv[1], sys.argv[1] + "2"]
tables = [LeaseTable(path) for path in paths]
parent_exited, write_end = os.pipe()
if os.fork():
    os._exit(0)
os.close(write_end)
os.read(parent_exited, 1)
for path, table in zip(paths, tables):
    for call in lambda: table.get("r"), lambda: LeaseTable(path):
        try:
            call()
        except RuntimeError:
            print("refused")""")
        self.assertEqual(output.split(), ["refused"] * 4)
        self.assertTrue(self.has_wal())  # the child did not close its parent's connection
