"""A worker that only polls checkpoints the WAL that an application has filled."""

import errno
import os
import sqlite3
import time
from contextlib import closing, nullcontext
from itertools import pairwise
from unittest import mock

import leasekit
import leases
from leasekit.backends.sqlite import disk_space, idle_checkpoint
from leasekit.backends.sqlite.backend import SQLiteBackend
from tests.core.helpers import (
    MultiprocessTestCase,
    copy_directory,
    on_platform,
    requires_linux,
    requires_posix,
)
from tests.support.interrupts import time_out_by_signal
from tests.support.slow import slow
from tests.support.spawned import TIMEOUT_SECONDS

MAX_FRAMES = 50
APPLICATION = """
import sqlite3
connection = sqlite3.connect(sys.argv[1], timeout=0, isolation_level=None)
connection.executescript("PRAGMA wal_autocheckpoint = 0;" + sys.stdin.read())
"""
WRITE = "INSERT INTO page VALUES ('small');"


@requires_posix
class IdleCheckpointTestCase(MultiprocessTestCase):
    def setUp(self):
        super().setUp()
        self.enter(mock.patch.multiple(idle_checkpoint, MAX_FRAMES=MAX_FRAMES, CHECK_SECONDS=0))
        leasekit.add(db=self.path)
        self.application = self.connect()
        self.application.execute("PRAGMA wal_autocheckpoint = 0")
        self.application.execute("CREATE TABLE page (body)")

    def open_session(self):
        self.session = self.enter(closing(SQLiteBackend(str(self.path)).session(0)))

    def poll(self, times=2):
        """Poll until the second check, which is the first that can checkpoint."""
        for _ in range(times):
            self.assertEqual(self.session.poll(("SELECT 1", {})), [(1,)])

    def write(self, pages=2 * MAX_FRAMES):
        self.application.execute("INSERT INTO page VALUES (zeroblob(?))", [pages * 4096])

    def restarts(self, write=None):
        """Return whether the next commit overwrites the WAL, which it does once that is copied."""
        wal = self.path.with_name("leases.db-wal")  # it has no locks to drop
        salts = wal.read_bytes()[16:24]
        write() if write else self.application.execute(WRITE)
        return wal.read_bytes()[16:24] != salts

    def before_checkpoint(self, action):
        """Call `action` just before each checkpoint by a new connection."""
        connect = sqlite3.connect

        class Hooked(sqlite3.Connection):
            def execute(self, sql, *arguments):
                if "wal_checkpoint" in sql:
                    action()
                return super().execute(sql, *arguments)

        def hooked_connect(*arguments, **options):
            return connect(*arguments, **options, factory=Hooked)

        return mock.patch.object(sqlite3, "connect", hooked_connect)


class PollTest(IdleCheckpointTestCase):
    def test_large_wal_is_copied_on_any_version_and_posix_system(self):
        for is_affected, platform in (True, nullcontext()), (False, on_platform("darwin")):
            with mock.patch.object(leases, "MANUAL_CHECKPOINTS", is_affected), platform:
                self.open_session()
            self.write()
            self.poll()
            self.assertTrue(self.restarts())

    def test_small_or_copied_wal_is_left_alone(self):
        self.open_session()
        with mock.patch.object(sqlite3, "connect") as connect:
            self.write(pages=1)
            self.poll()
            self.write()
            self.application.execute("PRAGMA wal_checkpoint").fetchall()
            self.poll()
        connect.assert_not_called()

    def test_application_has_until_the_next_check_for_its_own_checkpoint(self):
        self.open_session()
        with mock.patch.object(sqlite3, "connect") as connect:
            for _ in range(2):
                self.write()
                self.poll(times=1)
                self.application.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
        connect.assert_not_called()

    @requires_linux
    def test_closing_clears_the_lock_of_an_interrupted_checkpoint(self):
        self.table()  # keeps the library's descriptors open
        self.open_session()
        self.write()
        locks = self.session.leases._db._locks
        with mock.patch.object(locks.shm, "release", side_effect=KeyboardInterrupt):
            self.assertRaises(KeyboardInterrupt, self.poll)
        self.session.close()
        self.assertTrue(self.restarts())

    def test_checkpoint_neither_takes_nor_awaits_the_write_lock(self):
        def begin():
            if not self.application.in_transaction:
                self.application.execute("BEGIN IMMEDIATE")

        self.open_session()
        self.write()
        size = self.path.stat().st_size
        with self.before_checkpoint(begin):
            self.poll()
        self.assertGreater(self.path.stat().st_size, size)

    @requires_linux
    def test_no_checkpoint_starts_while_the_application_holds_the_write_lock(self):
        self.open_session()
        self.write()
        self.application.execute("BEGIN IMMEDIATE")
        size = self.path.stat().st_size
        self.poll()
        self.assertEqual(self.path.stat().st_size, size)
        self.application.execute("ROLLBACK")
        self.poll(times=1)
        self.assertTrue(self.restarts())

    def test_commits_during_a_checkpoint_are_copied_too(self):
        commits = [WRITE] * 3
        self.open_session()
        self.write()
        with self.before_checkpoint(lambda: commits and self.application.execute(commits.pop())):
            self.poll()
        self.assertTrue(self.restarts())

    def test_transaction_that_overlaps_a_checkpoint_is_copied_at_the_next_poll(self):
        self.open_session()
        self.write()
        self.poll(times=1)
        with mock.patch.object(idle_checkpoint, "CHECK_SECONDS", 3600):
            with self.before_checkpoint(lambda: self.application.execute("BEGIN IMMEDIATE")):
                self.poll(times=1)
            self.application.execute(WRITE)
            self.application.execute("COMMIT")
            self.poll(times=1)
        self.assertTrue(self.restarts())

    def test_checkpoint_that_a_reader_blocks_is_repeated_only_after_an_interval(self):
        self.open_session()
        reader = self.connect()
        reader.execute("BEGIN")
        reader.execute("SELECT * FROM page").fetchall()
        self.write()
        self.poll()  # copies what the reader can see
        with self.before_checkpoint(attempts := mock.Mock()):
            with mock.patch.object(idle_checkpoint, "CHECK_SECONDS", 3600):
                self.poll()
        self.assertEqual(attempts.call_count, 1)

    def test_failed_checkpoint_is_no_error_and_keeps_no_lock(self):
        self.open_session()
        self.write()
        with self.before_checkpoint(mock.Mock(side_effect=sqlite3.OperationalError("is full"))):
            self.poll()
        self.poll()
        self.assertTrue(self.restarts())

    @requires_linux
    def test_failure_of_the_lock_calls_is_no_error(self):
        self.open_session()
        self.write()
        with mock.patch("fcntl.fcntl", side_effect=OSError("no locks available")):
            self.poll()
        self.assertFalse(self.restarts())

    def test_deleted_database_is_not_created_again(self):
        self.open_session()
        self.write()
        self.poll(times=1)
        self.path.unlink()
        self.session.idle_checkpoint.run_if_due()
        self.assertFalse(self.path.exists())

    def test_wal_is_not_copied_into_a_file_that_replaces_the_database(self):
        def replace_and_connect(*arguments, connect=sqlite3.connect, **options):
            if backup.exists():
                os.replace(backup, self.path)
            return connect(*arguments, **options)

        backup = self.folder / "backup.db"
        with closing(sqlite3.connect(backup)) as connection:
            connection.executescript("PRAGMA journal_mode = WAL; CREATE TABLE restored (id)")
        content = backup.read_bytes()
        self.open_session()
        self.write()
        with mock.patch.object(sqlite3, "connect", replace_and_connect):
            self.poll()
        self.assertTrue(self.path.read_bytes() == content)

    @slow
    def test_worker_with_a_free_slot_checkpoints(self):
        def fill_wal_and_wait(held):
            self.run_script(APPLICATION, "INSERT INTO page VALUES (zeroblob(1000000))")
            deadline = time.monotonic() + TIMEOUT_SECONDS
            while self.path.stat().st_size < 1_000_000 and time.monotonic() < deadline:
                time.sleep(0.01)
            return self.path.stat().st_size

        leasekit.add("job", db=self.path)
        leasekit.work(fill_wal_and_wait, concurrency=2, ttl=3600, db=self.path)
        self.assertGreater(leasekit.result("job", db=self.path), 1_000_000)


class FullDiskTest(IdleCheckpointTestCase):
    def setUp(self):
        super().setUp()
        self.open_session()
        self.enter(mock.patch.object(disk_space, "STAT_BLOCK_BYTES", 10**9))  # TMPDIR may compress

    def disk(self, *, free, reserved=0, total=10**9, inodes=1000):
        """Report a disk with these numbers of 4 KiB pages, in blocks of 512 bytes."""
        blocks = {"f_blocks": total, "f_bavail": free, "f_bfree": free + reserved}
        counts = {name: 8 * pages for name, pages in blocks.items()}
        status = mock.Mock(f_frsize=512, f_files=inodes, **counts)
        return mock.patch("os.statvfs", return_value=status)

    def copies(self):
        """Return whether polling makes the database file grow."""
        size = self.path.stat().st_size
        self.poll()
        return self.path.stat().st_size > size

    def missing_pages(self):
        (pages,) = self.application.execute("PRAGMA page_count").fetchone()
        (page_bytes,) = self.application.execute("PRAGMA page_size").fetchone()
        return (pages * page_bytes - self.path.stat().st_size) // 4096

    def assert_waits_for_room(self):
        with self.disk(free=self.missing_pages() - 1):
            self.assertFalse(self.copies())
        with self.disk(free=self.missing_pages()):
            self.assertTrue(self.copies())

    def test_checkpoint_waits_until_the_file_can_grow_enough(self):
        self.write()
        self.assert_waits_for_room()

    def test_room_is_computed_for_the_largest_page_size(self):
        self.path = self.folder / "large.db"
        self.application = self.enter(closing(sqlite3.connect(self.path, isolation_level=None)))
        self.application.executescript("PRAGMA page_size = 65536; CREATE TABLE page (body)")
        leasekit.add(db=self.path)
        self.open_session()
        self.write(pages=16 * MAX_FRAMES)
        self.assert_waits_for_room()

    def test_import_during_a_checkpoint_is_not_copied_without_room(self):
        self.write()
        with self.disk(free=self.missing_pages()):
            with self.before_checkpoint(attempts := mock.Mock(side_effect=lambda: self.write(999))):
                self.poll()
        self.assertEqual(attempts.call_count, 1)

    def test_reserved_blocks_do_not_count_even_for_root(self):
        self.write()
        with self.disk(free=0, reserved=10**6), mock.patch("os.geteuid", return_value=0):
            self.assertFalse(self.copies())

    def test_disk_that_may_compress_has_room(self):
        self.write()
        with self.disk(free=1, inodes=0):
            self.assertTrue(self.copies())
        self.write()
        with self.disk(free=1), mock.patch.object(disk_space, "STAT_BLOCK_BYTES", 100):
            self.assertTrue(self.copies())

    def test_disk_of_unknown_size_has_room(self):
        unsupported = OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))
        for disk in self.disk(free=0, total=0), mock.patch("os.statvfs", side_effect=unsupported):
            self.write()
            with disk:
                self.assertTrue(self.copies())

    def test_signal_handlers_error_is_not_swallowed(self):
        self.write()
        with mock.patch("os.statvfs", side_effect=time_out_by_signal):
            self.assertRaises(TimeoutError, self.poll)

    def test_wait_doubles_up_to_a_minute_until_the_wal_has_been_copied(self):
        def fail():
            attempts.append(clock.monotonic())
            raise sqlite3.OperationalError("database or disk is full")

        def poll_for(seconds):
            for _ in range(seconds):
                clock.monotonic.return_value += 1
                self.poll(times=1)

        clock = mock.Mock(**{"monotonic.return_value": 0})
        self.enter(mock.patch.multiple(idle_checkpoint, time=clock, CHECK_SECONDS=1))
        for _ in range(2):
            attempts = []
            self.write()
            with self.before_checkpoint(fail):
                poll_for(200)
            waits = [later - earlier for earlier, later in pairwise(attempts)]
            self.assertEqual(waits, [2, 4, 8, 16, 32, 60, 60])
            poll_for(60)
            self.assertTrue(self.restarts())


@slow
class WalResetTest(IdleCheckpointTestCase):
    """crash/test_wal_reset.py shows that a restart during a checkpoint loses a commit."""

    def assert_no_restart(self, prepare):
        def compete():
            if not outcomes:
                prepare()
                script = f"PRAGMA wal_checkpoint; {WRITE}"
                outcomes.append(self.restarts(lambda: self.run_script(APPLICATION, script)))

        outcomes = []
        self.write()
        with self.before_checkpoint(compete):
            self.poll()
        self.assertEqual(outcomes, [False])

    def test_reader_keeps_the_wal_from_restarting(self):
        with on_platform("darwin"):  # which has no second lock
            self.open_session()
        self.assert_no_restart(lambda: None)

    @requires_linux
    def test_wal_cannot_restart_after_a_copy_has_dropped_the_readers_lock(self):
        self.open_session()
        self.assert_no_restart(lambda: copy_directory(self.path))

    @requires_linux
    def test_checkpoint_is_skipped_if_the_readers_slot_was_freed_before_the_second_lock(self):
        def free_the_slot(descriptor, *arguments, acquire=leases._Descriptor.acquire):
            earlier_reader.close()
            copy_directory(self.path)
            self.run_script(APPLICATION, f"{WRITE} PRAGMA wal_checkpoint")
            return acquire(descriptor, *arguments)

        self.open_session()
        self.write()
        earlier_reader = self.connect()  # takes the first slot, which is never marked as unused
        earlier_reader.executescript("BEGIN; SELECT * FROM page")
        self.write()
        with mock.patch.object(leases._Descriptor, "acquire", free_the_slot):
            with self.before_checkpoint(attempts := mock.Mock()):
                self.poll()
        attempts.assert_not_called()
