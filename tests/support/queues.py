"""Fixtures for tests of the job queue."""

import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from unittest import mock

from leasekit import Held
from leasekit.backends.base import Session
from leasekit.backends.urls import locate
from leasekit.queue.work import work
from leasekit.util.threads import wait_until_readable
from leases import Leases, Sink
from tests.support.holds import TIMEOUT_SECONDS, HoldTestCase

JSON_VALUES = (
    None,
    False,
    0,
    "",
    [],
    -(10**30),
    1.5e300,
    "ключ 🔑 \0 \udcff '); DROP TABLE lease; -- %s %(name)s {now} ? \\",
    {"z": [1, None, {"b": True}], "a": "null"},
)


class FastForwardClock:
    """A replacement for the `time` module in which `sleep` advances the clock and returns."""

    def __init__(self) -> None:
        self.offset_ns = 0  # nanoseconds ahead of the real time

    def time_ns(self) -> int:
        return time.time_ns() + self.offset_ns

    def monotonic(self) -> float:
        return time.monotonic() + self.offset_ns / 10**9

    def sleep(self, seconds: float) -> None:
        self.offset_ns += int(seconds * 10**9)

    def wait_until_readable(self, descriptors: list[int], seconds: float) -> None:
        if not wait_until_readable(descriptors, 0):
            self.sleep(seconds)


class QueueTestCase(HoldTestCase):
    """Give each test its own queue, and skip the worker's sleeps."""

    def setUp(self) -> None:
        super().setUp()
        self.clock = FastForwardClock()
        for module in ("backends.base", "queue.worker.loop", "queue.worker.polling"):
            self.enterContext(mock.patch(f"leasekit.{module}.time", self.clock))
        wait = self.clock.wait_until_readable
        self.enterContext(mock.patch("leasekit.queue.worker.loop.wait_until_readable", wait))

    def jobs(self, columns: str = "name, state, attempts") -> list[tuple[str | int | None, ...]]:
        """Return `columns` of each job, in the order in which the jobs were added."""
        return self.rows(f"SELECT {columns} FROM leases_queue ORDER BY number")

    @contextmanager
    def tables(self) -> Iterator[tuple[Leases, Sink]]:
        """Open the lease table and the sink."""
        with closing(locate().session(TIMEOUT_SECONDS)) as session:
            yield session.leases, session.sink

    def session(self) -> Session:
        """Open a session that is closed when the test ends."""
        session = locate().session(TIMEOUT_SECONDS)
        self.addCleanup(session.close)
        return session

    def execute(self, statement: str) -> None:
        """Run a statement in a transaction of its own."""
        with closing(locate().session(TIMEOUT_SECONDS)) as session:
            with session.transaction() as transaction:
                transaction.execute(statement, {})

    def expire_leases(self) -> None:
        """Make every unreleased lease look as if its holder had stalled."""
        self.execute("UPDATE lease SET deadline = 1 WHERE deadline > 0")

    def work(self, handler: Callable[[Held], object], **options) -> list[str]:
        """Run a worker, and return the names of the jobs that it gave up."""
        return work(handler, **options)


def echo(held):
    return held.payload


def succeed(held):
    """Handle a job by returning at once."""
