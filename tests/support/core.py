"""Shared test helpers: base classes, fake clocks, and direct access to stored rows."""

from __future__ import annotations

import contextlib
import importlib
import io
import os
import shlex
import shutil
import sqlite3
import subprocess
import sys
import tempfile
import threading
import unittest
from collections.abc import Callable, Iterator
from concurrent import futures
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest import mock

import leases
import test_leases
from leases import FencedSink, Lease, LeaseTable, reconcile, take_over
from test_leases import ContractTest
from tests.support.spawned import FOREVER

_Calls = Callable[[Callable[[], Any]], Any]

HERE = Path(__file__).resolve().parents[2]
TOP = test_leases.MAX_INT

__all__ = ["HERE", "TOP", "ContractTest"]


# It needs no packages, and there are many of it.
ANSWERING = shlex.join([sys.executable, "-S", str(HERE / "tests/conformance/jsonl_store.py")])


def behind(command: str = f"{ANSWERING} none", patience: float = FOREVER) -> Any:
    """Have `experiment.adapters.process` forward to this command for a while."""
    chosen = {"LEASES_PROCESS": command, "LEASES_PATIENCE": str(patience)}
    return mock.patch.dict(os.environ, chosen)


class ScriptTest(unittest.TestCase):
    """A test of what `python3 test_leases.py` does, in this process."""

    def run_script(self, *arguments: str) -> tuple[Any, str, str]:
        """Return the command's exit status, and what it prints."""
        told, wrong = io.StringIO(), io.StringIO()
        with mock.patch.object(sys, "argv", ["test_leases.py", *arguments]):
            with contextlib.redirect_stdout(told), contextlib.redirect_stderr(wrong):
                with (
                    self.assertRaises(SystemExit) as caught,
                    mock.patch.dict(os.environ),
                ):
                    importlib.import_module("tests.support.main").main()  # which imports all tests
        return caught.exception.code, told.getvalue(), wrong.getvalue()


class DatabaseTest(ContractTest):
    """A test of what is SQLite's: one file for both, and plain connections that look into it."""

    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory(prefix="leases-test-")
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)
        self.path = self.folder / "leases.db"

    def table(self, **options: Any) -> Any:
        return self.enter(LeaseTable(self.path, **options))

    def sink(self, **options: Any) -> Any:
        return self.enter(FencedSink(self.path, **options))

    def plain(self, path: Path | None = None) -> sqlite3.Connection:
        """Open a second connection that knows nothing of the library."""
        connection = sqlite3.connect(path or self.path, isolation_level=None, timeout=0)
        self.addCleanup(connection.close)
        return connection

    def stored(self, sql: str = "SELECT * FROM lease ORDER BY resource") -> list[Any]:
        with closing(sqlite3.connect(self.path, timeout=0)) as connection:
            return connection.execute(sql).fetchall()

    def sunk(self) -> list[Any]:
        return self.stored("SELECT * FROM sink ORDER BY resource")

    def assert_usable(self, *objects: LeaseTable | FencedSink) -> None:
        """No transaction is open: another connection can write at once, and so can these."""
        other = self.plain()
        other.execute("BEGIN IMMEDIATE")
        other.execute("ROLLBACK")
        for number, opened in enumerate(objects):
            if isinstance(opened, LeaseTable):
                self.assertIsNotNone(opened.claim(f"usable{number}", "U", now=0, ttl=1))
            else:
                self.assertEqual(opened.write(f"usable{number}", 1, "u"), "written")


class Time:
    """Stands for the library's `time`: only its own sleeps pass, and they may do something."""

    def __init__(self, during: Callable[[], object] = lambda: None) -> None:
        self.now, self.slept, self.during = 1000.0, list[float](), during

    @property
    def sleeps(self) -> int:
        return len(self.slept)

    def monotonic(self) -> float:
        return self.now

    def sleep(self, seconds: float) -> None:
        self.now += seconds + 0.001  # no sleep is shorter on a real machine
        self.slept.append(seconds)
        self.during()


class SteppedClock:
    """A clock that stands until the test moves it, and counts a heartbeat's looks at it."""

    def __init__(self) -> None:
        self.now, self.error = 0, list[BaseException]()
        self.looks, self.looked, self.home = 0, threading.Condition(), threading.get_ident()

    def __call__(self) -> int:
        with self.looked:
            if threading.get_ident() != self.home:
                self.looks += 1
                self.looked.notify_all()
            if self.error:
                raise self.error[0]
            return self.now

    def move(self, now: int) -> None:
        """Go to a tick, and wait for two looks: what was due at the first is done by the next."""
        with self.looked:
            self.now, enough = now, self.looks + 2
            if not self.looked.wait_for(lambda: self.looks >= enough, FOREVER):
                raise TimeoutError(f"the heartbeat did not read the clock twice at tick {now}")


def waiting(time: Time) -> Any:
    return mock.patch.object(leases, "time", time)


def writing(table: Any, sink: Any, granted: Lease) -> list[Callable[[], object]]:
    """Return one call of each kind that writes, each of which would succeed."""
    return [
        lambda: table.claim("s", "A", now=0, ttl=1),
        lambda: table.renew(granted, now=0, ttl=20),
        lambda: table.complete(granted, "x", now=0),
        lambda: table.release(granted, now=0),
        lambda: table.advance("t", 1),
        lambda: sink.write("r", 1, "v"),
        lambda: sink.seal("t", 1),
        lambda: sink.transaction("r", 1).__enter__(),
    ]


@contextlib.contextmanager
def two_threads() -> Iterator[list[tuple[_Calls, _Calls]]]:
    """Lend this thread and another, in both orders: each calls what it is given."""

    def here(call: Callable[[], Any]) -> Any:
        return call()

    def there(call: Callable[[], Any]) -> Any:
        return pool.submit(call).result(FOREVER)

    with futures.ThreadPoolExecutor(1) as pool:
        yield [(here, there), (there, here)]


def in_a_thread(work: Callable[[], Any]) -> Any:
    """Do work in another thread; return what it returns, or raise what it raises."""
    with futures.ThreadPoolExecutor(1) as pool:
        return pool.submit(work).result(FOREVER)


@contextlib.contextmanager
def mounted(test: unittest.TestCase, folder: Path, options: str) -> Iterator[Path]:
    """Mount a small file system in memory for a while; skip the test where that can't be."""
    folder.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", options, "tmpfs", str(folder)]
    try:
        subprocess.run(mount, check=True, capture_output=True, timeout=FOREVER)
    except (OSError, subprocess.CalledProcessError):
        test.skipTest("cannot mount a tmpfs")
    try:
        yield folder
    finally:
        subprocess.run(["umount", "-l", folder], check=True, timeout=FOREVER)


def run_with_mounts(
    test: unittest.TestCase, folder: Path, mounts: str, *child: str
) -> subprocess.CompletedProcess[str]:
    """Run a child in a folder with mounts that only it sees; skip the test where that can't be."""
    if not shutil.which("unshare"):
        test.skipTest("requires the unshare command")
    ended = subprocess.run(
        ["unshare", "-rm", "sh", "-c", f'{mounts} && exec "$@"', str(folder), *child],
        cwd=folder,
        env={**os.environ, "PYTHONPATH": str(HERE)},
        capture_output=True,
        text=True,
        timeout=FOREVER,
    )
    if "mount:" in ended.stderr or "unshare:" in ended.stderr:
        test.skipTest(ended.stderr.strip())
    return ended


def lease(owner: str = "A", epoch: int = 1, resource: str = "r") -> Lease:
    return Lease(resource, owner, epoch, 10)


class TableAndSinkTest(ContractTest):
    """A lease table and a sink together."""

    def setUp(self) -> None:
        super().setUp()
        self.leases, self.fenced = self.table(), self.sink()

    def take(self, owner: str, now: int, ttl: int = 10) -> Lease | None:
        return take_over(self.leases, self.fenced, "r", owner, now=now, ttl=ttl)

    def before_seal(self, between: Callable[[], object]) -> Any:
        """Let something happen between a takeover's claim and its seal."""
        seal = self.fenced.seal

        def late(resource: str, epoch: int) -> Any:
            between()
            return seal(resource, epoch)

        return mock.patch.object(self.fenced, "seal", late)

    def both(self, resource: str) -> tuple[Any, Any]:
        return self.leases.get(resource), self.fenced.get(resource)

    def reconcile(self, margin: int = 10) -> list[tuple[Any, ...]]:
        return [tuple(finding) for finding in reconcile(self.leases, self.fenced, margin=margin)]
