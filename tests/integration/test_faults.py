"""Kill real servers while workers compete, and verify the history of their calls.

    python3 -m unittest tests.integration.test_faults

Four processes claim, renew, write, complete and release a few resources. The server, or the
cluster's leader, is killed after enough writes are acknowledged and restarted after enough calls
fail, three times in all. With LEASES_MAJORITY=1, a majority of the etcd cluster is also killed.
"""

from __future__ import annotations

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

import serve

from tests.integration.contention import INTERESTING, WORKERS, Run
from tests.integration.invariants import History, violations

# A store whose sink stores whatever it is offered.
UNFENCED: Final = """
from leasekit.postgres import tables
from leasekit.postgres import FencedSink, LeaseTable

tables.outcome_of = lambda *_: "written"
"""


class FaultTest(unittest.TestCase):
    """A run of contending workers with faults in its middle."""

    def play(
        self,
        module: str,
        server: serve.Postgres | serve.Etcd,
        victims: Callable[[], list[int]],
        *,
        timeout: float,
        errors: int,
        times: int = 1,
        twin: str | None = None,
    ) -> History:
        """Play one run: `times` times kill members, and start them once `errors` calls failed.

        The workers use the module `twin`, if there is one, in place of the store itself.
        """
        store = importlib.import_module(module)
        lengths = []
        with (
            store.fresh() as locations,
            store.LeaseTable(locations[0]) as leases,
            store.FencedSink(locations[1]) as sink,
        ):
            run = Run(twin or module, locations, timeout)
            try:
                run.begin()
                lifted = 0.0
                for _ in range(times):
                    run.collect("writes before a fault", partial(run.has_written, lifted))
                    killed, began = victims(), time.monotonic()
                    server.kill(*killed)
                    run.collect("calls to fail", partial(run.has_failed, began, errors))
                    server.start(*killed)
                    lifted = time.monotonic()
                    lengths.append(f"{lifted - began:.1f} s")
                run.collect("writes after a fault", partial(run.has_written, lifted))
                if twin is None:
                    run.collect(f"all of {sorted(INTERESTING)}", run.was_interesting)
                run.finish()
            finally:
                run.end()
            history = History(run.reports, list(leases.rows()), list(sink.rows()), timeout)
        self.tell(history, lengths)
        return history

    def tell(self, history: History, lengths: list[str]) -> None:
        """Say in one line what the run was like."""
        reports = history.reports
        words = {
            "calls": len(reports),
            "written": sum(r.answer == "written" for r in reports),
            "stale": sum(r.answer == "stale" for r in reports),
            "takeovers": sum(row.epoch - 1 for row in history.leases),
            "completed": sum(row.result is not None for row in history.leases),
            "failed": sum(r.error == "failed" for r in reports),
            "unknown": sum(r.error == "unknown" for r in reports),
            "slowest": f"{max(r.ended - r.began for r in reports):.2f} s",
            "faults": " + ".join(lengths),
        }
        line = ", ".join(f"{name} {count}" for name, count in words.items())
        print(f"\n{self.id().rpartition('.')[2]}: {line}", file=sys.stderr)


class PostgresFaults(FaultTest):
    """PostgreSQL, killed and started again."""

    def test_a_killed_server_comes_back_with_all_it_answered(self) -> None:
        with serve.postgres() as server, mock.patch.dict(os.environ, server.environment):
            history = self.play(
                "leasekit.postgres", server, lambda: [0], timeout=2.0, errors=5 * WORKERS, times=3
            )
        self.assertEqual(violations(history), {})

    def test_a_sink_without_a_fence_is_found_out(self) -> None:
        with (
            tempfile.TemporaryDirectory() as folder,
            mock.patch.object(sys, "path", [folder, *sys.path]),  # spawned processes get it, too
            serve.postgres() as server,
            mock.patch.dict(os.environ, server.environment),
        ):
            Path(folder, "unfenced_leases.py").write_text(UNFENCED)
            history = self.play(
                "leasekit.postgres",
                server,
                lambda: [0],
                timeout=2.0,
                errors=5 * WORKERS,
                twin="unfenced_leases",
            )
        self.assertIn("stale", violations(history))


class EtcdFaults(FaultTest):
    """An etcd cluster of three that loses members and gets them back.

    The timeout is shorter than an election takes, so that calls fail meanwhile.
    """

    def test_a_killed_leader_is_replaced_and_comes_back(self) -> None:
        with serve.etcd(members=3) as server, mock.patch.dict(os.environ, server.environment):
            history = self.play(
                "leasekit.etcd",
                server,
                lambda: [server.leader()],
                timeout=0.5,
                errors=WORKERS,
                times=3,
            )
        self.assertEqual(violations(history), {})

    def test_a_lost_majority_stops_everything_until_it_is_back(self) -> None:
        if not os.environ.get("LEASES_MAJORITY"):
            self.skipTest("set LEASES_MAJORITY=1 to run this test")
        with serve.etcd(members=3) as server, mock.patch.dict(os.environ, server.environment):
            leader = server.leader()
            history = self.play(
                "leasekit.etcd",
                server,
                lambda: [leader, (leader + 1) % 3],
                timeout=1.0,
                errors=3 * WORKERS,
            )
        self.assertEqual(violations(history), {})
