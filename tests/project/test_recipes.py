"""Run the code in the library guides, and test the example worker pools."""

from __future__ import annotations

import asyncio
import doctest
import importlib
import os
import signal
import sqlite3
import subprocess
import sys
import threading
import time
from collections.abc import Awaitable, Callable
from contextlib import closing
from functools import partial
from inspect import signature
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

from leases import Heartbeat, Lease, LeaseTable, reconcile, take_over
from tests.project.documentation import code_blocks
from tests.support.core import HERE, DatabaseTest, in_a_thread, lease
from tests.support.spawned import FOREVER

GUIDE = HERE / "docs" / "guides" / "library.md"
RECIPES = GUIDE.with_name("library-recipes.md")
EXAMPLES = HERE / "examples"


class RecipeTest(DatabaseTest):
    """Runs a page's Python blocks as one module, with a clock that the test controls."""

    page = RECIPES
    tick = 0

    def setUp(self) -> None:
        super().setUp()
        if not self.page.is_file():
            self.skipTest("docs/ is missing")
        self.addCleanup(os.chdir, Path.cwd())
        os.chdir(self.folder)
        self.path = self.folder / "jobs.db"
        self.names: dict[str, Any] = {}
        for block in self.blocks("python"):
            exec(compile(block, str(self.page), "exec"), self.names)
        self.real_clock = self.names["now"]
        self.names["now"] = lambda: self.tick
        self.leases, self.documents = self.table(), self.sink()

    def blocks(self, language: str) -> list[str]:
        return code_blocks(self.page, language)

    def call(self, name: str, *arguments: Any, **options: Any) -> Any:
        return self.names[name](*arguments, **options)

    def take(self, owner: str) -> Any:
        return take_over(self.leases, self.documents, "r", owner, now=self.tick, ttl=10)


class ClockTest(RecipeTest):
    def test_clock_returns_unix_milliseconds(self) -> None:
        self.assertAlmostEqual(self.real_clock() / 1000, time.time(), delta=60)


class GuideTest(ClockTest):
    page = GUIDE

    def test_interactive_example_matches_its_output(self) -> None:
        (source,) = self.blocks("pycon")
        example = doctest.DocTestParser().get_doctest(source, self.names, GUIDE.name, None, 0)
        report: list[str] = []
        result = doctest.DocTestRunner(verbose=False).run(example, out=report.append)
        self.assertEqual((result.failed, result.attempted), (0, 3), "".join(report))

    def test_expired_lease_can_write_but_not_complete(self) -> None:
        def slow_work(lease: Lease) -> str:
            self.tick = lease.deadline
            return "late"

        self.assertEqual(self.call("run_once", "r", "A", slow_work), "lost")
        self.assertEqual(self.sunk(), [("r", 1, 1, 0, "late")])
        self.assertEqual(self.call("run_once", "r", "B", lambda lease: "new"), "done")


class FailingTest(RecipeTest):
    def attempt(self, work: Callable[[Lease], str], max_attempts: int = 3) -> None:
        lease = self.take("A")
        self.assertIsNotNone(lease, f"nothing is free at {self.tick}")
        self.call("attempt", self.leases, lease, work, max_attempts=max_attempts)

    def fails(self, lease: Lease) -> str:
        raise OSError(f"no answer in attempt {lease.epoch}")

    def test_it_is_tried_again_later_each_time(self) -> None:
        self.attempt(self.fails)
        self.assertEqual(self.stored(), [("r", "A", 1, 20_000, None)])
        self.tick = 19_999
        self.assertIsNone(self.take("B"))
        self.tick = 20_000
        self.attempt(self.fails)
        self.assertEqual(self.stored(), [("r", "A", 2, 60_000, None)])
        self.tick = 60_000
        self.attempt(lambda lease: "x")
        self.assertEqual(self.stored()[0][2:], (3, 60_010, "x"))

    def test_the_last_failure_is_its_result(self) -> None:
        for self.tick in (0, 20_000, 60_000):
            self.attempt(self.fails)
        given_up = "given up: OSError('no answer in attempt 3')"
        self.assertEqual(self.stored()[0][2:], (3, 60_010, given_up))
        self.tick = 999_999
        self.assertIsNone(self.take("B"))

    def test_a_run_that_kills_its_workers_is_given_up(self) -> None:
        for self.tick in (0, 10, 20):
            self.assertIsNotNone(self.take("dies"))
        self.tick = 30
        self.attempt(lambda lease: self.fail("tried once more"))
        given_up = "given up: RuntimeError('the last attempt did not finish')"
        self.assertEqual(self.stored()[0][2:], (4, 40, given_up))

    def test_any_error_can_be_a_result(self) -> None:
        def fails(lease: Lease) -> str:
            raise ValueError("\0 and \ud800")

        self.attempt(fails, max_attempts=1)
        self.assertEqual(self.stored()[0][4], r"given up: ValueError('\x00 and \ud800')")

    def test_a_worker_without_its_lease_gives_nothing_up(self) -> None:
        lease = self.take("A")
        self.tick = 10
        self.take("B")
        self.call("attempt", self.leases, lease, self.fails)
        self.assertEqual(self.stored(), [("r", "B", 2, 20, None)])


class TogetherTest(RecipeTest):
    def go_on(self, lease: Lease) -> Any:
        return self.call("finish_and_claim_next", self.path, lease, "v", "next", ttl=10)

    def test_a_run_is_finished_and_the_next_one_taken_or_neither(self) -> None:
        lease = self.take("A")
        self.tick = 10
        self.assertRaises(TimeoutError, self.go_on, lease)
        self.assertEqual(self.stored(), [("r", "A", 1, 10, None)])
        self.assertEqual(self.sunk(), [("r", 1, 0, 0, None)])
        self.tick = 9
        self.assertEqual(self.go_on(lease), Lease("next", "A", 1, 19))
        self.assertEqual([row[4] for row in self.stored()], [None, "v"])
        self.assertEqual(self.sunk(), [("next", 1, 0, 0, None), ("r", 1, 1, 0, "v")])


class RemovingTest(RecipeTest):
    def setUp(self) -> None:
        """A sleeps, B takes over and finishes: the run whose rows are to go."""
        super().setUp()
        self.sleeper = self.take("A")
        self.tick = 10
        done = self.take("B")
        self.documents.write("r", done.epoch, "new")
        self.leases.complete(done, "new", now=self.tick)

    def test_the_old_rows_go_and_the_fence_stays(self) -> None:
        self.leases.claim("open", "A", now=0, ttl=1)
        self.call("delete_completed", self.path, 21)
        self.assertEqual(self.stored(), [("open", "A", 1, 1, None)])
        self.assertEqual(self.sunk(), [("r", 2, 0, 0, None)])
        self.assertEqual(self.documents.write("r", self.sleeper.epoch, "old"), "stale")

    def test_what_is_not_old_stays(self) -> None:
        self.call("delete_completed", self.path, 20)
        self.assertEqual(self.stored(), [("r", "B", 2, 20, "new")])
        self.assertEqual(self.sunk(), [("r", 2, 2, 0, "new")])

    def test_a_run_that_is_named_again_after_that_is_done_again_above_the_fence(self) -> None:
        self.call("delete_completed", self.path, 21)
        self.assertEqual(self.take("C"), Lease("r", "C", 3, 20))

    def test_deleting_the_sinks_row_lets_an_old_writer_in(self) -> None:
        with closing(self.plain()) as plain:
            plain.execute("DELETE FROM sink WHERE resource = 'r'")
        self.assertEqual(self.documents.write("r", self.sleeper.epoch, "old"), "written")
        self.assertEqual(self.sunk(), [("r", 1, 1, 0, "old")])
        self.assertEqual(self.stored(), [("r", "B", 2, 20, "new")])

    def test_a_row_without_a_result_that_goes_lets_two_hold_one_epoch(self) -> None:
        first = self.leases.claim("open", "A", now=0, ttl=90)
        with closing(self.plain()) as plain:
            plain.execute("DELETE FROM lease WHERE resource = 'open'")
        second = self.leases.claim("open", "A", now=0, ttl=90)
        self.assertEqual(first, second)

    def test_reconcile_finds_a_forgotten_run_open(self) -> None:
        self.call("delete_completed", self.path, 21)
        reconcile(self.leases, self.documents)
        self.assertEqual(self.stored(), [("r", "", 1002, 0, None)])


class ThreadsTest(RecipeTest):
    def test_coroutines_take_runs_by_threads_that_open_their_own(self) -> None:
        runs = ["r/1", "r/2", "r/1"]
        taken = asyncio.run(self.call("take_each", self.path, runs, "A"))
        self.assertEqual(sorted(one.resource for one in taken if one), ["r/1", "r/2"])
        self.assertEqual([row[:3] for row in self.stored()], [("r/1", "A", 1), ("r/2", "A", 1)])

    def test_an_object_is_refused_in_another_thread(self) -> None:
        with self.assertRaises(sqlite3.ProgrammingError):
            in_a_thread(partial(self.leases.claim, "r", "A", now=0, ttl=10))
        self.assertEqual(self.stored(), [])


class LookingTest(RecipeTest):
    def test_the_command_lists_leases_and_results(self) -> None:
        self.leases.claim("r/1", "A", now=4_102_444_799_000, ttl=1_000)
        self.leases.complete(self.leases.claim("r/2", "B", now=0, ttl=1_000), "x", now=1)
        (command,) = self.blocks("sh")
        (python, *rest) = command.partition("python3")
        command = f'{python}"{sys.executable}"{rest[-1]}'
        told = subprocess.run(command, shell=True, capture_output=True, timeout=FOREVER, text=True)
        self.assertEqual(told.stderr, "")
        self.assertEqual(
            told.stdout.splitlines(),
            [
                "('r/1', 'A', 1, '2100-01-01 00:00:00', None)",
                "('r/2', 'B', 1, '1970-01-01 00:00:01', 'x')",
            ],
        )


class AsyncWorkerTest(RecipeTest):
    """The part of async_worker.py that is to be copied, and the pool that puts it to the test."""

    def setUp(self) -> None:
        super().setUp()
        if not EXAMPLES.is_dir():
            self.skipTest("examples/ is missing")
        if not hasattr(signal, "SIGSTOP"):
            self.skipTest("async_worker.py needs POSIX signals")
        with mock.patch.object(sys, "path", [str(EXAMPLES), *sys.path]):
            self.module: Any = importlib.import_module("async_worker")
        self.enter(mock.patch.object(self.module, "now", lambda: self.tick))
        self.jobs = self.module.Jobs(str(self.path))
        self.others = {*threading.enumerate()}

    async def run_once(self, work: Callable[[Heartbeat], Awaitable[str]], owner: str = "A") -> Any:
        return await self.jobs.run_once("r", owner, work)

    def beating(self) -> list[str]:
        """Return the threads that this test has started, but for a pool's."""
        threads = {*threading.enumerate()} - self.others
        return [one.name for one in threads if not one.name.startswith("ThreadPool")]

    def test_a_run_is_done_once_and_renewed_meanwhile(self) -> None:
        seen = []

        async def work(beat: Heartbeat) -> str:
            seen.append((beat.held(), len(self.beating())))
            return "x"

        answers = [asyncio.run(self.run_once(work, owner)) for owner in "AB"]
        self.assertEqual(answers, ["done", "taken or done"])
        self.assertEqual((seen, self.beating()), ([(True, 1)], []))
        self.assertEqual([row[2:] for row in self.stored()], [(1, self.module.TTL, "x")])
        self.assertEqual(self.sunk(), [("r", 1, 1, 0, "x")])

    def test_the_lease_is_renewed_until_the_run_is_completed(self) -> None:
        complete, seen = self.jobs.complete, []

        def completing(*arguments: Any) -> Any:
            seen.append(len(self.beating()))
            return complete(*arguments)

        async def work(beat: Heartbeat) -> str:
            return "x"

        self.enter(mock.patch.object(self.jobs, "complete", completing))
        self.assertEqual(asyncio.run(self.run_once(work)), "done")
        self.assertEqual(seen, [1])

    def test_a_fourth_heartbeat_does_not_wait_for_the_database(self) -> None:
        turn, inside = self.module.Renewing.turn, threading.Barrier(4)

        def busy(*arguments: object, **ticks: int) -> None:
            inside.wait(FOREVER)  # all three have begun
            inside.wait(FOREVER)  # and may end

        with mock.patch.object(self.module, "heartbeat") as begun:
            self.module.Kept(str(self.path), lease())
        (opens, _), ticks = begun.call_args

        def renew() -> None:
            with opens() as table:
                table.renew(lease(), now=0, ttl=1)

        self.enter(mock.patch.object(self.module.LeaseTable, "renew", busy))
        threads = [threading.Thread(target=renew, daemon=True) for _ in range(3)]
        for thread in threads:
            thread.start()
        inside.wait(FOREVER)
        fourth = turn.acquire(blocking=False)
        inside.wait(FOREVER)
        for thread in threads:
            thread.join(FOREVER)
        self.assertFalse(fourth)
        self.assertTrue(turn.acquire(blocking=False))
        turn.release()
        # It is patient, and the ttl is longer than a call may wait and a third of it together.
        self.assertGreaterEqual(opens.keywords["timeout"], 1)
        waits = signature(LeaseTable).parameters["timeout"].default * 1000
        self.assertGreater(ticks["ttl"] * 2 / 3, waits)

    def options(self, **more: Any) -> Any:
        """Return the options that the pool's command line would give."""
        folder = str(self.folder)
        given = {"seed": 0, "store": "leases", "unfenced": False, "folder": folder, **more}
        return SimpleNamespace(lease_at=str(self.path), jobs=100, until=sys.maxsize, **given)

    def test_runs_that_were_begun_are_offered_first_and_few_at_a_time(self) -> None:
        begun = [f"run-00000{number}" for number in (2, 5, 7)]
        for run in begun:
            self.leases.claim(run, "A", now=0, ttl=1)
        self.tick = 1
        free = self.module.Recorded(self.options(), None).free()
        self.assertEqual((sorted(free[:3]), len(free)), (begun, 10))

    def test_the_chaos_leaves_one_awake_to_take_over(self) -> None:
        always = mock.Mock(random=lambda: 0.5, choice=lambda awake: awake[0])
        always.uniform = lambda least, most: most
        for count, stopped in ((1, 1), (2, 1), (4, 3)):
            pool = self.module.Pool(self.options(), None, self.module.Chaos(1, (1, 1)))
            pool.random = always
            for number in range(count):
                worker = mock.Mock(pid=number, exitcode=None)
                worker.name = f"worker-{number}"
                pool.workers.append(worker)
                Path(self.folder, f"{worker.name}.log").touch()
            with mock.patch.object(os, "kill") as killed:
                for _ in range(5):
                    pool.disturb(0, False)
            self.assertEqual((len(pool.stopped), killed.call_count), (stopped, stopped))

    def test_the_pools_run_is_renewed_until_it_is_completed(self) -> None:
        pool, seen = importlib.import_module("worker_pool"), []
        self.enter(mock.patch.multiple(pool, STEP=0, now=lambda: self.tick))
        held = self.leases.claim("r", "A", now=0, ttl=pool.TTL)

        beating = self.beating

        class Seeing(LeaseTable):
            def complete(self, lease: Lease, result: str, *, now: int) -> bool:
                seen.append(len(beating()))
                return super().complete(lease, result, now=now)

        with Seeing(self.path) as table, open(self.folder / "A.log", "xb", buffering=0) as record:
            pool.Worker(self.options(), "A", record, table, self.documents).do(held)
        self.assertEqual(seen, [1])
        self.assertIsNotNone(self.stored()[0][4])

    def test_an_overtaken_worker_writes_nothing(self) -> None:
        async def new(beat: Heartbeat) -> str:
            return "new"

        async def old(beat: Heartbeat) -> str:
            self.tick = self.module.TTL
            self.assertEqual(await self.run_once(new, "B"), "done")
            return "old"

        self.assertEqual(asyncio.run(self.run_once(old)), "stale")
        self.assertEqual(self.sunk(), [("r", 2, 2, 0, "new")])

    def test_a_run_that_is_cancelled_leaves_no_heartbeat(self) -> None:
        async def cancelled(times: int) -> None:
            """Cancel it while no thread is free to end the heartbeat."""
            begun, gate = asyncio.Event(), threading.Event()

            async def work(beat: Heartbeat) -> str:
                begun.set()
                return str(await asyncio.Event().wait())

            task = asyncio.create_task(self.run_once(work))
            await begun.wait()
            waits = [self.module.THREADS.submit(gate.wait, FOREVER) for _ in range(3)]
            for _ in range(times):
                task.cancel()
                for _ in range(3):
                    await asyncio.sleep(0)
            gate.set()
            with self.assertRaises(asyncio.CancelledError):
                await task
            all_idle = threading.Barrier(3)  # its threads come together after all calls before
            waits += [self.module.THREADS.submit(all_idle.wait, FOREVER) for _ in range(3)]
            await asyncio.gather(*map(asyncio.wrap_future, waits))

        not_collected: list[Any] = []  # which would end a heartbeat, too

        class Kept(self.module.Kept):  # type: ignore[misc,name-defined]
            def __init__(self, *arguments: Any) -> None:
                super().__init__(*arguments)
                not_collected.append(self)

        self.enter(mock.patch.object(self.module, "Kept", Kept))
        for times in (1, 2, 3):
            asyncio.run(cancelled(times))
            self.assertEqual(self.beating(), [], f"cancelled {times} times")
            self.tick += self.module.TTL

    def test_the_loop_goes_on_while_a_heartbeat_is_left(self) -> None:
        went_on = threading.Event()

        class Slow:
            """A heartbeat whose end waits until the loop has gone on."""

            def __enter__(self) -> None:
                pass

            def __exit__(self, *_: object) -> None:
                left.append(went_on.wait(FOREVER))

        left: list[bool] = []

        async def leave() -> None:
            kept = self.module.Kept(str(self.path), lease())
            kept.block = Slow()
            asyncio.get_running_loop().call_soon(asyncio.get_running_loop().call_soon, went_on.set)
            async with kept:
                pass

        asyncio.run(leave())
        self.assertEqual(left, [True])
