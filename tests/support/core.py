"""Shared test helpers: base classes, fake clocks, and direct access to stored rows."""

import contextlib
import errno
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
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any
from unittest import mock

import leases
import test_leases
from leases import FencedSink, Lease, LeaseTable, reconcile
from test_leases import ContractTest
from tests.support.spawned import TIMEOUT_SECONDS

_Caller = Callable[[Callable[[], Any]], Any]

PROJECT_ROOT = Path(__file__).resolve().parents[2]
MAX_INT = test_leases.MAX_INT

__all__ = ["MAX_INT", "PROJECT_ROOT", "ContractTest"]


# The command that serves leases.py over the JSON protocol. -S makes its many starts faster.
JSONL_STORE_COMMAND = shlex.join(
    [sys.executable, "-S", str(PROJECT_ROOT / "tests/conformance/jsonl_store.py")]
)


def use_store_command(
    command: str = f"{JSONL_STORE_COMMAND} none", patience: float = TIMEOUT_SECONDS
) -> Any:
    """Return a patch that makes `experiment.adapters.process` use this command as its store."""
    environment = {"LEASES_PROCESS": command, "LEASES_PATIENCE": str(patience)}
    return mock.patch.dict(os.environ, environment)


class ScriptTest(unittest.TestCase):
    """Base class for tests that run the test_leases.py command in this process."""

    def run_script(self, *arguments: str) -> tuple[Any, str, str]:
        """Return the command's exit status, standard output and standard error."""
        stdout = io.StringIO()
        stderr = io.StringIO()
        script = importlib.import_module("tests.support.main")  # it imports this module
        with (
            mock.patch.object(sys, "argv", ["test_leases.py", *arguments]),
            mock.patch.dict(os.environ),
            contextlib.redirect_stdout(stdout),
            contextlib.redirect_stderr(stderr),
            self.assertRaises(SystemExit) as caught,
        ):
            script.main()
        return caught.exception.code, stdout.getvalue(), stderr.getvalue()


class DatabaseTest(ContractTest):
    """Base class for SQLite-specific tests. The lease table and the sink share `self.path`."""

    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory(prefix="leases-test-")
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)
        self.path = self.folder / "leases.db"

    def table(self, **options: Any) -> Any:
        return self.enter(LeaseTable(self.path, **options))

    def sink(self, **options: Any) -> Any:
        return self.enter(FencedSink(self.path, **options))

    def connect(self, path: Path | None = None) -> sqlite3.Connection:
        """Open a direct SQLite connection that bypasses the library."""
        connection = sqlite3.connect(path or self.path, isolation_level=None, timeout=0)
        self.addCleanup(connection.close)
        return connection

    def stored(self, sql: str = "SELECT * FROM lease ORDER BY resource") -> list[Any]:
        """Run a query on a new connection. By default, return the lease rows."""
        with closing(sqlite3.connect(self.path, timeout=0)) as connection:
            return connection.execute(sql).fetchall()

    def stored_sink_rows(self) -> list[Any]:
        return self.stored("SELECT * FROM sink ORDER BY resource")

    def assert_usable(self, *objects: LeaseTable | FencedSink) -> None:
        """Assert that no transaction is open: a new connection and `objects` can all write."""
        other = self.connect()
        other.execute("BEGIN IMMEDIATE")
        other.execute("ROLLBACK")
        for number, opened in enumerate(objects):
            if isinstance(opened, LeaseTable):
                self.assertIsNotNone(opened.claim(f"usable{number}", "U", now=0, ttl=1))
            else:
                self.assertEqual(opened.write(f"usable{number}", 1, "u"), "written")


class FakeTime:
    """A fake `time` module. `sleep` advances the clock without waiting and then calls `during`."""

    def __init__(self, during: Callable[[], object] = lambda: None) -> None:
        self.now = 1000.0
        self.slept: list[float] = []
        self.during = during

    @property
    def sleeps(self) -> int:
        return len(self.slept)

    def monotonic(self) -> float:
        return self.now

    def sleep(self, seconds: float) -> None:
        self.now += seconds + 0.001  # a real sleep takes at least a millisecond
        self.slept.append(seconds)
        self.during()


class SteppedClock:
    """A manual clock that lets a test wait for the heartbeat thread. It raises `error` if set."""

    def __init__(self) -> None:
        self.now = 0
        self.error: BaseException | None = None
        self.readings = 0
        self.condition = threading.Condition()
        self.test_thread = threading.get_ident()

    def __call__(self) -> int:
        with self.condition:
            if threading.get_ident() != self.test_thread:
                self.readings += 1
                self.condition.notify_all()
            if self.error:
                raise self.error
            return self.now

    def move(self, now: int) -> None:
        """Set the time, and wait until the heartbeat has done the work that is due.

        That takes two readings: work that is due at the first has finished by the second.
        """
        with self.condition:
            self.now = now
            target = self.readings + 2
            if not self.condition.wait_for(lambda: self.readings >= target, TIMEOUT_SECONDS):
                raise TimeoutError(f"the heartbeat did not read the clock twice at tick {now}")


def patch_time(time: FakeTime) -> Any:
    """Return a patch that makes leases.py use a fake `time` module."""
    return mock.patch.object(leases, "time", time)


def failing_stat(is_affected: Callable[[str], bool], code: int = errno.EIO) -> Any:
    """Return a patch that makes `os.stat` fail for each path that `is_affected` selects."""
    real_stat = os.stat

    def stat(file: Any, **options: Any) -> os.stat_result:
        if not isinstance(file, int) and is_affected(os.fspath(file)):
            raise OSError(code, os.strerror(code), file)
        return real_stat(file, **options)

    return mock.patch("os.stat", stat)


def write_calls(table: Any, sink: Any, granted: Lease) -> list[Callable[[], object]]:
    """Return a valid call to each method that writes."""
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
def two_threads() -> Iterator[list[tuple[_Caller, _Caller]]]:
    """Yield two functions, paired in both orders: one calls in this thread, one in another."""

    def call_directly(call: Callable[[], Any]) -> Any:
        return call()

    def call_in_thread(call: Callable[[], Any]) -> Any:
        return pool.submit(call).result(TIMEOUT_SECONDS)

    with futures.ThreadPoolExecutor(1) as pool:
        yield [(call_directly, call_in_thread), (call_in_thread, call_directly)]


def run_in_thread(work: Callable[[], Any]) -> Any:
    """Call `work` in another thread, and return its result or raise its exception."""
    with futures.ThreadPoolExecutor(1) as pool:
        return pool.submit(work).result(TIMEOUT_SECONDS)


@contextlib.contextmanager
def mounted_tmpfs(test: unittest.TestCase, folder: Path, options: str) -> Iterator[Path]:
    """Mount a tmpfs for the duration of the block, or skip the test if that is not possible."""
    folder.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", options, "tmpfs", str(folder)]
    try:
        subprocess.run(mount, check=True, capture_output=True, timeout=TIMEOUT_SECONDS)
    except OSError, subprocess.CalledProcessError:
        test.skipTest("cannot mount a tmpfs")
    try:
        yield folder
    finally:
        subprocess.run(["umount", "-l", folder], check=True, timeout=TIMEOUT_SECONDS)


def run_with_mounts(
    test: unittest.TestCase, folder: Path, mounts: str, *child: str
) -> subprocess.CompletedProcess[str]:
    """Run a command in a private mount namespace, or skip the test if that is not possible."""
    if not shutil.which("unshare"):
        test.skipTest("requires the unshare command")
    result = subprocess.run(
        ["unshare", "-rm", "sh", "-c", f'{mounts} && exec "$@"', str(folder), *child],
        cwd=folder,
        env={**os.environ, "PYTHONPATH": str(PROJECT_ROOT)},
        capture_output=True,
        text=True,
        timeout=TIMEOUT_SECONDS,
    )
    if "mount:" in result.stderr or "unshare:" in result.stderr:
        test.skipTest(result.stderr.strip())
    return result


def lease(owner: str = "A", epoch: int = 1, resource: str = "r") -> Lease:
    return Lease(resource, owner, epoch, 10)


class TableAndSinkTest(ContractTest):
    """Opens `self.leases` and `self.fenced`, also when combined with `DatabaseTest`."""

    def setUp(self) -> None:
        super().setUp()
        self.leases = self.table()
        self.fenced = self.sink()

    def before_seal(self, action: Callable[[], object]) -> Any:
        """Return a patch that calls `action` between a takeover's claim and its seal."""
        seal = self.fenced.seal

        def delayed_seal(resource: str, epoch: int) -> Any:
            action()
            return seal(resource, epoch)

        return mock.patch.object(self.fenced, "seal", delayed_seal)

    def reconcile(self, margin: int = 10) -> list[leases.Finding]:
        return reconcile(self.leases, self.fenced, margin=margin)


@contextmanager
def mounted_as(kind: str, folder: Path) -> Iterator[None]:
    """Make Linux's list of mounts give a folder's file system another type."""
    device = folder.stat().st_dev
    with tempfile.NamedTemporaryFile("w") as mounts, mock.patch("leases.MOUNTINFO", mounts.name):
        mounts.write("1 1 999:9 / /other rw - nfs4 server:/ rw\n")
        mounts.write(f"2 1 {os.major(device)}:{os.minor(device)} / / rw - {kind} disk rw\n")
        mounts.flush()
        leases.mount_type.cache_clear()
        try:
            with mock.patch.dict(os.environ, LEASES_ONE_MOUNT=""):
                yield
        finally:
            leases.mount_type.cache_clear()
