"""Start worker processes, and stop, resume or kill them. Requires Linux's /proc."""

from __future__ import annotations

import multiprocessing
import os
import signal
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

TIMEOUT_SECONDS: Final = 60.0  # for each wait; far more than a passing test needs

# Importing the frameworks takes longer than a test. The fork server does it once and, unlike the
# test process, has no threads or connections for a worker to inherit.
FORK_SERVER: Final = multiprocessing.get_context("forkserver")
FORK_SERVER.set_forkserver_preload(
    [
        "tests.integration.drivers.sql_process_drivers",
        # These are otherwise imported on first use.
        "aiosqlite",
        "asyncpg",
        "django.urls",
        "django.utils.log",
        "leasekit.backends.server",
        "leasekit.queue.work",
        "leasekit.sql.adapters.for_django",
        "leasekit.sql.adapters.for_psycopg",
        "leasekit.sql.adapters.for_sqlalchemy",
        "sqlalchemy.dialects.postgresql",
        "sqlalchemy.dialects.sqlite",
    ]
)


def wait_until(condition: Callable[[], object], description: str) -> None:
    """Poll until `condition` is true, or fail the test after the timeout."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise AssertionError(f"waited {TIMEOUT_SECONDS:g} s until {description}")
        time.sleep(0.005)


class WorkerProcess:
    """A process that calls `main(*arguments)` with the test's current environment variables."""

    def __init__(self, main: Callable[..., None], *arguments: Any) -> None:
        self._process = FORK_SERVER.Process(target=_run, args=(dict(os.environ), main, arguments))
        self._process.start()
        self.pid = self._process.pid

    def stop(self) -> None:
        """Send SIGSTOP, and wait until it has taken effect."""
        os.kill(self.pid, signal.SIGSTOP)
        wait_until(self.is_stopped, f"process {self.pid} has stopped")

    def is_stopped(self) -> bool:
        """Return whether all of the process's threads are stopped."""
        states = set()
        for thread in Path(f"/proc/{self.pid}/task").iterdir():
            with suppress(FileNotFoundError, ProcessLookupError):  # the thread has just ended
                states.add((thread / "stat").read_text().rpartition(")")[2].split()[0])
        return states == {"T"}

    def resume(self) -> None:
        os.kill(self.pid, signal.SIGCONT)

    def terminate(self) -> None:
        self._process.terminate()

    def kill(self) -> int:
        """Send SIGKILL unless the process has exited, and return its exit status."""
        if self._process.is_alive():
            self._process.kill()
        return self.wait()

    def wait(self) -> int:
        """Wait for the process to exit, and return its exit status."""
        self._process.join(TIMEOUT_SECONDS)
        if self._process.exitcode is None:
            raise AssertionError(f"waited {TIMEOUT_SECONDS:g} s until process {self.pid} exits")
        return self._process.exitcode


def _run(
    environment: dict[str, str], main: Callable[..., None], arguments: tuple[Any, ...]
) -> None:
    os.environ.clear()
    os.environ.update(environment)
    threading.Thread(target=_exit_with_test_process, daemon=True).start()
    main(*arguments)


def _exit_with_test_process() -> None:
    multiprocessing.parent_process().join()
    os._exit(1)
