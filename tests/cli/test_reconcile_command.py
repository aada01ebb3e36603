"""`leases reconcile` raises the epochs after a restore, and reports inconsistencies."""

import sqlite3
import time
from unittest import mock

from leasekit import add, forget, hold, work
from leases import LARGEST, READ_FLOOR, FencedSink, LeaseTable
from tests.support.commands import CommandTest


class ReconcileTest(CommandTest):
    def run_and_get_epoch(self, name: str) -> int:
        return int(self.run_in_process("run", name, "--", "sh", "-c", 'echo "$LEASE_EPOCH"')[1])

    def test_no_epoch_is_granted_twice_after_a_restore(self) -> None:
        self.run_and_get_epoch("a")
        self.run_in_process("backup", "copy.db")
        lost_epochs = [self.run_and_get_epoch("a") for _ in range(2)]
        (self.folder / "copy.db").rename(self.db)
        status, stdout, stderr = self.run_in_process("reconcile", "--margin", "5")
        self.assertEqual((status, stderr), (0, ""))
        self.assertIn("Make a new backup", stdout)
        self.assertGreater(self.run_and_get_epoch("a"), max(lost_epochs))

    def test_names_that_the_backup_lacks_start_above_the_floor(self) -> None:
        def hold_epoch(name: str) -> int:
            with hold(name, once=True, db=self.db) as held:
                return held.epoch

        hold_epoch("forgotten")
        add("job", db=self.db)
        earliest = time.time_ns() // 1_000_000
        self.assertEqual(self.run_in_process("reconcile")[0], 0)
        forget("forgotten", db=self.db)
        epochs = [hold_epoch("new"), hold_epoch("forgotten")]
        work(lambda held: epochs.append(held.epoch), db=self.db)
        self.assertEqual([epoch > earliest for epoch in epochs], [True] * 3)
        self.assertEqual(self.run_in_process("check")[1], "ok: no damage found\n")
        self.assertEqual(self.run_in_process("salvage", "-q", "new.db"), (0, "", ""))

    def test_low_level_claim_starts_above_the_floor(self) -> None:
        def claim(name: str) -> int:
            return table.claim(name, "A", now=0, ttl=1).epoch

        with LeaseTable(self.db) as table:
            self.assertEqual(claim("before the file has a sink"), 1)
            earliest = time.time_ns() // 1_000_000
            self.assertEqual(self.run_in_process("reconcile")[0], 0)
            table.advance("low", 5)
            self.assertGreater(claim("new"), earliest)
            with table.together():
                self.assertGreater(claim("low"), earliest)
            self.assertEqual(table.claim("high", "A", now=0, ttl=1, above=2**62).epoch, 2**62 + 1)

    def test_low_level_claim_ignores_another_table_named_sink(self) -> None:
        with LeaseTable(self.db) as table:
            self.query("CREATE TABLE sink (colour)")
            self.assertEqual(table.claim("a", "A", now=0, ttl=1).epoch, 1)

    def test_low_level_claim_fails_if_it_cannot_read_the_floor(self) -> None:
        with LeaseTable(self.db) as table, FencedSink(table):
            query = table._db.query

            def fail_for_floor(statement: str, *values: object):
                if statement == READ_FLOOR:
                    raise sqlite3.OperationalError("disk I/O error")
                return query(statement, *values)

            with mock.patch.object(table._db, "query", fail_for_floor):
                self.assertRaises(sqlite3.OperationalError, table.claim, "a", "A", now=0, ttl=1)

    def test_each_inconsistency_is_reported(self) -> None:
        with LeaseTable(self.db) as leases, FencedSink(self.db) as sink:
            sink.seal("older lease", 3)
            leases.advance("older\nfence", 4)
            lease = leases.claim("value", "A", now=0, ttl=9)
            assert lease
            leases.complete(lease, "x", now=1)
            leases.advance("worn out", LARGEST)
        output = self.run_in_process("reconcile", "--margin", "1000")[1]
        lines = [line.split(": ") for line in output.splitlines()]
        names = ["'older\\nfence'", "'older lease'", "'value'", "'value'", "'worn out'"]
        self.assertEqual([line[0] for line in lines[:5]], names)
        self.assertRegex(lines[0][1], "^fence 0 was below the lease epoch; both are now 1004$")
        self.assertRegex(lines[1][1], "^lease epoch 0 was below the fence; both are now 1003$")
        quiet_lines = self.run_in_process("reconcile", "-q")[1].splitlines()
        self.assertEqual([line.split(":")[0] for line in quiet_lines], names[3:])
