"""Fixtures for the tests that share a database with other processes."""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
import sys
import unittest
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import leases
from leases import FencedSink, Lease, LeaseTable
from tests.support.core import HERE, DatabaseTest
from tests.support.spawned import FOREVER

POSIX = unittest.skipUnless(hasattr(os, "fork"), "requires POSIX file locks")

LINUX = unittest.skipUnless(sys.platform == "linux", "OFD locks require Linux")

JOURNAL_MODES = ("WAL", "DELETE")

STAYS = "table = LeaseTable(sys.argv[1]); print(flush=True); sys.stdin.read()"

# After 255 commits the first byte of their count is smaller.
RIVAL = """
table, name = LeaseTable(sys.argv[1]), sys.stdin.read()
for tick in range(%d):
    lease = table.claim(name, "B", now=tick, ttl=1)
print(lease.epoch)
"""

# A claim that prints why it was refused.
REFUSED = """
import sqlite3
try:
    LeaseTable(sys.argv[1], timeout=0).claim("t", "C", now=0, ttl=9)
except sqlite3.Error as error:
    print(error)
"""


def on_platform(name):
    """Make the library, and no other module, believe that it runs on another platform."""
    return mock.patch.object(leases, "sys", SimpleNamespace(**vars(sys) | {"platform": name}))


def multithreaded():
    return mock.patch("threading.active_count", return_value=2)


def read(path: Path) -> None:
    path.read_bytes()


def copy(path: Path) -> None:
    shutil.copy(path, path.with_name("copy"))


def copy_folder(path: Path) -> None:
    shutil.copytree(path.parent, path.parent.with_name("data-copy"), dirs_exist_ok=True)


def digest(path: Path) -> None:
    with path.open("rb") as file:
        hashlib.sha256(file.read())


def open_and_close(path: Path) -> None:  # as another copy of SQLite does
    os.close(os.open(path, os.O_RDWR))


WAYS = (read, copy, copy_folder, digest, open_and_close)


def claim(path: Path, name: str) -> Lease | str | None:
    """Return what a claim answers, or how it is refused."""
    try:
        with LeaseTable(path) as table, FencedSink(path):
            return table.claim(name, "worker", now=0, ttl=10)
    except RuntimeError as error:
        return str(error)


class BesideTest(DatabaseTest):
    """A test of an open database, at a path that may be a link, and of other processes."""

    def setUp(self) -> None:
        super().setUp()
        folder = self.folder / "data"
        folder.mkdir()
        self.path = folder / "leases.db"

    def elsewhere(self, work: str, told: str = "") -> str:
        """Return what a new process prints that has `path` and the library's names."""
        command = self.command(work)
        done = subprocess.run(command, input=told, capture_output=True, text=True, timeout=FOREVER)
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        return done.stdout.strip()

    def command(self, work: str) -> list[str]:
        program = f"import sys\nsys.path.insert(0, {str(HERE)!r})\nfrom leases import *\n{work}"
        return [sys.executable, "-S", "-c", program, str(self.path)]

    @contextmanager
    def started(self, work: str) -> Iterator[Any]:
        """Lend a process that has printed a line; its input ends with the block."""
        pipes: Any = dict.fromkeys(("stdin", "stdout"), subprocess.PIPE)
        process: Any
        with subprocess.Popen(self.command(work), **pipes) as process:
            self.assertEqual(process.stdout.readline(), b"\n")
            yield process
            process.communicate(timeout=FOREVER)

    def open_elsewhere(self) -> None:
        self.elsewhere("LeaseTable(sys.argv[1]).close()")

    def names(self) -> list[str]:
        return [row[0] for row in self.stored()]

    def create(self, mode):
        """Replace the database by a new one with one row."""
        self.path.unlink(missing_ok=True)
        with self.table() as table:
            table.claim("q", "A", now=0, ttl=9)
        self.stored(f"PRAGMA journal_mode = {mode}")
