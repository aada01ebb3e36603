"""A temporary etcd cluster."""

import http.client
import json
import shutil
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from tools.servers.base import Server, running
from tools.servers.network import LOOPBACK, REQUEST_TIMEOUT_SECONDS, free_ports
from tools.servers.processes import (
    program,
    run_program,
    wait_for,
)


class Etcd(Server):
    """An etcd cluster of one or more members."""

    name = "etcd"

    def __init__(self, folder: Path, members: int, settings: Sequence[str]) -> None:
        super().__init__(folder, members)
        self._etcd = program("etcd")
        self._settings = settings
        ports = free_ports(2 * members)
        self._ports = ports[:members]
        self._peers = [f"http://{LOOPBACK}:{port}" for port in ports[members:]]
        self._cluster = ",".join(f"member{member}={self._peers[member]}" for member in self.members)
        endpoints = ",".join(f"http://{LOOPBACK}:{port}" for port in self._ports)
        self.environment = {"ETCDCTL_ENDPOINTS": endpoints, "ETCDCTL_API": "3"}

    def leader(self) -> int:
        """Wait until a member reports that it is the leader, and return its number."""
        leader_by_term: dict[int, int] = {}

        def find_leaders() -> bool:
            for member in self._processes:
                with suppress(OSError, http.client.HTTPException, ValueError, KeyError):
                    status = _request(self._ports[member], "POST", "/v3/maintenance/status")
                    header = status["header"]
                    if isinstance(header, dict) and header["member_id"] == status["leader"]:
                        leader_by_term[int(header["raft_term"])] = member
            return bool(leader_by_term)

        wait_for("etcd to elect a leader", find_leaders)
        # A deposed leader can still report itself as the leader of an earlier term.
        return leader_by_term[max(leader_by_term)]

    def save(self, backup: Path) -> None:
        """Save a snapshot of member 0 in the file `backup`."""
        environment = {**self.environment, "ETCDCTL_ENDPOINTS": f"{LOOPBACK}:{self._ports[0]}"}
        etcdctl = program("etcdctl")
        run_program([etcdctl, "snapshot", "save", str(backup)], self._directory, environment)

    def restore(self, backup: Path) -> None:
        """Kill all members, restore their data from the snapshot file `backup`, and restart."""
        tool = shutil.which("etcdutl") or program("etcdctl")  # etcdctl before 3.6
        self.stop()
        for member in self.members:
            shutil.rmtree(self._data_directory(member))
            run_program(
                [
                    tool,
                    "snapshot",
                    "restore",
                    str(backup),
                    f"--data-dir={self._data_directory(member)}",
                    f"--name=member{member}",
                    f"--initial-cluster={self._cluster}",
                    f"--initial-advertise-peer-urls={self._peers[member]}",
                ],
                self._directory,
                {"ETCDCTL_API": "3"},
            )
        self.start(*self.members)

    def _command(self, member: int) -> list[str]:
        client = f"http://{LOOPBACK}:{self._ports[member]}"
        peer = self._peers[member]
        return [
            self._etcd,
            f"--name=member{member}",
            f"--data-dir={self._data_directory(member)}",
            f"--listen-client-urls={client}",
            f"--advertise-client-urls={client}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster={self._cluster}",
            "--initial-cluster-state=new",
            "--auto-compaction-retention",
            "1h",
            *self._settings,
        ]

    def _ready(self, member: int) -> bool:
        try:  # the health check performs a quorum read
            return _request(self._ports[member], "GET", "/health")["health"] == "true"
        except OSError, http.client.HTTPException, ValueError, KeyError:
            return False


@contextmanager
def etcd(members: int = 1, *settings: str) -> Iterator[Etcd]:
    """Run an etcd cluster for the duration of a `with` block.

    Args:
        members: The number of cluster members.
        *settings: Additional command-line arguments for `etcd`.

    Yields:
        The running cluster.

    Raises:
        ServerError: etcd is not installed or does not start.

    """
    with (
        tempfile.TemporaryDirectory(prefix="leases-etcd-") as directory,
        running(Etcd(Path(directory), members, settings)) as server,
    ):
        yield server


def _request(port: int, method: str, path: str) -> dict[str, object]:
    """Send an HTTP request to an etcd member and return its JSON reply."""
    connection = http.client.HTTPConnection(LOOPBACK, port, timeout=REQUEST_TIMEOUT_SECONDS)
    try:
        connection.request(method, path, body="{}" if method == "POST" else None)
        reply = json.loads(connection.getresponse().read())
    finally:
        connection.close()
    if not isinstance(reply, dict):
        raise ValueError(f"unexpected response from etcd: {reply!r}")
    return reply
