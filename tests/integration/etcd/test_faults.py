"""Kill real servers while workers compete, and verify the history of their calls.

    python3 -m unittest tests.integration.etcd.test_faults

Four processes claim, renew, write, complete and release a few resources. The server, or the
cluster's leader, is killed after enough writes are acknowledged and restarted after enough calls
fail, three times in all. With LEASES_MAJORITY=1, a majority of the etcd cluster is also killed.
"""

import importlib
import os
import sys
import tempfile
import time
import unittest
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final
from unittest import mock

from tests.integration.etcd.contention import REQUIRED_OUTCOMES, WORKERS, WorkerGroup
from tests.integration.etcd.invariants import History, violations
from tools import servers

# A broken store whose sink accepts every write.
UNFENCED: Final = """
from leasekit.backends.postgres import tables
from leasekit.postgres import FencedSink, LeaseTable

tables.outcome_of = lambda *_: "written"
"""


class FaultTestCase(unittest.TestCase):
    """Injects server faults while workers compete."""

    def run_scenario(
        self,
        module: str,
        server: servers.Postgres | servers.Etcd,
        victims: Callable[[], list[int]],
        *,
        timeout: float,
        errors: int,
        times: int = 1,
        worker_module: str | None = None,
    ) -> History:
        """Kill `victims` and restart them after `errors` failed calls, `times` times.

        If `worker_module` is given, the workers import it instead of `module`.
        """
        store = importlib.import_module(module)
        durations = []
        with (
            store.fresh() as locations,
            store.LeaseTable(locations[0]) as leases,
            store.FencedSink(locations[1]) as sink,
        ):
            run = WorkerGroup(worker_module or module, locations, timeout)
            try:
                run.wait_for_connections()
                recovered_at = 0.0
                for _ in range(times):
                    run.collect("writes before a fault", partial(run.has_written, recovered_at))
                    killed, started = victims(), time.monotonic()
                    server.kill(*killed)
                    run.collect("calls to fail", partial(run.has_failed, started, errors))
                    server.start(*killed)
                    recovered_at = time.monotonic()
                    durations.append(f"{recovered_at - started:.1f} s")
                run.collect("writes after a fault", partial(run.has_written, recovered_at))
                if worker_module is None:
                    run.collect(f"all of {sorted(REQUIRED_OUTCOMES)}", run.has_required_outcomes)
                run.finish()
            finally:
                run.close()
            history = History(run.reports, list(leases.rows()), list(sink.rows()), timeout)
        self.print_summary(history, durations)
        return history

    def print_summary(self, history: History, durations: list[str]) -> None:
        reports = history.reports
        summary = {
            "calls": len(reports),
            "written": sum(r.returned == "written" for r in reports),
            "stale": sum(r.returned == "stale" for r in reports),
            "takeovers": sum(row.epoch - 1 for row in history.leases),
            "completed": sum(row.result is not None for row in history.leases),
            "failed": sum(r.error == "failed" for r in reports),
            "unknown": sum(r.error == "unknown" for r in reports),
            "slowest": f"{max(r.ended - r.started for r in reports):.2f} s",
            "faults": " + ".join(durations),
        }
        line = ", ".join(f"{name} {count}" for name, count in summary.items())
        print(f"\n{self.id().rpartition('.')[2]}: {line}", file=sys.stderr)


class PostgresFaultTest(FaultTestCase):
    """PostgreSQL is killed and restarted."""

    def test_acknowledged_writes_survive_server_crashes(self) -> None:
        with servers.postgres() as server, mock.patch.dict(os.environ, server.environment):
            history = self.run_scenario(
                "leasekit.postgres", server, lambda: [0], timeout=2.0, errors=5 * WORKERS, times=3
            )
        self.assertEqual(violations(history), {})

    def test_unfenced_sink_is_detected(self) -> None:
        with (
            tempfile.TemporaryDirectory() as folder,
            mock.patch.object(sys, "path", [folder, *sys.path]),  # spawned processes get it, too
            servers.postgres() as server,
            mock.patch.dict(os.environ, server.environment),
        ):
            Path(folder, "unfenced_leases.py").write_text(UNFENCED)
            history = self.run_scenario(
                "leasekit.postgres",
                server,
                lambda: [0],
                timeout=2.0,
                errors=5 * WORKERS,
                worker_module="unfenced_leases",
            )
        self.assertIn("stale_write", violations(history))


class EtcdFaultTest(FaultTestCase):
    """Members of a three-node etcd cluster are killed and restarted.

    The timeout is shorter than an election takes, so that calls fail meanwhile.
    """

    def test_invariants_hold_across_leader_crashes(self) -> None:
        with servers.etcd(members=3) as server, mock.patch.dict(os.environ, server.environment):
            history = self.run_scenario(
                "leasekit.etcd",
                server,
                lambda: [server.leader()],
                timeout=0.5,
                errors=WORKERS,
                times=3,
            )
        self.assertEqual(violations(history), {})

    def test_invariants_hold_across_loss_of_quorum(self) -> None:
        if not os.environ.get("LEASES_MAJORITY"):
            self.skipTest("set LEASES_MAJORITY=1 to run this test")
        with servers.etcd(members=3) as server, mock.patch.dict(os.environ, server.environment):
            leader = server.leader()
            history = self.run_scenario(
                "leasekit.etcd",
                server,
                lambda: [leader, (leader + 1) % 3],
                timeout=1.0,
                errors=3 * WORKERS,
            )
        self.assertEqual(violations(history), {})
