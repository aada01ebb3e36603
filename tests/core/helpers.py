"""Fixtures for the tests that share a database with other processes."""

import hashlib
import os
import shutil
import subprocess
import sys
import unittest
from contextlib import contextmanager, nullcontext, suppress
from types import SimpleNamespace
from unittest import mock

import leases
from leases import FencedSink, LeaseTable
from tests.support.core import PROJECT_ROOT, DatabaseTest
from tests.support.spawned import TIMEOUT_SECONDS

requires_posix = unittest.skipUnless(hasattr(os, "fork"), "requires POSIX file locks")

requires_linux = unittest.skipUnless(sys.platform == "linux", "OFD locks require Linux")

JOURNAL_MODES = ("WAL", "DELETE")

# Values of PRAGMA synchronous.
SYNCHRONOUS_NORMAL = 1
SYNCHRONOUS_EXTRA = 3

# Keeps the database open until stdin closes.
KEEP_OPEN_SCRIPT = "table = LeaseTable(sys.argv[1]); print(flush=True); sys.stdin.read()"

# Claims the resource named on stdin %d times, and prints the last epoch.
REPEATED_CLAIM_SCRIPT = """
table, name = LeaseTable(sys.argv[1]), sys.stdin.read()
for tick in range(%d):
    lease = table.claim(name, "B", now=tick, ttl=1)
print(lease.epoch)
"""

# Makes one claim without waiting, and prints the error if it fails.
TRY_CLAIM_SCRIPT = """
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
    """Make the library believe that the process has a second thread."""
    return mock.patch("leases._is_multithreaded", return_value=True)


def suppress_if(condition, exception):
    return suppress(exception) if condition else nullcontext()


def read_file(path):
    path.read_bytes()


def copy_file(path):
    shutil.copy(path, path.with_name("copy"))


def copy_directory(path):
    shutil.copytree(path.parent, path.parent.with_name("data-copy"), dirs_exist_ok=True)


def hash_file(path):
    with path.open("rb") as file:
        hashlib.sha256(file.read())


def open_and_close(path):  # as a second SQLite library in the same process does
    os.close(os.open(path, os.O_RDWR))


# Each closes a descriptor of the file, which drops all of the process's POSIX locks on it.
LOCK_DROPPING_ACTIONS = (read_file, copy_file, copy_directory, hash_file, open_and_close)


def open_and_claim(path, name):
    """Claim through a new connection; return the lease, or the message of a RuntimeError."""
    try:
        with LeaseTable(path) as table, FencedSink(path):
            return table.claim(name, "worker", now=0, ttl=10)
    except RuntimeError as error:
        return str(error)


class MultiprocessTestCase(DatabaseTest):
    """Provides a database in a directory of its own, and runs scripts against it.

    A script has `sys` and the library's public names in scope, and the path in `sys.argv[1]`.
    """

    def setUp(self):
        super().setUp()
        folder = self.folder / "data"
        folder.mkdir()
        self.path = folder / "leases.db"

    def run_script(self, script, stdin=""):
        """Run a script in a new process, assert that it succeeds, and return its output."""
        command = self.script_command(script)
        process = subprocess.run(
            command, input=stdin, capture_output=True, text=True, timeout=TIMEOUT_SECONDS
        )
        self.assertEqual((process.returncode, process.stderr), (0, ""))
        return process.stdout.strip()

    def script_command(self, script):
        program = (
            f"import sys\nsys.path.insert(0, {str(PROJECT_ROOT)!r})\nfrom leases import *\n{script}"
        )
        return [sys.executable, "-S", "-c", program, str(self.path)]

    @contextmanager
    def background_script(self, script):
        """Start a script and wait for it to print an empty line. On exit, close its stdin."""
        command = self.script_command(script)
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            self.assertEqual(process.stdout.readline(), b"\n")
            yield process
            process.communicate(timeout=TIMEOUT_SECONDS)

    def open_and_close_in_subprocess(self):
        self.run_script("LeaseTable(sys.argv[1]).close()")

    def resources(self):
        return [resource for resource, *_ in self.stored()]

    def create_database(self, mode):
        """Replace the database with a new one that has this journal mode and a lease on "q"."""
        self.path.unlink(missing_ok=True)
        with self.table() as table:
            table.claim("q", "A", now=0, ttl=9)
        self.stored(f"PRAGMA journal_mode = {mode}")
