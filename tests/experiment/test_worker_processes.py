"""Test the protocol between the parent and its child processes, including failures."""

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
from experiment.checker.world import ModelConfig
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
from tests.support.slow import slow

KILLED = 1 if os.name == "nt" else -9  # the return code after Popen.kill()


class ParentSideTest(unittest.TestCase):
    """Test how the parent controls a real worker process."""

    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory(prefix="leases-test-")
        self.addCleanup(directory.cleanup)
        self.worker = WorkerProcess("A", "run_experiment")
        self.addCleanup(self.worker.close, kill=True)
        worker = WorkerSpec(steps=("clock", "claim", "write"), value="old")
        self.job = Databases(directory.name, separate_sink_file=True).job_for("A", worker)

    def resume(self, pause_before: str | None = None, **overrides: Any) -> list[Any]:
        return [call for call, *_ in self.worker.resume({**self.job, **overrides}, 0, pause_before)]

    @slow
    def test_worker_pauses_before_the_named_call(self) -> None:
        self.assertEqual(self.resume("write"), ["claim"])
        self.assertEqual(self.worker.next_call, "write")
        self.assertEqual(self.resume(), ["write"])
        self.assertIsNone(self.worker.next_call)
        # It pauses before the second clock read, because it always takes at least one step.
        self.assertEqual(self.resume("clock", steps=["clock", "claim", "clock"]), ["claim"])

    @slow
    def test_dead_worker_is_reported_with_its_exit_status(self) -> None:
        self.resume("write")
        self.worker.process.kill()
        with self.assertRaisesRegex(
            ExperimentError, f"process A to finish, but it exited with status {KILLED}"
        ):
            self.resume()

    @slow
    def test_worker_exception_is_reported(self) -> None:
        with self.assertRaisesRegex(
            ExperimentError, "process A to .* failed: AttributeError: .*nonsense"
        ):
            self.resume(steps=["nonsense"])

    def test_unresponsive_worker_is_killed(self) -> None:
        with mock.patch.object(run_experiment, "CHILD_TIMEOUT_SECONDS", 0.05):
            with self.assertRaisesRegex(
                ExperimentError, r"process A to reply, but it did not respond within 0.05 s"
            ):
                self.worker.receive("reply")
        self.assertEqual(self.worker.process.wait(), KILLED)

    @slow
    def test_watchdog_is_cancelled_after_a_response(self) -> None:
        with mock.patch.object(threading, "Timer") as timer:
            self.resume("write")
        self.assertGreater(timer.call_count, 0)
        self.assertEqual(timer.return_value.cancel.call_count, timer.call_count)

    def test_watchdog_does_not_delay_exit_after_an_interrupt(self) -> None:
        before = {*threading.enumerate()}
        with mock.patch.object(self.worker, "process") as process:
            process.stdout.readline.side_effect = KeyboardInterrupt
            self.assertRaises(KeyboardInterrupt, self.worker.receive, "reply")
        new_threads = {*threading.enumerate()} - before
        for timer in new_threads:  # or it would expire during a later test
            timer.cancel()
            timer.join()
        self.assertEqual([thread for thread in new_threads if not thread.daemon], [])

    @slow
    def test_exit_status_is_checked_on_close(self) -> None:
        self.resume()
        self.worker.process.kill()
        with self.assertRaisesRegex(
            ExperimentError, f"A exited with status {KILLED} after finishing"
        ):
            self.worker.close()

    @slow
    def test_all_workers_are_killed_when_a_run_fails(self) -> None:
        started = list[Any]()

        class TrackedProcess(WorkerProcess):
            def __init__(self, *args: Any) -> None:
                super().__init__(*args)
                started.append(self.process)

        with mock.patch.object(run_experiment, "WorkerProcess", TrackedProcess):
            with mock.patch.object(Databases, "job_for", side_effect=KeyError("odd")):
                with self.assertRaises(KeyError):
                    next(run_experiment.run_scenarios(["unfenced"], ScenarioBackend()))
            self.assertEqual([process.returncode for process in started], [KILLED] * 2)
            self.assertEqual(
                len([*run_experiment.run_scenarios(["unfenced"], ScenarioBackend())]), 1
            )
        self.assertEqual([process.returncode for process in started[2:]], [0] * 2)  # clean exits

    def test_worker_that_died_before_its_job_is_reported(self) -> None:
        self.worker.process.kill()
        self.worker.process.wait()
        with self.assertRaisesRegex(
            ExperimentError, f"process A to finish, but it exited .* {KILLED}"
        ):
            self.worker.resume({}, tick=0, pause_before=None)

    def test_send_ignores_a_broken_pipe(self) -> None:
        broken_pipe = mock.Mock(**{"write.side_effect": BrokenPipeError})
        with mock.patch.object(sys, "stdout", broken_pipe):
            run_experiment.send_message("write")
        broken_pipe.write.assert_called_once()


class ChildSideTest(unittest.TestCase):
    """Test the worker's side in this process, with simulated pipes."""

    def setUp(self) -> None:
        self.messages = list[Any]()
        self.patch(run_experiment, "send_message", self.messages.append)
        self.patch(sys, "stdin", io.StringIO("3\n" * 10))  # allows ten calls at tick 3
        self.leases, self.sink = LeaseTable(":memory:"), FencedSink(":memory:")
        self.addCleanup(self.leases.close)
        self.addCleanup(self.sink.close)

    def patch(self, *args: Any) -> None:
        patched = mock.patch.object(*args)
        patched.start()
        self.addCleanup(patched.stop)

    def test_worker_waits_before_each_call(self) -> None:
        lease = call_when_allowed(
            self.leases, "claim", {"resource": RESOURCE, "owner": "A", "now": 0, "ttl": 1}
        )
        self.assertEqual(self.messages[0], "claim")
        self.assertEqual((self.messages[1].call, self.messages[1].answer), ("claim", lease))
        self.assertEqual(run_experiment.wait_for_parent("clock"), 3)

    def test_worker_exits_when_the_parent_is_gone(self) -> None:
        self.patch(sys, "stdin", io.StringIO())
        with mock.patch.object(os, "_exit", side_effect=SystemExit):
            with self.assertRaises(SystemExit):
                call_when_allowed(self.leases, "get", {"resource": RESOURCE})

    def test_failed_job_is_reported_and_the_next_one_runs(self) -> None:
        self.patch(sys, "stdin", io.StringIO('{"job": 1}\n{"job": 21}\n'))

        def work(job: int) -> int:
            if job == 1:
                raise KeyError(job)
            return job * 2

        serve(work)
        self.assertEqual(self.messages, ["failed: KeyError: 1", 42])

    def test_database_error_is_reported_and_returns_none(self) -> None:
        self.leases._db.connection.close()
        self.assertIsNone(call_when_allowed(self.leases, "get", {"resource": RESOURCE}))
        self.assertEqual(self.messages, ["get", ("get", {"resource": RESOURCE}, "error")])

    def test_invalid_arguments_raise(self) -> None:
        with self.assertRaises(TypeError):
            call_when_allowed(self.leases, "get", {"resource": 1})
        self.assertEqual(self.messages, ["get"])
        with self.assertRaises(TypeError):
            call_store(self.leases, "guard", {"lease": None, "now": 0, "sql": ()})

    def test_transactions_report_admission_and_outcome(self) -> None:
        lease = self.leases.claim(RESOURCE, "A", now=0, ttl=1)
        self.sink.seal(RESOURCE, 2)
        for store, name, arguments, answer in (
            (self.leases, "guard", {"lease": lease, "now": 9, "sql": ()}, "lost"),
            (self.sink, "transaction", {"resource": RESOURCE, "epoch": 1, "sql": ()}, "fenced"),
            (self.leases, "guard", {"lease": lease, "now": 0, "sql": ("nonsense",)}, None),
            (self.leases, "guard", {"lease": lease, "now": 0, "sql": ()}, "committed"),
        ):
            self.assertEqual(call_when_allowed(store, name, arguments), answer)
        calls = [
            (record.call, record.answer) for record in self.messages if isinstance(record, tuple)
        ]
        self.assertEqual(
            calls,
            [
                ("guard", "lost"),
                ("transaction", "fenced"),
                ("guard", "error"),
                ("guard", "admitted"),
                ("commit", "committed"),
            ],
        )

    def test_missing_fence_and_document_are_unexpected_results_only_on_leases_py(self):
        """Another store gets an error instead, because unexpected results do not fail its run."""
        with tempfile.TemporaryDirectory(prefix="leases-test-") as directory:
            databases = Databases(directory, separate_sink_file=False)
            job = run_experiment.to_json_types(databases.job_for("C", run_experiment.RETRY_FOR_B))
            run_experiment.run_job(**job)
            self.assertEqual(self.messages, ["get", ("get", {"resource": RESOURCE}, None)])
            self.assertEqual(databases.read_table(databases.sink, "document"), [])
            other_store = mock.Mock(LeaseTable=LeaseTable, FencedSink=FencedSink)
            with self.assertRaisesRegex(ExperimentError, "no fence"):
                run_experiment.run_job(store=other_store, **job)

    def test_crash_inside_a_transaction_rolls_back(self) -> None:
        with tempfile.TemporaryDirectory(prefix="leases-test-") as directory:
            path = f"{directory}/sink.db"
            with FencedSink(path) as sink:
                lease = self.leases.claim(RESOURCE, "A", now=0, ttl=1)
                Worker(
                    None,
                    StoreProxy(partial(call_when_allowed, sink)),
                    owner="A",
                    value="new",
                    lease=lease,
                ).crash()
            with closing(sqlite3.connect(path)) as connection:
                self.assertEqual(connection.execute("SELECT * FROM sink").fetchall(), [])
                created = connection.execute("SELECT 1 FROM sqlite_master WHERE name = 'document'")
                self.assertEqual(created.fetchall(), [])
        self.assertEqual(self.messages[-1], ("rollback", {}, "rolled back"))


@slow
class ParallelSearchTest(unittest.TestCase):
    """Test running the model checker in two processes."""

    def test_failure_in_a_checker_process_is_reported(self) -> None:
        with self.assertRaisesRegex(ExperimentError, "to check .*no such.* failed: KeyError"):
            tables.explore_in_parallel([ModelConfig("no such strategy")], lambda _: None)

    def test_progress_counts_rows_and_states(self) -> None:
        messages = list[str]()
        configs = [ModelConfig("unfenced"), ModelConfig("fenced"), ModelConfig("check_then_write")]
        self.assertEqual({*tables.explore_in_parallel(configs, messages.append)}, {*configs})
        # The third search starts only after another has finished.
        self.assertRegex(messages[-1], r"\Achecking: [12] of 3 rows, [\d,]+ states\Z")
