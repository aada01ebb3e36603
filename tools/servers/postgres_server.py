"""A temporary PostgreSQL server, with optional standbys."""

from __future__ import annotations

import os
import pwd
import signal
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from tools.servers.base import Server, running
from tools.servers.network import LOOPBACK, free_ports
from tools.servers.processes import (
    POSTGRES_PROGRAMS,
    TIMEOUT_SECONDS,
    ServerError,
    program,
    run_program,
)


class Postgres(Server):
    """A PostgreSQL primary (member 0) with an empty database, and optional standbys."""

    name = "postgres"
    # Backends briefly outlive a killed postmaster, and keep its shared memory attached.
    busy = "is still in use"
    polite = signal.SIGINT  # SIGTERM would wait for clients to disconnect

    def __init__(self, folder: Path, members: int, settings: Sequence[str]) -> None:
        super().__init__(folder, members)
        self._settings = settings
        self._programs = {name: program(name) for name in POSTGRES_PROGRAMS}
        if os.geteuid() == 0:  # PostgreSQL refuses to run as root
            self._user, self._group = _unprivileged_account()
            os.chown(folder, self._user, self._group)
        self._ports = free_ports(members)
        self.environment = {
            "PGHOST": ",".join([LOOPBACK] * members),
            "PGPORT": ",".join(map(str, self._ports)),
            "PGUSER": "leases",
            "PGDATABASE": "postgres",
        }
        self._run_tool(
            "initdb",
            f"--pgdata={self._data_directory(0)}",
            "--username=leases",
            "--auth=trust",
            "--encoding=UTF8",
            "--no-locale",
        )

    def start(self, *members: int) -> None:
        """Start the given members (default: member 0). A new standby is cloned from member 0."""
        for member in members or (0,):
            if not self._data_directory(member).exists():
                self._run_tool(
                    "pg_basebackup",
                    f"--pgdata={self._data_directory(member)}",
                    "--write-recovery-conf",
                    "--checkpoint=fast",
                    "--no-sync",
                )
            super().start(member)

    def promote(self, member: int) -> None:
        """Promote a standby to primary and wait for the promotion to finish."""
        self.ask("SELECT pg_promote()", member)

    def ask(self, query: str, member: int = 0) -> None:
        """Run SQL on one member."""
        options = ("--no-psqlrc", "--quiet", "--output=/dev/null", "--set=ON_ERROR_STOP=1")
        self._run_tool("psql", *options, f"--command={query}", member=member)

    def save(self, backup: Path, *schemas: str) -> None:
        """Dump the schemas into the file `backup`, as SQL that replaces them."""
        schema_options = [f'--schema="{schema}"' for schema in schemas]
        self._run_tool("pg_dump", "--clean", "--if-exists", f"--file={backup}", *schema_options)

    def restore(self, backup: Path) -> None:
        """Restore the schemas from the file `backup` atomically. Clients can stay connected."""
        self._run_tool(
            "psql",
            "--no-psqlrc",
            "--quiet",
            "--set=ON_ERROR_STOP=1",
            "--single-transaction",
            f"--file={backup}",
        )

    def stop(self) -> None:
        """Stop all members with an immediate shutdown, which still frees their shared memory."""
        for process in self._processes.values():
            process.send_signal(signal.SIGQUIT)
            with suppress(subprocess.TimeoutExpired):
                process.wait(TIMEOUT_SECONDS)
        super().stop()

    def _run_tool(self, name: str, *arguments: str, member: int = 0) -> None:
        # The server's account must own the data directory, which these two programs create.
        creates_data = name in ("initdb", "pg_basebackup")
        run_program(
            [self._programs[name], *arguments],
            self._directory,
            {**self.environment, "PGHOST": LOOPBACK, "PGPORT": str(self._ports[member])},
            user=self._user if creates_data else None,
            group=self._group if creates_data else None,
        )

    def _command(self, member: int) -> list[str]:
        return [
            self._programs["postgres"],
            "-D",
            str(self._data_directory(member)),
            "-p",
            str(self._ports[member]),
            f"--listen_addresses={LOOPBACK}",
            "--unix_socket_directories=",
            "--shared_buffers=16MB",
            *self._settings,
        ]

    def _ready(self, member: int) -> bool:
        try:
            self.ask("SELECT 1", member)
        except ServerError:
            return False
        return True


@contextmanager
def postgres(members: int = 1, *settings: str) -> Iterator[Postgres]:
    """Run PostgreSQL for the duration of a `with` block.

    Args:
        members: The number of servers. All but the first are standbys.
        *settings: Additional command-line arguments for `postgres`.

    Yields:
        The running servers.

    Raises:
        ServerError: PostgreSQL is not installed or does not start.

    """
    with (
        tempfile.TemporaryDirectory(prefix="leases-postgres-") as directory,
        running(Postgres(Path(directory), members, settings)) as server,
    ):
        yield server


def _unprivileged_account() -> tuple[int, int]:
    """Return the user ID and group ID of an account that can run PostgreSQL."""
    for name in ("postgres", "nobody"):
        with suppress(KeyError):
            user = pwd.getpwnam(name)
            return user.pw_uid, user.pw_gid
    raise ServerError("PostgreSQL cannot run as root, and no user 'postgres' or 'nobody' exists")
