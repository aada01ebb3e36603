"""What the tests of `hold` share: a folder, a database, and a clock that jumps."""

from __future__ import annotations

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
from leasekit.lease.hold import Holding

ROOT: Final = Path(__file__).resolve().parents[2]
LIMIT: Final = 30.0  # seconds, for each wait: a test that works never comes near
SHORT: Final = 0.5  # seconds: a lease that runs out soon


def write(held: Held, text: str) -> None:
    """Write the new content of the file."""
    held.output.write_text(text, encoding="utf-8")


def enter(holding: Holding) -> Held:
    """Enter and leave a block that does nothing."""
    with holding as held:
        return held


@contextmanager
def later(*, hours: int, for_all: bool = False) -> Iterator[None]:
    """Let the clock be ahead: for this thread, to which all leases have run out, or for all."""
    home, away = threading.get_ident(), hours * 3600 * 10**9
    with mock.patch("leasekit.backends.base.time") as clock:
        clock.time_ns = lambda: time.time_ns() + away * (for_all or threading.get_ident() == home)
        yield


class HoldTest(unittest.TestCase):
    """A test with a folder and a database of its own."""

    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory(prefix="leases-test-")
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name).resolve()
        self.file, self.db = self.folder / "report.md", self.folder / "jobs.db"
        self.file_resource = "file:///" + self.file.as_posix().removeprefix("/")
        named = mock.patch.dict(os.environ, LEASES_DB=str(self.db))
        named.start()
        self.addCleanup(named.stop)

    def rows(self, sql: str, *values: str) -> list[tuple[str | int | None, ...]]:
        """Read the tables through a plain connection."""
        with closing(sqlite3.connect(self.db, timeout=LIMIT)) as connection:
            return connection.execute(sql, values).fetchall()

    def assert_given_back(self, *names: str) -> None:
        """Nobody holds these, and nothing stands beside the file."""
        for name in names:
            found = self.rows("SELECT deadline, result FROM lease WHERE resource = ?", name)
            self.assertEqual(found, [(0, None)])
        self.assertEqual([one.name for one in self.folder.glob(".*")], [])

    def interrupted(self, program: str, lines: int) -> list[str]:
        """Run a program, press Ctrl-C once it has said so many lines, and return these."""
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
        said = [process.stdout.readline().strip() for _ in range(lines)]
        process.send_signal(signal.SIGINT)
        _, told = process.communicate(timeout=LIMIT)
        self.assertEqual(told.splitlines()[-1], "KeyboardInterrupt")
        self.assertEqual(process.returncode, -signal.SIGINT)
        return said

    def wait_until(self, true: Callable[[], bool]) -> None:
        """Look again and again, up to the limit."""
        give_up = time.monotonic() + LIMIT
        while not true():
            self.assertLess(time.monotonic(), give_up)
            time.sleep(0.01)
