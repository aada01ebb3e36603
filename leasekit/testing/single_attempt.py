"""Make one attempt at one job, with the queue's own worker, and without waiting for anything."""

import asyncio
import math
import os
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from contextvars import copy_context
from inspect import iscoroutinefunction
from typing import Any, Final, NamedTuple

from leasekit.backends.base import BUSY_TIMEOUT_SECONDS, clock
from leasekit.backends.handle import DatabaseArgument
from leasekit.backends.retry import RetryPolicy
from leasekit.holds.effects.steps import steps_of
from leasekit.holds.held import Held, gate_of
from leasekit.queue.worker.async_executor import AsyncExecutor
from leasekit.queue.worker.dispatch import combine, combine_async
from leasekit.queue.worker.inline_executor import InlineExecutor
from leasekit.queue.worker.loop import Worker
from leasekit.queue.worker.reporting import Reporter
from leasekit.queue.worker.settings import WorkerSettings, check_settings
from leasekit.records.events.model import NewEvent
from leasekit.records.jobs import sql
from leasekit.records.jobs.claims import Claim
from leasekit.records.jobs.events import claim_event
from leasekit.records.jobs.store import QueueStep
from leasekit.records.jobs.transitions import JobRecord
from leasekit.records.schema import DEFAULT_QUEUE
from leases import LARGEST, Lease

TTL_SECONDS: Final = 30.0  # the default of `work`


class AttemptResult(NamedTuple):
    """What became of a call of `run_attempt`."""

    has_run: bool  # False if the job is finished, or another worker holds it
    error: BaseException | None  # what the handler raised, or else why the attempt failed


def attempt_settings(output: str | os.PathLike[str] | None, db: DatabaseArgument) -> WorkerSettings:
    """Validate the arguments, and return settings with which a job never runs out of attempts."""
    settings = check_settings(
        queues=[DEFAULT_QUEUE],
        concurrency=1,
        forever=False,
        grace=None,
        output=output,
        attempts=LARGEST,
        ttl=TTL_SECONDS,
        limit=None,
        db=db,
    )
    return settings._replace(busy_timeout_seconds=BUSY_TIMEOUT_SECONDS)


def run_attempt(
    handler: Callable[[Held], Any],
    name: str,
    settings: WorkerSettings,
    max_wait_seconds: float = math.inf,  # of the replay rule
) -> AttemptResult:
    """Claim the job `name`, even if it is not due, and run `handler` as `work` does."""
    errors = ErrorCollector()
    worker = _SingleAttemptWorker(name, settings, errors)

    def call(held: Held) -> object:
        steps_of(gate_of(held)).max_wait_seconds = max_wait_seconds
        with errors.watching():
            return combine(handler, None)(held)

    async def call_async(held: Held) -> object:
        steps_of(gate_of(held)).max_wait_seconds = max_wait_seconds
        with errors.watching():
            return await combine_async(handler, None)(held)

    async def run_async() -> None:
        await AsyncExecutor(worker, call_async).run()

    if not iscoroutinefunction(handler):
        worker.run(InlineExecutor(worker, call))
    elif asyncio._get_running_loop():
        with ThreadPoolExecutor(1) as thread:
            thread.submit(copy_context().run, asyncio.run, run_async()).result()
    else:
        asyncio.run(run_async())
    return AttemptResult(worker.has_claimed, errors.first)


class ErrorCollector(Reporter):
    """A `Reporter` that logs no event, and keeps the first reason why the attempt failed."""

    def __init__(self) -> None:
        self.first: BaseException | None = None

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Keep the block's exception. The worker does not report all of them, such as `Retry`."""
        try:
            yield
        except BaseException as error:
            self.first = error
            raise

    def event(self, event: NewEvent, message: str = "", error: BaseException | None = None) -> None:
        """Keep the reason of an attempt that has failed without such an exception."""
        if self.first is None and event.kind not in ("started", "taken_over", "succeeded"):
            # The message would promise a retry, and count the unlimited attempts.
            failure = RuntimeError(f"{event.name!r} did not succeed: {event.detail}")
            self.first = error or (failure if message else None)


class _SingleAttemptWorker(Worker):
    """A worker that claims one job by its name, and leaves all others in the queue."""

    def __init__(self, name: str, settings: WorkerSettings, reporter: ErrorCollector) -> None:
        super().__init__(settings, reporter)
        self.retry = RetryPolicy(0, busy_timeout_seconds=BUSY_TIMEOUT_SECONDS)  # not for an hour
        self.has_claimed = False
        self._name = name
        self._has_tried = False

    def _count_free_slots(self) -> int:
        return 0

    def _has_open_job(self) -> bool:
        return False

    def _can_claim(self) -> bool:
        return not self._has_tried

    def _complete_and_claim(self) -> QueueStep:
        if self._has_tried:
            return super()._complete_and_claim()  # which only completes, because no slot is free
        claims = self._claim_by_name()
        self._has_tried, self.has_claimed = True, bool(claims)
        return QueueStep((), claims)

    def _claim_by_name(self) -> list[Claim]:
        def claim_if_free(job: JobRecord, now: int) -> JobRecord:
            return self._claim(job, now) if job.is_open() and job.lease.deadline <= now else job

        def describe(old: JobRecord, new: JobRecord) -> list[NewEvent]:
            return [claim_event(old, new, clock())] if new.epoch > old.epoch else []

        store = self._open_store()
        deadline = clock() + self.settings.ttl_ms
        ((queue, payload),) = store.session.read((sql.GET_INPUT, {"name": self._name})).results[0]
        job, events = store.update(self._name, claim_if_free, describe)
        if job is None or not events:
            return []
        lease = Lease(job.name, job.lease.owner, job.epoch, deadline)
        return [Claim(job, lease, payload, events[0], queue, is_first=job.attempts == 1)]
