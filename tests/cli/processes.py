"""Fixtures for tests that signal, suspend or block a `leases` process."""

import os
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from tests.support.commands import LEASES, CommandTest, Process


class ScriptTestCase(CommandTest):
    def start_script(
        self, command: str, *options: str, program: tuple[str, ...] = LEASES
    ) -> Process:
        """Run a shell script under `leases run`, and wait until it writes a line to `begun`."""
        (self.folder / "begun").unlink(missing_ok=True)
        process = self.start("run", "a", *options, "--", "sh", "-c", command, program=program)
        self.wait_for_text("begun")
        return process


@contextmanager
def write_lock(database: Path) -> Iterator[None]:
    """Hold SQLite's write lock during the block."""
    with closing(sqlite3.connect(database, isolation_level=None)) as writer:
        writer.execute("BEGIN IMMEDIATE")
        yield


def wait_until_stopped(test: CommandTest, process: Process) -> None:
    """Wait until a signal has suspended `process`."""
    flags = os.WSTOPPED | os.WNOHANG
    test.wait_until(lambda: os.waitid(os.P_PID, process.pid, flags), "the process is stopped")
