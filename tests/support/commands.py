"""The command `leases` as people start it: by a scheduler without a terminal, and in one."""

from __future__ import annotations

import os
import re
import select
import signal
import sqlite3
import subprocess
import sys
import tempfile
import time
import unittest
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any, Final
from unittest import mock

from leasekit.__main__ import main

ROOT: Final = Path(__file__).resolve().parents[2]
LEASES: Final = (sys.executable, "-m", "leasekit")
CHANGED: Final = """
import sys; from leasekit import __main__
from leasekit.cli import child, execution, run; {}
sys.exit(__main__.main(sys.argv[1:]))"""  # for `python -c`
# For CHANGED: --limit expires only after COMMAND has created `begun`, however slowly it starts.
LIMIT_AFTER_START: Final = """
import os, time
from leasekit.lease.block import LeasedBlock
def expire_after_start(block, expire=LeasedBlock._expire):
    while not os.path.exists("begun") or not os.path.getsize("begun"):
        time.sleep(0.01)
    expire(block)
LeasedBlock._expire = expire_after_start"""
LIMIT: Final = 30.0  # seconds, for each wait: a test that works never comes near


class CommandTest(unittest.TestCase):
    """A test that starts `leases` in a folder of its own, with a database of its own."""

    def setUp(self) -> None:
        """Make the folder."""
        folder = tempfile.TemporaryDirectory(prefix="leases-test-")
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name).resolve()
        self.db = self.folder / "jobs.db"
        # Ignored here, as under `nohup` or in a script's background, they would be there, too.
        for number in (signal.SIGINT, signal.SIGHUP) if os.name == "posix" else ():
            before = signal.signal(number, signal.default_int_handler)
            self.addCleanup(signal.signal, number, before)
        self.environment = {**os.environ, "LEASES_DB": str(self.db), "PYTHONPATH": str(ROOT)}

    def start(self, *words: str, program: tuple[str, ...] = LEASES, **options: Any) -> Process:
        """Start it without a terminal, in a session of its own that ends with the test."""
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        options = {"env": self.environment, "cwd": self.folder, **streams, **options}
        process = subprocess.Popen((*program, *words), text=True, start_new_session=True, **options)
        self.addCleanup(end, process)
        return process

    def leases(self, *words: str, typed: str = "", **options: Any) -> tuple[int, str, str]:
        """Run it to its end; return its exit status, and what it wrote to both streams."""
        process = self.start(*words, **options)
        told, complained = process.communicate(typed, LIMIT)
        return process.returncode, told, complained

    def here(self, *words: str, typed: str = "") -> tuple[int, str, str]:
        """Do the same without a process of its own, which is faster."""
        with ExitStack() as stack:
            stack.enter_context(mock.patch.dict(os.environ, self.environment, clear=True))
            stack.callback(os.chdir, os.getcwd())
            os.chdir(self.folder)
            stack.enter_context(filed(0, typed))
            typing = stack.enter_context(open(0, encoding="utf-8", closefd=False))
            stack.enter_context(mock.patch.object(sys, "stdin", typing))
            told, complained = (stack.enter_context(filed(number)) for number in (1, 2))
            try:
                status = main(words)
            except SystemExit as ended:
                status = int(ended.code or 0)
            return status, told(), complained()

    def until(self, condition: Callable[[], object], awaited: str) -> None:
        """Wait until something is so."""
        give_up = time.monotonic() + LIMIT
        while not condition():
            if time.monotonic() > give_up:
                self.fail(f"waited {LIMIT:g} s until {awaited}")
            time.sleep(0.01)

    def read(self, name: str) -> str:
        """Wait until a file has a whole line, and return its text."""
        path = self.folder / name
        self.until(lambda: path.exists() and path.read_text().endswith("\n"), f"{name} is there")
        return path.read_text()

    def stop(self, process: Process) -> None:
        """Stop it between two transactions: within one it would keep the database from all."""
        while True:
            process.send_signal(signal.SIGSTOP)
            os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WNOWAIT)
            if not self.is_locked():
                break
            process.send_signal(signal.SIGCONT)

    def is_locked(self) -> bool:
        """Tell whether somebody keeps the database's file from all others."""
        if "://" in self.environment["LEASES_DB"]:
            return False
        with closing(sqlite3.connect(self.db, timeout=0.2)) as connection:
            try:
                connection.execute("BEGIN IMMEDIATE")
            except sqlite3.OperationalError:
                return True
        return False

    def stored(self, sql: str) -> list[tuple[Any, ...]]:
        """Ask the database through a plain connection."""
        with closing(sqlite3.connect(self.db, timeout=LIMIT)) as connection:
            return connection.execute(sql).fetchall()


@contextmanager
def filed(number: int, text: str = "") -> Iterator[Callable[[], str]]:
    """Put a file in the place of a descriptor of this process; give what returns its text."""
    with tempfile.TemporaryFile(buffering=0) as file:

        def read() -> str:
            file.seek(0)
            return file.read().decode().replace(os.linesep, "\n")

        file.write(text.encode())
        file.seek(0)
        before = os.dup(number)
        os.dup2(file.fileno(), number)
        try:
            yield read
        finally:
            os.dup2(before, number)
            os.close(before)


Process = subprocess.Popen[str]


def end(process: Process) -> None:
    """End a process that is left over; one that runs a command ends that, too."""
    with process:
        process.terminate()
        if os.name == "posix":
            process.send_signal(signal.SIGCONT)
        try:
            process.communicate(timeout=LIMIT)
        except subprocess.TimeoutExpired:
            process.kill()
            raise


class Terminal:
    """A real terminal with an interactive shell in it."""

    def __init__(self, test: CommandTest) -> None:
        self._test, self._seen = test, ""
        self.keys, screen = os.openpty()
        # A session's first process gets the first terminal that it opens.
        opens = ("sh", "-c", 'exec "$@" <"$0" >"$0" 2>&1', os.ttyname(screen))
        test.environment |= {"PS1": "ready> ", "TERM": "dumb"}
        self.shell = test.start("bash", "--norc", "--noediting", "-i", program=opens)
        test.addCleanup(self.close)
        self.expect("ready> ")
        os.close(screen)

    def close(self) -> None:
        """Close the window."""
        if self.keys >= 0:
            os.close(self.keys)
        self.keys = -1

    def type(self, keys: str) -> None:
        """Press keys."""
        os.write(self.keys, keys.encode())

    def run(self, line: str) -> str:
        """Type a command, and return what it prints until the shell is ready again."""
        self.type(f"{line}\n")
        self.expect(re.escape(line) + "\r\n")
        return self.expect("ready> ").removesuffix("ready> ")

    def expect(self, pattern: str) -> str:
        """Wait until something is to be seen, and return all up to it."""
        give_up = time.monotonic() + LIMIT
        while not (found := re.search(pattern, self._seen)):
            if not select.select([self.keys], [], [], max(0, give_up - time.monotonic()))[0]:
                self._test.fail(f"waited {LIMIT:g} s for {pattern!r}; there is {self._seen!r}")
            self._seen += os.read(self.keys, 65536).decode()
        seen, self._seen = self._seen[: found.end()], self._seen[found.end() :]
        return seen
