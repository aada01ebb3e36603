"""Reading rows: pagination, ordering and size."""

import sqlite3
import tracemalloc
from contextlib import closing

from tests.support.core import DatabaseTest
from tests.support.slow import slow


class RowReadingTest(DatabaseTest):
    def test_no_lock_is_held_during_iteration(self):
        table = self.table()
        other = self.connect()
        for name in "abc":
            table.claim(name, "A", now=0, ttl=1)
        seen = []
        for row in table.rows():
            other.execute("BEGIN EXCLUSIVE")
            other.execute("COMMIT")
            self.assertIsNotNone(table.claim(f"{row.resource}z", "B", now=0, ttl=1))
            seen.append(row.resource)
            if len(seen) > 20:
                break
        self.assertEqual(seen[:3], ["a", "b", "c"])

    def test_iteration_raises_after_close(self):
        table = self.table()
        for name in "ab":
            table.claim(name, "A", now=0, ttl=1)
        rows = table.rows()
        next(rows)
        table.close()
        with self.assertRaises(sqlite3.ProgrammingError):
            next(rows)

    def test_utf16_database_is_read_in_byte_order(self):
        names = [f"\u0100{number:03}" for number in range(120)]  # before ASCII in UTF-16le
        names += [f"r{number:03}" for number in range(120)]
        with closing(self.connect()) as plain:
            plain.execute("PRAGMA encoding = 'UTF-16le'")
            plain.execute("CREATE TABLE mine (n)")
        with self.table() as table:
            for name in reversed(names):
                table.claim(name, "A", now=0, ttl=1)
            self.assertEqual([row.resource for row in table.rows()], names)

    @slow
    def test_iteration_uses_bounded_memory(self):
        table = self.table()
        sink = self.sink()
        row_count = 20_000
        for name, row in (("lease", "'A', 1, 10, NULL"), ("sink", "1, 1, 0, 'v'")):
            self.connect().execute(
                f"WITH RECURSIVE c (n) AS (SELECT 1 UNION SELECT n + 1 FROM c LIMIT {row_count}) "
                f"INSERT INTO {name} SELECT printf('r%06d', n), {row} FROM c"
            )
        for store in (table, sink):
            tracemalloc.start()
            self.addCleanup(tracemalloc.stop)
            self.assertEqual(sum(1 for _ in store.rows()), row_count)
            self.assertLess(tracemalloc.get_traced_memory()[1], 500_000)
            tracemalloc.stop()

    @slow
    def test_multi_megabyte_names_and_values_round_trip(self):
        size = 3_000_000
        name = "n" * size
        value = "v" * size
        table = self.table()
        sink = self.sink()
        lease = table.claim(name, "A", now=0, ttl=10)
        self.assertIsNone(table.claim(name, "B", now=9, ttl=10))
        self.assertEqual(table.claim(name[1:], "B", now=0, ttl=10).epoch, 1)
        self.assertEqual(sink.write(name, 1, value), "written")
        self.assertEqual(sink.write(name, 1, value), "replay")
        self.assertEqual(sink.write(name, 1, f"{value[1:]}w"), "conflict")
        self.assertTrue(table.complete(lease, value, now=9))
        self.assertEqual([row.resource for row in table.rows()], [name[1:], name])
        self.assertTrue(self.stored_sink_rows() == [(name, 1, 1, 0, value)])
        self.assertTrue(self.stored()[1] == (name, "A", 1, 10, value))
