"""Pin what a worker's process reports, and what becomes of a run when one fails."""

from __future__ import annotations

import io
import os
import sqlite3
import sys
import tempfile
import threading
import unittest
from contextlib import closing
from functools import partial
from typing import Any
from unittest import mock

import run_experiment
from experiment.checker import tables
from experiment.checker.world import Row
from leases import FencedSink, LeaseTable
from run_experiment import (
    RESOURCE,
    Databases,
    ExperimentError,
    ScenarioBackend,
    StoreProxy,
    Worker,
    WorkerProcess,
    WorkerSpec,
    call_store,
    call_when_allowed,
    serve,
)

KILLED = 1 if os.name == "nt" else -9  # the return code after Popen.kill()


class ActorTest(unittest.TestCase):
    """A process, as its parent sees it."""

    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory(prefix="leases-test-")
        self.addCleanup(folder.cleanup)
        self.actor = WorkerProcess("A", "run_experiment")
        self.addCleanup(self.actor.close, kill=True)
        worker = WorkerSpec(steps=("clock", "claim", "write"), value="old")
        self.job = Databases(folder.name, separate_sink_file=True).job_for("A", worker)

    def run_it(self, until: str | None = None, **more: Any) -> list[Any]:
        return [call for call, *_ in self.actor.resume({**self.job, **more}, 0, until)]

    def test_it_goes_on_until_it_stands_before_the_call_that_was_named(self) -> None:
        self.assertEqual(self.run_it("write"), ["claim"])
        self.assertEqual(self.actor.next_call, "write")
        self.assertEqual(self.run_it(), ["write"])
        self.assertIsNone(self.actor.next_call)
        # It pauses before the second clock read, because it always takes at least one step.
        self.assertEqual(self.run_it("clock", steps=["clock", "claim", "clock"]), ["claim"])

    def test_one_that_has_died_is_named_with_its_exit_code(self) -> None:
        self.run_it("write")
        self.actor.process.kill()
        with self.assertRaisesRegex(
            ExperimentError, f"process A to finish, but it exited with status {KILLED}"
        ):
            self.run_it()

    def test_one_that_fails_says_why(self) -> None:
        with self.assertRaisesRegex(
            ExperimentError, "process A to .* failed: AttributeError: .*nonsense"
        ):
            self.run_it(steps=["nonsense"])

    def test_one_that_is_silent_for_too_long_is_killed(self) -> None:
        with mock.patch.object(run_experiment, "CHILD_TIMEOUT_SECONDS", 0.05):
            with self.assertRaisesRegex(
                ExperimentError, r"process A to speak, but it did not respond within 0.05 s"
            ):
                self.actor.receive("speak")
        self.assertEqual(self.actor.process.wait(), KILLED)

    def test_one_that_has_spoken_in_time_is_not_killed_later(self) -> None:
        with mock.patch.object(threading, "Timer") as timer:
            self.run_it("write")
        self.assertGreater(timer.call_count, 0)
        self.assertEqual(timer.return_value.cancel.call_count, timer.call_count)

    def test_whoever_interrupts_it_waits_for_nobody(self) -> None:
        before = {*threading.enumerate()}
        with mock.patch.object(self.actor, "process") as process:
            process.stdout.readline.side_effect = KeyboardInterrupt
            self.assertRaises(KeyboardInterrupt, self.actor.receive, "speak")
        others = {*threading.enumerate()} - before
        for timer in others:  # or it would expire during a later test
            timer.cancel()
            timer.join()
        self.assertEqual([thread for thread in others if not thread.daemon], [])

    def test_how_one_ends_after_its_work_is_looked_at(self) -> None:
        self.run_it()
        self.actor.process.kill()
        with self.assertRaisesRegex(
            ExperimentError, f"A exited with status {KILLED} after finishing"
        ):
            self.actor.close()

    def test_each_of_them_is_ended_when_a_run_fails(self) -> None:
        started = list[Any]()

        class Noted(WorkerProcess):
            def __init__(self, *args: Any) -> None:
                super().__init__(*args)
                started.append(self.process)

        with mock.patch.object(run_experiment, "WorkerProcess", Noted):
            with mock.patch.object(Databases, "job_for", side_effect=KeyError("odd")):
                with self.assertRaises(KeyError):
                    next(run_experiment.run_scenarios(["unfenced"], ScenarioBackend()))
            self.assertEqual([process.returncode for process in started], [KILLED] * 2)
            self.assertEqual(
                len([*run_experiment.run_scenarios(["unfenced"], ScenarioBackend())]), 1
            )
        self.assertEqual([process.returncode for process in started[2:]], [0] * 2)  # by themselves

    def test_one_that_has_died_before_it_is_told_is_named(self) -> None:
        self.actor.process.kill()
        self.actor.process.wait()
        with self.assertRaisesRegex(
            ExperimentError, f"process A to finish, but it exited .* {KILLED}"
        ):
            self.actor.resume({}, tick=0, pause_before=None)

    def test_nothing_is_said_to_a_parent_that_is_gone(self) -> None:
        gone = mock.Mock(**{"write.side_effect": BrokenPipeError})
        with mock.patch.object(sys, "stdout", gone):
            run_experiment.send_message("write")
        gone.write.assert_called_once()


class ChildTest(unittest.TestCase):
    """The same process from inside: what it is told, and what it reports."""

    def setUp(self) -> None:
        self.told = list[Any]()
        self.patch(run_experiment, "send_message", self.told.append)
        self.patch(sys, "stdin", io.StringIO("3\n" * 10))  # it may go on, at tick 3
        self.leases, self.sink = LeaseTable(":memory:"), FencedSink(":memory:")
        self.addCleanup(self.leases.close)
        self.addCleanup(self.sink.close)

    def patch(self, *what: Any) -> None:
        patched = mock.patch.object(*what)
        patched.start()
        self.addCleanup(patched.stop)

    def test_it_stands_still_before_each_call(self) -> None:
        lease = call_when_allowed(
            self.leases, "claim", {"resource": RESOURCE, "owner": "A", "now": 0, "ttl": 1}
        )
        self.assertEqual(self.told[0], "claim")
        self.assertEqual((self.told[1].call, self.told[1].answer), ("claim", lease))
        self.assertEqual(run_experiment.wait_for_parent("clock"), 3)

    def test_it_ends_when_its_parent_is_gone(self) -> None:
        self.patch(sys, "stdin", io.StringIO())
        with mock.patch.object(os, "_exit", side_effect=SystemExit):
            with self.assertRaises(SystemExit):
                call_when_allowed(self.leases, "get", {"resource": RESOURCE})

    def test_a_job_that_fails_is_reported_and_the_next_one_done(self) -> None:
        self.patch(sys, "stdin", io.StringIO('{"job": 1}\n{"job": 21}\n'))

        def work(job: int) -> int:
            if job == 1:
                raise KeyError(job)
            return job * 2

        serve(work)
        self.assertEqual(self.told, ["failed: KeyError: 1", 42])

    def test_an_error_of_the_store_is_reported_and_no_answer(self) -> None:
        self.leases._db.connection.close()
        self.assertIsNone(call_when_allowed(self.leases, "get", {"resource": RESOURCE}))
        self.assertEqual(self.told, ["get", ("get", {"resource": RESOURCE}, "error")])

    def test_a_call_with_wrong_arguments_raises(self) -> None:
        with self.assertRaises(TypeError):
            call_when_allowed(self.leases, "get", {"resource": 1})
        self.assertEqual(self.told, ["get"])
        with self.assertRaises(TypeError):
            call_store(self.leases, "guard", {"lease": None, "now": 0, "sql": ()})

    def test_blocks_say_whether_they_were_admitted_and_how_they_ended(self) -> None:
        lease = self.leases.claim(RESOURCE, "A", now=0, ttl=1)
        self.sink.seal(RESOURCE, 2)
        for store, name, asked, answer in (
            (self.leases, "guard", {"lease": lease, "now": 9, "sql": ()}, "lost"),
            (self.sink, "transaction", {"resource": RESOURCE, "epoch": 1, "sql": ()}, "fenced"),
            (self.leases, "guard", {"lease": lease, "now": 0, "sql": ("nonsense",)}, None),
            (self.leases, "guard", {"lease": lease, "now": 0, "sql": ()}, "committed"),
        ):
            self.assertEqual(call_when_allowed(store, name, asked), answer)
        ways = [(record.call, record.answer) for record in self.told if isinstance(record, tuple)]
        self.assertEqual(
            ways,
            [
                ("guard", "lost"),
                ("transaction", "fenced"),
                ("guard", "error"),
                ("guard", "admitted"),
                ("commit", "committed"),
            ],
        )

    def test_a_worker_that_crashes_in_its_block_leaves_nothing(self) -> None:
        with tempfile.TemporaryDirectory(prefix="leases-test-") as folder:
            path = f"{folder}/sink.db"
            with FencedSink(path) as sink:
                lease = self.leases.claim(RESOURCE, "A", now=0, ttl=1)
                Worker(
                    None,
                    StoreProxy(partial(call_when_allowed, sink)),
                    owner="A",
                    value="new",
                    lease=lease,
                ).crash()
            with closing(sqlite3.connect(path)) as plain:
                self.assertEqual(plain.execute("SELECT * FROM sink").fetchall(), [])
                made = plain.execute("SELECT 1 FROM sqlite_master WHERE name = 'document'")
                self.assertEqual(made.fetchall(), [])
        self.assertEqual(self.told[-1], ("rollback", {}, "rolled back"))


class SideBySideTest(unittest.TestCase):
    """The search in two processes."""

    def test_a_search_that_fails_in_its_process_is_named(self) -> None:
        with self.assertRaisesRegex(ExperimentError, "to check .*no such.* failed: KeyError"):
            tables.explore_in_parallel([Row("no such strategy")], lambda _: None)

    def test_it_tells_how_far_it_is(self) -> None:
        told = list[str]()
        rows = [Row("unfenced"), Row("fenced"), Row("check_then_write")]
        self.assertEqual({*tables.explore_in_parallel(rows, told.append)}, {*rows})
        # The third one's search begins when another has ended.
        self.assertRegex(told[-1], r"\Achecking: [12] of 3 rows, [\d,]+ states\Z")
