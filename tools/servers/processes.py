"""Find, run and wait for server programs."""

import glob
import os
import re
import shutil
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

TIMEOUT_SECONDS: Final = 30.0  # applies to each wait separately
POLL_INTERVAL_SECONDS: Final = 0.05
POSTGRES_PROGRAMS: Final = ("initdb", "postgres", "pg_basebackup", "pg_dump", "psql")
DEBIAN_PACKAGES: Final = {
    **dict.fromkeys(POSTGRES_PROGRAMS, "postgresql"),
    "pgbouncer": "pgbouncer",
    "openssl": "openssl",
    "etcd": "etcd-server",
    "etcdctl": "etcd-client",
    "redis-server": "redis-server",
    "java": "zookeeper",
}


class ServerError(Exception):
    """A server or one of its tools is missing, failed or timed out. The message is one line."""


def wait_for(what: str, happened: Callable[[], bool], limit: float = TIMEOUT_SECONDS) -> None:
    """Poll until a condition is true.

    Args:
        what: A description of the awaited event, for the error message.
        happened: A function that tests the condition.
        limit: The timeout, in seconds.

    Raises:
        ServerError: The timeout expired.

    """
    deadline = time.monotonic() + limit
    while not happened():
        if time.monotonic() >= deadline:
            raise ServerError(f"timed out after {limit:g} s waiting for {what}")
        time.sleep(POLL_INTERVAL_SECONDS)


def program(name: str) -> str:
    """Find a server program.

    Args:
        name: The program's name, a key of `DEBIAN_PACKAGES`.

    Returns:
        The path of the executable.

    Raises:
        ServerError: The program is not installed.

    """
    # Debian keeps PostgreSQL's programs off PATH, in one directory per version. Prefer the newest.
    folders = glob.glob("/usr/lib/postgresql/*/bin")
    folders.sort(key=lambda folder: [int(number) for number in re.findall(r"\d+", folder)])
    path = os.pathsep.join([os.environ.get("PATH", os.defpath), *reversed(folders), "/usr/sbin"])
    found = shutil.which(name, path=path)
    if found is None:
        raise ServerError(f"{name} is not installed (Debian package: {DEBIAN_PACKAGES[name]})")
    return found


def child_pids(parent: int) -> list[int]:
    """Return the IDs of a process's children, or an empty list if there is no /proc."""
    children = []
    for stat in glob.glob("/proc/[0-9]*/stat"):
        with suppress(OSError):
            text = Path(stat).read_text(errors="replace")
            # The format is "pid (command) state ppid ...", and the command can contain anything.
            _state, parent_pid, *_ = text.rpartition(")")[2].split()
            if int(parent_pid) == parent:
                children.append(int(Path(stat).parent.name))
    return children


def run_program(
    command: list[str],
    directory: Path,
    environment: dict[str, str],
    user: int | None = None,
    group: int | None = None,
) -> None:
    """Run a program. If it fails, raise `ServerError` with the last line of its output."""
    name = Path(command[0]).name
    try:
        result = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            cwd=directory,
            env={**os.environ, **environment},
            user=user,
            group=group,
            extra_groups=None if user is None else [],
            timeout=TIMEOUT_SECONDS,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise ServerError(
            f"timed out after {TIMEOUT_SECONDS:g} s waiting for {name} to exit"
        ) from None
    if result.returncode != 0:
        lines = result.stdout.decode(errors="replace").strip().splitlines() or ["no output"]
        raise ServerError(f"{name} exited with status {result.returncode}: {lines[-1]}")
