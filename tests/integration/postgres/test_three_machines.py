"""Test scheduled jobs on three simulated machines that share one server.

    python3 -m unittest tests.integration.postgres.test_three_machines

A job is due every five minutes and has the time in its name. All machines start it at the same
moment and wait for its lease.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any, Final
from unittest import mock

import psycopg

from tests.support.commands import CommandTest, Process
from tools import servers

MACHINES: Final = "one", "two", "three"
SCHEDULED_JOBS: Final = [f"report/2026-12-18T12:{minute:02}" for minute in range(0, 25, 5)]
# Log the start, wait for the file `go`, then write the report.
WORK: Final = """
echo "$LEASE_NAME $LEASE_EPOCH $$ ${PWD##*/}" >> ../begun
until [ -e ../go ]; do sleep 0.05; done
echo "$LEASE_NAME" > "$LEASE_OUTPUT"
"""
REQUIRE_SYNCHRONOUS_STANDBY: Final = "ALTER SYSTEM SET synchronous_standby_names = '*'"


class MachinesTestCase(CommandTest):
    """Simulates three machines with one directory each."""

    def setUp(self) -> None:
        super().setUp()
        for machine in MACHINES:
            (self.folder / machine).mkdir()
        self.go = self.folder / "go"

    @contextmanager
    def running_server(self, members: int = 1) -> Iterator[servers.Postgres]:
        """Start a server and point LEASES_DB at it."""
        with ExitStack() as stack:
            server = stack.enter_context(servers.postgres(members))
            hosts, ports = (server.environment[name].split(",") for name in ("PGHOST", "PGPORT"))
            endpoints = ",".join(map(":".join, zip(hosts, ports, strict=True)))
            url = f"postgresql://leases@{endpoints}/postgres"
            stack.enter_context(mock.patch.dict(os.environ, LEASES_DB=url))
            self.environment["LEASES_DB"] = url
            yield server

    def schedule(
        self, name: str, machines: tuple[str, ...] = MACHINES, ttl: str = "30s"
    ) -> list[Process]:
        """Start a job on all machines at once."""
        args = "run", name, "--once", "--wait", "1m", "--ttl", ttl, "--output", "report.md"
        command = "--", "sh", "-c", WORK
        return [self.start(*args, *command, cwd=self.folder / machine) for machine in machines]

    def exit_statuses(self, processes: list[Process]) -> list[int]:
        """Wait for the processes and return their exit statuses."""
        for process in processes:
            process.communicate(timeout=60)
        return [process.returncode for process in processes]

    def wait_for_starts(self, name: str, times: int = 1) -> list[tuple[int, int, str]]:
        """Wait until a job has started `times` times. Return (epoch, PID, machine) for each."""
        path = self.folder / "begun"

        def starts() -> list[list[str]]:
            lines = path.read_text().splitlines() if path.exists() else []
            return [line.split() for line in lines if line.startswith(f"{name} ")]

        self.wait_until(lambda: len(starts()) >= times, f"{name} has started {times} times")
        return [(int(epoch), int(pid), machine) for _, epoch, pid, machine in starts()]

    def query(self, sql: str) -> list[tuple[Any, ...]]:
        with psycopg.connect(os.environ["LEASES_DB"]) as connection:
            return connection.execute(sql.encode()).fetchall()

    def reports(self) -> dict[str, str]:
        """Read the report of each machine that has one."""
        paths = [self.folder / machine / "report.md" for machine in MACHINES]
        return {path.parent.name: path.read_text().strip() for path in paths if path.exists()}

    def assert_done_once(self, name: str) -> None:
        """Assert that the latest attempt completed the job and published the report."""
        *_, (epoch, _, machine) = sorted(self.wait_for_starts(name))
        rows = self.query(f"SELECT epoch, result FROM lease WHERE resource = '{name}'")
        self.assertEqual(rows, [(epoch, "done")])
        self.assertEqual(self.reports()[machine], name)


class WorkerFailureTest(MachinesTestCase):
    def test_job_due_every_five_minutes_is_done_once(self) -> None:
        self.go.touch()
        with self.running_server():
            for name in SCHEDULED_JOBS:
                self.assertEqual(self.exit_statuses(self.schedule(name)), [0, 0, 0])
                self.assertEqual(len(self.wait_for_starts(name)), 1)
                self.assert_done_once(name)

    def test_another_machine_takes_over_from_a_killed_worker(self) -> None:
        with self.running_server():
            processes = self.schedule("report", ttl="4s")
            ((_, worker, machine),) = self.wait_for_starts("report")
            processes[MACHINES.index(machine)].kill()
            os.killpg(worker, signal.SIGKILL)
            self.wait_for_starts("report", 2)
            self.go.touch()
            self.assertEqual(sorted(self.exit_statuses(processes)), [-signal.SIGKILL, 0, 0])
            self.assertEqual(len(self.wait_for_starts("report")), 2)
            self.assertEqual(len(self.reports()), 1)
            self.assert_done_once("report")

    def test_superseded_worker_publishes_nothing_after_resuming(self) -> None:
        with self.running_server():
            processes = self.schedule("report", ttl="4s")
            ((_, worker, machine),) = self.wait_for_starts("report")
            paused = processes[MACHINES.index(machine)]
            for pid in (paused.pid, worker):
                os.killpg(pid, signal.SIGSTOP)
            others = [process for process in processes if process is not paused]
            self.wait_for_starts("report", 2)
            self.go.touch()
            self.assertEqual(self.exit_statuses(others), [0, 0])
            for pid in (worker, paused.pid):
                os.killpg(pid, signal.SIGCONT)
            self.assertEqual(self.exit_statuses([paused]), [76])
            self.assertNotIn(machine, self.reports())
            self.assert_done_once("report")


class ServerFailureTest(MachinesTestCase):
    def assert_holder_finishes(self, processes: list[Process]) -> None:
        """Assert that the holder succeeds. Waiting processes may fail with status 125."""
        ((_, _, machine),) = self.wait_for_starts("report")
        self.go.touch()
        statuses = dict(zip(MACHINES, self.exit_statuses(processes), strict=True))
        self.assertEqual(statuses.pop(machine), 0)
        self.assertLessEqual({*statuses.values()}, {0, 125})
        self.assertEqual(len(self.wait_for_starts("report")), 1)
        self.assert_done_once("report")

    def test_holder_survives_a_server_crash(self) -> None:
        with self.running_server() as server:
            processes = self.schedule("report")
            self.wait_for_starts("report")
            server.kill()
            server.start()
            self.assert_holder_finishes(processes)

    def test_holder_survives_failover_to_a_standby(self) -> None:
        with self.running_server(2) as server:
            server.ask(REQUIRE_SYNCHRONOUS_STANDBY)
            server.ask("SELECT pg_reload_conf()")
            processes = self.schedule("report")
            self.wait_for_starts("report")
            server.kill(0)
            server.promote(1)
            self.assert_holder_finishes(processes)

    def test_reconcile_after_a_restore_fences_off_the_old_holder(self) -> None:
        with self.running_server() as server:
            self.go.touch()
            self.exit_statuses(self.schedule("earlier", ("one",)))
            server.save(backup := self.folder / "dump.sql", "public")
            self.go.unlink()
            processes = self.schedule("report", ("one",))
            self.wait_for_starts("report")
            server.restore(backup)
            self.assertEqual(self.leases("reconcile", "-q"), (0, "", ""))
            later = self.schedule("report", ("two", "three"))
            self.wait_for_starts("report", 2)
            self.go.touch()
            self.assertEqual(self.exit_statuses(processes), [76])
            self.assertEqual(self.exit_statuses(later), [0, 0])
            self.assertEqual(len(self.reports()), 2)
            self.assert_done_once("earlier")
            self.assert_done_once("report")
