"""Schedules in which the process loses its POSIX locks at the worst moment.

Competing writers are real processes. Hooks only choose the moment at which they run.
"""

import itertools
import os
import sqlite3
from contextlib import ExitStack, contextmanager
from unittest import mock

import leasekit
import leases
from leasekit import hold
from leasekit.backends.sqlite.backend import SQLiteSession
from leasekit.holds.renewal import RenewalScheduler
from leasekit.records import migrations
from leases import LeaseTable
from tests.core.helpers import (
    JOURNAL_MODES,
    KEEP_OPEN_SCRIPT,
    REPEATED_CLAIM_SCRIPT,
    TRY_CLAIM_SCRIPT,
    MultiprocessTestCase,
    copy_directory,
    multithreaded,
    requires_linux,
)
from tests.support.core import FakeTime, patch_time
from tests.support.slow import slow

# A plain SQLite client, which ignores the gate. If it gets the lock, it commits when stdin closes.
PLAIN_WRITER_SCRIPT = """
import sqlite3
connection = sqlite3.connect(sys.argv[1], timeout=0)
try:
    connection.execute("INSERT INTO lease VALUES ('r', 'B', 1, 9, NULL)")
except sqlite3.OperationalError:
    connection.rollback()
print(flush=True)
sys.stdin.read()
if connection.in_transaction:
    connection.commit()
    print("committed")
else:
    print("locked")
"""


@contextmanager
def before_each_lock_call(action):
    """Call `action` before each system call by which the library locks or reads a header."""

    def hooked(function):
        def call(*arguments):
            action()
            return function(*arguments)

        return call

    with ExitStack() as stack:
        for module, name in (leases.fcntl, "fcntl"), (leases.fcntl, "lockf"), (os, "pread"):
            stack.enter_context(mock.patch.object(module, name, hooked(getattr(module, name))))
        yield


@contextmanager
def before_each_statement(action):
    """Call `action` with each statement that a new connection runs, and with "close"."""
    connect = sqlite3.connect

    class Traced(sqlite3.Connection):
        def set_trace_callback(self, _):
            super().set_trace_callback(action)

        def close(self):
            action("close")
            super().close()

    def connect_traced(*arguments, factory=sqlite3.Connection, **options):
        bases = (Traced,) if factory is sqlite3.Connection else (Traced, factory)
        connection = connect(*arguments, **options, factory=type("Traced", bases, {}))
        connection.set_trace_callback(action)
        return connection

    with mock.patch.object(sqlite3, "connect", connect_traced):
        yield


def clock_that_rolls_back(connection, after_seconds):
    """Return a fake clock that ends a transaction once the library has waited long enough."""

    def roll_back_when_due():
        if time.now > due:
            connection.rollback()

    time = FakeTime(roll_back_when_due)
    due = time.now + after_seconds
    return time


@requires_linux
class HandoverTest(MultiprocessTestCase):
    @slow
    def test_the_write_lock_is_never_released_during_a_transaction(self):
        outcomes = []

        def compete():
            if table._db.connection.in_transaction:
                outcomes.append(self.run_script(PLAIN_WRITER_SCRIPT))

        for mode in JOURNAL_MODES:
            self.create_database(mode)
            with self.table() as table, before_each_lock_call(compete), table.together():
                table.claim("s", "A", now=0, ttl=9)
        self.assertEqual(set(outcomes), {"locked"})

    def race(self, mode, step, commits_late):
        """Drop the locks before one step of the handover, and let a writer compete for "r".

        Return the winner, or None if the handover has fewer steps.
        """
        self.create_database(mode)
        steps = itertools.count()
        writers = []
        outputs = []

        def finish_writer(*_):
            while writers:
                writer = writers.pop()
                writer.stdin.close()
                writer.stdin = None
                outputs.append(writer.stdout.read().strip())

        def compete():
            if table._db.connection.in_transaction and next(steps) == step:
                copy_directory(self.path)
                writers.append(stack.enter_context(self.background_script(PLAIN_WRITER_SCRIPT)))
                if not commits_late:
                    finish_writer()

        with ExitStack() as stack, self.table() as table:
            table.get("q")  # fills the page cache
            table._db.connection.set_trace_callback(finish_writer)
            with before_each_lock_call(compete), table.together():
                lease = table.claim("r", "A", now=0, ttl=9)
                table.claim("s", "A", now=0, ttl=9)
            finish_writer()
        if not outputs:
            return None
        winner = "A" if lease else "B"
        self.assertEqual(outputs, [b"locked" if lease else b"committed"])
        owners = self.stored("SELECT resource, owner FROM lease")
        self.assertEqual(owners, [("q", "A"), ("r", winner), ("s", "A")])
        return winner

    @slow
    def test_concurrent_commit_during_lock_handover_is_kept(self):
        for mode, commits_late in itertools.product(JOURNAL_MODES, (False, True)):
            with self.subTest(mode, commits_late=commits_late):
                winners = []
                while winner := self.race(mode, len(winners), commits_late):
                    winners.append(winner)
                self.assertEqual(set(winners), {"A", "B"})

    @slow
    def test_a_failed_handover_waits_for_one_timeout(self):
        writers = []

        def compete():
            if table._db.connection.in_transaction and not writers:
                copy_directory(self.path)
                writers.append(stack.enter_context(self.background_script(PLAIN_WRITER_SCRIPT)))

        with self.table(timeout=0.5) as table, ExitStack() as stack, patch_time(FakeTime()) as time:
            with self.assertRaisesRegex(sqlite3.OperationalError, "locked"):
                with before_each_lock_call(compete), table.together():
                    self.fail("two writers hold the lock")
        self.assertTrue(1000.5 <= time.now < 1000.6, time.now)

    @slow
    def test_a_commit_just_before_each_begin_does_not_starve_the_caller(self):
        def compete(sql):
            if sql.startswith("BEGIN"):
                self.run_script(REPEATED_CLAIM_SCRIPT % 1, "r")

        with self.table(timeout=0) as table:
            table._db.connection.set_trace_callback(compete)
            with table.together():
                table.claim("s", "A", now=0, ttl=9)
        self.assertEqual(self.resources(), ["r", "s"])

    def test_a_block_larger_than_the_cache_can_restart_the_wal(self):
        with self.sink() as sink:
            self.stored("PRAGMA wal_checkpoint")
            with sink.together():
                sink.write("r", 1, "v" * 5_000_000)
        self.assertEqual(len(self.stored_sink_rows()), 1)

    def test_a_large_block_leaves_the_file_readable_with_a_rollback_journal(self):
        self.create_database("DELETE")
        with self.sink() as sink, sink.together():
            before = self.path.read_bytes()
            sink.write("r", 1, "v" * 5_000_000)
            self.assertTrue(self.path.read_bytes() == before)

    def test_a_block_that_closes_its_connection_releases_the_write_lock(self):
        with self.table() as table:
            with self.assertRaises(sqlite3.ProgrammingError), table.together() as connection:
                connection.close()
            self.assertEqual(self.run_script(PLAIN_WRITER_SCRIPT), "committed")

    @slow
    def test_adding_jobs_keeps_the_write_lock(self):
        outcomes = []

        def compete(sql):
            if "INSERT INTO leases_queue" in sql:
                copy_directory(self.path)
                outcomes.append(self.run_script(PLAIN_WRITER_SCRIPT))

        with before_each_statement(compete):
            self.assertEqual(leasekit.add("first", "second", db=self.path), 2)
            # One job is a single statement, during which only another thread can copy the files.
            with multithreaded():
                self.assertEqual(leasekit.add("third", db=self.path), 1)
        self.assertEqual(outcomes, ["locked"] * 3)


@requires_linux
class GateTest(MultiprocessTestCase):
    READER = TRY_CLAIM_SCRIPT.replace('claim("t", "C", now=0, ttl=9)', 'get("q")')

    def open_during(self, prefix, mode):
        """Return the error of a process that opens the database as a statement begins here."""
        self.create_database(mode)
        errors = []

        def compete(sql):
            if sql.startswith(prefix) and not errors:
                copy_directory(self.path)
                errors.append(self.run_script(self.READER))

        with multithreaded(), before_each_statement(compete), LeaseTable(self.path) as table:
            table.claim("r", "A", now=0, ttl=9)
        self.assertEqual(self.resources(), ["q", "r"])
        return errors[0]

    @slow
    def test_the_first_open_excludes_other_processes(self):
        self.assertIn("locked", self.open_during("PRAGMA journal_mode", "WAL"))

    def test_a_plain_client_that_closes_during_the_first_open_keeps_the_wal(self):
        outcomes = []

        def compete(sql):
            if sql.startswith("PRAGMA schema_version"):
                copy_directory(self.path)
                outcomes.append(self.run_script(f"{PLAIN_WRITER_SCRIPT}connection.close()"))

        self.create_database("WAL")
        with before_each_statement(compete):
            table = self.table()
        table.claim("s", "A", now=0, ttl=9)
        self.assertEqual((outcomes, self.resources()), (["committed"], ["q", "r", "s"]))

    def test_a_crash_during_the_switch_to_wal_mode_is_recovered(self):
        self.create_database("DELETE")
        self.run_script("""
import os, sqlite3
connection = sqlite3.connect(sys.argv[1])
connection.execute("PRAGMA synchronous = OFF")  # makes the journal valid at once
connection.execute("BEGIN")
connection.execute("PRAGMA user_version = 1")
os.pwrite(os.open(sys.argv[1], os.O_RDWR), bytes([2, 2]), 18)
os._exit(0)""")
        self.assert_usable(self.table(timeout=0))

    @slow
    def test_reads_and_commits_exclude_other_processes_only_with_a_rollback_journal(self):
        for prefix in "SELECT epoch", "COMMIT":
            self.assertIn("locked", self.open_during(prefix, "DELETE"))
            self.assertEqual(self.open_during(prefix, "WAL"), "")

    @slow
    def test_a_workers_queue_queries_observe_the_gate(self):
        errors = []

        def compete(sql):
            if "leases_queue" in sql and sql.lstrip().startswith("SELECT"):
                errors.append(self.run_script(self.READER))

        self.create_database("DELETE")
        with multithreaded(), before_each_statement(compete):
            leasekit.add("job", db=self.path)
        self.assertIn("locked", errors[0])

    def test_a_switch_to_a_rollback_journal_during_the_first_open_leaves_no_pin(self):
        switches = ["PRAGMA journal_mode = DELETE"]
        pread = os.pread

        def read_then_switch(*arguments):
            header = pread(*arguments)
            if switches:
                self.stored(switches.pop())
            return header

        self.create_database("WAL")
        with mock.patch.object(os, "pread", read_then_switch):
            table = self.table(timeout=0)
        self.assertEqual(self.stored("PRAGMA journal_mode"), [("delete",)])
        self.assert_usable(table)

    @slow
    def test_a_queue_query_waits_longer_than_a_short_session_timeout(self):
        self.create_database("DELETE")
        writer = self.connect()
        time = clock_that_rolls_back(writer, after_seconds=0.5)
        read = SQLiteSession.read

        def lock_then_read(session, query):
            if query[0] == migrations.LIST_TABLES:
                patch.stop()
                writer.execute("BEGIN EXCLUSIVE")
            return read(session, query)

        patch = mock.patch.object(SQLiteSession, "read", lock_then_read)
        patch.start()
        self.addCleanup(patch.stop)
        # With `once`, hold queries the queue. Half of this ttl is the session's timeout.
        with patch_time(time), mock.patch.object(RenewalScheduler, "add"):
            with hold("job", once=True, ttl=0.2, db=self.path):
                self.assertFalse(writer.in_transaction)
        self.assertTrue(time.slept)

    @slow
    def test_a_busy_gate_inside_a_block_is_not_a_self_deadlock(self):
        offset, length = leases.GATE_LOCK
        holds_gate = f"""
import fcntl
with open(sys.argv[1], "r+b") as file:
    fcntl.lockf(file, fcntl.LOCK_EX, {length}, {offset})
    print(flush=True)
    sys.stdin.read()"""
        self.create_database("DELETE")
        reader = self.table()
        with self.sink().together(), ExitStack() as stack:
            stack.enter_context(self.background_script(holds_gate))
            with patch_time(FakeTime(stack.close)) as time:
                self.assertEqual(reader.get("q").owner, "A")
        self.assertEqual(time.sleeps, 1)

    def test_begin_and_commit_share_one_timeout(self):
        self.create_database("DELETE")
        table = self.table(timeout=1)
        reader = self.connect()
        writer = self.connect()
        reader.execute("BEGIN")
        reader.execute("SELECT * FROM lease").fetchall()
        writer.execute("BEGIN IMMEDIATE")
        time = clock_that_rolls_back(writer, after_seconds=0.8)
        with patch_time(time), self.assertRaisesRegex(sqlite3.OperationalError, "locked"):
            table.claim("r", "A", now=0, ttl=9)
        self.assertTrue(1001 <= time.now < 1001.1, time.now)


@requires_linux
class LastCloseTest(MultiprocessTestCase):
    @slow
    def test_a_multithreaded_process_deletes_the_wal_while_all_clients_are_excluded(self):
        self.path = self.path.with_name("a%20?b#é.db")
        outcomes = []

        def compete(sql):
            if sql == "close":
                copy_directory(self.path)
                outcomes.append(self.run_script(PLAIN_WRITER_SCRIPT))

        table = self.table()
        table.claim("s", "A", now=0, ttl=9)
        with multithreaded(), before_each_statement(compete):
            table.close()
        self.assertEqual(outcomes, ["locked"])
        self.assertEqual(os.listdir(self.path.parent), [self.path.name])
        self.assertEqual(self.resources(), ["s"])

    def test_the_wal_is_kept_for_the_programs_own_unlocked_connection(self):
        with multithreaded(), self.table():
            own = self.connect()
            own.execute("SELECT * FROM lease").fetchall()
            copy_directory(self.path)
        self.assertTrue(os.path.exists(f"{self.path}-wal"))

    def test_the_wal_is_not_applied_to_a_file_that_replaced_the_database(self):
        self.create_database("WAL")
        backup = self.path.read_bytes()
        with multithreaded(), self.table() as table:
            table.claim("s", "A", now=0, ttl=9)
            self.path.unlink()
            self.path.write_bytes(backup)
        self.assertEqual(self.path.read_bytes(), backup)


@requires_linux
class SnapshotTest(MultiprocessTestCase):
    @slow
    def test_a_query_survives_a_checkpoint_after_its_read_lock_was_dropped(self):
        rewrite = """
import sqlite3
connection = sqlite3.connect(sys.argv[1], isolation_level=None)
connection.execute("UPDATE sink SET seq = 1")
connection.execute("PRAGMA wal_checkpoint")
connection.close()"""
        with self.sink() as sink:
            for name in "abcde":
                sink.write(name, 1, "v" * 3000)  # one page each
        scripts = [rewrite]

        def after_first_row(data):
            if scripts:
                copy_directory(self.path)
                self.run_script(scripts.pop())
            return data.decode()

        with self.sink() as sink, multithreaded():
            sink._db.connection.text_factory = after_first_row
            self.assertEqual([row.seq for row in sink.rows()], [1] * 5)

    @slow
    def test_a_deleted_wal_that_the_programs_own_connection_still_uses_is_refused(self):
        self.create_database("WAL")
        self.connect().execute("SELECT * FROM lease").fetchall()
        copy_directory(self.path)
        self.open_and_close_in_subprocess()
        with self.background_script(KEEP_OPEN_SCRIPT):
            for _ in range(2):
                self.assertRaisesRegex(sqlite3.OperationalError, "reopen", self.table)
