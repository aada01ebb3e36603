"""A temporary PostgreSQL server, with optional standbys."""

import os
import pwd
import signal
import subprocess
import tempfile
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from tools.servers.base import Server, running
from tools.servers.network import LOOPBACK, free_ports
from tools.servers.processes import (
    POSTGRES_PROGRAMS,
    TIMEOUT_SECONDS,
    ServerError,
    program,
    run_program,
)

SUPERUSER: Final = "leases"
# A list of the words `tls` and `unprivileged`, which change how the clients connect.
VARIANT_VARIABLE: Final = "LEASES_TEST_POSTGRES"
# This role has the privileges that a hosting service gives to its customer. It requires
# PostgreSQL 16.
CUSTOMER: Final = "customer"
CREATE_CUSTOMER: Final = f"""
CREATE ROLE {CUSTOMER} LOGIN CREATEDB CREATEROLE IN ROLE pg_monitor, pg_signal_backend;
ALTER ROLE {CUSTOMER} SET createrole_self_grant = 'set, inherit';
ALTER DATABASE postgres OWNER TO {CUSTOMER}
"""


class Postgres(Server):
    """A PostgreSQL primary (member 0) with an empty database, and optional standbys."""

    name = "postgres"
    # Backends briefly outlive a killed postmaster, and keep its shared memory attached.
    busy = "is still in use"
    polite = signal.SIGINT  # SIGTERM would wait for clients to disconnect

    def __init__(
        self, folder: Path, members: int, settings: Sequence[str], variant: Collection[str] = ()
    ) -> None:
        super().__init__(folder, members)
        self._settings = settings
        self._must_create_customer = "unprivileged" in variant
        self._programs = {name: program(name) for name in POSTGRES_PROGRAMS}
        if os.geteuid() == 0:  # PostgreSQL refuses to run as root
            self._user, self._group = unprivileged_account()
            os.chown(folder, self._user, self._group)
        self._ports = free_ports(members)
        self.environment = {
            "PGHOST": ",".join([LOOPBACK] * members),
            "PGPORT": ",".join(map(str, self._ports)),
            "PGUSER": CUSTOMER if self._must_create_customer else SUPERUSER,
            "PGDATABASE": "postgres",
        }
        self._run_tool(
            "initdb",
            f"--pgdata={self._data_directory(0)}",
            f"--username={SUPERUSER}",
            "--auth=trust",
            "--encoding=UTF8",
            "--no-locale",
        )
        if "tls" in variant:
            self._enable_tls()

    def _enable_tls(self) -> None:
        """Create a self-signed certificate, and make the clients verify it."""
        certificate, key = self._directory / "server.crt", self._directory / "server.key"
        command = [program("openssl"), "req", "-x509", "-nodes", "-newkey", "rsa:2048"]
        command += ["-subj", f"/CN={LOOPBACK}", "-addext", f"subjectAltName=IP:{LOOPBACK}"]
        command += ["-out", str(certificate), "-keyout", str(key)]
        run_program(command, self._directory, {}, self._user, self._group)
        tls_settings = "--ssl=on", f"--ssl_cert_file={certificate}", f"--ssl_key_file={key}"
        self._settings = [*tls_settings, *self._settings]
        self.environment |= {"PGSSLMODE": "verify-full", "PGSSLROOTCERT": str(certificate)}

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
            if self._must_create_customer:  # before any standby is cloned
                self._must_create_customer = False
                self.ask(CREATE_CUSTOMER)

    def promote(self, member: int) -> None:
        """Promote a standby to primary and wait for the promotion to finish."""
        self.ask("SELECT pg_promote()", member)

    def ask(self, query: str, member: int = 0) -> None:
        """Run SQL on one member, as the superuser."""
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
        address = {"PGHOST": LOOPBACK, "PGPORT": str(self._ports[member])}
        run_program(
            [self._programs[name], *arguments],
            self._directory,
            {**self.environment, **address, "PGUSER": SUPERUSER, "PGSSLMODE": "disable"},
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
def postgres(members: int = 1, *settings: str, tls: bool = False) -> Iterator[Postgres]:
    """Run PostgreSQL for the duration of a `with` block.

    Args:
        members: The number of servers. All but the first are standbys.
        *settings: Additional command-line arguments for `postgres`.
        tls: Whether clients use TLS, even if LEASES_TEST_POSTGRES does not ask for it.

    Yields:
        The running servers.

    Raises:
        ServerError: PostgreSQL is not installed or does not start.

    """
    variant = os.environ.get(VARIANT_VARIABLE, "").split()
    if unknown := set(variant) - {"tls", "unprivileged"}:
        raise ServerError(f"{VARIANT_VARIABLE} has an unknown word: {min(unknown)}")
    variant += ["tls"] if tls else []
    with (
        tempfile.TemporaryDirectory(prefix="leases-postgres-") as directory,
        running(Postgres(Path(directory), members, settings, variant)) as server,
    ):
        yield server


def unprivileged_account() -> tuple[int, int]:
    """Return the user ID and group ID of an account that can run PostgreSQL."""
    for name in ("postgres", "nobody"):
        with suppress(KeyError):
            user = pwd.getpwnam(name)
            return user.pw_uid, user.pw_gid
    raise ServerError("PostgreSQL cannot run as root, and no user 'postgres' or 'nobody' exists")
