"""Restore backups on real servers while clients are connected, with and without `reconcile`."""

from __future__ import annotations

import importlib
import os
import tempfile
import unittest
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import ClassVar, Final, NamedTuple
from unittest import mock

import serve

from leases import FencedSink, Finding, Lease, LeaseRow, LeaseTable, SinkRow, reconcile, take_over

RESOURCES: Final = ["receipt", "report"]  # with the same history


class Restored(NamedTuple):
    """What became of old leases after a backup was put back, and which epoch came next."""

    findings: list[Finding]
    stale_write: str  # of B's epoch, which C had taken over before the restore
    renewed: bool  # any old lease of "report"
    completed: bool  # any old lease of "receipt"
    epoch: int  # of the next claim of "report"


class RestoreTest(unittest.TestCase):
    """A backup of an old state, really put back, with and without `reconcile`.

    A takes over in epoch 1 and writes; the backup is made; B takes over in epoch 2 and writes;
    C takes over in epoch 3 and writes. Then the backup is put back under their open connections.
    """

    def play(
        self,
        module: str,
        *,
        save: Callable[[str, str], None],
        restore: Callable[[], None],
        put_right: bool,
    ) -> Restored:
        """Play it on a store; without `put_right` nobody calls `reconcile`."""
        store = importlib.import_module(module)
        with (
            store.fresh() as locations,
            store.LeaseTable(locations[0]) as leases,
            store.FencedSink(locations[1]) as sink,
        ):
            finished = self.take_over_and_write(leases, sink, "finished", "A", 0)
            self.assertTrue(leases.complete(finished, "by A", now=1))
            held = [self.take_over_and_write(leases, sink, each, "A", 0) for each in RESOURCES]
            save(*locations)
            for tick, owner in ((10, "B"), (20, "C")):
                for each in RESOURCES:
                    held.append(self.take_over_and_write(leases, sink, each, owner, tick))
            self.assertEqual([lease.epoch for lease in held], [1, 1, 2, 2, 3, 3])
            self.assertEqual(sink.write("report", 2, "late", seq=1), "stale")
            restore()
            findings = reconcile(leases, sink) if put_right else []
            stale_write = sink.write("report", 2, "late", seq=1)
            # A's lease ran until tick 10, and C's until 30.
            old = {each: [lease for lease in held if lease.resource == each] for each in RESOURCES}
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
            if put_right:
                self.assertEqual(sink.write("report", new.epoch, "by D"), "written")
            return Restored(findings, stale_write, any(renewed), any(completed), new.epoch)

    def take_over_and_write(
        self, leases: LeaseTable, sink: FencedSink, resource: str, owner: str, tick: int
    ) -> Lease:
        """Do what a worker does that is alone."""
        lease = take_over(leases, sink, resource, owner, now=tick, ttl=10)
        if lease is None:
            self.fail(f"{owner} could not take over {resource}")
        self.assertEqual(sink.write(resource, lease.epoch, f"by {owner}"), "written")
        return lease


class PostgresRestores(RestoreTest):
    """pg_dump of the lease table's schema, the sink's or both, restored over what came later."""

    server: ClassVar[serve.Postgres]

    @classmethod
    def setUpClass(cls) -> None:
        stack = ExitStack()
        cls.addClassCleanup(stack.close)
        cls.server = stack.enter_context(serve.postgres())
        stack.enter_context(mock.patch.dict(os.environ, cls.server.environment))

    def restored(self, *kept: int, put_right: bool) -> Restored:
        """Back up the lease table (0), the sink (1) or both, and put that back."""
        with tempfile.TemporaryDirectory() as folder:
            backup = Path(folder) / "backup.sql"
            return self.play(
                "leasekit.postgres",
                save=lambda *schemas: self.server.save(backup, *(schemas[n] for n in kept)),
                restore=lambda: self.server.restore(backup),
                put_right=put_right,
            )

    def test_a_restored_lease_table_hands_out_an_epoch_twice(self) -> None:
        restored = self.restored(0, put_right=False)
        self.assertEqual(restored, Restored([], "stale", True, True, 2))

    def test_a_restored_sink_accepts_a_stale_write(self) -> None:
        restored = self.restored(1, put_right=False)
        self.assertEqual(restored, Restored([], "written", True, True, 4))

    def test_both_restored_do_both(self) -> None:
        restored = self.restored(0, 1, put_right=False)
        self.assertEqual(restored, Restored([], "written", True, True, 2))

    def test_reconcile_puts_a_restored_lease_table_right(self) -> None:
        restored = self.restored(0, put_right=True)
        findings = [Finding(each, "lease", 1, 1003) for each in RESOURCES]
        self.assertEqual(restored, Restored(findings, "stale", False, False, 1004))

    def test_reconcile_puts_a_restored_sink_right(self) -> None:
        restored = self.restored(1, put_right=True)
        findings = [Finding(each, "fence", 1, 1003) for each in RESOURCES]
        self.assertEqual(restored, Restored(findings, "stale", False, False, 1004))

    def test_reconcile_puts_both_right(self) -> None:
        restored = self.restored(0, 1, put_right=True)
        self.assertEqual(restored, Restored([], "stale", False, False, 1002))


class EtcdRestores(RestoreTest):
    """A snapshot restored into a new member, lease table and sink alike."""

    def restored(self, *, put_right: bool) -> Restored:
        """Save a snapshot and put it back."""
        with (
            serve.etcd() as server,
            mock.patch.dict(os.environ, server.environment),
            tempfile.TemporaryDirectory() as folder,
        ):
            backup = Path(folder) / "backup.db"
            return self.play(
                "leasekit.etcd",
                save=lambda *_: server.save(backup),
                restore=lambda: server.restore(backup),
                put_right=put_right,
            )

    def test_a_restored_snapshot_breaks_what_was_promised(self) -> None:
        restored = self.restored(put_right=False)
        self.assertEqual(restored, Restored([], "written", True, True, 2))

    def test_reconcile_puts_a_restored_snapshot_right(self) -> None:
        restored = self.restored(put_right=True)
        self.assertEqual(restored, Restored([], "stale", False, False, 1002))
