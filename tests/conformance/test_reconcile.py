"""`reconcile` repairs epochs and fences after a restore."""

import sqlite3
from contextlib import closing
from unittest import mock

from tests.support.core import DatabaseTest, TableAndSinkTest


class MendedTest(TableAndSinkTest):
    """`reconcile` visits every resource in order and avoids unnecessary writes."""

    def test_consistent_completed_resource_is_not_written(self) -> None:
        for name, written in (("consistent", 1), ("newer", 2), ("behind", 0)):
            held = self.leases.claim(name, "A", now=0, ttl=10)
            if written:
                self.fenced.write(name, written, "v")
            self.leases.complete(held, "v", now=0)
        with (
            mock.patch.object(self.leases, "advance", wraps=self.leases.advance) as advance,
            mock.patch.object(self.fenced, "seal", wraps=self.fenced.seal) as seal,
        ):
            findings = self.reconcile()
        behind = [("behind", "fence", 0, 1), ("behind", "value", 0, 1)]
        self.assertEqual(findings, [*behind, ("newer", "value", 2, 1)])
        self.assertEqual(
            (advance.call_args_list, seal.call_args_list), ([], [mock.call("behind", 1)])
        )

    def test_many_resources_are_reconciled_in_order(self) -> None:
        names = [f"r{number:03}" for number in range(250)]
        for name in names[::2]:
            self.fenced.seal(name, 5)
        for name in names[1::2]:
            self.leases.claim(name, "A", now=0, ttl=1)
        self.assertEqual([finding.resource for finding in self.reconcile()], names)
        self.assertEqual([row.resource for row in self.leases.rows()], names)


class SQLiteReconcileTest(TableAndSinkTest, DatabaseTest):
    """`reconcile` after restoring a SQLite backup."""

    def test_no_epoch_is_granted_twice_after_a_restore(self) -> None:
        epochs = self.restored_epochs(10)
        self.assertEqual(len(epochs), len({*epochs}))

    def test_restoring_the_same_backup_twice_needs_a_larger_margin(self) -> None:
        epochs = self.restored_epochs(10, 10)
        self.assertLess(len({*epochs}), len(epochs))
        self.setUp()
        epochs = self.restored_epochs(10, 30)
        self.assertEqual(len(epochs), len({*epochs}))

    def restored_epochs(self, *margins: int) -> list[int]:
        """Restore the same backup and reconcile once per margin. Return all epochs granted."""
        epochs = [self.leases.claim("r", "A", now=0, ttl=10).epoch]
        with closing(sqlite3.connect(":memory:")) as backup:
            self.connect().backup(backup)
            epochs.append(self.leases.claim("r", "B", now=10, ttl=10).epoch)
            for margin in margins:
                backup.backup(self.connect())
                self.reconcile(margin)
                epochs += [
                    self.leases.claim("r", f"{n}", now=n * 10, ttl=10).epoch for n in range(5)
                ]
        return epochs
