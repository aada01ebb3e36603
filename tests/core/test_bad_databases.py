"""A locked, corrupt or incompatible database causes an error rather than data loss."""

import itertools
import os
import shutil
import sqlite3
import subprocess
import unittest
from contextlib import closing, suppress
from functools import partial
from itertools import islice

from leases import FencedSink, Lease, LeaseRow, LeaseTable, SinkRow
from tests.support.core import DatabaseTest, mounted_tmpfs, write_calls
from tests.support.slow import slow
from tests.support.spawned import TIMEOUT_SECONDS

ROW_COUNT = 300
PAGE_SIZE = 4096


def open_and_call(store_class, path, method, *args, **kwargs):
    """Make one call through a new connection, as a worker that has just started would."""
    with store_class(path, timeout=0) as store:
        result = getattr(store, method)(*args, **kwargs)
        return list(result) if method == "rows" else result


def open_and_read_calls(path):
    return [
        partial(open_and_call, LeaseTable, path, "get", "r150"),
        partial(open_and_call, LeaseTable, path, "rows"),
        partial(open_and_call, FencedSink, path, "get", "r150"),
        partial(open_and_call, FencedSink, path, "rows"),
    ]


def open_and_write_calls(path):
    return [
        partial(open_and_call, LeaseTable, path, "claim", "new", "B", now=0, ttl=1),
        partial(open_and_call, LeaseTable, path, "claim", "r150", "B", now=99, ttl=1),
        partial(open_and_call, FencedSink, path, "write", "new", 1, "v"),
        partial(open_and_call, FencedSink, path, "write", "r150", 2, "v"),
    ]


def all_calls(path):
    return open_and_read_calls(path) + open_and_write_calls(path)


def remount(folder, option):
    subprocess.run(
        ["mount", "-o", f"remount,{option}", folder], check=True, timeout=TIMEOUT_SECONDS
    )


class BadDatabaseTest(DatabaseTest):
    def fill(self):
        """Create a database of several pages, and return the contents of its file."""
        with LeaseTable(self.path), FencedSink(self.path), closing(self.connect()) as plain:
            names = [(f"r{number:03}",) for number in range(ROW_COUNT)]
            plain.execute("BEGIN")
            plain.executemany("INSERT INTO lease VALUES (?, 'A', 1, 10, NULL)", names)
            plain.executemany("INSERT INTO sink VALUES (?, 1, 1, 0, 'v')", names)
            plain.execute("COMMIT")
        return self.path.read_bytes()

    def assert_fails(self, call, cause):
        """Assert that a call raises a one-line SQLite error with the cause and the path."""
        with self.assertRaises(sqlite3.Error) as caught:
            call()
        message = str(caught.exception)
        self.assertRegex(message, cause)
        self.assertEqual((message.count("(database: "), len(message.splitlines())), (1, 1), message)
        self.assertIn("leases.db", message)

    def assert_data_intact(self):
        """Assert that the database has exactly the rows that `fill` inserted."""
        expected = [(f"r{number:03}", "A", 1, 10, None) for number in range(ROW_COUNT)]
        self.assertEqual(self.stored(), expected)
        self.assertEqual(self.stored_sink_rows(), [(row[0], 1, 1, 0, "v") for row in expected])
        self.assertEqual(self.stored("PRAGMA integrity_check"), [("ok",)])

    def test_exclusive_lock_of_another_client_raises_database_is_locked(self):
        self.fill()
        for journal in ("WAL", "DELETE"):
            with closing(self.connect()) as other:
                other.execute(f"PRAGMA journal_mode = {journal}")
                other.execute("PRAGMA locking_mode = EXCLUSIVE")
                other.execute("BEGIN EXCLUSIVE")
                other.execute("COMMIT")  # exclusive locking mode keeps the lock
                for call in all_calls(self.path):
                    self.assert_fails(call, "database is locked")
            self.assert_data_intact()

    @slow
    def test_truncated_or_overwritten_file_is_reported_as_malformed(self):
        intact = self.fill()
        pages = len(intact) // PAGE_SIZE
        self.assertGreater(pages, 7)
        malformed = "malformed|not a database"
        for damaged in (
            intact[:100],
            intact[:PAGE_SIZE],
            intact[: pages // 2 * PAGE_SIZE],
            bytes(PAGE_SIZE) + intact[PAGE_SIZE:],
            bytes(len(intact)),
        ):
            self.path.write_bytes(damaged)
            for call in all_calls(self.path):
                self.assert_fails(call, malformed)
            self.assertEqual(self.path.read_bytes(), damaged)
        for number, damage in itertools.product(
            range(1, pages), (bytes(PAGE_SIZE), b"\xff" * PAGE_SIZE)
        ):
            for name in os.listdir(self.folder):
                (self.folder / name).unlink()  # including the previous iteration's WAL
            self.path.write_bytes(
                intact[: number * PAGE_SIZE] + damage + intact[(number + 1) * PAGE_SIZE :]
            )
            failures = 0
            for call in all_calls(self.path):
                try:
                    call()
                except sqlite3.Error as error:
                    self.assertEqual(str(error).count("(database: "), 1, error)
                    self.assertRegex(str(error), malformed)
                    failures += 1
            self.assertGreater(failures, 0)

    def test_rows_out_of_order_raise_instead_of_looping(self):
        """A damaged name at the end of a page would lead back to where the page began."""
        intact = self.fill()
        for number in (99, 199):
            self.path.write_bytes(intact.replace(b"r%03d" % number, b"a%03d" % number))
            for store in (self.table(), self.sink()):
                rows = islice(store.rows(), 2 * ROW_COUNT)
                self.assert_fails(partial(list, rows), "order")

    def test_decoding_and_device_errors_include_the_path(self):
        self.fill()
        self.connect().execute("UPDATE lease SET owner = CAST(x'ff' AS TEXT)")  # invalid UTF-8
        table = self.table()
        for call in (partial(table.get, "r150"), partial(next, table.rows())):
            self.assert_fails(call, "decode")
        table.close()
        devices = ["/dev/zero"]
        # If /dev is writable, as for root, SQLite would leave a journal for /dev/null there.
        if not os.access("/dev", os.W_OK):
            devices.append("/dev/null")
        for device in devices if os.name == "posix" else ():
            with self.assertRaisesRegex(sqlite3.Error, rf"\(database: {device}\)"):
                LeaseTable(device)

    def test_a_file_damaged_while_open_raises(self):
        self.fill()
        for damage in ("zeroed", "cut", "emptied"):
            for name in os.listdir(self.folder):
                (self.folder / name).unlink()
            self.fill()
            size = self.path.stat().st_size
            table = LeaseTable(self.path)
            sink = FencedSink(self.path)
            lease = Lease("r150", "A", 1, 10)
            with self.path.open("r+b") as file:
                if damage == "zeroed":
                    file.write(bytes(size))
                else:
                    file.truncate(0 if damage == "emptied" else size // PAGE_SIZE // 2 * PAGE_SIZE)
            reads = [partial(next, store.rows()) for store in (table, sink)]
            for call in (*write_calls(table, sink, lease), *reads):
                with self.subTest(damage):
                    self.assert_fails(call, "malformed|not a database|disk I/O")
            table.close()
            sink.close()

    def test_incompatible_schema_is_rejected(self):
        lease_columns = ", ".join(LeaseRow._fields)
        sink_columns = ", ".join(SinkRow._fields)
        schemas = {
            "is a view": "CREATE TABLE a ({}); CREATE VIEW lease AS SELECT * FROM a;"
            "CREATE TABLE b ({}); CREATE VIEW sink AS SELECT * FROM b",
            "UPSERT|not match": "CREATE TABLE a ({}); CREATE VIEW lease AS SELECT * FROM a;"
            "CREATE TABLE b ({}); CREATE VIEW sink AS SELECT * FROM b;"
            "CREATE TRIGGER c INSTEAD OF INSERT ON lease BEGIN SELECT 1; END;"
            "CREATE TRIGGER d INSTEAD OF INSERT ON sink BEGIN SELECT 1; END",
            "ON CONFLICT": "CREATE TABLE lease ({}); CREATE TABLE sink ({})",
            "already an index": "CREATE TABLE a ({}); CREATE INDEX lease ON a (owner);"
            "CREATE TABLE b ({}); CREATE INDEX sink ON b (value)",
            "columns": "CREATE TABLE lease ({}, more); CREATE TABLE sink ({}, more)",
        }
        for cause, sql in schemas.items():
            self.path.unlink(missing_ok=True)
            with closing(sqlite3.connect(self.path)) as plain:
                plain.executescript(sql.format(lease_columns, sink_columns))
            for call in open_and_write_calls(self.path):
                with self.subTest(cause):
                    self.assert_fails(call, cause)

    def test_write_suppressed_by_a_trigger_is_not_reported_as_successful(self):
        self.fill()
        table = self.table()
        sink = self.sink()
        plain = self.connect()
        for event, table_name in itertools.product(("INSERT", "UPDATE"), ("lease", "sink")):
            plain.execute(
                f"CREATE TRIGGER {event}_{table_name} BEFORE {event} ON {table_name} "
                f"WHEN new.resource NOT LIKE 'usable%' BEGIN SELECT RAISE(IGNORE); END"
            )
        lease = Lease("r150", "A", 1, 10)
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
            self.assert_fails(call, "a trigger suppressed a write")
        self.assertIsNone(table.renew(lease, now=0, ttl=99))
        self.assertFalse(table.complete(lease, "x", now=0))
        self.assertFalse(table.release(lease, now=0))
        self.assertFalse(table.advance("r150", 9))
        self.assert_data_intact()
        self.assert_usable(table, sink)

    def test_audit_triggers_do_not_affect_results(self):
        table = self.table()
        sink = self.sink()
        plain = self.connect()
        plain.execute("CREATE TABLE seen (resource)")
        for event, table_name in itertools.product(("INSERT", "UPDATE"), ("lease", "sink")):
            plain.execute(
                f"CREATE TRIGGER {event}_{table_name} AFTER {event} ON {table_name} BEGIN "
                "INSERT INTO seen VALUES (new.resource), (new.resource); DELETE FROM seen; END"
            )
        for epoch in (1, 2):
            lease = table.claim("r", "A", now=epoch * 10, ttl=10)
            self.assertEqual(lease.epoch, epoch)
            self.assertEqual(sink.seal("r", epoch), "sealed")
            self.assertEqual(sink.write("r", epoch, "v"), "written")

    @unittest.skipUnless(hasattr(os, "fork"), "this platform has no fork")
    def test_journal_of_another_database_makes_every_call_fail(self):
        """SQLite applies a hot journal to any file with a matching name, so calls must fail."""
        self.fill()
        with closing(self.connect()) as plain:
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
            self.table()  # the first open applies the journal
        for call in all_calls(self.path):
            self.assert_fails(call, "malformed")

    @slow
    def test_read_only_mount_rejects_writes_and_keeps_the_data(self):
        table = self.table()
        self.fill()
        table.claim("s", "A", now=0, ttl=1)  # as after a kill, the last commits are in the -wal
        with mounted_tmpfs(self, self.folder / "disk", "size=1m") as folder:
            for name in ("closed", "crashed"):
                (folder / name).mkdir()
                for end in ("", "-wal", "-shm"):
                    shutil.copy(f"{self.path}{end}", folder / name)
            self.path = folder / "closed" / self.path.name
            self.table().close()
            remount(folder, "ro")
            for call in all_calls(self.path):
                self.assert_fails(call, "readonly|unable to open")
            self.path = folder / "crashed" / self.path.name
            # Reads may succeed, because the WAL exists.
            for call in open_and_write_calls(self.path):
                self.assert_fails(call, "readonly|unable to open")
            remount(folder, "rw")
            for name in ("closed", "crashed"):
                self.path = folder / name / self.path.name
                names = [row[0] for row in self.stored()]
                self.assertEqual(names, [*(row[0] for row in self.stored_sink_rows()), "s"])

    def test_full_disk_rejects_writes_and_keeps_the_data(self):
        with mounted_tmpfs(self, self.folder / "disk", "size=512k") as folder:
            self.path = folder / "leases.db"
            self.fill()
            table = LeaseTable(self.path)
            sink = FencedSink(self.path)
            with closing(table), closing(sink):
                with suppress(OSError), (folder / "fill").open("wb", buffering=0) as file:
                    while file.write(bytes(PAGE_SIZE)):
                        pass
                for call in (
                    lambda: sink.write("new", 1, "v" * 100_000),
                    lambda: sink.write("r150", 2, "v" * 100_000),
                    lambda: table.claim("n" * 100_000, "A", now=0, ttl=1),
                ):
                    self.assert_fails(call, "full|disk I/O")
                self.assert_data_intact()
                (folder / "fill").unlink()
                self.assert_usable(table, sink)
