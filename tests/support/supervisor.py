"""Start, pause, kill and replace the worker processes of the chaos and stress tests.

Each harness has its own fault schedule and its own verifier. This module imports only the standard
library, so it does not depend on the code under test. It requires POSIX signals, and Linux's /proc
to confirm a pause or to find a worker's descendants.
"""

import os
import signal
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from multiprocessing.process import BaseProcess
from pathlib import Path
from subprocess import Popen
from typing import Any, Final, TypeVar

TIMEOUT_SECONDS: Final = 60.0  # for each wait; far more than a passing test needs
POLL_SECONDS: Final = 0.005
ABORT_SECONDS: Final = 10.0  # for a hung worker to print its stack traces


class WorkerProcess:
    """Controls a `Popen`, or starts and controls a `multiprocessing` process.

    Signalling a worker that has exited does nothing. With `whole_session`, a method also signals
    the descendants of a worker that leads a session, as if its machine had stalled or failed.

    Attributes:
        expected_statuses: The exit statuses that are not a crash.
    """

    def __init__(self, process: Popen[Any] | BaseProcess, name: str = "") -> None:
        if isinstance(process, BaseProcess):
            process.start()
        assert process.pid is not None
        self.process = process
        self.pid = process.pid
        self.name = name or f"process {self.pid}"
        self.expected_statuses = {0}
        self._status: int | None = None

    @property
    def status(self) -> int | None:
        """The exit status, which is -N after signal N, or None while the worker is alive."""
        if self._status is None:
            process = self.process
            self._status = process.exitcode if isinstance(process, BaseProcess) else process.poll()
        return self._status

    def is_alive(self) -> bool:
        return self.status is None

    def has_crashed(self) -> bool:
        return not self.is_alive() and self.status not in self.expected_statuses

    def is_paused(self) -> bool:
        """Return whether a signal or a debugger has stopped all of the worker's threads."""
        threads = _read_states(Path(f"/proc/{self.pid}/task"))
        return {state.upper() for _, state, _ in threads} == {"T"}

    def descendants(self) -> dict[int, str]:
        """Return the command line of every other live process in the worker's session, by PID."""
        commands = {}
        for pid, state, session in _read_states(Path("/proc")):
            if session == self.pid and pid != self.pid and state != "Z":
                with suppress(OSError):  # it has just exited
                    commands[pid] = Path(f"/proc/{pid}/cmdline").read_text().replace("\0", " ")
        return commands

    def pause(self, *, whole_session: bool = False) -> bool:
        """Send SIGSTOP and wait until it takes effect. Return False if the worker has exited."""
        self.send_signal(signal.SIGSTOP)
        if sys.platform == "linux":
            wait_until(lambda: not self.is_alive() or self.is_paused(), f"{self.name} is paused")
        if whole_session:
            self._signal_descendants(signal.SIGSTOP)
        return self.is_alive()

    def resume(self, *, whole_session: bool = False) -> None:
        if whole_session:
            self._signal_descendants(signal.SIGCONT)
        self.send_signal(signal.SIGCONT)

    def terminate(self) -> None:
        """Send SIGTERM, without waiting for the worker to exit."""
        self.send_signal(signal.SIGTERM)

    def kill(self, *, whole_session: bool = False) -> int:
        """Send SIGKILL, which does not count as a crash, and return the exit status."""
        if self.is_alive():
            self.expected_statuses.add(-signal.SIGKILL)
            self.send_signal(signal.SIGKILL)
        status = self.wait()
        if whole_session:
            wait_until(lambda: not self._signal_descendants(signal.SIGKILL), "the session is empty")
        return status

    def exits_within(self, seconds: float) -> bool:
        return _poll(lambda: not self.is_alive(), seconds)

    def wait(self, timeout_seconds: float = TIMEOUT_SECONDS) -> int:
        """Return the exit status, or fail the test after the timeout."""
        self.exits_within(timeout_seconds)
        if self.status is None:
            raise AssertionError(f"waited {timeout_seconds:g} s until {self.name} exits")
        return self.status

    def close(self) -> None:
        """Kill the worker and close its pipes."""
        self.kill()
        if isinstance(self.process, BaseProcess):
            self.process.close()
        else:
            self.process.__exit__(None, None, None)

    def send_signal(self, signum: int) -> None:
        if self.is_alive():
            with suppress(ProcessLookupError):
                os.kill(self.pid, signum)

    def _signal_descendants(self, signum: int) -> list[int]:
        pids = list(self.descendants())
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, signum)
        return pids


W = TypeVar("W", bound=WorkerProcess)


class Supervisor[W: WorkerProcess]:
    """A group of workers, each of which is started by a call to `launch`.

    Attributes:
        started: Every worker so far, in order.
        current: The workers that have been neither replaced nor removed.
    """

    def __init__(self, launch: Callable[..., W]) -> None:
        self.started: list[W] = []
        self.current: list[W] = []
        self._launch = launch
        self._launchers: dict[W, Callable[[], W]] = {}

    def start(self, *arguments: Any, **options: Any) -> W:
        """Start a worker by passing these arguments to `launch`."""
        worker = self._start(partial(self._launch, *arguments, **options))
        self.current.append(worker)
        return worker

    def replace(self, worker: W) -> None:
        """Start a worker with the arguments of one that has exited or is shutting down."""
        self.current[self.current.index(worker)] = self._start(self._launchers[worker])

    def remove_exited(self) -> None:
        self.current = [worker for worker in self.current if worker.is_alive()]

    def alive(self) -> list[W]:
        return [worker for worker in self.started if worker.is_alive()]

    def crashes(self) -> list[str]:
        """Return a message for each worker that has exited with an unexpected status."""
        crashed = [worker for worker in self.started if worker.has_crashed()]
        return [f"{worker.name} exited with status {worker.status}" for worker in crashed]

    def close(self) -> None:
        """Kill all workers, and then close them, even if one of these calls fails."""
        with ExitStack() as stack:
            for worker in self.started:
                stack.callback(worker.close)
            for worker in self.started:
                worker.kill()

    def _start(self, launcher: Callable[[], W]) -> W:
        worker = launcher()
        self.started.append(worker)
        self._launchers[worker] = launcher
        return worker


def abort(workers: Sequence[WorkerProcess]) -> None:
    """Send SIGABRT to hung workers, so that `faulthandler` prints their stack traces."""
    for worker in workers:
        worker.send_signal(signal.SIGABRT)
    _poll(lambda: not any(worker.is_alive() for worker in workers), ABORT_SECONDS)


def wait_until(condition: Callable[[], object], description: str) -> None:
    """Poll until `condition` is true, or fail the test after the timeout."""
    if not _poll(condition, TIMEOUT_SECONDS):
        raise AssertionError(f"waited {TIMEOUT_SECONDS:g} s until {description}")


def _poll(condition: Callable[[], object], seconds: float) -> bool:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(POLL_SECONDS)
    return True


def _read_states(directory: Path) -> list[tuple[int, str, int]]:
    """Return the ID, state and session of each process or thread in a directory of /proc."""
    states = []
    with suppress(FileNotFoundError, ProcessLookupError):
        for number in filter(str.isdigit, os.listdir(directory)):
            with suppress(OSError):  # it has just exited
                stat = (directory / number / "stat").read_text()
                state, _parent, _group, session = stat.rpartition(")")[2].split()[:4]
                states.append((int(number), state, int(session)))
    return states
