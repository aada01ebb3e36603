"""Queue workers of every kind. Each job sends one request, and its result is the receipt.

A job whose payload is true uses `check`, except on a shell worker, which has no such option.
"""

import asyncio
import logging
import os
import random
import shlex
import signal
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from enum import Enum, auto
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple, NoReturn
from unittest import mock

from leasekit import EffectUnknown, Held, LeaseLost, coroutines, work
from leasekit.backends.retry import is_transient
from leasekit.records.steps import store
from tests.faults.integration import effect_client as client
from tests.integration.support.fork_server import forked
from tests.integration.support.sql_process_contention import Reports
from tests.support.attempts import report_pauses
from tests.support.commands import LEASES, ROOT, patched_leases
from tests.support.supervisor import WorkerProcess, wait_until

STEP: Final = "mail"
CONCURRENCY: Final = 4  # of a threaded or asyncio worker
MAX_THINK_SECONDS: Final = 0.03  # before the step, and again after it
# With the real backoff, a job that is interrupted four times would wait for a minute.
NO_BACKOFF: Final = (
    "from leasekit.records.jobs import transitions; transitions.backoff_ms = lambda *_: 1"
)
# No renewal is ever due, so a worker cannot be stopped while it holds a lock for one.
LONG_TTL_SECONDS: Final = 3600.0


class Kind(Enum):
    """How a worker runs its jobs."""

    INLINE = auto()
    THREADS = auto()
    ASYNCIO = auto()
    SHELL = auto()  # `leases work` and `leases effect`


class Point(Enum):
    """Where a Python worker can stop itself with SIGSTOP."""

    BEFORE_INTENT = auto()  # it has already read the step, and found its attempt to be current
    BEFORE_REQUEST = auto()  # it has committed the intent


class Plan(NamedTuple):
    """What one worker does."""

    number: int
    kind: Kind
    port: int  # of the receiver
    folder: Path  # for the log and temporary files
    reports: Reports
    uses_effect: bool = True
    forever: bool = False
    ttl_seconds: float = LONG_TTL_SECONDS
    stop_at: Point | None = None


class EffectWorker(WorkerProcess):
    """The test's side of a worker. It leads a session, which contains all of its descendants."""

    def __init__(self, plan: Plan, main: Callable[[Plan], None] | None = None) -> None:
        super().__init__(forked(main or _main, plan), f"worker {plan.number} ({plan.kind.name})")
        self.number, self.kind = plan.number, plan.kind

    def descendants(self) -> dict[int, str]:
        return super().descendants() if self.kind is Kind.SHELL else {}  # only it runs commands

    def kill_with_watchdog(self) -> None:
        """Kill the worker, and the helper that would then stop its commands."""
        (watchdog,) = (pid for pid, text in self.descendants().items() if "WATCHDOG" in text)
        os.kill(watchdog, signal.SIGKILL)
        self.kill()

    def wait_for_session(self) -> int:
        """Wait for the worker and any orphans to exit, and return the worker's exit status."""
        status = self.wait()
        wait_until(lambda: not self.descendants(), "the orphans have exited")
        return status


def _main(plan: Plan) -> None:
    os.setsid()
    with (plan.folder / "log").open("a") as log:
        os.dup2(log.fileno(), sys.stderr.fileno())
    if plan.kind is Kind.SHELL:
        _exec_shell_worker(plan)
    report_pauses(plan.folder)
    logging.disable()  # takeovers are expected, and the handler reports its own errors
    handler = _Handler(plan)
    options = {"forever": plan.forever, "ttl": plan.ttl_seconds}
    with (
        mock.patch("leasekit.records.jobs.transitions.backoff_ms", return_value=1),
        mock.patch.object(store, "begin", handler.begin),
    ):
        if plan.kind is Kind.ASYNCIO:
            asyncio.run(coroutines.work(handler.run_async, concurrency=CONCURRENCY, **options))
        else:
            work(handler.run, concurrency=1 if plan.kind is Kind.INLINE else CONCURRENCY, **options)


def _exec_shell_worker(plan: Plan) -> NoReturn:
    send = [sys.executable, "-I", "-S", client.__file__, str(plan.port), str(plan.number)]
    if plan.uses_effect:
        send = [*LEASES, "effect", STEP, "--", *send]
    script = f"""
        receipt=$({shlex.join(send)} "$LEASE_NAME" {STEP}) || exit
        printf '"%s"' "$receipt" > "$LEASE_RESULT"
    """
    options = [f"--ttl={plan.ttl_seconds}"]
    if plan.forever:
        options.append("--forever")
    report = f"from tests.support import attempts; attempts.report_pauses({str(plan.folder)!r})"
    argv = [*patched_leases(f"{NO_BACKOFF}; {report}"), "work", *options, "--", "sh", "-c", script]
    os.execve(argv[0], argv, {**os.environ, "PYTHONPATH": str(ROOT), "TMPDIR": str(plan.folder)})


class _Handler:
    """The job, for synchronous and asyncio workers."""

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self._stop_at = plan.stop_at
        self._begin = store.begin
        self._random = random.Random(plan.number)

    def run(self, held: Held) -> object:
        send = partial(self._send, held.name)
        with self._report_errors(held):
            time.sleep(self._think_seconds())
            if self._plan.uses_effect:
                receipt = held.effect(STEP, send, check=self._find if held.payload else None)
            else:
                receipt = send(client.NO_KEY)
            time.sleep(self._think_seconds())
        return receipt

    async def run_async(self, held: Held) -> object:
        send = partial(self._send_async, held.name)
        with self._report_errors(held):
            await asyncio.sleep(self._think_seconds())
            if self._plan.uses_effect:
                check = self._find_async if held.payload else None
                receipt = await held.effect(STEP, send, check=check)
            else:
                receipt = await send(client.NO_KEY)
            await asyncio.sleep(self._think_seconds())
        return receipt

    def begin(self, *arguments: Any, **options: Any) -> Any:
        """Replaces the function that commits an intent."""
        self._reach(Point.BEFORE_INTENT)
        return self._begin(*arguments, **options)

    def _send(self, job: str, key: str) -> str | None:
        self._reach(Point.BEFORE_REQUEST)
        request = client.send_request(self._plan.number, job, STEP, key)
        return client.exchange(self._plan.port, request)

    def _find(self, key: str) -> str | None:
        return client.exchange(self._plan.port, client.lookup_request(key))

    async def _send_async(self, job: str, key: str) -> str | None:
        self._reach(Point.BEFORE_REQUEST)
        return await self._exchange_async(client.send_request(self._plan.number, job, STEP, key))

    async def _find_async(self, key: str) -> str | None:
        return await self._exchange_async(client.lookup_request(key))

    async def _exchange_async(self, request: bytes) -> str | None:
        reader, writer = await asyncio.open_connection(client.HOST, self._plan.port)
        with closing(writer):
            writer.write(request)
            return client.parse_reply(await reader.read())

    def _reach(self, point: Point) -> None:
        if point is self._stop_at:
            self._stop_at = None
            signal.raise_signal(signal.SIGSTOP)  # after `os.kill`, this thread could run on

    def _think_seconds(self) -> float:
        return self._random.uniform(0, MAX_THINK_SECONDS)

    @contextmanager
    def _report_errors(self, held: Held) -> Iterator[None]:
        """Tell the test about exceptions, which the retries would otherwise hide."""
        try:
            yield
        except LeaseLost:
            self._plan.reports.append("rejected", self._plan.number)
            raise
        except Exception as error:
            # A stopped worker can hold a lock in the lease database.
            if not isinstance(error, EffectUnknown) and not is_transient(error):
                self._plan.reports.append("unexpected", f"{held.name}: {error!r}")
            raise
