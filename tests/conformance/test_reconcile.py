"""`reconcile` repairs epochs and fences after a restore."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from unittest import mock

from tests.support.core import BothTest, DatabaseTest


class MendedTest(BothTest):
    def test_what_is_done_and_right_costs_no_transaction(self) -> None:
        for name, written in (("right", 1), ("newer", 2), ("behind", 0)):
            held = self.leases.claim(name, "A", now=0, ttl=10)
            if written:
                self.fenced.write(name, written, "v")
            self.leases.complete(held, "v", now=0)
        with (
            mock.patch.object(self.leases, "advance", wraps=self.leases.advance) as advance,
            mock.patch.object(self.fenced, "seal", wraps=self.fenced.seal) as seal,
        ):
            found = self.mend()
        behind = [("behind", "fence", 0, 1), ("behind", "value", 0, 1)]
        self.assertEqual(found, [*behind, ("newer", "value", 2, 1)])
        self.assertEqual(
            (advance.call_args_list, seal.call_args_list), ([], [mock.call("behind", 1)])
        )

    def test_many_resources_are_mended_in_order(self) -> None:
        names = [f"r{number:03}" for number in range(250)]
        for name in names[::2]:
            self.fenced.seal(name, 5)
        for name in names[1::2]:
            self.leases.claim(name, "A", now=0, ttl=1)
        self.assertEqual([found[0] for found in self.mend()], names)
        self.assertEqual([row.resource for row in self.leases.rows()], names)


class ReconcileFilesTest(BothTest, DatabaseTest):
    """Reconciling after SQLite's own backup was put back."""

    def test_after_it_an_older_lease_table_repeats_no_epoch(self) -> None:
        handed = self.restored_epochs(10)
        self.assertEqual(len(handed), len({*handed}))

    def test_the_same_backup_twice_needs_a_larger_margin(self) -> None:
        handed = self.restored_epochs(10, 10)
        self.assertLess(len({*handed}), len(handed))
        self.setUp()
        handed = self.restored_epochs(10, 30)
        self.assertEqual(len(handed), len({*handed}))

    def restored_epochs(self, *margins: int) -> list[int]:
        """Put one backup of both back before each margin; give the epochs handed out."""
        handed = [self.leases.claim("r", "A", now=0, ttl=10).epoch]
        with closing(sqlite3.connect(":memory:")) as backup:
            self.plain().backup(backup)
            handed.append(self.leases.claim("r", "B", now=10, ttl=10).epoch)
            for margin in margins:
                backup.backup(self.plain())
                self.mend(margin)
                handed += [
                    self.leases.claim("r", f"{n}", now=n * 10, ttl=10).epoch for n in range(5)
                ]
        return handed
