"""File locking on platforms without OFD locks, simulated by patching system calls."""

import errno
import gc
import itertools
import os
import sqlite3
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from unittest import mock

import leases
from leases import Lease, LeaseTable
from tests.core.helpers import (
    JOURNAL_MODES,
    KEEP_OPEN_SCRIPT,
    LOCK_DROPPING_ACTIONS,
    REPEATED_CLAIM_SCRIPT,
    MultiprocessTestCase,
    copy_directory,
    multithreaded,
    on_platform,
    open_and_claim,
    requires_posix,
)
from tests.support.core import DatabaseTest, FakeTime, failing_stat, patch_time, run_in_thread
from tests.support.slow import slow
from tests.support.wal_files import sqlite_keeps_wal_files


class WindowsModelTest(DatabaseTest):
    """On Windows, locks belong to a handle and need no protection."""

    def test_blocks_and_threads_work_without_fcntl_or_pread(self):
        gc.collect()  # closing what earlier tests have left requires fcntl
        without_fcntl = mock.patch.multiple(
            leases, MANUAL_CHECKPOINTS=False, fcntl=None, _descriptors=[], create=True
        )
        with without_fcntl, on_platform("win32"), mock.patch.object(os, "pread", None, create=True):
            with self.table() as table:
                with table.together():
                    self.assertIsNotNone(table.claim("in a block", "A", now=0, ttl=9))
                run_in_thread(lambda: LeaseTable(self.path).claim("r", "A", now=0, ttl=9))
                with self.assertRaises(LookupError), table.together():
                    table.claim("undone", "A", now=0, ttl=9)
                    raise LookupError
        self.assertEqual([row[0] for row in self.stored()], ["in a block", "r"])


@requires_posix
class NoOfdLocksTest(MultiprocessTestCase):
    """Without OFD locks, the library detects a lost lock or a deleted WAL before it commits."""

    def setUp(self):
        super().setUp()
        # Every OFD call packs a `struct flock`, so this imitates a kernel that rejects them.
        patched = mock.patch("leases._flock", side_effect=OSError(errno.EINVAL, ""))
        patched.start()
        self.addCleanup(patched.stop)

    def test_failed_stat_of_the_wal_is_not_a_deletion(self):
        table = self.table()
        with failing_stat(lambda path: path.endswith("-shm")):
            with self.assertRaisesRegex(sqlite3.OperationalError, "^disk I/O error"):
                table.claim("r", "A", now=0, ttl=10)
        self.assertEqual(table.claim("r", "A", now=0, ttl=10), Lease("r", "A", 1, 10))

    def require_deletion_of_the_wal(self):
        if sqlite_keeps_wal_files():
            self.skipTest("it requires a SQLite that deletes its WAL")

    @slow
    def test_writes_fail_after_the_wal_was_deleted(self):
        self.require_deletion_of_the_wal()
        for drop_locks in LOCK_DROPPING_ACTIONS:
            with self.subTest(drop_locks.__name__):
                with self.table() as table:
                    lease = table.claim("r", "A", now=0, ttl=10)
                    drop_locks(self.path)
                    drop_locks(
                        Path(f"{self.path}-shm")
                    )  # SQLite 3.54 keeps a WAL whose -shm is locked
                    self.open_and_close_in_subprocess()
                    for call in (
                        partial(table.claim, "r", "B", now=10, ttl=10),
                        partial(table.complete, lease, "x", now=0),
                        partial(self.run_empty_block, table.guard, lease, now=0),
                        self.table,  # a new connection would share the deleted -shm file
                    ):
                        with self.assertRaisesRegex(sqlite3.OperationalError, "reopen.*leases"):
                            self.fail(f"{call}: {call()}")
                self.assertEqual(open_and_claim(self.path, "s"), Lease("s", "worker", 1, 10))
                self.assertEqual(self.resources(), ["r", "s"])
                self.path.unlink()

    def run_empty_block(self, block, *args, **kwargs):
        with block(*args, **kwargs):
            pass

    @slow
    def test_wal_recreated_by_another_process_is_detected(self):
        """All connections of a process share one WAL index, even those that are opened later."""
        self.require_deletion_of_the_wal()
        with self.table():
            copy_directory(self.path)
            self.open_and_close_in_subprocess()
            with self.background_script(KEEP_OPEN_SCRIPT):
                self.assertRaisesRegex(sqlite3.OperationalError, "reopen.*leases", self.table)

    @slow
    def test_block_rolls_back_after_a_concurrent_commit(self):
        """No WAL is deleted in this case, so only the new commit reveals the lost lock."""
        errors = None, LookupError(), sqlite3.OperationalError("caused by an outdated snapshot")
        for mode, error in itertools.product(JOURNAL_MODES, errors):
            name = f"{mode} {error!r}"
            self.table().close()
            self.stored(f"PRAGMA journal_mode = {mode}")
            with self.table() as table, self.subTest(name):
                is_user_error = isinstance(error, LookupError)
                with self.assertRaises(LookupError if is_user_error else sqlite3.Error) as caught:
                    with table.together() as connection:
                        connection.execute("CREATE TABLE work (id)")
                        copy_directory(self.path)
                        # 255 commits wrap the change counter's low byte to a smaller value.
                        self.assertEqual(self.run_script(REPEATED_CLAIM_SCRIPT % 255, name), "255")
                        if error:
                            raise error
                if not is_user_error:
                    self.assertRegex(str(caught.exception), "lost its lock.*leases.db")
                # If the stale page cache were kept, this would overwrite the other commit.
                self.assertIsNotNone(table.claim(f"{name}, too", "A", now=0, ttl=10))
                self.assertLessEqual({name, f"{name}, too"}, {*self.resources()})
            self.assertEqual(self.stored("PRAGMA integrity_check"), [("ok",)])
        tables = self.stored("SELECT name FROM sqlite_master WHERE type = 'table' ORDER BY name")
        self.assertEqual((tables, len(self.resources())), ([("lease",)], 12))

    @slow
    def test_end_of_block_waits_for_a_concurrent_writer(self):
        writer_script = """
import sqlite3
with sqlite3.connect(sys.argv[1]) as other:
    other.execute("INSERT INTO lease VALUES ('r', 'B', 1, 9, NULL)")
    print(flush=True)
    sys.stdin.read()"""
        with self.table() as table, ExitStack() as rival:
            with patch_time(FakeTime(rival.close)) as time:
                with self.assertRaisesRegex(sqlite3.OperationalError, "lost its lock"):
                    with table.together():
                        copy_directory(self.path)
                        rival.enter_context(self.background_script(writer_script))
                        self.assertEqual(time.sleeps, 0)
        self.assertEqual((time.sleeps, self.resources()), (1, ["r"]))

    @slow
    def test_idle_process_does_not_delay_a_commit(self):
        with self.background_script(KEEP_OPEN_SCRIPT), self.table() as table:
            with table.together():
                self.assertIsNotNone(table.claim("r", "A", now=0, ttl=10))
        self.assertEqual(self.resources(), ["r"])

    def test_lost_locks_are_harmless_without_other_processes(self):
        table = self.table()
        for number, drop_locks in enumerate(LOCK_DROPPING_ACTIONS):
            drop_locks(self.path)
            table.claim(f"{number}", "A", now=0, ttl=10)
        self.assertEqual(len(self.resources()), 5)


@requires_posix
class FreeBsdModelTest(NoOfdLocksTest):
    """No OFD locks, and no directory that lists the open descriptors."""

    def setUp(self):
        MultiprocessTestCase.setUp(self)  # without the base class's patch
        listdir = os.listdir

        def limited(path):
            return ["0", "1", "2"] if str(path).endswith("/fd") else listdir(path)

        for patch in on_platform("freebsd14"), mock.patch.object(os, "listdir", limited):
            patch.start()
            self.addCleanup(patch.stop)


@requires_posix
class MacOsModelTest(MultiprocessTestCase):
    """If SQLite takes OFD locks itself, any lock that the library tries conflicts with them."""

    def test_transactions_commit_and_roll_back(self):
        conflict = mock.patch("fcntl.lockf", side_effect=OSError(errno.EAGAIN, "busy"))
        for mode in JOURNAL_MODES:
            self.create_database(mode)
            with on_platform("darwin"), conflict, multithreaded(), self.table(timeout=0) as table:
                table.claim("r", "A", now=0, ttl=9)
                with table.together():
                    table.claim("s", "A", now=0, ttl=9)
                with suppress(LookupError), table.together():
                    table.claim("t", "A", now=0, ttl=9)
                    raise LookupError
            self.assertEqual(self.resources(), ["q", "r", "s"])
