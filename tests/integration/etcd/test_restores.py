"""Restore backups on real servers while clients are connected, with and without `reconcile`."""

import importlib
import os
import tempfile
import unittest
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import ClassVar, Final, NamedTuple
from unittest import mock

from leases import FencedSink, Finding, Lease, LeaseRow, LeaseTable, SinkRow, reconcile, take_over
from tools import servers

RESOURCES: Final = ["receipt", "report"]  # with the same history


class RestoreOutcome(NamedTuple):
    """How old leases behave after a restore, and which epoch is granted next."""

    findings: list[Finding]
    stale_write: str  # of B's epoch, which C had taken over before the restore
    renewed: bool  # any old lease of "report"
    completed: bool  # any old lease of "receipt"
    epoch: int  # of the next claim of "report"


class RestoreTestCase(unittest.TestCase):
    """Restores an outdated backup, with and without `reconcile`.

    A takes over in epoch 1 and writes; the backup is made; B takes over in epoch 2 and writes;
    C takes over in epoch 3 and writes. Then the backup is restored under their open connections.
    """

    def run_scenario(
        self,
        module: str,
        *,
        save: Callable[[str, str], None],
        restore: Callable[[], None],
        run_reconcile: bool,
    ) -> RestoreOutcome:
        """Run the scenario on the store in `module`."""
        store = importlib.import_module(module)
        with (
            store.fresh() as locations,
            store.LeaseTable(locations[0]) as leases,
            store.FencedSink(locations[1]) as sink,
        ):
            finished = self.take_over_and_write(leases, sink, "finished", "A", 0)
            self.assertTrue(leases.complete(finished, "by A", now=1))
            held = [self.take_over_and_write(leases, sink, name, "A", 0) for name in RESOURCES]
            save(*locations)
            for tick, owner in ((10, "B"), (20, "C")):
                for name in RESOURCES:
                    held.append(self.take_over_and_write(leases, sink, name, owner, tick))
            self.assertEqual([lease.epoch for lease in held], [1, 1, 2, 2, 3, 3])
            self.assertEqual(sink.write("report", 2, "late", seq=1), "stale")
            restore()
            findings = reconcile(leases, sink, margin=1000) if run_reconcile else []
            stale_write = sink.write("report", 2, "late", seq=1)
            # A's lease ran until tick 10, and C's until 30.
            old = {name: [lease for lease in held if lease.resource == name] for name in RESOURCES}
            renewed = [
                leases.renew(lease, now=t, ttl=10) for lease in old["report"] for t in (9, 29)
            ]
            completed = [
                leases.complete(lease, lease.owner, now=t)
                for lease in old["receipt"]
                for t in (9, 29)
            ]
            new = leases.claim("report", "D", now=40, ttl=10)
            self.assertEqual(leases.get("finished"), LeaseRow("finished", "A", 1, 10, "by A"))
            self.assertEqual(sink.get("finished"), SinkRow("finished", 1, 1, 0, "by A"))
            if run_reconcile:
                self.assertEqual(sink.write("report", new.epoch, "by D"), "written")
            return RestoreOutcome(findings, stale_write, any(renewed), any(completed), new.epoch)

    def take_over_and_write(
        self, leases: LeaseTable, sink: FencedSink, resource: str, owner: str, tick: int
    ) -> Lease:
        lease = take_over(leases, sink, resource, owner, now=tick, ttl=10)
        if lease is None:
            self.fail(f"{owner} could not take over {resource}")
        self.assertEqual(sink.write(resource, lease.epoch, f"by {owner}"), "written")
        return lease


class PostgresRestoreTest(RestoreTestCase):
    """A pg_dump of the lease schema, the sink schema or both replaces newer data."""

    server: ClassVar[servers.Postgres]

    @classmethod
    def setUpClass(cls) -> None:
        stack = ExitStack()
        cls.addClassCleanup(stack.close)
        cls.server = stack.enter_context(servers.postgres())
        stack.enter_context(mock.patch.dict(os.environ, cls.server.environment))

    def back_up_and_restore(self, *indexes: int, run_reconcile: bool) -> RestoreOutcome:
        """Back up and restore the lease table (0), the sink (1) or both."""
        with tempfile.TemporaryDirectory() as folder:
            backup = Path(folder) / "backup.sql"
            return self.run_scenario(
                "leasekit.postgres",
                save=lambda *schemas: self.server.save(backup, *(schemas[n] for n in indexes)),
                restore=lambda: self.server.restore(backup),
                run_reconcile=run_reconcile,
            )

    def test_restored_lease_table_grants_an_epoch_twice(self) -> None:
        outcome = self.back_up_and_restore(0, run_reconcile=False)
        self.assertEqual(outcome, RestoreOutcome([], "stale", True, True, 2))

    def test_restored_sink_accepts_a_stale_write(self) -> None:
        outcome = self.back_up_and_restore(1, run_reconcile=False)
        self.assertEqual(outcome, RestoreOutcome([], "written", True, True, 4))

    def test_restoring_both_reuses_an_epoch_and_accepts_a_stale_write(self) -> None:
        outcome = self.back_up_and_restore(0, 1, run_reconcile=False)
        self.assertEqual(outcome, RestoreOutcome([], "written", True, True, 2))

    def test_reconcile_repairs_a_restored_lease_table(self) -> None:
        outcome = self.back_up_and_restore(0, run_reconcile=True)
        findings = [Finding(name, "lease", 1, 1003) for name in RESOURCES]
        self.assertEqual(outcome, RestoreOutcome(findings, "stale", False, False, 1004))

    def test_reconcile_repairs_a_restored_sink(self) -> None:
        outcome = self.back_up_and_restore(1, run_reconcile=True)
        findings = [Finding(name, "fence", 1, 1003) for name in RESOURCES]
        self.assertEqual(outcome, RestoreOutcome(findings, "stale", False, False, 1004))

    def test_reconcile_repairs_both_restored_tables(self) -> None:
        outcome = self.back_up_and_restore(0, 1, run_reconcile=True)
        self.assertEqual(outcome, RestoreOutcome([], "stale", False, False, 1002))


class EtcdRestoreTest(RestoreTestCase):
    """A snapshot of both the lease table and the sink is restored into a new member."""

    def back_up_and_restore(self, *, run_reconcile: bool) -> RestoreOutcome:
        with (
            servers.etcd() as server,
            mock.patch.dict(os.environ, server.environment),
            tempfile.TemporaryDirectory() as folder,
        ):
            backup = Path(folder) / "backup.db"
            return self.run_scenario(
                "leasekit.etcd",
                save=lambda *_: server.save(backup),
                restore=lambda: server.restore(backup),
                run_reconcile=run_reconcile,
            )

    def test_restored_snapshot_reuses_an_epoch_and_accepts_a_stale_write(self) -> None:
        outcome = self.back_up_and_restore(run_reconcile=False)
        self.assertEqual(outcome, RestoreOutcome([], "written", True, True, 2))

    def test_reconcile_repairs_a_restored_snapshot(self) -> None:
        outcome = self.back_up_and_restore(run_reconcile=True)
        self.assertEqual(outcome, RestoreOutcome([], "stale", False, False, 1002))
