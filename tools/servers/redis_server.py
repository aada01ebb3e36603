"""Temporary Redis servers."""

import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tools.servers.base import Server, running
from tools.servers.network import LOOPBACK, free_ports, tcp_request
from tools.servers.processes import (
    program,
)


class Redis(Server):
    """One or more independent Redis servers."""

    name = "redis"

    def __init__(self, folder: Path, members: int, settings: Sequence[str]) -> None:
        super().__init__(folder, members)
        self._redis = program("redis-server")
        self._ports = free_ports(members)
        self._settings = settings
        urls = [f"redis://{LOOPBACK}:{port}/0" for port in self._ports]
        self.environment = {"REDIS_URL": ",".join(urls)}

    def _command(self, member: int) -> list[str]:
        data = self._data_directory(member)
        data.mkdir(exist_ok=True)
        return [
            self._redis,
            "--port",
            str(self._ports[member]),
            "--bind",
            LOOPBACK,
            "--dir",
            str(data),
            *self._settings,
        ]

    def _ready(self, member: int) -> bool:
        return tcp_request(self._ports[member], b"PING\r\n").startswith(b"+PONG")


@contextmanager
def redis(members: int = 1, *settings: str) -> Iterator[Redis]:
    """Run Redis for the duration of a `with` block.

    Args:
        members: The number of independent servers.
        *settings: Additional command-line arguments for `redis-server`.

    Yields:
        The running servers.

    Raises:
        ServerError: Redis is not installed or does not start.

    """
    with (
        tempfile.TemporaryDirectory(prefix="leases-redis-") as directory,
        running(Redis(Path(directory), members, settings)) as server,
    ):
        yield server
