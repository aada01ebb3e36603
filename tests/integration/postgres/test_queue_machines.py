"""Test one queue on three simulated machines: each job's completion is recorded once.

Requires the `postgres` server of tools/servers.

    python3 -m unittest tests.integration.postgres.test_queue_machines
"""

import json
from typing import Final

from tests.integration.support.machines import MACHINES, MachinesTestCase
from tests.support.commands import Process
from tests.support.supervisor import WorkerProcess

JOBS: Final = [f"report/{number}" for number in range(12)]
# Log the start, wait for the file `go`, then write the job's output and result.
WORK: Final = """
echo "$LEASE_NAME $LEASE_EPOCH ${PWD##*/}" >> ../begun
until [ -e ../go ]; do sleep 0.05; done
echo "$LEASE_EPOCH" > "$LEASE_OUTPUT"
echo "[$LEASE_EPOCH, \\"${PWD##*/}\\"]" > "$LEASE_RESULT"
"""


class SharedQueueTest(MachinesTestCase):
    """One queue worker on each machine."""

    def start_workers(self, ttl: str) -> dict[str, Process]:
        """Start a worker on each machine."""
        args = "work", "--ttl", ttl, "--output", "{name}.md", "--", "sh", "-c", WORK
        return {machine: self.start(*args, cwd=self.folder / machine) for machine in MACHINES}

    def wait_for_first_jobs(self) -> dict[str, str]:
        """Wait until every machine has started a job. Return its name by machine."""
        path = self.folder / "begun"

        def started_jobs() -> dict[str, str]:
            lines = path.read_text().splitlines() if path.exists() else []
            rows = [line.split() for line in lines]
            return {machine: name for name, _, machine in rows}

        self.wait_until(
            lambda: len(started_jobs()) == len(MACHINES), "each machine has started a job"
        )
        return started_jobs()

    def assert_each_done(self) -> None:
        """Assert that every job is done and that its file and result are its latest attempt's."""
        rows = self.query("SELECT name, state, owner FROM leases_queue ORDER BY number")
        self.assertEqual(rows, [(name, "done", None) for name in JOBS])
        rows = self.query("SELECT resource, epoch FROM lease WHERE result = 'done'")
        self.assertEqual({name for name, _ in rows}, {*JOBS})
        for name, epoch in rows:
            files = [self.folder / machine / f"{name}.md" for machine in MACHINES]
            self.assertEqual([f.read_text() for f in files if f.exists()], [f"{epoch}\n"], name)
        for name, epoch, result in self.query("SELECT name, epoch, result FROM leases_queue"):
            (machine,) = [m for m in MACHINES if (self.folder / m / f"{name}.md").exists()]
            self.assertEqual(json.loads(result), [epoch, machine], name)

    def test_all_jobs_complete_with_one_worker_killed_and_one_paused(self) -> None:
        with self.running_server():
            self.assertEqual(self.leases("add", *JOBS), (0, "", ""))
            workers = self.start_workers("4s")
            first_jobs = self.wait_for_first_jobs()
            self.assertEqual(len(set(first_jobs.values())), 3)
            WorkerProcess(workers["one"]).kill(whole_session=True)
            paused = WorkerProcess(workers["two"])
            paused.pause(whole_session=True)
            (self.folder / "go").touch()
            self.assertEqual(self.exit_statuses([workers["three"]]), [0])
            self.assert_each_done()
            paused.resume(whole_session=True)
            self.assertEqual(self.exit_statuses([workers["two"]]), [0])
            self.assert_each_done()
            attempts = dict(self.query("SELECT name, attempts FROM leases_queue"))
            lost = {first_jobs[machine] for machine in ("one", "two")}
            self.assertEqual(attempts, {name: 2 if name in lost else 1 for name in JOBS})

    def test_job_is_cancelled_from_another_machine(self) -> None:
        with self.running_server():
            self.leases("add", *JOBS)
            workers = self.start_workers("2s")
            first_jobs = self.wait_for_first_jobs()
            cancelled = first_jobs["one"]
            self.assertEqual(self.leases("cancel", cancelled, cwd=self.folder / "two"), (0, "", ""))
            self.assert_reports_cancellation(workers["one"], cancelled)
            (self.folder / "go").touch()
            self.assertEqual(self.exit_statuses([*workers.values()]), [0, 0, 0])
            rows = self.query("SELECT name FROM leases_queue WHERE state = 'cancelled'")
            self.assertEqual(rows, [(cancelled,)])
            self.assertEqual([*self.folder.rglob(f"{cancelled}.md")], [])
            self.assertEqual(len([*self.folder.rglob("*.md")]), len(JOBS) - 1)

    def assert_reports_cancellation(self, worker: Process, name: str) -> None:
        assert worker.stderr
        self.assertEqual(worker.stderr.readline(), f"leases: {name!r} was cancelled\n")

    def test_server_crash_loses_no_jobs(self) -> None:
        with self.running_server() as server:
            self.leases("add", *JOBS)
            workers = self.start_workers("30s")
            self.wait_for_first_jobs()
            server.kill()
            server.start()
            (self.folder / "go").touch()
            self.assertEqual(self.exit_statuses([*workers.values()]), [0, 0, 0])
            self.assert_each_done()
