#!/usr/bin/env python3
# /// script
# requires-python = ">=3.10"
# ///
"""Run a command or a test against a temporary server on the loopback interface.

    python3 examples/serve.py postgres -- python3 test_leases.py --store examples/postgres_leases.py

This starts PostgreSQL with an empty database and runs the command with libpq's environment
variables set. It then stops the server, deletes its data and exits with the command's status.
`--help` lists the other servers. Tests use the context managers `postgres()`, `etcd()`, `redis()`
and `zookeeper()`, whose objects can also kill, restart and restore a server.

The server programs must be on PATH; PostgreSQL's are also found under /usr/lib/postgresql. The
Debian packages are postgresql, etcd-server, etcd-client, redis-server and zookeeper.

Each server listens on a free port of 127.0.0.1 and requires no authentication. Durability settings
keep their defaults, because the tests measure what a crash loses. If this process receives SIGKILL,
the server keeps running and its temporary directory is left behind.
"""

from __future__ import annotations

import argparse
import glob
import http.client
import json
import os
import pwd
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final, TypeVar

__all__ = [
    "Etcd", "Postgres", "Redis", "Server", "ServerError", "ZooKeeper", "etcd", "postgres",
    "program", "redis", "wait_for", "zookeeper",
]  # fmt: skip

LOOPBACK: Final = "127.0.0.1"
LIMIT: Final = 30.0  # seconds, for each wait
PAUSE: Final = 0.05  # seconds between two looks
POSTGRES: Final = ("initdb", "postgres", "pg_basebackup", "pg_dump", "psql")
PACKAGES: Final = {  # Debian's, of each program that is needed here
    **dict.fromkeys(POSTGRES, "postgresql"),
    "etcd": "etcd-server",
    "etcdctl": "etcd-client",
    "redis-server": "redis-server",
    "java": "zookeeper",
}
ZOOKEEPER: Final = Path("/usr/share/java/zookeeper.jar")  # names what else it needs beside it

_Kind = TypeVar("_Kind", bound="Server")


class ServerError(Exception):
    """A server or one of its tools is missing, failed or timed out. The message is one line."""


class Server:
    """A group of server processes that can be killed and restarted on the same data.

    Methods raise `ServerError` if a program fails or a wait exceeds 30 seconds.

    Args:
        folder: The directory for data and logs.
        members: The number of servers.

    Attributes:
        environment: The environment variables that clients need to connect.
        members: The member numbers, starting at 0.
        name: The server's name in messages.
        busy: Log text that identifies a temporary startup failure, after which `start` retries.
        polite: The signal that requests a clean shutdown.

    """

    name: str
    busy = ""  # what the log says of an obstacle that goes away by itself
    polite = signal.SIGTERM  # ends it as a shutdown of the machine does

    def __init__(self, folder: Path, members: int = 1) -> None:
        self.environment: dict[str, str] = {}
        self.members = range(members)
        self._folder = folder
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        self._user: int | None = None  # of the server's processes; None is our own
        self._group: int | None = None

    def start(self, *members: int) -> None:
        """Start the given members (default: member 0) and wait until they are ready.

        An etcd member is ready only when a majority of its cluster is running.
        """
        members = members or (0,)
        for member in members:
            self._launch(member)
        for member in members:
            wait_for(f"{self.name} (member {member}) to become ready", partial(self._up, member))

    def kill(self, *members: int) -> None:
        """Kill the given members (default: member 0) with SIGKILL and wait for them to exit."""
        for member in members or (0,):
            process = self._processes.pop(member)
            if process.poll() is None:
                process.send_signal(signal.SIGSTOP)  # from here on it starts and reaps no child
                for pid in (*_children(process.pid), process.pid):
                    with suppress(ProcessLookupError):
                        os.kill(pid, signal.SIGKILL)
                process.wait()

    def stop(self) -> None:
        """Kill all members that are still running."""
        if self._processes:
            self.kill(*self._processes)

    def end(self) -> None:
        """Shut down all members cleanly and wait for them to exit."""
        for process in self._processes.values():
            process.send_signal(self.polite)
        for process in self._processes.values():
            try:
                process.wait(LIMIT)
            except subprocess.TimeoutExpired:
                raise ServerError(
                    f"timed out after {LIMIT:g} s waiting for {self.name} to exit"
                ) from None
        self._processes.clear()

    def copy_data(self, backup: Path) -> None:
        """Shut down all members, copy their data to the new directory `backup`, and restart."""
        self.end()
        backup.mkdir()
        for data in self._folder.glob("data*"):
            _run(["cp", "-a", str(data), str(backup)], self._folder, {})
        self.start(*self.members)

    def put_data(self, backup: Path) -> None:
        """Kill all members, restore the data that `copy_data` saved in `backup`, and restart."""
        self.stop()
        for data in self._folder.glob("data*"):
            shutil.rmtree(data)
        for data in backup.iterdir():
            _run(["cp", "-a", str(data), str(self._folder)], self._folder, {})
        self.start(*self.members)

    def _launch(self, member: int) -> None:
        if member in self._processes:
            raise ServerError(f"{self.name} (member {member}) is already running")
        with (self._folder / f"log{member}").open("wb") as log:
            self._processes[member] = subprocess.Popen(
                self._command(member),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                cwd=self._folder,
                # Without what clients are told: PostgreSQL would take PGPORT for its own.
                env={key: os.environ[key] for key in os.environ.keys() - self.environment.keys()},
                user=self._user,
                group=self._group,
                extra_groups=None if self._user is None else [],
                start_new_session=True,  # Ctrl-C is for us, who then stop it
            )

    def _up(self, member: int) -> bool:
        process = self._processes[member]
        if process.poll() is not None:
            log = (self._folder / f"log{member}").read_text(errors="replace").strip()
            if not self.busy or self.busy not in log:
                last = log.splitlines()[-1] if log else "no output"
                raise ServerError(f"{self.name} exited with status {process.returncode}: {last}")
            del self._processes[member]
            self._launch(member)
        return self._ready(member)

    def _command(self, member: int) -> list[str]:
        raise NotImplementedError

    def _ready(self, member: int) -> bool:
        raise NotImplementedError


class Postgres(Server):
    """A PostgreSQL primary (member 0) with an empty database, and optional standbys."""

    name = "postgres"
    # Backends that outlive a killed parent for a moment keep the old server's memory attached.
    busy = "is still in use"
    polite = signal.SIGINT  # SIGTERM waits for the clients to leave

    def __init__(self, folder: Path, members: int, settings: Sequence[str]) -> None:
        super().__init__(folder, members)
        self._settings = settings
        self._programs = {name: program(name) for name in POSTGRES}
        if os.geteuid() == 0:  # where the server refuses to run
            self._user, self._group = _unprivileged()
            os.chown(folder, self._user, self._group)
        self._ports = _free_ports(members)
        self.environment = {
            "PGHOST": ",".join([LOOPBACK] * members),
            "PGPORT": ",".join(map(str, self._ports)),
            "PGUSER": "leases",
            "PGDATABASE": "postgres",
        }
        self._run(
            "initdb", f"--pgdata={self._data(0)}", "--username=leases", "--auth=trust",
            "--encoding=UTF8", "--no-locale",
        )  # fmt: skip

    def start(self, *members: int) -> None:
        """Start the given members (default: member 0). A new standby is cloned from member 0."""
        for member in members or (0,):
            if not self._data(member).exists():
                self._run(
                    "pg_basebackup", f"--pgdata={self._data(member)}", "--write-recovery-conf",
                    "--checkpoint=fast", "--no-sync",
                )  # fmt: skip
            super().start(member)

    def promote(self, member: int) -> None:
        """Promote a standby to primary and wait for the promotion to finish."""
        self.ask("SELECT pg_promote()", member)

    def ask(self, query: str, member: int = 0) -> None:
        """Run SQL on one member."""
        quiet = ("--no-psqlrc", "--quiet", "--output=/dev/null", "--set=ON_ERROR_STOP=1")
        self._run("psql", *quiet, f"--command={query}", member=member)

    def save(self, backup: Path, *schemas: str) -> None:
        """Dump the schemas into the file `backup`, as SQL that replaces them."""
        chosen = [f'--schema="{schema}"' for schema in schemas]
        self._run("pg_dump", "--clean", "--if-exists", f"--file={backup}", *chosen)

    def restore(self, backup: Path) -> None:
        """Restore the schemas from the file `backup` atomically. Clients can stay connected."""
        self._run(
            "psql", "--no-psqlrc", "--quiet", "--set=ON_ERROR_STOP=1", "--single-transaction",
            f"--file={backup}",
        )  # fmt: skip

    def stop(self) -> None:
        """Stop all members with an immediate shutdown, which still frees their shared memory."""
        for process in self._processes.values():
            process.send_signal(signal.SIGQUIT)
            with suppress(subprocess.TimeoutExpired):
                process.wait(LIMIT)
        super().stop()

    def _data(self, member: int) -> Path:
        return self._folder / f"data{member}"

    def _run(self, program: str, *arguments: str, member: int = 0) -> None:
        ours = self._user if program in ("initdb", "pg_basebackup") else None
        _run(
            [self._programs[program], *arguments],
            self._folder,
            {**self.environment, "PGHOST": LOOPBACK, "PGPORT": str(self._ports[member])},
            ours,
            None if ours is None else self._group,
        )

    def _command(self, member: int) -> list[str]:
        return [
            self._programs["postgres"], "-D", str(self._data(member)),
            "-p", str(self._ports[member]), f"--listen_addresses={LOOPBACK}",
            "--unix_socket_directories=", "--shared_buffers=16MB", *self._settings,
        ]  # fmt: skip

    def _ready(self, member: int) -> bool:
        try:
            self.ask("SELECT 1", member)
        except ServerError:
            return False
        return True


class Etcd(Server):
    """An etcd cluster of one or more members."""

    name = "etcd"

    def __init__(self, folder: Path, members: int, settings: Sequence[str]) -> None:
        super().__init__(folder, members)
        self._etcd = program("etcd")
        self._settings = settings
        ports = _free_ports(2 * members)
        self._ports, peers = ports[:members], ports[members:]
        self._peers = [f"http://{LOOPBACK}:{port}" for port in peers]
        self._cluster = ",".join(f"member{m}={self._peers[m]}" for m in self.members)
        endpoints = ",".join(f"http://{LOOPBACK}:{port}" for port in self._ports)
        self.environment = {"ETCDCTL_ENDPOINTS": endpoints, "ETCDCTL_API": "3"}

    def leader(self) -> int:
        """Wait until a member reports that it is the leader, and return its number."""
        found: list[int] = []

        def look() -> bool:
            terms = {}
            for member in self._processes:
                with suppress(OSError, http.client.HTTPException, ValueError, KeyError):
                    status = _ask(self._ports[member], "POST", "/v3/maintenance/status")
                    header = status["header"]
                    if isinstance(header, dict) and header["member_id"] == status["leader"]:
                        terms[int(header["raft_term"])] = member
            found.extend(terms[term] for term in sorted(terms)[-1:])
            return bool(found)

        wait_for("etcd to elect a leader", look)
        return found[0]

    def save(self, backup: Path) -> None:
        """Save a snapshot of member 0 in the file `backup`."""
        endpoint = {**self.environment, "ETCDCTL_ENDPOINTS": f"{LOOPBACK}:{self._ports[0]}"}
        etcdctl = program("etcdctl")
        _run([etcdctl, "snapshot", "save", str(backup)], self._folder, endpoint)

    def restore(self, backup: Path) -> None:
        """Kill all members, restore their data from the snapshot file `backup`, and restart."""
        tool = shutil.which("etcdutl") or program("etcdctl")  # etcdctl before 3.6
        self.stop()
        for member in self.members:
            shutil.rmtree(self._folder / f"data{member}")
            _run(
                [
                    tool, "snapshot", "restore", str(backup),
                    f"--data-dir={self._folder / f'data{member}'}", f"--name=member{member}",
                    f"--initial-cluster={self._cluster}",
                    f"--initial-advertise-peer-urls={self._peers[member]}",
                ],
                self._folder,
                {"ETCDCTL_API": "3"},
            )  # fmt: skip
        self.start(*self.members)

    def _command(self, member: int) -> list[str]:
        client, peer = f"http://{LOOPBACK}:{self._ports[member]}", self._peers[member]
        return [
            self._etcd, f"--name=member{member}", f"--data-dir={self._folder / f'data{member}'}",
            f"--listen-client-urls={client}", f"--advertise-client-urls={client}",
            f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster={self._cluster}", "--initial-cluster-state=new",
            "--auto-compaction-retention", "1h", *self._settings,
        ]  # fmt: skip

    def _ready(self, member: int) -> bool:
        try:  # it is healthy if it can read through a majority
            return _ask(self._ports[member], "GET", "/health")["health"] == "true"
        except (OSError, http.client.HTTPException, ValueError, KeyError):
            return False


class Redis(Server):
    """One or more independent Redis servers."""

    name = "redis"

    def __init__(self, folder: Path, members: int, settings: Sequence[str]) -> None:
        super().__init__(folder, members)
        self._redis = program("redis-server")
        self._ports = _free_ports(members)
        self._settings = settings
        urls = [f"redis://{LOOPBACK}:{port}/0" for port in self._ports]
        self.environment = {"REDIS_URL": ",".join(urls)}

    def _command(self, member: int) -> list[str]:
        data = self._folder / f"data{member}"
        data.mkdir(exist_ok=True)
        return [
            self._redis, "--port", str(self._ports[member]), "--bind", LOOPBACK, "--dir", str(data),
            *self._settings,
        ]  # fmt: skip

    def _ready(self, member: int) -> bool:
        return _told(self._ports[member], b"PING\r\n").startswith(b"+PONG")


class ZooKeeper(Server):
    """One ZooKeeper server that accepts session timeouts from 0.5 seconds to 2 minutes."""

    name = "zookeeper"

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        if not ZOOKEEPER.exists():
            raise ServerError("zookeeper is not installed (Debian package: zookeeper)")
        self._java = program("java")
        self._port = _free_ports(1)[0]
        self.environment = {"ZOOKEEPER_HOSTS": f"{LOOPBACK}:{self._port}"}
        (folder / "zoo.cfg").write_text(
            f"dataDir={folder / 'data'}\nclientPort={self._port}\nclientPortAddress={LOOPBACK}\n"
            "tickTime=250\nmaxSessionTimeout=120000\n"
            "admin.enableServer=false\n4lw.commands.whitelist=isro\n",
            encoding="utf-8",
        )

    def _command(self, member: int) -> list[str]:
        return [
            self._java, "-cp", str(ZOOKEEPER), "-Xmx128m", "-XX:TieredStopAtLevel=1",
            "org.apache.zookeeper.server.quorum.QuorumPeerMain", str(self._folder / "zoo.cfg"),
        ]  # fmt: skip

    def _ready(self, member: int) -> bool:
        return _told(self._port, b"isro") == b"rw"  # "null" until it serves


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
    with tempfile.TemporaryDirectory(prefix="leases-postgres-") as folder:
        yield from _serving(Postgres(Path(folder), members, settings))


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
    with tempfile.TemporaryDirectory(prefix="leases-etcd-") as folder:
        yield from _serving(Etcd(Path(folder), members, settings))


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
    with tempfile.TemporaryDirectory(prefix="leases-redis-") as folder:
        yield from _serving(Redis(Path(folder), members, settings))


@contextmanager
def zookeeper() -> Iterator[ZooKeeper]:
    """Run ZooKeeper for the duration of a `with` block.

    Yields:
        The running server.

    Raises:
        ServerError: ZooKeeper is not installed or does not start.

    """
    with tempfile.TemporaryDirectory(prefix="leases-zookeeper-") as folder:
        yield from _serving(ZooKeeper(Path(folder)))


def wait_for(what: str, happened: Callable[[], bool], limit: float = LIMIT) -> None:
    """Poll until a condition is true.

    Args:
        what: A description of the awaited event, for the error message.
        happened: A function that tests the condition.
        limit: The timeout, in seconds.

    Raises:
        ServerError: The timeout expired.

    """
    end = time.monotonic() + limit
    while not happened():
        if time.monotonic() >= end:
            raise ServerError(f"timed out after {limit:g} s waiting for {what}")
        time.sleep(PAUSE)


def program(name: str) -> str:
    """Find a server program.

    Args:
        name: The program's name, a key of `PACKAGES`.

    Returns:
        The path of the executable.

    Raises:
        ServerError: The program is not installed.

    """
    folders = glob.glob("/usr/lib/postgresql/*/bin")
    folders.sort(key=lambda folder: [int(number) for number in re.findall(r"\d+", folder)])
    path = os.pathsep.join([os.environ.get("PATH", os.defpath), *reversed(folders)])
    found = shutil.which(name, path=path)
    if found is None:
        raise ServerError(f"{name} is not installed (Debian package: {PACKAGES[name]})")
    return found


def _serving(server: _Kind) -> Iterator[_Kind]:
    try:
        server.start(*server.members)
        yield server
    finally:
        server.stop()


def _unprivileged() -> tuple[int, int]:
    for name in ("postgres", "nobody"):
        with suppress(KeyError):
            user = pwd.getpwnam(name)
            return user.pw_uid, user.pw_gid
    raise ServerError("PostgreSQL cannot run as root, and no user 'postgres' or 'nobody' exists")


def _free_ports(count: int) -> list[int]:
    """Bind all of them before the first is given free, so that they differ."""
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.socket()) for _ in range(count)]
        for each in sockets:
            each.bind((LOOPBACK, 0))
        return [int(each.getsockname()[1]) for each in sockets]


def _children(parent: int) -> list[int]:
    """List the processes that a process has started; none where there is no /proc."""
    children = []
    for stat in glob.glob("/proc/[0-9]*/stat"):
        with suppress(OSError):
            text = Path(stat).read_text(errors="replace")
            if int(text.rpartition(")")[2].split()[1]) == parent:
                children.append(int(text.split()[0]))
    return children


def _run(
    command: list[str],
    folder: Path,
    environment: dict[str, str],
    user: int | None = None,
    group: int | None = None,
) -> None:
    """Run a program to its end; ServerError holds the last line of what it said if it failed."""
    name = Path(command[0]).name
    try:
        done = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            cwd=folder,
            env={**os.environ, **environment},
            user=user,
            group=group,
            extra_groups=None if user is None else [],
            timeout=LIMIT,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise ServerError(f"timed out after {LIMIT:g} s waiting for {name} to exit") from None
    if done.returncode != 0:
        said = done.stdout.decode(errors="replace").strip().splitlines() or ["no output"]
        raise ServerError(f"{name} exited with status {done.returncode}: {said[-1]}")


def _told(port: int, question: bytes) -> bytes:
    """Send a server a few bytes and answer what comes back; nothing where nobody listens."""
    try:
        with socket.create_connection((LOOPBACK, port), timeout=2) as plain:
            plain.sendall(question)
            return plain.recv(100)
    except OSError:
        return b""


def _ask(port: int, method: str, path: str) -> dict[str, object]:
    """Ask an etcd member over HTTP; answers the JSON object that came."""
    connection = http.client.HTTPConnection(LOOPBACK, port, timeout=2)
    try:
        connection.request(method, path, body="{}" if method == "POST" else None)
        answer = json.loads(connection.getresponse().read())
    finally:
        connection.close()
    if not isinstance(answer, dict):
        raise ValueError(f"unexpected response from etcd: {answer!r}")
    return answer


Start = Callable[..., AbstractContextManager[Server]]

KINDS: Final[dict[str, tuple[Start, ...]]] = {
    "postgres": (postgres,),
    "etcd": (etcd,),
    "etcd3": (partial(etcd, 3),),
    "mixed": (postgres, etcd),
    "redis": (partial(redis, 1),),
    "redis3": (partial(redis, 3),),
    "zookeeper": (zookeeper,),
}
HELP_EPILOG: Final = """\
servers, and the environment variables that COMMAND receives:
  postgres   PostgreSQL (PGHOST, PGPORT, PGUSER, PGDATABASE)
  etcd       one etcd member (ETCDCTL_ENDPOINTS, ETCDCTL_API)
  etcd3      an etcd cluster of three members (the same variables)
  mixed      both postgres and etcd
  redis      one Redis server (REDIS_URL)
  redis3     three independent Redis servers (REDIS_URL, comma-separated)
  zookeeper  one ZooKeeper server (ZOOKEEPER_HOSTS)

The exit status is that of COMMAND, or 2 if the server or COMMAND cannot start."""


def main() -> int:
    """Run the command line."""
    parser = argparse.ArgumentParser(
        description="Start a temporary server on 127.0.0.1, run COMMAND, and delete the server.",
        epilog=HELP_EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        usage=f"%(prog)s {'|'.join(KINDS)} -- COMMAND...",
    )
    parser.add_argument("server", choices=KINDS, help="the server to start")
    parser.add_argument("command", nargs=argparse.REMAINDER, help="the command and its arguments")
    options = parser.parse_args()
    command = options.command[1:] if options.command[:1] == ["--"] else options.command
    if not command:
        parser.error("missing COMMAND after --")
    for number in (signal.SIGTERM, signal.SIGHUP):  # so that the server is stopped then, too
        signal.signal(number, lambda number, _: sys.exit(128 + number))
    try:
        with ExitStack() as stack:
            environment = dict(os.environ)
            for start in KINDS[options.server]:
                environment.update(stack.enter_context(start()).environment)
            return _status(command, environment)
    except (ServerError, OSError) as error:
        print(f"serve.py: {error}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        return 128 + signal.SIGINT


def _status(command: list[str], environment: dict[str, str]) -> int:
    """Run the command and answer its status as a shell would; end it if we are to end."""
    with subprocess.Popen(command, env=environment) as process:
        try:
            status = process.wait()
        except BaseException:
            process.terminate()
            raise
    return status if status >= 0 else 128 - status


if __name__ == "__main__":
    sys.exit(main())
