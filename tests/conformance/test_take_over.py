"""`take_over` raises the fence before it returns the lease."""

import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest import mock

from leases import FencedSink, Lease, take_over
from tests.support.core import DatabaseTest, TableAndSinkTest


class SealFailsTest(TableAndSinkTest):
    def test_seal_error_is_raised_even_if_the_release_fails(self) -> None:
        broken = mock.Mock(spec=self.store.FencedSink)
        broken.get.return_value = None
        for error in (sqlite3.OperationalError("seal"), KeyboardInterrupt("seal")):
            broken.seal.side_effect = error
            with mock.patch.object(
                self.store.LeaseTable, "release", side_effect=sqlite3.Error("release")
            ):
                with self.assertRaisesRegex(type(error), "seal"):
                    take_over(self.leases, broken, f"{type(error)}", "B", now=0, ttl=10)
        self.assertEqual([row.deadline for row in self.lease_rows()], [10, 10])


class SharedConnectionTest(DatabaseTest):
    def test_invalid_arguments_are_reported_while_the_resource_is_held(self):
        table = self.table()
        valid = {"resource": "r", "owner": "A", "now": 0, "ttl": 10}
        table.claim(**valid)
        for name, value, error in (
            ("resource", ["r"], TypeError),
            ("owner", "", ValueError),
            ("now", None, TypeError),
            ("now", 2**63, ValueError),
            ("ttl", -1, ValueError),
        ):
            with self.subTest(name), FencedSink(table) as sink, self.assertRaisesRegex(error, name):
                take_over(table, sink, **valid | {name: value})


class SQLiteTakeOverTest(TableAndSinkTest, DatabaseTest):
    """`take_over` with the lease table and the sink in separate files."""

    def setUp(self) -> None:
        super().setUp()
        self.sink_path = self.folder / "sink.db"
        self.fenced = self.open_sink(self.sink_path)

    def open_sink(self, path: Path) -> Any:
        return self.enter(FencedSink(path))

    def sink_rows(self) -> list[Any]:
        return self.connect(self.sink_path).execute("SELECT * FROM sink").fetchall()

    def test_restore_during_takeover_does_not_give_an_epoch_two_holders(self) -> None:
        for rival in ("C", "B"):  # the rival may have the same owner name
            with self.subTest(rival):
                self.setUp()
                self.check_restore_during_takeover(rival)

    def check_restore_during_takeover(self, rival: str) -> None:
        self.leases.claim("r", "A", now=0, ttl=10)
        with closing(sqlite3.connect(":memory:")) as backup:
            self.connect().backup(backup)

            def restore_and_let_rival_take_over() -> None:
                backup.backup(self.connect())
                other = self.table()
                sink = self.open_sink(self.sink_path)
                taken = take_over(other, sink, "r", rival, now=10, ttl=10)
                self.assertEqual(taken, Lease("r", rival, 2, 20))
                self.assertEqual(sink.write("r", 2, "the rival's"), "written")

            with self.before_seal(restore_and_let_rival_take_over):
                self.assertIsNone(take_over(self.leases, self.fenced, "r", "B", now=10, ttl=10))
        self.assertEqual(self.stored(), [("r", rival, 2, 20, None)])
        self.assertEqual(self.sink_rows(), [("r", 2, 2, 0, "the rival's")])
