"""Adapter for the procrastinate job queue on PostgreSQL, with its documented stalled-job retry."""

import asyncio
import threading
from collections.abc import Awaitable
from contextlib import suppress
from pathlib import Path

import procrastinate
from procrastinate.jobs import Job, Status

from . import Lock

HEARTBEAT = 2.0  # seconds; a third of the next, as by default
STALLED = 6.0  # seconds without a heartbeat


app = procrastinate.App(connector=procrastinate.PsycopgConnector(min_size=1, max_size=8))


class GivenUp(Exception):
    """Raised by the task so that its job is retried."""


class Turn:
    """One run of a worker: the job that it got, and how its task is to end."""

    def __init__(self) -> None:
        self.got = asyncio.Event()
        self.end: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.job: Job | None = None
        self.worker: asyncio.Task[None] | None = None


@app.task(name="work", pass_context=True, retry=True)
async def work(context: procrastinate.JobContext) -> None:
    """Be at work until it is told how to end."""
    turn: Turn = context.additional_context["turn"]
    turn.job = context.job
    turn.got.set()
    await turn.end


class Loop:
    """The process's event loop, in a thread; the workers run there, and so do their heartbeats."""

    def __init__(self) -> None:
        self.loop = asyncio.new_event_loop()
        threading.Thread(target=self.loop.run_forever, daemon=True).start()
        self.run(app.open_async())

    def run[T](self, call: Awaitable[T]) -> T:
        """Run a call there to its end."""

        async def awaited() -> T:
            return await call

        return asyncio.run_coroutine_threadsafe(awaited(), self.loop).result()


class Procrastinate(Lock):
    """`App.run_worker_async(wait=False)` in a thread, running jobs that share a lock.

    The task returns to complete the job, or raises to have it retried. Each acquisition first calls
    `get_stalled_jobs` and `retry_job`, as the documentation shows. That documentation describes
    stalled workers as terminated ones. The heartbeat interval is 2 seconds and the stall timeout is
    6 seconds (defaults: 10 and 30).

    The adapter uses `attempts + 1` as the token. The library provides `attempts` as a zero-based
    count, not as a fencing token. The ownership check reads the job's status and worker from
    `JobManager.list_jobs_async`.
    """

    title = "procrastinate, job with a lock"
    package = "procrastinate"
    server = "postgres"
    limit = 20.0
    promise = "If several jobs share a lock, only one is executed at a time."
    page = "https://procrastinate.readthedocs.io/en/stable/discussions.html"
    promises = frozenset({"holder", "release", "two at once"})

    loop: Loop | None = None

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        self.turn: Turn | None = None

    @classmethod
    def run[T](cls, call: Awaitable[T]) -> T:
        """Run a call beside the workers."""
        if Procrastinate.loop is None:
            Procrastinate.loop = Loop()
        return Procrastinate.loop.run(call)

    @classmethod
    def prepare(cls, place: Path, name: str, count: int) -> None:
        cls.run(cls.defer(name, count))

    @classmethod
    async def defer(cls, name: str, count: int) -> None:
        """Make the tables if there are none, and defer the jobs."""
        if not await app.check_connection_async():
            await app.schema_manager.apply_schema_async()
        for _ in range(count):
            await work.configure(queue=name, lock=name).defer_async()

    @property
    def ours(self) -> Job:
        """Name the job that was taken."""
        if self.turn is None or self.turn.job is None:
            raise RuntimeError(f"lock {self.name!r} has not been acquired")
        return self.turn.job

    def take(self) -> bool:
        turn = self.run(self.tried())
        self.turn = turn or self.turn
        return turn is not None

    async def tried(self) -> Turn | None:
        """Retry what is stalled, and run a worker until it has a job or found none."""
        stalled = await app.job_manager.get_stalled_jobs(
            queue=self.name, seconds_since_heartbeat=STALLED
        )
        for job in stalled:
            await app.job_manager.retry_job(job)
        turn = Turn()
        turn.worker = asyncio.create_task(
            app.run_worker_async(
                queues=[self.name],
                wait=False,
                install_signal_handlers=False,
                update_heartbeat_interval=HEARTBEAT,
                stalled_worker_timeout=STALLED,
                additional_context={"turn": turn},
            )
        )
        got = asyncio.create_task(turn.got.wait())
        await asyncio.wait({turn.worker, got}, return_when=asyncio.FIRST_COMPLETED)
        if got.done():
            return turn
        got.cancel()
        await turn.worker
        return None

    def release(self) -> bool:
        return self.run(self.end(GivenUp()))

    def finish(self) -> bool:
        return self.run(self.end(None))

    async def end(self, error: Exception | None) -> bool:
        """Let the worker take no more jobs, end the task, and wait for the worker's end."""
        if self.turn is None or self.turn.worker is None:
            raise RuntimeError(f"lock {self.name!r} has not been acquired")
        self.turn.worker.cancel()
        if error is None:
            self.turn.end.set_result(None)
        else:
            self.turn.end.set_exception(error)
        with suppress(asyncio.CancelledError):
            await self.turn.worker
        return True

    @property
    def number(self) -> int | None:
        return self.ours.attempts + 1

    def held(self) -> bool:
        jobs = self.run(app.job_manager.list_jobs_async(id=self.ours.id))
        return [(job.status, job.worker_id) for job in jobs] == [
            (Status.DOING.value, self.ours.worker_id)
        ]
