"""A signal handler, a finalizer or a greenlet uses a connection during another call on it."""

import gc
import itertools
import sqlite3
import struct
import sys
import weakref
from contextlib import suppress
from functools import partial
from unittest import mock

import leases
from leases import Fenced, FencedSink, Lease, LeaseTable, take_over
from tests.core.helpers import multithreaded, on_platform, requires_linux
from tests.support.core import DatabaseTest, FakeTime, patch_time
from tests.support.inner_calls import call_at_each_point
from tests.support.slow import slow

CURRENT = Lease("r", "B", epoch=2, deadline=20)
OTHER = Lease("other", "A", epoch=1, deadline=20)
RESET = """
BEGIN IMMEDIATE;
DELETE FROM work; DELETE FROM lease; DELETE FROM sink;
INSERT INTO lease VALUES ('r', 'B', 2, 20, NULL), ('other', 'A', 1, 20, NULL);
INSERT INTO sink VALUES ('r', 2, 2, 0, 'new');
COMMIT
"""
READ_OUTER_ROWS = (
    "SELECT * FROM work",
    "SELECT * FROM lease WHERE resource IN ('r', 'new')",
    "SELECT * FROM sink WHERE resource IN ('r', 'new')",
)
# Once Python has cached this statement, it runs even without a transaction.
INSERT_WORK = "WITH one AS (SELECT 1) INSERT INTO work SELECT * FROM one"


class SyncWatcher(leases._Connection):
    """Counts the commits that store more than a renewal without a sync."""

    unsynced_commits = 0
    _syncs = True
    _needs_sync = False

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        super().set_trace_callback(self._observe)

    def set_trace_callback(self, callback):
        """Keep observing after a block."""

    def _observe(self, sql):
        sql = sql.strip()
        if sql.startswith("PRAGMA synchronous"):
            self._syncs = "NORMAL" not in sql
        elif sql.startswith(("INSERT", "UPDATE", "WITH")):
            self._needs_sync |= "max(deadline" not in sql
        elif sql.startswith(("COMMIT", "ROLLBACK")):
            self.unsynced_commits += "COMMIT" in sql and self._needs_sync and not self._syncs
            self._needs_sync = False


class SweepTestCase(DatabaseTest):
    """Makes a second call at each point of a first one."""

    journal_mode = "WAL"
    cached_statements = 100

    def setUp(self):
        super().setUp()
        self.enter(mock.patch("leases._is_multithreaded", lambda: False))  # other tests leave some
        with LeaseTable(self.path) as table, FencedSink(table).together() as connection:
            connection.execute("CREATE TABLE work (id)")
        self.observer = self.connect()
        self.observer.execute(f"PRAGMA journal_mode = {self.journal_mode}")
        self.observer.execute("PRAGMA synchronous = OFF")
        gc.collect()  # or the finalizer of another test's table could add points

    def open(self):
        connect = partial(sqlite3.connect, cached_statements=self.cached_statements)
        with mock.patch("sqlite3.connect", connect), mock.patch("leases._Connection", SyncWatcher):
            self.leases = self.table(timeout=0)
        self.fenced = FencedSink(self.leases)
        with self.leases.together() as self.connection:
            pass

    def reset(self):
        self.observer.executescript(RESET)

    def outer_rows(self):
        return [self.observer.execute(query).fetchall() for query in READ_OUTER_ROWS]

    def assert_unlocked(self, place):
        try:
            self.observer.executescript("BEGIN IMMEDIATE; ROLLBACK")
        except sqlite3.OperationalError:
            self.fail(f"the write lock was kept after {place}")

    # ---- The interrupted calls

    def read(self):
        return self.fenced.get("r")

    def claim(self):
        return self.leases.claim("new", "A", now=10, ttl=10)

    def renew_and_write(self):
        """Change the durability in both directions. Only the write changes the rows."""
        self.leases.renew(CURRENT, now=10, ttl=1)
        return self.fenced.write("r", 2, "newer", seq=1)

    def insert_and_complete(self):
        with self.leases.together() as connection:
            connection.execute(INSERT_WORK)
            return self.leases.complete(CURRENT, "done", now=10)

    def insert_as_stale_holder(self):
        with suppress(Fenced), self.fenced.transaction("r", 1) as connection:
            connection.execute(INSERT_WORK)

    # ---- The inner calls. Each returns a query that finds its change.

    def inner_read(self):
        self.assertEqual(self.leases.get("other").epoch, 1)
        return "SELECT 1"

    def inner_renewal(self):
        self.assertEqual(self.leases.renew(OTHER, now=10, ttl=20).deadline, 30)
        return "SELECT 1 FROM lease WHERE deadline = 30"

    def inner_block(self):
        self.assertIsNotNone(take_over(self.leases, self.fenced, "inner", "A", now=10, ttl=10))
        return "SELECT 1 FROM lease JOIN sink USING (resource) WHERE resource = 'inner'"

    def inner_refusal(self):
        self.assertIs(self.leases.release(OTHER, now=20), False)
        return "SELECT 1"

    def check_each_point(self, outer, *inner_calls):
        self.open()
        self.reset()
        before, answer, after = self.outer_rows(), outer(), self.outer_rows()
        for inner in inner_calls or (self.inner_read, self.inner_renewal, self.inner_block):
            for outcomes in call_at_each_point(outer, inner, prepare=self.reset):
                self.assertIsNotNone(self.leases.get("r"))  # the next call frees any lock
                self.assert_unlocked(outcomes.place)
                self.assertEqual(self.connection.unsynced_commits, 0, outcomes)
                if isinstance(outcomes.outer, sqlite3.Error):
                    self.assertIn(self.outer_rows(), (before, after), outcomes)
                else:
                    self.assertEqual((outcomes.outer, self.outer_rows()), (answer, after), outcomes)
                if isinstance(outcomes.inner, sqlite3.Error):
                    continue
                self.assertIsInstance(outcomes.inner, str, outcomes)
                if outer != self.insert_as_stale_holder:  # whose rollback can include the change
                    self.assertTrue(self.observer.execute(outcomes.inner).fetchall(), outcomes)


@slow
class OneThreadTest(SweepTestCase):
    def test_read(self):
        self.check_each_point(self.read)

    def test_claim(self):
        self.check_each_point(self.claim)

    def test_claim_whose_statements_each_meet_the_authorizer(self):
        self.cached_statements = 0
        self.check_each_point(self.claim, self.inner_block)

    def test_write_after_a_renewal(self):
        self.check_each_point(self.renew_and_write)

    def test_block(self):
        self.check_each_point(self.insert_and_complete, self.inner_block, self.inner_refusal)

    def test_block_of_a_stale_holder(self):
        self.check_each_point(self.insert_as_stale_holder, self.inner_renewal)

    def test_release_succeeds_at_each_point_of_a_read(self):
        def release():
            self.reset()  # a commit, after which an older snapshot cannot write
            return self.leases.release(OTHER, now=10)

        self.open()
        for outcomes in call_at_each_point(self.read, release):
            self.assertIs(outcomes.inner, True, outcomes)

    def test_write_that_times_out_does_not_make_the_next_one_skip_its_sync(self):
        def renew_and_lock():
            self.inner_renewal()
            self.observer.execute("BEGIN IMMEDIATE")

        def prepare():
            self.reset()
            self.inner_renewal()

        self.open()
        for outcomes in call_at_each_point(self.claim, renew_and_lock, prepare=prepare):
            self.observer.rollback()
            self.assertIs(self.leases.release(OTHER, now=10), True)
            self.assertEqual(self.connection.unsynced_commits, 0, outcomes)


@requires_linux
class LockSweepTestCase(SweepTestCase):
    """With a second thread, each write takes the library's own locks, which are in `file_name`."""

    def setUp(self):
        super().setUp()
        self.enter(multithreaded())
        self.reset()  # opens the WAL
        # Closing the file before the end would drop POSIX locks.
        self.file = self.enter((self.folder / self.file_name).open("rb"))

    def assert_unlocked(self, place):
        """Ask the kernel, because a connection does not notice its own process's POSIX locks."""
        import fcntl

        query = leases._flock(fcntl.F_WRLCK, self.byte_range)
        conflict = fcntl.fcntl(self.file, leases.F_OFD_GETLK, query)
        self.assertEqual(struct.unpack(leases.FLOCK_FORMAT, conflict)[0], fcntl.F_UNLCK, place)


@slow
class PosixLockTest(LockSweepTestCase):
    file_name = "leases.db-shm"
    byte_range = leases.WAL_WRITE_LOCK

    def test_claim(self):
        with on_platform("darwin"):
            self.check_each_point(self.claim, self.inner_read)


@slow
class RollbackJournalTest(LockSweepTestCase):
    journal_mode = "DELETE"
    file_name = "leases.db"
    byte_range = leases.WHOLE_FILE  # includes the gate

    def test_claim(self):
        self.check_each_point(self.claim, self.inner_read, self.inner_renewal)

    def test_block(self):
        self.check_each_point(self.insert_and_complete, self.inner_read)

    def test_closing_keeps_no_lock(self):
        def prepare():
            self.reset()
            self.leases = self.table(timeout=0)

        self.table()  # keeps the library's descriptor open, with any lock that it has
        for outcomes in call_at_each_point(self.claim, self.close, prepare=prepare):
            self.assert_unlocked(outcomes.place)
            self.assertIsNone(outcomes.inner, outcomes)
            if not isinstance(outcomes.outer, sqlite3.Error):
                self.assertIn((*outcomes.outer, None), self.stored(), outcomes)

    def close(self):
        self.leases.close()


class InnerCallTest(DatabaseTest):
    def test_call_at_each_point_of_a_wait(self):
        table = self.table(timeout=0.5)
        rival = self.connect()
        epochs = itertools.count(1)
        with patch_time(FakeTime(rival.rollback)):
            for outcomes in call_at_each_point(
                lambda: table.advance("r", next(epochs)),
                partial(table.get, "r"),
                prepare=partial(rival.execute, "BEGIN IMMEDIATE"),
                depth=1,
            ):
                if outcomes.outer is not True:
                    self.assertIsInstance(outcomes.outer, sqlite3.Error, outcomes)
                rival.rollback()

    @slow
    def test_writes_in_blocks_keep_no_memory(self):
        def count_references():
            return sum(type(each) is weakref.ref for each in gc.get_objects())

        sink = self.sink()
        before = count_references()
        with sink.together():
            for seq in range(2000):
                sink.write("r", 1, "v", seq=seq)
        self.assertLess(count_references() - before, 1000)

    def test_call_during_a_statement_is_refused(self):
        def profile(frame, *_):
            if frame.f_code.co_name == "_is_denied":
                sys.setprofile(previous_profile)
                for call in table.close, partial(table.get, "r"):
                    self.assertRaisesRegex(sqlite3.OperationalError, "during a statement", call)
                    refusals.append(call)

        table, refusals, previous_profile = self.table(), [], sys.getprofile()
        with table.together():  # installs the authorizer
            pass
        sys.setprofile(profile)
        try:
            self.assertIs(table.advance("r", 1), True)  # the interpreter would crash
        finally:
            sys.setprofile(previous_profile)
        self.assertEqual(len(refusals), 2)

    def test_call_between_the_rows_of_a_query_does_not_disturb_it(self):
        def read_again():
            table.get("0")

        table = self.table()
        with table.together() as connection:
            for number in range(20):
                table.advance(str(number), 1)
            expected, _ = list(table.rows()), read_again()  # compiles both statements
            connection.set_progress_handler(read_again, 30)  # where a signal handler can run too
            self.assertEqual(list(table.rows()), expected)

    def test_sql_outside_a_block_is_never_committed(self):
        def time_out(table):
            rival.execute("BEGIN IMMEDIATE")
            self.assertRaisesRegex(sqlite3.OperationalError, "locked", table.advance, "r", 1)
            rival.rollback()

        def write(table):
            self.assertRaises(sqlite3.OperationalError, table.advance, "r", 1)

        def renew(table):  # which first changes the durability
            self.assertRaises(sqlite3.OperationalError, table.renew, lease, now=0, ttl=10)

        lease = self.table().claim("r", "A", now=0, ttl=10)
        rival = self.connect()
        rival.execute("CREATE TABLE work (id)")
        for earlier, later in itertools.product((LeaseTable.rows, time_out), (write, renew)):
            with self.subTest(earlier=earlier.__name__, later=later.__name__):
                table = self.table(timeout=0)
                with table.together() as connection:
                    pass
                list(earlier(table) or ())
                sqlite3.Cursor(connection).execute("INSERT INTO work VALUES (1)")
                later(table)
                self.assertEqual(self.stored("SELECT * FROM work"), [])
                self.assert_usable()
