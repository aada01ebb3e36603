"""Run the code in the library guide."""

import asyncio
import doctest
import os
import sqlite3
import sys
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

from leases import Lease, reconcile, take_over
from tests.project.documentation import code_blocks
from tests.support.core import PROJECT_ROOT, DatabaseTest, run_in_thread

GUIDE = PROJECT_ROOT / "docs" / "guides" / "library.md"


class RecipeTest(DatabaseTest):
    """Runs the guide's Python blocks as one module, with a clock that the test controls."""

    tick = 0

    def setUp(self) -> None:
        super().setUp()
        if not GUIDE.is_file():
            self.skipTest("docs/ is missing")
        self.addCleanup(os.chdir, Path.cwd())
        os.chdir(self.folder)
        self.path = self.folder / "jobs.db"
        self.namespace: dict[str, Any] = {}
        for block in self.blocks("python"):
            exec(compile(block, str(GUIDE), "exec"), self.namespace)
        self.real_clock = self.namespace["now"]
        self.namespace["now"] = lambda: self.tick
        self.leases = self.table()
        self.fenced_sink = self.sink()

    def blocks(self, language: str) -> list[str]:
        return code_blocks(GUIDE, language)

    def call(self, name: str, *arguments: Any, **options: Any) -> Any:
        return self.namespace[name](*arguments, **options)

    def take(self, owner: str) -> Lease | None:
        return take_over(self.leases, self.fenced_sink, "r", owner, now=self.tick, ttl=10)


class GuideTest(RecipeTest):
    def test_clock_returns_unix_milliseconds(self) -> None:
        self.assertAlmostEqual(self.real_clock() / 1000, time.time(), delta=60)

    def test_interactive_example_matches_its_output(self) -> None:
        (source,) = self.blocks("pycon")
        example = doctest.DocTestParser().get_doctest(source, self.namespace, GUIDE.name, None, 0)
        report: list[str] = []
        result = doctest.DocTestRunner(verbose=False).run(example, out=report.append)
        self.assertEqual((result.failed, result.attempted), (0, 3), "".join(report))

    def test_stalled_increment_starts_again_after_a_takeover(self) -> None:
        def stall_then_convert(value: object) -> int:
            del self.namespace["int"]
            self.tick += 30_000
            self.assertEqual(self.call("increment", "r"), 1)
            return int(value)

        self.namespace["int"] = stall_then_convert  # called between the read and the write
        self.assertEqual(self.call("increment", "r"), 2)
        self.assertEqual(self.stored_sink_rows(), [("r", 3, 3, 0, "2")])

    def test_expired_lease_can_write_but_not_complete(self) -> None:
        def slow_work(lease: Lease) -> str:
            self.tick = lease.deadline
            return "late"

        self.assertEqual(self.call("run_once", "r", "A", slow_work), "lost")
        self.assertEqual(self.stored_sink_rows(), [("r", 1, 1, 0, "late")])
        self.assertEqual(self.call("run_once", "r", "B", lambda lease: "new"), "done")

    def test_worker_waits_for_the_task_of_one_that_has_died(self) -> None:
        def pass_time(seconds: float) -> None:
            self.tick += 5

        self.take("dead")
        self.namespace["time"] = mock.Mock(sleep=pass_time)
        self.call("run_tasks", ["r", "s"], "B", lambda lease: f"at {self.tick}")
        self.assertEqual([row.result for row in self.leases.rows()], ["at 10", "at 0"])

    def test_seal_with_the_next_epoch_makes_a_completed_value_final(self) -> None:
        self.call("run_once", "r", "A", lambda lease: "first")
        self.assertEqual(self.fenced_sink.write("r", 1, "later", seq=1), "written")
        self.fenced_sink.seal("r", 2)
        self.assertEqual(self.fenced_sink.write("r", 1, "last", seq=2), "stale")
        self.assertEqual(reconcile(self.leases, self.fenced_sink), [])


class RetryRecipeTest(RecipeTest):
    def attempt(self, work: Callable[[Lease], str], max_attempts: int = 3) -> None:
        lease = self.take("A")
        self.assertIsNotNone(lease, f"the resource is not free at tick {self.tick}")
        self.call("attempt", self.leases, lease, work, max_attempts=max_attempts)

    def failing_work(self, lease: Lease) -> str:
        raise OSError(f"no reply in attempt {lease.epoch}")

    def test_backoff_doubles_after_each_failure(self) -> None:
        self.attempt(self.failing_work)
        self.assertEqual(self.stored(), [("r", "A", 1, 20_000, None)])
        self.tick = 19_999
        self.assertIsNone(self.take("B"))
        self.tick = 20_000
        self.attempt(self.failing_work)
        self.assertEqual(self.stored(), [("r", "A", 2, 60_000, None)])
        self.tick = 60_000
        self.attempt(lambda lease: "x")
        self.assertEqual(
            self.stored("SELECT epoch, deadline, result FROM lease"), [(3, 60_010, "x")]
        )

    def test_last_failure_is_recorded_as_the_result(self) -> None:
        for tick in (0, 20_000, 60_000):
            self.tick = tick
            self.attempt(self.failing_work)
        given_up = "given up: OSError('no reply in attempt 3')"
        self.assertEqual(
            self.stored("SELECT epoch, deadline, result FROM lease"), [(3, 60_010, given_up)]
        )
        self.tick = 999_999
        self.assertIsNone(self.take("B"))

    def test_crashes_count_as_attempts(self) -> None:
        for tick in (0, 10, 20):
            self.tick = tick
            self.assertRaises(SystemExit, self.attempt, lambda lease: sys.exit())
        self.tick = 30
        self.attempt(lambda lease: self.fail("the job ran after its last attempt"))
        given_up = "given up: RuntimeError('the last attempt did not finish')"
        self.assertEqual(
            self.stored("SELECT epoch, deadline, result FROM lease"), [(4, 40, given_up)]
        )

    def test_unstorable_characters_in_an_error_are_escaped(self) -> None:
        def failing_work(lease: Lease) -> str:
            raise ValueError("\0 and \ud800")

        self.attempt(failing_work, max_attempts=1)
        self.assertEqual(
            self.stored("SELECT result FROM lease"), [(r"given up: ValueError('\x00 and \ud800')",)]
        )

    def test_stale_worker_failure_does_not_affect_its_successor(self) -> None:
        def stall_and_fail(lease: Lease) -> str:
            self.tick = 10
            self.take("B")
            return self.failing_work(lease)

        self.attempt(stall_and_fail)
        self.assertEqual(self.stored(), [("r", "B", 2, 20, None)])

    def test_restore_uses_up_no_attempt(self) -> None:
        self.attempt(self.failing_work)
        reconcile(self.leases, self.fenced_sink)
        self.attempt(lambda lease: "x")
        self.assertEqual(self.stored("SELECT result FROM lease"), [("x",)])


class BatchRecipeTest(RecipeTest):
    def finish_and_claim_next(self, lease: Lease) -> Lease | None:
        return self.call("finish_and_claim_next", self.path, lease, "v", "next", ttl=10)

    def test_completion_and_next_claim_are_atomic(self) -> None:
        lease = self.take("A")
        self.tick = 10
        self.assertRaises(TimeoutError, self.finish_and_claim_next, lease)
        self.assertEqual(self.stored(), [("r", "A", 1, 10, None)])
        self.assertEqual(self.stored_sink_rows(), [("r", 1, 0, 0, None)])
        self.tick = 9
        self.assertEqual(self.finish_and_claim_next(lease), Lease("next", "A", 1, 19))
        self.assertEqual([row.result for row in self.leases.rows()], [None, "v"])
        self.assertEqual(self.stored_sink_rows(), [("next", 1, 0, 0, None), ("r", 1, 1, 0, "v")])


class CleanupRecipeTest(RecipeTest):
    def setUp(self) -> None:
        """Let B take over from a paused A and complete the job, with a deadline of 20."""
        super().setUp()
        self.stale_lease = self.take("A")
        self.tick = 10
        successor = self.take("B")
        self.fenced_sink.write("r", successor.epoch, "new")
        self.leases.complete(successor, "new", now=self.tick)

    def test_old_rows_are_deleted_but_the_fence_is_kept(self) -> None:
        self.leases.claim("open", "A", now=0, ttl=1)
        self.call("delete_completed", self.path, 21)
        self.assertEqual(self.stored(), [("open", "A", 1, 1, None)])
        self.assertEqual(self.stored_sink_rows(), [("r", 2, 0, 0, None)])
        self.assertEqual(self.fenced_sink.write("r", self.stale_lease.epoch, "old"), "stale")

    def test_recent_rows_are_kept(self) -> None:
        self.call("delete_completed", self.path, 20)
        self.assertEqual(self.stored(), [("r", "B", 2, 20, "new")])
        self.assertEqual(self.stored_sink_rows(), [("r", 2, 2, 0, "new")])

    def test_deleted_job_is_claimed_again_above_the_fence(self) -> None:
        self.call("delete_completed", self.path, 21)
        self.assertEqual(self.take("C"), Lease("r", "C", 3, 20))

    def test_deleting_a_sink_row_admits_stale_writes(self) -> None:
        with closing(self.connect()) as connection:
            connection.execute("DELETE FROM sink WHERE resource = 'r'")
        self.assertEqual(self.fenced_sink.write("r", self.stale_lease.epoch, "old"), "written")
        self.assertEqual(self.stored_sink_rows(), [("r", 1, 1, 0, "old")])
        self.assertEqual(self.stored(), [("r", "B", 2, 20, "new")])

    def test_deleting_an_unfinished_row_reuses_its_epoch(self) -> None:
        first = self.leases.claim("open", "A", now=0, ttl=90)
        with closing(self.connect()) as connection:
            connection.execute("DELETE FROM lease WHERE resource = 'open'")
        second = self.leases.claim("open", "A", now=0, ttl=90)
        self.assertEqual(first, second)

    def test_reconcile_recreates_a_deleted_job_as_unfinished(self) -> None:
        self.call("delete_completed", self.path, 21)
        reconcile(self.leases, self.fenced_sink, margin=1000)
        self.assertEqual(self.stored(), [("r", "", 1002, 0, None)])


class ThreadRecipeTest(RecipeTest):
    def test_concurrent_coroutines_claim_each_resource_once(self) -> None:
        runs = ["r/1", "r/2", "r/1"]
        taken = asyncio.run(self.call("take_each", self.path, runs, "A"))
        self.assertEqual(sorted(lease.resource for lease in taken if lease), ["r/1", "r/2"])
        self.assertEqual(
            self.stored("SELECT resource, owner, epoch FROM lease ORDER BY resource"),
            [("r/1", "A", 1), ("r/2", "A", 1)],
        )

    def test_lease_table_cannot_be_used_in_another_thread(self) -> None:
        with self.assertRaises(sqlite3.ProgrammingError):
            run_in_thread(partial(self.leases.claim, "r", "A", now=0, ttl=10))
        self.assertEqual(self.stored(), [])
