"""A temporary ZooKeeper server."""

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from tools.servers.base import Server, running
from tools.servers.network import LOOPBACK, free_ports, tcp_request
from tools.servers.processes import (
    ServerError,
    program,
)

ZOOKEEPER_JAR: Final = Path("/usr/share/java/zookeeper.jar")  # its manifest lists its dependencies


class ZooKeeper(Server):
    """One ZooKeeper server that accepts session timeouts from 0.5 seconds to 2 minutes."""

    name = "zookeeper"

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        if not ZOOKEEPER_JAR.exists():
            raise ServerError("zookeeper is not installed (Debian package: zookeeper)")
        self._java = program("java")
        self._port = free_ports(1)[0]
        self.environment = {"ZOOKEEPER_HOSTS": f"{LOOPBACK}:{self._port}"}
        (folder / "zoo.cfg").write_text(
            f"dataDir={folder / 'data'}\nclientPort={self._port}\nclientPortAddress={LOOPBACK}\n"
            "tickTime=250\nmaxSessionTimeout=120000\n"
            "admin.enableServer=false\n4lw.commands.whitelist=isro\n",
            encoding="utf-8",
        )

    def _command(self, member: int) -> list[str]:
        return [
            self._java,
            "-cp",
            str(ZOOKEEPER_JAR),
            "-Xmx128m",
            "-XX:TieredStopAtLevel=1",
            "org.apache.zookeeper.server.quorum.QuorumPeerMain",
            str(self._directory / "zoo.cfg"),
        ]

    def _ready(self, member: int) -> bool:
        return tcp_request(self._port, b"isro") == b"rw"  # the reply is "null" during startup


@contextmanager
def zookeeper() -> Iterator[ZooKeeper]:
    """Run ZooKeeper for the duration of a `with` block.

    Yields:
        The running server.

    Raises:
        ServerError: ZooKeeper is not installed or does not start.

    """
    with (
        tempfile.TemporaryDirectory(prefix="leases-zookeeper-") as directory,
        running(ZooKeeper(Path(directory))) as server,
    ):
        yield server
