"""Fixtures for tests of databases that an earlier release wrote."""

from __future__ import annotations

import sqlite3
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from typing import Any, Final
from unittest import mock

import leasekit
from leasekit.jobs import schema
from tests.support.commands import TIMEOUT_SECONDS, CommandTest, Process
from tests.support.releases import extract_release

# Leaves a job in every state. It exits during an attempt, as a worker that is killed does.
POPULATE: Final = """
import logging, os
from leasekit import add, cancel, work
logging.disable()
def handle(held):
    if held.name == "dead":
        os._exit(0)
    if held.name != "done":
        raise RuntimeError("broken")
    held.output.write_text("report")
add("done", "given up", "cancelled")
cancel("cancelled")
work(handle, attempts=1, output="{name}.txt")
add("backoff", "dead", "z waiting", "a waiting \\u00e9")
work(handle, ttl=600, output="{name}.txt")"""


class SchemaTestCase(CommandTest):
    """Base class for tests that use several releases on one database, one release at a time."""

    release = "0.7.0"

    @property
    def address(self) -> str:
        return self.environment["LEASES_DB"]

    def execute(self, script: str) -> None:
        """Run and commit SQL statements."""
        with closing(sqlite3.connect(self.db, timeout=TIMEOUT_SECONDS)) as connection:
            connection.executescript(script)

    def tables(self) -> list[str]:
        rows = self.query("SELECT name FROM sqlite_master WHERE type = 'table' ORDER BY name")
        return [name for (name,) in rows]

    def dump(self) -> dict[str, list[tuple[Any, ...]]]:
        """Return the rows of every table."""
        return {name: self.query(f"SELECT * FROM {name} ORDER BY 1") for name in self.tables()}

    def start_old(self, program: str, *argv: str) -> Process:
        """Start a Python program that imports the old release."""
        environment = {**self.environment, "PYTHONPATH": str(extract_release(self.release))}
        return self.start(*argv, program=(sys.executable, "-c", program), env=environment)

    def run_old(self, program: str) -> str:
        process = self.start_old(program)
        stdout, stderr = process.communicate(timeout=TIMEOUT_SECONDS)
        self.assertEqual((process.returncode, stderr), (0, ""))
        return stdout

    def write_old_queue(self) -> None:
        self.run_old(POPULATE)

    def write_new_queue(self) -> None:
        leasekit.add("done", payload={"in": "é"}, db=self.address)
        leasekit.work(lambda held: {"out": held.payload["in"]}, db=self.address)
        leasekit.add("cancelled", "waiting", payload=[1], db=self.address)
        leasekit.cancel("cancelled", db=self.address)

    def migrate(self) -> None:
        leasekit.add(db=self.address)

    def assert_succeeds(self, *argv: str) -> str:
        status, stdout, stderr = self.run_in_process(*argv)
        self.assertEqual(status, 0, (argv, stdout, stderr))
        return stdout

    def assert_fails_in_one_line(self, *argv: str, expected: str) -> None:
        status, stdout, stderr = self.run_in_process(*argv)
        self.assertEqual((status, stdout, stderr.count("\n")), (125, "", 1), (argv, stderr))
        self.assertIn(expected, stderr)

    @contextmanager
    def after_version_check(self, action: Callable[[], object]) -> Iterator[None]:
        """Run `action` on another connection, just after the block first reads the version."""
        read_version = schema.read_version
        actions = [action]

        def read_then_act(reader: schema.Reader) -> int:
            version = read_version(reader)
            if actions:
                with ThreadPoolExecutor(1) as pool:
                    pool.submit(actions.pop()).result()
            return version

        with mock.patch.object(schema, "read_version", read_then_act):
            yield
        self.assertEqual(actions, [], "the version was never read")
