"""Unit tests of the chaos harnesses. The `examples` stage of .ci/run runs them with real faults."""

import asyncio
import signal
import sqlite3
import threading
import unittest
from collections.abc import Awaitable, Callable
from inspect import signature
from pathlib import Path
from typing import Any
from unittest import mock

from leases import Heartbeat, Lease, LeaseTable
from tests.faults.chaos import async_jobs, async_worker, worker_pool
from tests.faults.chaos.config import ChaosConfig
from tests.faults.chaos.faults import FaultInjector, FaultPolicy
from tests.support.core import DatabaseTest, lease
from tests.support.spawned import TIMEOUT_SECONDS


@unittest.skipUnless(hasattr(signal, "SIGSTOP"), "the harnesses require POSIX signals")
class ChaosHarnessTest(DatabaseTest):
    """Provides a lease table, a sink and a clock that the test controls."""

    def setUp(self) -> None:
        super().setUp()
        self.tick = 0
        for module in async_jobs, async_worker, worker_pool:
            self.enter(mock.patch.object(module, "now", lambda: self.tick))
        self.leases = self.table()
        self.fenced_sink = self.sink()
        self.config = ChaosConfig(
            self.folder, lease_location=str(self.path), sink_location=str(self.path), max_jobs=100
        )
        self.initial_threads = set(threading.enumerate())

    def heartbeat_threads(self) -> list[str]:
        """Return the names of the threads that this test has started, except for pool threads."""
        threads = set(threading.enumerate()) - self.initial_threads
        return [thread.name for thread in threads if not thread.name.startswith("ThreadPool")]


class AsyncJobRunnerTest(ChaosHarnessTest):
    def setUp(self) -> None:
        super().setUp()
        self.runner = async_jobs.AsyncJobRunner(str(self.path))

    async def run_once(self, work: Callable[[Heartbeat], Awaitable[str]], owner: str = "A") -> str:
        return await self.runner.run_once("r", owner, work)

    def test_job_runs_once_with_a_heartbeat(self) -> None:
        observed = []

        async def work(beat: Heartbeat) -> str:
            observed.append((beat.held(), len(self.heartbeat_threads())))
            return "x"

        outcomes = [asyncio.run(self.run_once(work, owner)) for owner in "AB"]
        self.assertEqual(outcomes, ["done", "taken or done"])
        self.assertEqual((observed, self.heartbeat_threads()), ([(True, 1)], []))
        self.assertEqual(
            self.stored("SELECT epoch, deadline, result FROM lease"), [(1, async_jobs.TTL_MS, "x")]
        )
        self.assertEqual(self.stored_sink_rows(), [("r", 1, 1, 0, "x")])

    def test_heartbeat_runs_until_completion(self) -> None:
        complete = self.runner.complete
        observed = []

        def observe_complete(*arguments: Any) -> Any:
            observed.append(len(self.heartbeat_threads()))
            return complete(*arguments)

        async def work(beat: Heartbeat) -> str:
            return "x"

        self.enter(mock.patch.object(self.runner, "complete", observe_complete))
        self.assertEqual(asyncio.run(self.run_once(work)), "done")
        self.assertEqual(observed, [1])

    def test_at_most_three_renewals_run_concurrently(self) -> None:
        renewal_slots = async_jobs.ThrottledLeaseTable.renewal_slots
        barrier = threading.Barrier(4)

        def blocked_renew(*arguments: object, **kwargs: int) -> None:
            barrier.wait(TIMEOUT_SECONDS)  # until all three renewals have started
            barrier.wait(TIMEOUT_SECONDS)  # until the test lets them finish

        with mock.patch.object(async_jobs, "heartbeat") as heartbeat:
            async_jobs.AsyncHeartbeat(str(self.path), lease())
        (open_leases, _), kwargs = heartbeat.call_args

        def renew() -> None:
            with open_leases() as table:
                table.renew(lease(), now=0, ttl=1)

        self.enter(mock.patch.object(async_jobs.LeaseTable, "renew", blocked_renew))
        threads = [threading.Thread(target=renew, daemon=True) for _ in range(3)]
        for thread in threads:
            thread.start()
        barrier.wait(TIMEOUT_SECONDS)
        got_fourth_slot = renewal_slots.acquire(blocking=False)
        barrier.wait(TIMEOUT_SECONDS)
        for thread in threads:
            thread.join(TIMEOUT_SECONDS)
        self.assertFalse(got_fourth_slot)
        self.assertTrue(renewal_slots.acquire(blocking=False))
        renewal_slots.release()
        # Renewals must wait long enough to get the lock, and the lease duration must exceed the
        # default busy timeout plus the renewal interval.
        self.assertGreaterEqual(open_leases.keywords["timeout"], 1)
        busy_timeout_ms = signature(LeaseTable).parameters["timeout"].default * 1000
        self.assertGreater(kwargs["ttl"] * 2 / 3, busy_timeout_ms)

    def test_superseded_worker_write_is_rejected(self) -> None:
        async def new(beat: Heartbeat) -> str:
            return "new"

        async def old(beat: Heartbeat) -> str:
            self.tick = async_jobs.TTL_MS
            self.assertEqual(await self.run_once(new, "B"), "done")
            return "old"

        self.assertEqual(asyncio.run(self.run_once(old)), "stale")
        self.assertEqual(self.stored_sink_rows(), [("r", 2, 2, 0, "new")])

    def test_cancellation_stops_the_heartbeat(self) -> None:
        async def cancel_job(times: int) -> None:
            """Cancel a job while no pool thread is free to stop its heartbeat."""
            started = asyncio.Event()
            gate = threading.Event()

            async def work(beat: Heartbeat) -> str:
                started.set()
                return str(await asyncio.Event().wait())

            task = asyncio.create_task(self.run_once(work))
            await started.wait()
            futures = [
                async_jobs.DATABASE_THREADS.submit(gate.wait, TIMEOUT_SECONDS) for _ in range(3)
            ]
            for _ in range(times):
                task.cancel()
                for _ in range(3):
                    await asyncio.sleep(0)
            gate.set()
            with self.assertRaises(asyncio.CancelledError):
                await task
            all_idle = threading.Barrier(3)  # passes once all earlier calls have finished
            futures += [
                async_jobs.DATABASE_THREADS.submit(all_idle.wait, TIMEOUT_SECONDS) for _ in range(3)
            ]
            await asyncio.gather(*map(asyncio.wrap_future, futures))

        retained: list[Any] = []  # garbage collection would also stop a heartbeat

        class RetainedHeartbeat(async_jobs.AsyncHeartbeat):
            def __init__(self, *arguments: Any) -> None:
                super().__init__(*arguments)
                retained.append(self)

        self.enter(mock.patch.object(async_jobs, "AsyncHeartbeat", RetainedHeartbeat))
        for times in (1, 2, 3):
            asyncio.run(cancel_job(times))
            self.assertEqual(self.heartbeat_threads(), [], f"cancelled {times} times")
            self.tick += async_jobs.TTL_MS

    def test_stopping_a_heartbeat_does_not_block_the_event_loop(self) -> None:
        loop_ran = threading.Event()

        class SlowHeartbeat:
            """A heartbeat whose exit blocks until the event loop has run another callback."""

            def __enter__(self) -> None:
                pass

            def __exit__(self, *_: object) -> None:
                loop_ran_during_exit.append(loop_ran.wait(TIMEOUT_SECONDS))

        loop_ran_during_exit: list[bool] = []

        async def enter_and_exit() -> None:
            heartbeat = async_jobs.AsyncHeartbeat(str(self.path), lease())
            heartbeat.context = SlowHeartbeat()
            loop = asyncio.get_running_loop()
            loop.call_soon(loop.call_soon, loop_ran.set)
            async with heartbeat:
                pass

        asyncio.run(enter_and_exit())
        self.assertEqual(loop_ran_during_exit, [True])


class ChaosPoolTest(ChaosHarnessTest):
    def test_candidates_are_limited_and_expired_jobs_come_first(self) -> None:
        started = [f"run-00000{number}" for number in (2, 5, 7)]
        for job in started:
            self.leases.claim(job, "A", now=0, ttl=1)
        self.tick = 1
        free = async_worker.LoggingJobRunner(self.config, None).free_jobs()
        self.assertEqual((sorted(free[:3]), len(free)), (started, 10))

    def test_producer_retries_while_the_database_is_locked(self) -> None:
        runner = mock.Mock()
        runner.free_jobs.side_effect = sqlite3.OperationalError("database is locked"), ["r"], None
        queue = asyncio.Queue()
        with mock.patch("multiprocessing.parent_process"):
            asyncio.run(async_worker.produce(runner, queue))
        self.assertEqual(queue.get_nowait(), "r")

    def test_injector_leaves_one_of_several_workers_running(self) -> None:
        always_pause = mock.Mock(random=lambda: 0.5, choice=lambda running: running[0])
        always_pause.uniform = max
        for count, paused in ((1, 1), (2, 1), (4, 3)):
            injector = FaultInjector(
                self.config,
                None,
                FaultPolicy(probability=1, min_pause_seconds=1, max_pause_seconds=1),
            )
            injector.random = always_pause
            for number in range(count):
                worker = mock.Mock()
                worker.name = f"worker-{number}"
                injector.supervisor.current.append(worker)
                Path(self.folder, f"{worker.name}.log").touch()
            for _ in range(5):
                injector.inject_faults(0, finishing=False)
            calls = sum(worker.pause.call_count for worker in injector.supervisor.current)
            self.assertEqual((len(injector.paused), calls), (paused, paused))

    def test_pool_worker_heartbeat_runs_until_completion(self) -> None:
        observed = []
        self.enter(mock.patch.object(worker_pool, "STEP_SECONDS", 0))
        held = self.leases.claim("r", "A", now=0, ttl=worker_pool.TTL_MS)

        heartbeat_threads = self.heartbeat_threads

        class ObservedLeaseTable(LeaseTable):
            def complete(self, lease: Lease, result: str, *, now: int) -> bool:
                observed.append(len(heartbeat_threads()))
                return super().complete(lease, result, now=now)

        with (
            ObservedLeaseTable(self.path) as table,
            open(self.folder / "A.log", "xb", buffering=0) as log,
        ):
            worker_pool.PoolWorker(self.config, "A", log, table, self.fenced_sink).run_job(held)
        self.assertEqual(observed, [1])
        self.assertIsNotNone(self.leases.get("r").result)
