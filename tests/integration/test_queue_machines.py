"""Test one queue on three simulated machines: each job's completion is recorded once.

Requires the `postgres` server of examples/serve.py.

    python3 -m unittest tests.integration.test_queue_machines
"""

from __future__ import annotations

import os
import signal
from typing import Final

from tests.integration.test_three_machines import MACHINES, MachinesTest
from tests.support.commands import Process

JOBS: Final = [f"report/{number}" for number in range(12)]
# Say that it has begun, wait until it may end, and write a file for each job.
WORK: Final = """
echo "$LEASE_NAME $LEASE_EPOCH $$ ${PWD##*/}" >> ../begun
until [ -e ../go ]; do sleep 0.05; done
echo "$LEASE_EPOCH" > "$LEASE_OUTPUT"
"""


class QueueTest(MachinesTest):
    """Workers on all of them."""

    def work(self, ttl: str) -> dict[str, Process]:
        """Start a worker on each machine."""
        words = "work", "--ttl", ttl, "--output", "{name}.md", "--", "sh", "-c", WORK
        return {machine: self.start(*words, cwd=self.folder / machine) for machine in MACHINES}

    def first(self) -> dict[str, tuple[str, int]]:
        """Wait until each machine has begun a job; return that, and its command's process."""
        path = self.folder / "begun"

        def found() -> dict[str, tuple[str, int]]:
            lines = path.read_text().splitlines() if path.exists() else []
            rows = [line.split() for line in lines]
            return {machine: (name, int(process)) for name, _, process, machine in rows}

        self.until(lambda: len(found()) == len(MACHINES), "each machine has begun")
        return found()

    def assert_each_done(self) -> None:
        """Each job is recorded, and its file is there once: that of its newest worker."""
        rows = self.stored("SELECT name, state, owner FROM leases_job ORDER BY number")
        self.assertEqual(rows, [(name, "done", None) for name in JOBS])
        rows = self.stored("SELECT resource, epoch FROM lease WHERE result = 'done'")
        self.assertEqual({name for name, _ in rows}, {*JOBS})
        for name, epoch in rows:
            files = [self.folder / machine / f"{name}.md" for machine in MACHINES]
            self.assertEqual([f.read_text() for f in files if f.exists()], [f"{epoch}\n"], name)

    def test_all_is_done_though_one_dies_and_one_sleeps(self) -> None:
        with self.served():
            self.assertEqual(self.leases("add", *JOBS), (0, "", ""))
            workers, first = self.work("4s"), self.first()
            self.assertEqual(len({name for name, _ in first.values()}), 3)
            workers["one"].kill()
            os.killpg(first["one"][1], signal.SIGKILL)
            for sleeping in (workers["two"].pid, first["two"][1]):
                os.killpg(sleeping, signal.SIGSTOP)
            (self.folder / "go").touch()
            self.assertEqual(self.ended([workers["three"]]), [0])
            self.assert_each_done()
            for sleeping in (first["two"][1], workers["two"].pid):
                os.killpg(sleeping, signal.SIGCONT)
            self.assertEqual(self.ended([workers["two"]]), [0])
            self.assert_each_done()
            attempts = dict(self.stored("SELECT name, attempts FROM leases_job"))
            lost = {first[machine][0] for machine in ("one", "two")}
            self.assertEqual(attempts, {name: 1 + (name in lost) for name in JOBS})

    def test_a_job_is_cancelled_from_another_machine(self) -> None:
        with self.served():
            self.leases("add", *JOBS)
            workers, first = self.work("2s"), self.first()
            ended, _ = first["one"]
            self.assertEqual(self.leases("cancel", ended, cwd=self.folder / "two"), (0, "", ""))
            self.read_complaint(workers["one"], ended)
            (self.folder / "go").touch()
            self.assertEqual(self.ended([*workers.values()]), [0, 0, 0])
            rows = self.stored("SELECT name FROM leases_job WHERE state = 'cancelled'")
            self.assertEqual(rows, [(ended,)])
            self.assertEqual([*self.folder.rglob(f"{ended}.md")], [])
            self.assertEqual(len([*self.folder.rglob("*.md")]), len(JOBS) - 1)

    def read_complaint(self, worker: Process, name: str) -> None:
        """Wait until a worker says that it has lost a job."""
        assert worker.stderr
        self.assertEqual(worker.stderr.readline(), f"leases: {name!r} was cancelled\n")

    def test_a_server_that_is_killed_and_started_costs_no_job(self) -> None:
        with self.served() as server:
            self.leases("add", *JOBS)
            workers = self.work("30s")
            self.first()
            server.kill()
            server.start()
            (self.folder / "go").touch()
            self.assertEqual(self.ended([*workers.values()]), [0, 0, 0])
            self.assert_each_done()
