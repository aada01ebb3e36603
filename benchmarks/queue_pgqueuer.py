"""Compare asyncio producers, busy workers and idle workers with those of pgqueuer."""

import asyncio
import random
import sys
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any, Final

from benchmarks.queue_asyncio import QUEUES, SLOTS, AsyncQueue, Handler, open_queues
from benchmarks.queue_latency import JOB_TIMEOUT_SECONDS, PAUSE_RANGE_SECONDS, process_cpu_seconds
from benchmarks.queue_rounds import (
    MissingRequirement,
    QueueSettings,
    alternate,
    print_result,
    print_times,
    require_package,
    skip_if_unavailable,
)
from benchmarks.queue_routes import DIRECT, POOLED, Route, open_route

IDLE_WORKERS: Final = 30
RECORDING_SECONDS: Final = 0.5  # for a worker to store its last job as done
GET_ACTIVITY: Final = """
SELECT xact_commit + xact_rollback, array(
    SELECT pid FROM pg_stat_activity WHERE datid = db.datid AND backend_type = 'client backend'
)
FROM pg_stat_database AS db WHERE datname = '{}'
"""

Comparison = Callable[[Route, QueueSettings], Coroutine[Any, Any, None]]


def compare_pgqueuer(settings: QueueSettings) -> None:
    """Print the time of one `add`, a worker's time per job, and the latency."""
    _on_each_route("pgqueuer", _compare_speed, settings)


def compare_idle_load(settings: QueueSettings) -> None:
    """Print what idle workers cost the server."""
    if sys.platform != "linux":
        raise MissingRequirement("requires Linux")
    title = f"idle, {IDLE_WORKERS} workers with {len(QUEUES)} queues each"
    _on_each_route(title, _compare_idle_load, settings)


def _on_each_route(title: str, compare: Comparison, settings: QueueSettings) -> None:
    require_package("pgqueuer")
    require_package("asyncpg")
    for name in DIRECT, POOLED:
        with skip_if_unavailable(f"{title}, {name}"), open_route(name) as route:
            print(f"{title}, {name}")
            asyncio.run(compare(route, settings))


async def _compare_speed(route: Route, settings: QueueSettings) -> None:
    async with open_queues(route) as queues:
        latencies = {
            name: await _measure_latencies(queue, settings.latency_samples)
            for name, queue in queues.items()
        }
        print_times("from add to the handler", latencies)
        time_jobs = partial(_time_jobs, settings.throughput_jobs)
        times = await _alternate(queues, time_jobs, settings.peer_rounds)
        print_times(f"one job, {SLOTS} slots", times)
        times = await _alternate(queues, partial(_time_adds, settings.steps), settings.peer_rounds)
        print_times("one add", times)


async def _alternate(
    queues: Mapping[str, AsyncQueue],
    measure: Callable[[AsyncQueue], Coroutine[Any, Any, float]],
    rounds: int,
) -> dict[str, list[float]]:
    loop = asyncio.get_running_loop()

    def run(queue: AsyncQueue) -> float:
        return asyncio.run_coroutine_threadsafe(measure(queue), loop).result()

    candidates = {name: partial(run, queue) for name, queue in queues.items()}
    return await asyncio.to_thread(alternate, candidates, rounds)


async def _time_adds(count: int, queue: AsyncQueue) -> float:
    started = time.perf_counter()
    for _ in range(count):
        await queue.add(1)
    seconds = time.perf_counter() - started
    await _drain(queue, count)
    return seconds / count


async def _time_jobs(count: int, queue: AsyncQueue) -> float:
    await queue.add(count + 1)
    return await _drain(queue, count + 1) / count


async def _drain(queue: AsyncQueue, count: int) -> float:
    """Run the jobs, and return the seconds from the first handler to the last."""
    starts: list[float] = []

    async def handler(job: object) -> None:
        starts.append(time.perf_counter())

    await queue.work(handler, QUEUES[:1], forever=False)
    if len(starts) != count:
        raise SystemExit(f"expected {count} jobs to run, got {len(starts)}")
    return starts[-1] - starts[0]


async def _measure_latencies(queue: AsyncQueue, count: int) -> list[float]:
    starts: asyncio.Queue[float] = asyncio.Queue()
    latencies = []

    async def handler(job: object) -> None:
        starts.put_nowait(time.perf_counter())

    async with _running_workers(queue, handler, 1):
        for _ in range(count + 1):
            await asyncio.sleep(random.uniform(*PAUSE_RANGE_SECONDS))
            added_at = time.perf_counter()
            await queue.add(1)
            latencies.append(await asyncio.wait_for(starts.get(), JOB_TIMEOUT_SECONDS) - added_at)
        await asyncio.sleep(RECORDING_SECONDS)
    return latencies[1:]  # the first includes the worker's startup


async def _compare_idle_load(route: Route, settings: QueueSettings) -> None:
    async def handler(job: object) -> None:
        raise SystemExit("an idle worker found a job")

    async with open_queues(route) as queues:
        for name, queue in queues.items():
            async with _running_workers(queue, handler, IDLE_WORKERS):
                await asyncio.sleep(settings.idle_load_seconds / 2)  # until they have slowed down
                rate, usage = await _measure_load(route, queue, settings.idle_load_seconds)
            print_result(f"{name}, transactions of each", [rate], "/s", digits=1)
            print_result(f"{name}, server's CPU usage for all", [usage], "%")


async def _measure_load(route: Route, queue: AsyncQueue, seconds: float) -> tuple[float, float]:
    """Return the transactions per second of one worker, and the server's percentage of a core."""
    query = GET_ACTIVITY.format(queue.url.rpartition("/")[2])
    ((old_count, pids),) = route.admin.execute(query)
    started, old_cpu_seconds = time.monotonic(), sum(map(process_cpu_seconds, pids))
    await asyncio.sleep(seconds)
    ((count, pids),) = route.admin.execute(query)
    elapsed = time.monotonic() - started
    cpu_seconds = sum(map(process_cpu_seconds, pids)) - old_cpu_seconds
    return (count - old_count) / IDLE_WORKERS / elapsed, 100 * cpu_seconds / elapsed


@asynccontextmanager
async def _running_workers(queue: AsyncQueue, handler: Handler, count: int) -> AsyncIterator[None]:
    tasks = [asyncio.create_task(queue.work(handler, QUEUES, forever=True)) for _ in range(count)]
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()
        for task in tasks:
            with suppress(asyncio.CancelledError):
                await task
