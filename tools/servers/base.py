"""The lifecycle that all servers share: start, kill, shut down, back up and restore."""

import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from tools.servers.processes import (
    TIMEOUT_SECONDS,
    ServerError,
    child_pids,
    run_program,
    wait_for,
)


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
    busy = ""
    polite = signal.SIGTERM

    def __init__(self, folder: Path, members: int = 1) -> None:
        self.environment: dict[str, str] = {}
        self.members = range(members)
        self._directory = folder
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        self._user: int | None = None  # None runs the server as the current user
        self._group: int | None = None

    def start(self, *members: int) -> None:
        """Start the given members (default: member 0) and wait until they are ready.

        An etcd member is ready only when a majority of its cluster is running.
        """
        members = members or (0,)
        for member in members:
            self._launch(member)
        for member in members:
            wait_for(
                f"{self.name} (member {member}) to become ready",
                partial(self._poll_startup, member),
            )

    def kill(self, *members: int) -> None:
        """Kill the given members (default: member 0) with SIGKILL and wait for them to exit."""
        for member in members or (0,):
            process = self._processes.pop(member)
            if process.poll() is None:
                # Pause it first, so that it cannot start or reap children after they are listed.
                process.send_signal(signal.SIGSTOP)
                for pid in (*child_pids(process.pid), process.pid):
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
                process.wait(TIMEOUT_SECONDS)
            except subprocess.TimeoutExpired:
                raise ServerError(
                    f"timed out after {TIMEOUT_SECONDS:g} s waiting for {self.name} to exit"
                ) from None
        self._processes.clear()

    def copy_data(self, backup: Path) -> None:
        """Shut down all members, copy their data to the new directory `backup`, and restart."""
        self.end()
        backup.mkdir()
        for data in self._directory.glob("data*"):
            run_program(["cp", "-a", str(data), str(backup)], self._directory, {})
        self.start(*self.members)

    def put_data(self, backup: Path) -> None:
        """Kill all members, restore the data that `copy_data` saved in `backup`, and restart."""
        self.stop()
        for data in self._directory.glob("data*"):
            shutil.rmtree(data)
        for data in backup.iterdir():
            run_program(["cp", "-a", str(data), str(self._directory)], self._directory, {})
        self.start(*self.members)

    def _launch(self, member: int) -> None:
        if member in self._processes:
            raise ServerError(f"{self.name} (member {member}) is already running")
        with (self._directory / f"log{member}").open("wb") as log:
            self._processes[member] = subprocess.Popen(
                self._command(member),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                cwd=self._directory,
                # Omit the client variables: PostgreSQL would read PGPORT as a server setting.
                env={key: os.environ[key] for key in os.environ.keys() - self.environment.keys()},
                user=self._user,
                group=self._group,
                extra_groups=None if self._user is None else [],
                start_new_session=True,  # Ctrl-C reaches only the parent, which stops the server
            )

    def _poll_startup(self, member: int) -> bool:
        """Return whether a member is ready, relaunching it after a temporary failure."""
        process = self._processes[member]
        if process.poll() is not None:
            log = (self._directory / f"log{member}").read_text(errors="replace").strip()
            if not self.busy or self.busy not in log:
                last_line = log.splitlines()[-1] if log else "no output"
                raise ServerError(
                    f"{self.name} exited with status {process.returncode}: {last_line}"
                )
            del self._processes[member]
            self._launch(member)
        return self._ready(member)

    def _data_directory(self, member: int) -> Path:
        return self._directory / f"data{member}"

    def _command(self, member: int) -> list[str]:
        """Return the command line that starts a member."""
        raise NotImplementedError

    def _ready(self, member: int) -> bool:
        """Return whether a member is serving requests."""
        raise NotImplementedError


@contextmanager
def running[ServerT: "Server"](server: ServerT) -> Iterator[ServerT]:
    """Start all members, and stop them when the block ends or startup fails."""
    try:
        server.start(*server.members)
        yield server
    finally:
        server.stop()
