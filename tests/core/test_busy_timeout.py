"""Waiting for a locked database, and detecting a deadlock within one thread."""

import sqlite3
from functools import partial
from unittest import mock

import leases
from leases import FencedSink, LeaseRow, LeaseTable
from tests.support.core import DatabaseTest, FakeTime, patch_time, two_threads, write_calls
from tests.support.slow import slow


class BusyTimeoutTest(DatabaseTest):
    """Calls wait for a locked database until their timeout. The fake clock starts at 1000 s."""

    def begin_on_other_connection(self, begin_sql="BEGIN IMMEDIATE"):
        other = self.connect()
        other.execute(begin_sql)
        return other

    def rollback_journal(self):
        """Simulate a file system that does not support WAL mode."""
        return mock.patch.object(leases, "WRITE_AHEAD", "PRAGMA journal_mode = DELETE")

    def test_every_write_waits_for_the_lock(self):
        table = self.table()
        sink = self.sink()
        lease = table.claim("r", "A", now=0, ttl=10)
        for call in write_calls(table, sink, lease):
            other = self.begin_on_other_connection()
            with patch_time(FakeTime(other.rollback)) as time:
                call()
            self.assertGreaterEqual(time.sleeps, 1)

    def test_write_that_times_out_changes_nothing(self):
        table = self.table(timeout=0.5)
        sink = self.sink(timeout=0.5)
        lease = table.claim("r", "A", now=0, ttl=10)
        before = self.stored()
        other = self.begin_on_other_connection()
        for call in write_calls(table, sink, lease):
            with (
                patch_time(FakeTime()) as time,
                self.assertRaises(sqlite3.OperationalError) as caught,
            ):
                call()
            self.assertRegex(str(caught.exception), "database is locked.*leases.db")
            self.assertTrue(1000.5 <= time.now <= 1000.6, time.now)
        other.execute("ROLLBACK")
        self.assertEqual(self.stored() + self.stored_sink_rows(), before)
        self.assert_usable(table, sink)

    def test_zero_timeout_fails_without_waiting(self):
        table = self.table(timeout=0)
        self.begin_on_other_connection()
        with patch_time(FakeTime()) as time, self.assertRaises(sqlite3.OperationalError):
            table.claim("r", "A", now=0, ttl=1)
        self.assertEqual(time.sleeps, 0)

    def test_opening_a_new_database_waits_for_the_lock(self):
        for store_class in (LeaseTable, FencedSink):
            self.path = self.folder / store_class.__name__
            other = self.begin_on_other_connection()
            with patch_time(FakeTime(other.rollback)) as time:
                store_class(self.path, timeout=3).close()
            self.assertGreaterEqual(time.sleeps, 1)

    def test_opening_accepts_a_table_created_while_it_waited(self):
        self.connect().execute("PRAGMA journal_mode = WAL")  # so that opening waits only to create
        for store_class in (LeaseTable, FencedSink):
            other = self.begin_on_other_connection()
            other.execute(store_class._create_sql)
            with patch_time(FakeTime(other.commit)) as time:
                store_class(self.path, timeout=3).close()
            self.assertGreaterEqual(time.sleeps, 1)

    def test_opening_times_out(self):
        self.begin_on_other_connection()
        with (
            patch_time(FakeTime()) as time,
            self.assertRaisesRegex(sqlite3.OperationalError, "locked"),
        ):
            LeaseTable(self.path, timeout=0.5)
        self.assertTrue(1000.5 <= time.now <= 1000.6, time.now)

    def test_read_waits_for_a_writer_with_a_rollback_journal(self):
        with self.rollback_journal():
            table = self.table()
        table.claim("r", "A", now=0, ttl=10)
        for read in (lambda: table.get("r"), lambda: next(table.rows())):
            other = self.begin_on_other_connection("BEGIN EXCLUSIVE")
            with patch_time(FakeTime(other.rollback)) as time:
                self.assertEqual(read(), LeaseRow("r", "A", 1, 10, None))
            self.assertGreaterEqual(time.sleeps, 1)

    def test_commit_waits_for_a_reader_with_a_rollback_journal(self):
        with self.rollback_journal():
            table = self.table()
            sink = self.sink()
        table.claim("r", "A", now=0, ttl=10)

        def block():
            with sink.transaction("r", 1):
                pass

        for call in (lambda: table.claim("s", "A", now=0, ttl=10), block):
            reader = self.begin_on_other_connection("BEGIN")
            reader.execute("SELECT * FROM lease").fetchall()
            with patch_time(FakeTime(reader.rollback)) as time:
                call()
            self.assertGreaterEqual(time.sleeps, 1)
        self.assertEqual([row[0] for row in self.stored()], ["r", "s"])
        self.assertEqual(self.stored_sink_rows(), [("r", 1, 0, 0, None)])

    @slow
    def test_timeout_restarts_for_each_call(self):
        with self.rollback_journal():
            table = self.table(timeout=2)
            sink = self.sink(timeout=2)

        def lock_briefly(begin_sql, query="SELECT 1"):
            """Lock the database for the next 1.5 seconds."""
            other = self.begin_on_other_connection(begin_sql)
            until = time.now + 1.5
            other.execute(query).fetchall()

            def unlock_when_due():
                if time.now >= until:
                    other.rollback()

            time.during = unlock_when_due

        with patch_time(FakeTime()) as time:
            for name in "ab":
                lock_briefly("BEGIN IMMEDIATE")
                self.assertIsNotNone(table.claim(name, "A", now=0, ttl=1))
            lock_briefly("BEGIN IMMEDIATE")
            with sink.transaction("r", 1):
                lock_briefly("BEGIN", query="SELECT * FROM lease")
        self.assertGreaterEqual(time.now, 1006)
        self.assertEqual(self.stored_sink_rows(), [("r", 1, 0, 0, None)])

    @slow
    def test_default_timeout_is_five_seconds(self):
        for write in (self.table().advance, self.sink().seal):
            other = self.begin_on_other_connection()
            with patch_time(FakeTime()) as time, self.assertRaises(sqlite3.OperationalError):
                write("r", 1)
            self.assertTrue(1005 <= time.now <= 1005.1, time.now)
            other.rollback()

    def test_commit_that_times_out_changes_nothing(self):
        with self.rollback_journal():
            table = self.table(timeout=1)
        table.claim("r", "A", now=0, ttl=10)
        reader = self.begin_on_other_connection("BEGIN")
        reader.execute("SELECT * FROM lease").fetchall()
        with patch_time(FakeTime()) as time, self.assertRaises(sqlite3.OperationalError):
            table.claim("s", "A", now=0, ttl=10)
        self.assertTrue(1001 <= time.now <= 1001.1, time.now)
        reader.execute("ROLLBACK")
        self.assertEqual([row[0] for row in self.stored()], ["r"])
        self.assert_usable(table)

    def retry_delays(self, random_byte):
        """Return the sleeps of a call that times out while `os.urandom` returns a fixed byte."""
        table = self.table(timeout=1)
        other = self.begin_on_other_connection()
        with patch_time(FakeTime()) as time, self.assertRaises(sqlite3.OperationalError):
            with mock.patch("os.urandom", lambda count: bytes([random_byte]) * count):
                table.claim("r", "A", now=0, ttl=1)
        other.close()
        return time.slept

    def test_longest_waiter_retries_most_often(self):
        bounds = self.retry_delays(255)
        self.assertEqual(bounds, sorted(bounds, reverse=True))
        self.assertLess(20 * bounds[50], 1.001 * bounds[0])  # the first delay is 20 times as long
        self.assertGreater(bounds[1], bounds[2])
        self.assertEqual(len(set(bounds[50:])), 1)  # a minimum leaves CPU time to the holder
        self.assertTrue(0 < bounds[-1] <= bounds[0] <= 0.02, bounds)

    def test_retry_delays_have_random_jitter(self):
        delays = self.retry_delays(255), self.retry_delays(51), self.retry_delays(0)
        for bound, fifth, zero in zip(*delays, strict=False):  # the lengths differ
            self.assertAlmostEqual(fifth, bound / 5)
            self.assertEqual(zero, 0)

    def test_refused_claim_does_not_wait_for_a_writer(self):
        table = self.table(timeout=1)
        table.claim("r", "A", now=0, ttl=10)
        self.begin_on_other_connection()
        with patch_time(FakeTime()) as time:
            self.assertIsNone(table.claim("r", "B", now=0, ttl=10))
            self.assertEqual(time.sleeps, 0)
            with self.assertRaises(sqlite3.OperationalError):  # expired, so it needs the lock
                table.claim("r", "B", now=10, ttl=10)
        self.assertEqual(self.stored(), [("r", "A", 1, 10, None)])

    def test_other_errors_are_not_retried(self):
        table = self.table()
        self.connect().execute("DROP TABLE lease")
        with patch_time(FakeTime()) as time, self.assertRaises(sqlite3.OperationalError):
            table.get("r")
        self.assertEqual(time.sleeps, 0)


class SelfDeadlockTest(DatabaseTest):
    """A call on a file on which the same thread has a block open would wait for itself."""

    def test_self_deadlock_raises_immediately(self):
        sink = self.sink()
        table = self.table()
        other = self.sink()
        lease = table.claim("r", "A", now=0, ttl=10)
        before = self.stored()
        with patch_time(FakeTime(partial(self.fail, "the call must not wait"))):
            with sink.transaction("r", 1):
                for call in write_calls(table, other, lease):
                    with self.assertRaisesRegex(RuntimeError, "leases.db: deadlock: this thread"):
                        call()
                self.assertEqual((table.get("r"), [*other.rows()]), (LeaseRow(*before[0]), []))
            with table.guard(lease, now=0), self.assertRaisesRegex(RuntimeError, "deadlock"):
                sink.seal("t", 1)
        self.assertEqual((self.stored(), self.stored_sink_rows()), (before, [("r", 1, 0, 0, None)]))
        self.assert_usable(table, sink, other)

    def test_self_deadlock_is_detected_through_a_symlink(self):
        sink = self.sink()
        link = self.folder / "link.db"
        link.symlink_to(self.path)
        with FencedSink(link) as other, FencedSink(self.folder / "apart.db") as unrelated:
            with sink.transaction("r", 1):
                self.assertRaises(RuntimeError, other.seal, "t", 1)
                self.assertEqual(unrelated.seal("t", 1), "sealed")
                with FencedSink(":memory:") as memory, memory.transaction("r", 1):
                    self.assertEqual(unrelated.seal("u", 1), "sealed")

    def test_same_inode_on_different_devices_is_a_different_file(self):
        stats = [mock.Mock(st_ino=7, st_dev=device) for device in (1, 2)]
        with mock.patch("os.stat", side_effect=stats):
            self.assertNotEqual(leases._file_id("a"), leases._file_id("b"))

    def test_block_in_another_thread_is_not_a_self_deadlock(self):
        def seal(timeout):
            with FencedSink(self.path, timeout=timeout) as other:
                return other.seal("t", 1)

        with two_threads() as threads:
            for in_owner_thread, in_other_thread in threads:
                sink = in_owner_thread(partial(FencedSink, self.path))
                block = sink.transaction("r", 1)
                in_owner_thread(block.__enter__)
                with patch_time(FakeTime()) as time:
                    with self.assertRaisesRegex(sqlite3.OperationalError, "locked"):
                        in_other_thread(partial(seal, 0.5))
                self.assertGreater(time.sleeps, 0)
                in_owner_thread(partial(block.__exit__, None, None, None))
                in_owner_thread(sink.close)
                self.assertIn(in_other_thread(partial(seal, 0)), ("sealed", "replay"))

    def test_abandoned_block_releases_the_write_lock(self):
        block = self.sink().transaction("r", 1)
        block.__enter__()
        del block
        self.assertEqual(self.sink().seal("t", 1), "sealed")
