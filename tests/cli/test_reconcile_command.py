"""`leases reconcile` raises the epochs after a restore, and reports inconsistencies."""

from __future__ import annotations

from leases import LARGEST, FencedSink, LeaseTable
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

    def test_each_inconsistency_is_reported(self) -> None:
        with LeaseTable(self.db) as leases, FencedSink(self.db) as sink:
            sink.seal("older lease", 3)
            leases.advance("older\nfence", 4)
            lease = leases.claim("value", "A", now=0, ttl=9)
            assert lease
            leases.complete(lease, "x", now=1)
            leases.advance("worn out", LARGEST)
        lines = [line.split(": ") for line in self.run_in_process("reconcile")[1].splitlines()]
        names = ["'older\\nfence'", "'older lease'", "'value'", "'value'", "'worn out'"]
        self.assertEqual([line[0] for line in lines[:5]], names)
        self.assertRegex(lines[0][1], "^fence 0 was below the lease epoch; both are now 1004$")
        self.assertRegex(lines[1][1], "^lease epoch 0 was below the fence; both are now 1003$")
        quiet_lines = self.run_in_process("reconcile", "-q")[1].splitlines()
        self.assertEqual([line.split(":")[0] for line in quiet_lines], names[3:])
