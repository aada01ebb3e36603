"""What a worker of `explore` does in its own process, and the messages that it sends."""

import os
import sys
import time
from multiprocessing.connection import Connection
from typing import Final, NamedTuple

from leasekit.errors import ToolConflict
from leasekit.queue.status import status
from leasekit.queue.worker.dispatch import Handler
from leasekit.queue.worker.settings import WorkerSettings
from leasekit.records.events.logger import redirect_events
from leasekit.testing import inherited
from leasekit.testing.locks import WorkerLocks, find_locks
from leasekit.testing.single_attempt import run_attempt
from leasekit.testing.tracing import Location, Point, Trace, Tracer, UserCode, format_traceback

MAX_ATTEMPTS: Final = 5  # for each process; the default of `work`


class WorkerSetup(NamedTuple):
    """What a worker runs."""

    handler: Handler
    name: str
    settings: WorkerSettings
    expect: type[Exception] | None  # ends the attempts, like a success
    max_wait_seconds: float  # of the replay rule
    user_code: UserCode | None = None  # None if the worker is not traced
    target: Point | None = None
    is_quiet: bool = True


class Reached(NamedTuple):
    """The worker is at its target, and continues when it receives any message."""

    stack: list[Location]
    locks: WorkerLocks


class Finished(NamedTuple):
    """The worker can do nothing more for the job."""

    trace: Trace | None
    seconds: float
    error: str  # the traceback of its last attempt, if that failed
    is_expected: bool = False  # whether that attempt raised `WorkerSetup.expect`


def run_worker(setup: WorkerSetup, pipe: Connection) -> None:
    """Make attempts until the job has ended or another worker has it."""
    inherited.drop_in_worker()
    if setup.is_quiet:
        _discard_output()

    def wait_at_target(stack: list[Location]) -> None:
        pipe.send(Reached(stack, find_locks()))
        pipe.recv()

    tracer = Tracer(setup.user_code, setup.target, wait_at_target) if setup.user_code else None
    handler = tracer.wrap(setup.handler) if tracer else setup.handler
    started = time.monotonic()
    error: BaseException | None = None
    is_expected = False
    with redirect_events(lambda event: None):
        for _ in range(MAX_ATTEMPTS):
            try:
                has_run, latest_error = run_attempt(
                    handler, setup.name, setup.settings, setup.max_wait_seconds
                )
            except BaseException as stopping_error:  # such as that of `pytest.fail`
                error = stopping_error
                break
            if has_run:
                error = latest_error
                is_expected = _is_expected(setup, error)
            if (
                not has_run
                or error is None
                or is_expected
                or (tracer and tracer.has_reached_target)
            ):
                break
    for stream in sys.stdout, sys.stderr:  # the process is about to be killed
        stream.flush()
    seconds = time.monotonic() - started
    trace = tracer.trace() if tracer else None
    pipe.send(Finished(trace, seconds, format_traceback(error) if error else "", is_expected))


def _is_expected(setup: WorkerSetup, error: BaseException | None) -> bool:
    """With an open intent, `Retry` is a failure. A conflict is not the handler's own `GiveUp`."""
    if setup.expect is None or not isinstance(error, setup.expect):
        return False
    if isinstance(error, ToolConflict) and setup.expect is not ToolConflict:
        return False
    return not status(setup.name, db=setup.settings.backend.address).jobs[0].effects


def _discard_output() -> None:
    """Redirect both the descriptors and the objects, which a test runner may have replaced."""
    null = os.open(os.devnull, os.O_WRONLY)
    for descriptor in 1, 2:
        os.dup2(null, descriptor)
    sys.stdout = sys.stderr = os.fdopen(null, "w", encoding="utf-8", errors="replace")
