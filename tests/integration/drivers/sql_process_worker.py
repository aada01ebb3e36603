"""A worker that runs one transaction under a lease, reports its progress, and pauses on request."""

import asyncio
import logging
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from enum import Enum, auto
from inspect import iscoroutinefunction
from multiprocessing.connection import Connection
from typing import Any, Final, NamedTuple

import leasekit
from leasekit import Held, LeaseLost, coroutines, sql
from leasekit.sql import coroutines as async_sql
from tests.integration.support.fork_server import FORK_SERVER, forked
from tests.integration.support.sql_process_databases import Database
from tests.support.supervisor import TIMEOUT_SECONDS, WorkerProcess

NAME: Final = "import"
ITEMS: Final = "apple", "pear", "plum"
# No renewal is ever due, so a worker cannot be stopped while it holds a lock in the lease database.
# The tests expire the lease themselves.
TTL_SECONDS: Final = 3600


class Event(Enum):
    """What a worker reports. It can pause after any of the first three."""

    BEFORE_FENCE = auto()
    BEFORE_COMMIT = auto()
    AFTER_COMMIT = auto()
    FENCED = auto()  # `fence` returned
    WRITING = auto()
    SKIPPING = auto()  # `record_once` returned False
    LOCKED_OUT = auto()  # SQLite's write lock was taken, so the transaction will start again
    REJECTED = auto()  # the transaction raised LeaseLost
    DISCONNECTED = auto()  # the server ended the transaction's session
    LOST = auto()  # `hold` raised LeaseLost, or `work` logged the loss


class Mode(Enum):
    """How a worker gets its lease."""

    HOLD = auto()
    JOB = auto()
    CONCURRENT_JOB = auto()  # a synchronous handler then runs on another thread


class Protection(Enum):
    """Which functions of `leasekit.sql` the transaction calls."""

    NONE = auto()
    FENCE = auto()
    FENCE_AND_RECORD = auto()


class Plan(NamedTuple):
    """What one worker does."""

    worker: str
    transaction: Callable[[Script, Held], Any]  # from `sql_process_drivers`
    database: Database
    mode: Mode
    protection: Protection
    pause_at: Event | None


class Script:
    """The part of a transaction that is the same for every driver."""

    def __init__(self, plan: Plan, pipe: Connection) -> None:
        self.database = plan.database
        self.rows = [{"item": item, "worker": plan.worker} for item in ITEMS]
        self._protection = plan.protection
        self._pause_at = plan.pause_at
        self._pipe = pipe

    def report(self, event: Event) -> None:
        """Send an event to the test. If the plan pauses there, wait for the test's reply."""
        self._pipe.send(event)
        if event is self._pause_at:
            self._pause_at = None
            self._pipe.recv()

    def should_write(self, connection: object, held: Held) -> bool:
        """Protect the transaction as planned, and return whether to insert the rows."""
        self.report(Event.BEFORE_FENCE)
        is_new = True
        if self._protection is not Protection.NONE:
            sql.fence(connection, held)
            self.report(Event.FENCED)
        if self._protection is Protection.FENCE_AND_RECORD:
            is_new = sql.record_once(connection, held, "rows")
        self.report(Event.WRITING if is_new else Event.SKIPPING)
        return is_new

    async def should_write_async(self, connection: object, held: Held) -> bool:
        """Like `should_write`, for an asynchronous connection."""
        self.report(Event.BEFORE_FENCE)
        is_new = True
        if self._protection is not Protection.NONE:
            await async_sql.fence(connection, held)
            self.report(Event.FENCED)
        if self._protection is Protection.FENCE_AND_RECORD:
            is_new = await async_sql.record_once(connection, held, "rows")
        self.report(Event.WRITING if is_new else Event.SKIPPING)
        return is_new


class ScriptedWorker(WorkerProcess):
    """The test's side of a worker.

    Attributes:
        events: What has been received since the worker last started its transaction.
    """

    def __init__(self, plan: Plan) -> None:
        self.events: list[Event] = []
        self._pipe, other_end = FORK_SERVER.Pipe()
        with other_end:
            super().__init__(forked(_main, plan, other_end), plan.worker)

    def wait_for(self, event: Event) -> None:
        if event not in self._receive():
            raise AssertionError(f"{self.name} exited before {event}, after {self.events}")

    def end_pause(self) -> None:
        self._pipe.send(None)

    def finish(self) -> list[Event]:
        """Wait until the worker has exited with status 0, and return `events`."""
        for _ in self._receive():
            pass
        if status := self.wait():
            raise AssertionError(f"{self.name} exited with status {status}, after {self.events}")
        return self.events

    def close(self) -> None:
        super().close()
        self._pipe.close()

    def _receive(self) -> Iterator[Event]:
        """Yield the next events, until the worker exits."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while (remaining := deadline - time.monotonic()) > 0 and self._pipe.poll(remaining):
            try:
                event = self._pipe.recv()
            except EOFError:
                return
            if event is Event.LOCKED_OUT:
                self.events.clear()
            else:
                self.events.append(event)
            yield event
        raise AssertionError(f"{self.name} is stuck after {self.events}")


def _main(plan: Plan, pipe: Connection) -> None:
    script = Script(plan, pipe)
    logging.getLogger("leasekit").addHandler(_LossReporter(script))
    try:
        if iscoroutinefunction(plan.transaction):
            asyncio.run(_run_async(plan, script))
        else:
            _run(plan, script)
    except LeaseLost:
        script.report(Event.LOST)


def _run(plan: Plan, script: Script) -> None:
    def handler(held: Held) -> None:
        while True:
            with _retry_if_locked(script):
                return plan.transaction(script, held)

    if plan.mode is Mode.HOLD:
        with leasekit.hold(NAME, once=True, ttl=TTL_SECONDS) as held:
            handler(held)
    else:
        leasekit.work(handler, **_work_options(plan.mode))


async def _run_async(plan: Plan, script: Script) -> None:
    async def handler(held: Held) -> None:
        while True:
            with _retry_if_locked(script):
                return await plan.transaction(script, held)

    if plan.mode is Mode.HOLD:
        async with coroutines.hold(NAME, once=True, ttl=TTL_SECONDS) as held:
            await handler(held)
    else:
        await coroutines.work(handler, **_work_options(plan.mode))


def _work_options(mode: Mode) -> dict[str, Any]:
    concurrency = 2 if mode is Mode.CONCURRENT_JOB else 1
    return {"concurrency": concurrency, "attempts": 2, "ttl": TTL_SECONDS}


@contextmanager
def _retry_if_locked(script: Script) -> Iterator[None]:
    """Report why a transaction failed, and suppress the error if SQLite was locked.

    SQLite does not show who is waiting for its lock, so a worker gives up quickly and reports it.
    """
    try:
        yield
    except LeaseLost:
        script.report(Event.REJECTED)
        raise
    except Exception as error:  # each framework has its own exception classes
        if "database is locked" not in str(error):
            raise
        script.report(Event.LOCKED_OUT)


class _LossReporter(logging.StreamHandler):
    """Reports a lost job, which `work` logs instead of raising, and prints unexpected errors."""

    def __init__(self, script: Script) -> None:
        super().__init__()
        self._script = script

    def emit(self, record: logging.LogRecord) -> None:
        if record.getMessage().startswith("lost the lease"):
            self._script.report(Event.LOST)
        elif record.exc_info:
            super().emit(record)
