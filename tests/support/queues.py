"""What the tests of the queue share: its rows, and waits that take no time."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from unittest import mock

from leasekit import Held
from leasekit.backends.urls import locate
from leasekit.queue.worker import work
from leases import Leases, Sink
from tests.support.holds import LIMIT, HoldTest


class Skipping:
    """A clock that jumps over each wait of a worker."""

    def __init__(self) -> None:
        self.away = 0

    def time_ns(self) -> int:
        """Return the time, as if all waits had been waited."""
        return time.time_ns() + self.away

    def sleep(self, seconds: float) -> None:
        """Jump."""
        self.away += int(seconds * 10**9)


class QueueTest(HoldTest):
    """A test with a queue of its own, in which a worker's waits take no time."""

    def setUp(self) -> None:
        super().setUp()
        self.clock = Skipping()
        for module in ("backends.base", "queue.worker"):
            patch = mock.patch(f"leasekit.{module}.time", self.clock)
            patch.start()
            self.addCleanup(patch.stop)
        logging.getLogger("leasekit").addHandler(silent := logging.NullHandler())
        self.addCleanup(logging.getLogger("leasekit").removeHandler, silent)
        logging.getLogger("leasekit").propagate = False
        self.addCleanup(setattr, logging.getLogger("leasekit"), "propagate", True)

    def jobs(self, columns: str = "name, state, attempts") -> list[tuple[str | int | None, ...]]:
        """Read the queue's table through a plain connection."""
        return self.rows(f"SELECT {columns} FROM leases_job ORDER BY number")

    @contextmanager
    def tables(self) -> Iterator[tuple[Leases, Sink]]:
        """Open the lease table and the sink."""
        with closing(locate().session(LIMIT)) as session:
            yield session.leases, session.sink

    def work(self, function: Callable[[Held], object], **options: object) -> list[str]:
        """Be a worker."""
        anything: Callable[..., list[str]] = work
        return anything(function, **options)
