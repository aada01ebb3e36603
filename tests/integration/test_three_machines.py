"""Test scheduled jobs on three simulated machines that share one server.

    python3 -m unittest tests.integration.test_three_machines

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
import serve

from tests.support.commands import CommandTest, Process

MACHINES: Final = "one", "two", "three"
DUE: Final = [f"report/2026-12-18T12:{minute:02}" for minute in range(0, 25, 5)]
# Say that it has begun, wait until it may end, and write the report.
WORK: Final = """
echo "$LEASE_NAME $LEASE_EPOCH $$ ${PWD##*/}" >> ../begun
until [ -e ../go ]; do sleep 0.05; done
echo "$LEASE_NAME" > "$LEASE_OUTPUT"
"""
PAIR: Final = "ALTER SYSTEM SET synchronous_standby_names = '*'"  # an answer is on both disks


class MachinesTest(CommandTest):
    """Three folders, and a scheduler in each."""

    def setUp(self) -> None:
        super().setUp()
        for machine in MACHINES:
            (self.folder / machine).mkdir()
        self.go = self.folder / "go"

    @contextmanager
    def served(self, members: int = 1) -> Iterator[serve.Postgres]:
        """Start a server, and name it as people do."""
        with ExitStack() as stack:
            server = stack.enter_context(serve.postgres(members))
            hosts, ports = (server.environment[name].split(",") for name in ("PGHOST", "PGPORT"))
            places = ",".join(map(":".join, zip(hosts, ports, strict=True)))
            address = f"postgresql://leases@{places}/postgres"
            stack.enter_context(mock.patch.dict(os.environ, LEASES_DB=address))
            self.environment["LEASES_DB"] = address
            yield server

    def schedule(
        self, name: str, machines: tuple[str, ...] = MACHINES, ttl: str = "30s"
    ) -> list[Process]:
        """Start a job on all machines at once."""
        words = "run", name, "--once", "--wait", "1m", "--ttl", ttl, "--output", "report.md"
        command = "--", "sh", "-c", WORK
        return [self.start(*words, *command, cwd=self.folder / each) for each in machines]

    def ended(self, processes: list[Process]) -> list[int]:
        """Wait for them, and return their statuses."""
        for process in processes:
            process.communicate(timeout=60)
        return [process.returncode for process in processes]

    def begun(self, name: str, times: int = 1) -> list[tuple[int, int, str]]:
        """Wait until a job was begun so often; return epoch, process and machine of each."""
        path = self.folder / "begun"

        def found() -> list[list[str]]:
            lines = path.read_text().splitlines() if path.exists() else []
            return [line.split() for line in lines if line.startswith(f"{name} ")]

        self.until(lambda: len(found()) >= times, f"{name} was begun {times} times")
        return [(int(epoch), int(process), place) for _, epoch, process, place in found()]

    def stored(self, sql: str) -> list[tuple[Any, ...]]:
        """Ask the server through a plain connection."""
        with psycopg.connect(os.environ["LEASES_DB"]) as plain:
            return plain.execute(sql.encode()).fetchall()

    def reports(self) -> dict[str, str]:
        """Read the report of each machine that has one."""
        paths = [self.folder / machine / "report.md" for machine in MACHINES]
        return {path.parent.name: path.read_text().strip() for path in paths if path.exists()}

    def assert_done_once(self, name: str) -> None:
        """It is recorded in the newest epoch, which was one machine's."""
        *_, (epoch, _, machine) = sorted(self.begun(name))
        rows = self.stored(f"SELECT epoch, result FROM lease WHERE resource = '{name}'")
        self.assertEqual(rows, [(epoch, "done")])
        self.assertEqual(self.reports()[machine], name)


class WorkersTest(MachinesTest):
    """The machines' own troubles."""

    def test_a_job_due_every_five_minutes_is_done_once(self) -> None:
        self.go.touch()
        with self.served():
            for name in DUE:
                self.assertEqual(self.ended(self.schedule(name)), [0, 0, 0])
                self.assertEqual(len(self.begun(name)), 1)
                self.assert_done_once(name)

    def test_the_job_of_a_machine_that_dies_is_done_by_another(self) -> None:
        with self.served():
            processes = self.schedule("report", ttl="4s")
            ((_, worker, machine),) = self.begun("report")
            processes[MACHINES.index(machine)].kill()
            os.killpg(worker, signal.SIGKILL)
            self.begun("report", 2)
            self.go.touch()
            self.assertEqual(sorted(self.ended(processes)), [-signal.SIGKILL, 0, 0])
            self.assertEqual(len(self.begun("report")), 2)
            self.assertEqual(len(self.reports()), 1)
            self.assert_done_once("report")

    def test_a_machine_that_slept_publishes_nothing(self) -> None:
        with self.served():
            processes = self.schedule("report", ttl="4s")
            ((_, worker, machine),) = self.begun("report")
            sleeper = processes[MACHINES.index(machine)]
            for sleeping in (sleeper.pid, worker):
                os.killpg(sleeping, signal.SIGSTOP)
            others = [process for process in processes if process is not sleeper]
            self.begun("report", 2)
            self.go.touch()
            self.assertEqual(self.ended(others), [0, 0])
            for sleeping in (worker, sleeper.pid):
                os.killpg(sleeping, signal.SIGCONT)
            self.assertEqual(self.ended([sleeper]), [76])
            self.assertNotIn(machine, self.reports())
            self.assert_done_once("report")


class ServerTest(MachinesTest):
    """The server's troubles."""

    def assert_held_out(self, processes: list[Process]) -> None:
        """Who worked has finished; who only waited may have given up on the server, and says so."""
        ((_, _, machine),) = self.begun("report")
        self.go.touch()
        statuses = dict(zip(MACHINES, self.ended(processes), strict=True))
        self.assertEqual(statuses.pop(machine), 0)
        self.assertLessEqual({*statuses.values()}, {0, 125})
        self.assertEqual(len(self.begun("report")), 1)
        self.assert_done_once("report")

    def test_a_server_that_is_killed_and_started_costs_nothing(self) -> None:
        with self.served() as server:
            processes = self.schedule("report")
            self.begun("report")
            server.kill()
            server.start()
            self.assert_held_out(processes)

    def test_a_standby_takes_the_place_of_a_server(self) -> None:
        with self.served(2) as server:
            server.ask(PAIR)
            server.ask("SELECT pg_reload_conf()")
            processes = self.schedule("report")
            self.begun("report")
            server.kill(0)
            server.promote(1)
            self.assert_held_out(processes)

    def test_after_a_restored_dump_and_reconcile_nothing_old_counts(self) -> None:
        with self.served() as server:
            self.go.touch()
            self.ended(self.schedule("earlier", ("one",)))
            server.save(backup := self.folder / "dump.sql", "public")
            self.go.unlink()
            processes = self.schedule("report", ("one",))
            self.begun("report")
            server.restore(backup)
            self.assertEqual(self.leases("reconcile", "-q"), (0, "", ""))
            later = self.schedule("report", ("two", "three"))
            self.begun("report", 2)
            self.go.touch()
            self.assertEqual(self.ended(processes), [76])
            self.assertEqual(self.ended(later), [0, 0])
            self.assertEqual(len(self.reports()), 2)
            self.assert_done_once("earlier")
            self.assert_done_once("report")
