"""Fixtures for tests of `hold`: a temporary directory, a database and an adjustable clock."""

import os
import signal
import sqlite3
import subprocess
import sys
import tempfile
import threading
import time
import unittest
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final
from unittest import mock

from leasekit import Held
from leasekit.holds.hold import HoldContextManager
from tests.support.logs import silence_logger

ROOT: Final = Path(__file__).resolve().parents[2]
TIMEOUT_SECONDS: Final = 30.0  # seconds; a timeout that no passing test comes close to
SHORT_TTL_SECONDS: Final = 0.5  # seconds; a TTL short enough to wait for


def write_output(held: Held, text: str) -> None:
    """Write `text` to the staged output file."""
    held.output.write_text(text, encoding="utf-8")


def run_empty_block(manager: HoldContextManager) -> Held:
    """Run an empty block under `manager`, and return its `Held`."""
    with manager as held:
        return held


@contextmanager
def clock_ahead(*, hours: int, all_threads: bool = False) -> Iterator[None]:
    """Move the lease clock forward for the calling thread, or for all threads if `all_threads`.

    By default, the caller sees leases as expired while their renewal threads notice nothing. This
    lets it take over a lease as if the holder had stalled.
    """
    calling_thread = threading.get_ident()
    offset_ns = hours * 3600 * 10**9

    def time_ns() -> int:
        if all_threads or threading.get_ident() == calling_thread:
            return time.time_ns() + offset_ns
        return time.time_ns()

    with mock.patch("leasekit.backends.base.time", time_ns=time_ns):
        yield


class HoldTestCase(unittest.TestCase):
    """Give each test a temporary directory, and point LEASES_DB at a database in it."""

    def setUp(self) -> None:
        silence_logger(self)
        folder = tempfile.TemporaryDirectory(prefix="leases-test-")
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name).resolve()
        self.file = self.folder / "report.md"
        self.db = self.folder / "jobs.db"
        self.file_resource = "file:///" + self.file.as_posix().removeprefix("/")
        environment = mock.patch.dict(os.environ, LEASES_DB=str(self.db))
        environment.start()
        self.addCleanup(environment.stop)

    def rows(self, sql: str, *values: str) -> list[tuple[str | int | None, ...]]:
        """Run `sql` on a separate connection, and return its rows."""
        with closing(sqlite3.connect(self.db, timeout=TIMEOUT_SECONDS)) as connection:
            return connection.execute(sql, values).fetchall()

    def assert_released(self, *names: str) -> None:
        """Assert that the leases were released uncompleted, and no staging directory remains."""
        for name in names:
            rows = self.rows("SELECT deadline, result FROM lease WHERE resource = ?", name)
            self.assertEqual(rows, [(0, None)])
        self.assertEqual([path.name for path in self.folder.glob(".*")], [])

    def run_and_interrupt(self, program: str, after_lines: int) -> list[str]:
        """Run `program`, send SIGINT once it has printed `after_lines` lines, and return them."""
        process = subprocess.Popen(
            [sys.executable, "-c", program],
            cwd=self.folder,
            env={**os.environ, "PYTHONPATH": str(ROOT)},
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self.addCleanup(process.kill)
        assert process.stdout
        output = [process.stdout.readline().strip() for _ in range(after_lines)]
        process.send_signal(signal.SIGINT)
        _, stderr = process.communicate(timeout=TIMEOUT_SECONDS)
        self.assertEqual(stderr.splitlines()[-1], "KeyboardInterrupt")
        self.assertEqual(process.returncode, -signal.SIGINT)
        return output

    def wait_until(self, condition: Callable[[], bool]) -> None:
        """Poll until `condition` is true, and fail after TIMEOUT_SECONDS."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not condition():
            self.assertLess(time.monotonic(), deadline)
            time.sleep(0.01)
