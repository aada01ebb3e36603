"""Three simulated machines that share one PostgreSQL server."""

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any, Final
from unittest import mock

import psycopg

from tests.support.commands import CommandTest, Process
from tools import servers

MACHINES: Final = "one", "two", "three"
# Log the start, wait for the file `go`, then write the report.
WORK: Final = """
echo "$LEASE_NAME $LEASE_EPOCH ${PWD##*/}" >> ../begun
until [ -e ../go ]; do sleep 0.05; done
echo "$LEASE_NAME" > "$LEASE_OUTPUT"
"""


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

    def wait_for_starts(self, name: str, times: int = 1) -> list[tuple[int, str]]:
        """Wait until a job has started `times` times. Return (epoch, machine) for each."""
        path = self.folder / "begun"

        def starts() -> list[list[str]]:
            lines = path.read_text().splitlines() if path.exists() else []
            return [line.split() for line in lines if line.startswith(f"{name} ")]

        self.wait_until(lambda: len(starts()) >= times, f"{name} has started {times} times")
        return [(int(epoch), machine) for _, epoch, machine in starts()]

    def query(self, sql: str) -> list[tuple[Any, ...]]:
        with psycopg.connect(os.environ["LEASES_DB"]) as connection:
            return connection.execute(sql.encode()).fetchall()

    def reports(self) -> dict[str, str]:
        """Read the report of each machine that has one."""
        paths = [self.folder / machine / "report.md" for machine in MACHINES]
        return {path.parent.name: path.read_text().strip() for path in paths if path.exists()}

    def assert_done_once(self, name: str) -> None:
        """Assert that the latest attempt completed the job and published the report."""
        *_, (epoch, machine) = sorted(self.wait_for_starts(name))
        rows = self.query(f"SELECT epoch, result FROM lease WHERE resource = '{name}'")
        self.assertEqual(rows, [(epoch, "done")])
        self.assertEqual(self.reports()[machine], name)
