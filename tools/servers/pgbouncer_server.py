"""A temporary PgBouncer in front of a temporary PostgreSQL server."""

import os
import signal
import socket
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from tools.servers.base import Server, running
from tools.servers.network import LOOPBACK, free_ports
from tools.servers.postgres_server import Postgres, unprivileged_account
from tools.servers.processes import program

CONFIGURATION: Final = """\
[databases]
{database} = host={host} port={server_port}
[pgbouncer]
listen_addr = {host}
listen_port = {port}
unix_socket_dir =
auth_type = trust
auth_file = users
"""


class PgBouncer(Server):
    """A pooler for one database, and the role in a server's `environment`."""

    name = "pgbouncer"

    def __init__(
        self, folder: Path, server: Postgres, settings: dict[str, str | int], database: str = ""
    ) -> None:
        super().__init__(folder)
        self._program = program("pgbouncer")
        if os.geteuid() == 0:  # PgBouncer refuses to run as root
            self._user, self._group = unprivileged_account()
            os.chown(folder, self._user, self._group)
        (self._port,) = free_ports(1)
        self._server = server
        self._settings = settings
        address = {"PGHOST": LOOPBACK, "PGPORT": str(self._port)}
        self.environment = {**server.environment, **address, "PGSSLMODE": "disable"}
        if database:
            self.environment["PGDATABASE"] = database
        self.point_at(0)

    def point_at(self, member: int) -> None:
        """Send later transactions to one member of the server. Clients stay connected."""
        direct = self._server.environment
        configuration = CONFIGURATION.format(
            database=self.environment["PGDATABASE"],
            host=LOOPBACK,
            server_port=direct["PGPORT"].split(",")[member],
            port=self._port,
        )
        configuration += "".join(f"{name} = {value}\n" for name, value in self._settings.items())
        (self._directory / "pgbouncer.ini").write_text(configuration)
        (self._directory / "users").write_text(f'"{direct["PGUSER"]}" ""\n')
        for process in self._processes.values():
            process.send_signal(signal.SIGHUP)

    def _command(self, member: int) -> list[str]:
        return [self._program, "pgbouncer.ini"]

    def _ready(self, member: int) -> bool:
        with socket.socket() as client:
            return client.connect_ex((LOOPBACK, self._port)) == 0


@contextmanager
def pgbouncer(server: Postgres, database: str = "", **settings: str | int) -> Iterator[PgBouncer]:
    """Run PgBouncer for the duration of a `with` block.

    Args:
        server: The PostgreSQL server. The pooler starts with its member 0.
        database: The database to serve, instead of that in the server's `environment`.
        **settings: PgBouncer's settings. `pool_mode` defaults to `transaction`.

    Yields:
        The running pooler.

    Raises:
        ServerError: PgBouncer is not installed or does not start.

    """
    settings = {"pool_mode": "transaction", **settings}
    with (
        tempfile.TemporaryDirectory(prefix="leases-pgbouncer-") as directory,
        running(PgBouncer(Path(directory), server, settings, database)) as pooler,
    ):
        yield pooler
