"""Test effects with worker processes that are stopped or killed, on SQLite and PostgreSQL.

It starts a temporary `postgres` server, and prints the figures of each 1,000-job run.

python3 -m unittest tests.faults.integration.test_effects
"""

import json
import random
import sys
import time
from collections import Counter
from contextlib import ExitStack
from functools import partial
from itertools import product
from signal import SIGKILL, Signals
from typing import Any, Final

import leasekit
from leasekit.backends.retry import RetryPolicy
from leasekit.cli.exits import ExitStatus
from tests.faults.integration.effect_pool import SIGNALS, WorkerPool
from tests.faults.integration.effect_receiver import Delivery, Receiver
from tests.faults.integration.effect_worker import STEP, EffectWorker, Kind, Plan, Point
from tests.integration.support.sql_process_contention import Reports
from tests.integration.support.sql_process_databases import POSTGRESQL, SQLITE, lease_database
from tests.support.attempts import check_counted_attempts
from tests.support.commands import CommandTest
from tests.support.supervisor import TIMEOUT_SECONDS, wait_until

JOB: Final = "invoice"
# A deadline of 0 would look like the result of `reconcile`.
EXPIRE_LEASE: Final = "UPDATE lease SET deadline = 1"
COUNT_OPEN_JOBS: Final = "SELECT count(*) FROM leases_queue WHERE state = 'open'"
LIST_RESULTS: Final = "SELECT name, result FROM leases_queue WHERE state = 'done'"
LIST_EFFECTS: Final = "SELECT name, step, state, operation_id, attempt, result FROM leases_effect"


class EffectTestCase(CommandTest):
    """Provides a lease database and a receiver, and starts workers."""

    engine: str

    def setUp(self) -> None:
        stack = ExitStack()
        self.addCleanup(stack.close)
        self.database = stack.enter_context(lease_database(self.engine))
        self.receiver = stack.enter_context(Receiver())
        super().setUp()
        self.environment["LEASES_DB"] = self.database.url
        self.reports = Reports(self.folder / "reports")
        self.workers: list[EffectWorker] = []

    def tearDown(self) -> None:
        self.assertEqual(self.reports.read("unexpected"), [])

    def start_worker(self, kind: Kind, **options: Any) -> EffectWorker:
        number, port = len(self.workers), self.receiver.port
        worker = EffectWorker(Plan(number, kind, port, self.folder, self.reports, **options))
        self.addCleanup(worker.kill, whole_session=True)
        self.workers.append(worker)
        return worker

    def assert_exits(self, worker: EffectWorker, status: int = 0) -> None:
        self.assertEqual(worker.wait_for_session(), status, self.read_log())

    def read_log(self) -> str:
        return (self.folder / "log").read_text()

    def read_status(self) -> dict[str, dict[str, Any]]:
        """Return what `leases status` shows for each job."""
        status, output, errors = self.run_in_process("status", "--json", "--done")
        self.assertEqual((status, errors), (0, ""))
        return {job["name"]: job for job in json.loads(output)["jobs"]}

    def verify_jobs(self, names: list[str]) -> dict[str, dict[str, Any]]:
        """Verify the jobs against the receiver. Return the open intent of each unknown job.

        No worker may be running.
        """
        self.assertEqual(self.receiver.list_duplicates(), [])
        deliveries = {each.job: each for each in self.receiver.deliveries}
        results = dict(self.database.execute(LIST_RESULTS))
        effects = {name: row for name, *row in self.database.execute(LIST_EFFECTS)}
        jobs = self.read_status()
        self.assertCountEqual(jobs, names)
        unknown = {}
        for name, job in jobs.items():
            self.assertIn(job["state"], ("done", "unknown"), job)
            step, state, key, attempt, result = effects[name]
            if delivery := deliveries.get(name):
                self.assertEqual((step, key), (delivery.step, delivery.key), job)
            if job["state"] == "done":
                self.assertIsNotNone(delivery, job)
                stored = state, json.loads(result), json.loads(results[name])
                self.assertEqual(stored, ("done", delivery.receipt, delivery.receipt), job)
            else:
                unknown[name] = {"step": STEP, "key": key, "attempt": attempt}
                self.assertEqual((state, job["effects"]), ("open", [unknown[name]]), job)
        self.assertEqual(len({key for _, _, key, _, _ in effects.values()}), len(names))
        return unknown

    def resolve_from_receiver(self, unknown: dict[str, dict[str, Any]]) -> None:
        """Do what an operator would, once the workers are dead."""
        self.receiver.wait_until_idle()
        for name, intent in unknown.items():
            receipt = self.receiver.find_receipt(intent["key"])
            decision = ("--done", json.dumps(receipt)) if receipt else ("--again",)
            argv = "resolve", name, intent["step"], f"--attempt={intent['attempt']}", *decision
            self.assertEqual(self.run_in_process(*argv), (0, "", ""))


class ScenarioTestCase(EffectTestCase):
    """Worker A is interrupted at one point of the only job, and its lease expires."""

    kind: Kind

    def start_stopped(self, point: Point) -> EffectWorker:
        worker = self.start_worker(self.kind, stop_at=point)
        wait_until(worker.is_paused, f"the worker has stopped at {point.name}")
        return worker

    def start_and_wait_for(self, withheld: list[Delivery]) -> EffectWorker:
        worker = self.start_worker(self.kind)
        wait_until(lambda: withheld, "the request is delivered")
        return worker

    def take_over(self, *, is_unknown: bool = False) -> None:
        """Expire the lease, and run another worker until the job has ended."""
        self.database.execute(EXPIRE_LEASE)
        status = ExitStatus.UNKNOWN if is_unknown and self.kind is Kind.SHELL else 0
        self.assert_exits(self.start_worker(self.kind), status)
        self.assertEqual(list(self.verify_jobs([JOB])), [JOB] if is_unknown else [])

    def resolve_and_finish(self) -> None:
        self.resolve_from_receiver(self.verify_jobs([JOB]))
        self.assert_exits(self.start_worker(self.kind))

    def assert_done_with_request_from(self, worker: EffectWorker) -> None:
        self.receiver.wait_until_idle()
        self.assertEqual(self.verify_jobs([JOB]), {})
        (delivery,) = self.receiver.deliveries
        self.assertEqual((delivery.worker, leasekit.result(JOB)), (worker.number, delivery.receipt))


class PythonScenarios:
    def test_kill_before_the_request_is_unknown_even_with_check(self) -> None:
        leasekit.add(JOB, payload=True)
        self.assertEqual(self.start_stopped(Point.BEFORE_REQUEST).kill(), -SIGKILL)
        self.take_over(is_unknown=True)
        self.assertEqual(self.receiver.deliveries, [])
        self.resolve_and_finish()
        self.assert_done_with_request_from(self.workers[-1])

    def kill_after_delivery(self, *, uses_check: bool) -> EffectWorker:
        leasekit.add(JOB, payload=uses_check)
        with self.receiver.withhold_replies() as withheld:
            a = self.start_and_wait_for(withheld)
            self.assertEqual(a.kill(), -SIGKILL)
        return a

    def test_kill_after_delivery_is_unknown_until_resolved(self) -> None:
        a = self.kill_after_delivery(uses_check=False)
        self.take_over(is_unknown=True)
        self.resolve_and_finish()
        self.assert_done_with_request_from(a)

    def test_kill_after_delivery_is_confirmed_by_check(self) -> None:
        a = self.kill_after_delivery(uses_check=True)
        self.take_over()
        self.assert_done_with_request_from(a)

    def test_late_receipt_requeues_the_unknown_job(self) -> None:
        leasekit.add(JOB)
        with self.receiver.withhold_replies() as withheld:
            a = self.start_and_wait_for(withheld)
            a.pause()
        self.take_over(is_unknown=True)
        a.resume()
        self.assert_exits(a)  # it has lost its attempt, but then claims the requeued job
        self.assert_done_with_request_from(a)
        self.assertEqual(self.database.execute("SELECT epoch FROM leases_queue"), [(3,)])

    def test_worker_stopped_before_the_intent_sends_nothing_after_a_takeover(self) -> None:
        leasekit.add(JOB)
        a = self.start_stopped(Point.BEFORE_INTENT)
        self.take_over()
        a.resume()
        self.assert_exits(a)
        self.assert_done_with_request_from(self.workers[1])

    def test_stale_worker_is_rejected_before_its_successor_has_an_intent(self) -> None:
        # The step has no row yet, so only the fence can reject A.
        leasekit.add(JOB)
        a = self.start_stopped(Point.BEFORE_INTENT)
        self.database.execute(EXPIRE_LEASE)
        b = self.start_stopped(Point.BEFORE_INTENT)
        a.resume()
        wait_until(lambda: self.reports.read("rejected") or self.receiver.deliveries, "A has acted")
        self.assertEqual(self.receiver.deliveries, [])
        b.resume()
        self.assert_exits(a)
        self.assert_exits(b)
        self.assert_done_with_request_from(b)

    def test_worker_stopped_before_the_intent_continues_without_a_rival(self) -> None:
        leasekit.add(JOB)
        a = self.start_stopped(Point.BEFORE_INTENT)
        self.database.execute(EXPIRE_LEASE)
        a.resume()
        self.assert_exits(a)
        self.assert_done_with_request_from(a)
        self.assertEqual(self.reports.read("rejected"), [])
        self.assertEqual(self.read_status()[JOB]["attempts"], 1)


class ShellScenarios:
    kind = Kind.SHELL

    def test_orphaned_command_records_its_result(self) -> None:
        leasekit.add(JOB)
        with self.receiver.withhold_replies() as withheld:
            a = self.start_and_wait_for(withheld)
            a.kill_with_watchdog()
        self.assert_exits(a, -SIGKILL)
        self.take_over()
        self.assert_done_with_request_from(a)

    def test_late_receipt_of_an_orphaned_command_requeues_the_unknown_job(self) -> None:
        leasekit.add(JOB)
        with self.receiver.withhold_replies() as withheld:
            a = self.start_and_wait_for(withheld)
            a.kill_with_watchdog()
            self.take_over(is_unknown=True)
        self.assert_exits(a, -SIGKILL)
        self.assertEqual(self.read_status()[JOB]["state"], "waiting")
        self.assert_exits(self.start_worker(self.kind))
        self.assert_done_with_request_from(a)


class InlineOnSQLiteTest(PythonScenarios, ScenarioTestCase):
    engine, kind = SQLITE, Kind.INLINE


class InlineOnPostgresTest(PythonScenarios, ScenarioTestCase):
    engine, kind = POSTGRESQL, Kind.INLINE


class AsyncioOnSQLiteTest(PythonScenarios, ScenarioTestCase):
    engine, kind = SQLITE, Kind.ASYNCIO


class AsyncioOnPostgresTest(PythonScenarios, ScenarioTestCase):
    engine, kind = POSTGRESQL, Kind.ASYNCIO


class ShellOnSQLiteTest(ShellScenarios, ScenarioTestCase):
    engine = SQLITE


class ShellOnPostgresTest(ShellScenarios, ScenarioTestCase):
    engine = POSTGRESQL


class ChaosTests:
    """Workers of every kind run 1,000 jobs while they are killed, terminated and stopped.

    First, each kind of worker gets each signal while the receiver withholds its reply, so that the
    faults hit at any machine speed. Then the signals go to random workers at arbitrary points. The
    seed determines their order, but not the scheduling.
    """

    JOBS = 1000
    RANDOM_SIGNALS = 20  # of each type
    MIN_OPEN_JOBS = 24  # more than all workers can run at once
    MAX_SIGNAL_INTERVAL_SECONDS = 0.4

    seed: int

    def test_effects_are_never_duplicated(self) -> None:
        self.run_chaos(uses_effect=True)
        unknown = self.verify_jobs(self.jobs)
        self.assertLessEqual(self.killed_after_delivery, set(unknown))
        self.assert_database_is_intact()
        self.print_summary()

        self.resolve_from_receiver(unknown)
        self.drain(uses_effect=True)
        self.assertEqual(self.verify_jobs(self.jobs), {})
        self.assertEqual(self.receiver.count_requests(), Counter(product(self.jobs, [STEP])))
        self.assert_database_is_intact()

    def test_control_without_effect_duplicates(self) -> None:
        self.run_chaos(uses_effect=False)
        self.assertEqual(leasekit.status().counts["done"], self.JOBS)
        self.assertLessEqual(self.killed_after_delivery, set(self.receiver.list_duplicates()))
        self.print_summary()

    def run_chaos(self, *, uses_effect: bool) -> None:
        """Return when no job is open, all workers are dead, and no request is in flight."""
        self.jobs: list[str] = []
        self.killed_after_delivery: set[str] = set()
        self.add_jobs(self.MIN_OPEN_JOBS)
        self.pool = WorkerPool(partial(self.start_worker, uses_effect=uses_effect), self.seed)
        self.addCleanup(self.pool.wait_for_pauses)
        for signum, kind in product(SIGNALS, Kind):
            self.signal_after_delivery(kind, signum)
        while len(self.jobs) < self.JOBS:
            self.add_jobs(25, uses_check=True)
            self.add_jobs(25)
        self.send_random_signals()
        self.wait_until_no_job_is_open()
        self.assertEqual(self.pool.shut_down(), [], self.read_log())
        ended = self.pool.ended_pids
        self.assertEqual(
            list(check_counted_attempts(self.database.execute, self.folder, ended)), []
        )
        leasekit.retry(all=True)  # the first jobs can be hit by a signal in every attempt
        self.drain(uses_effect=uses_effect)  # a late receipt can arrive during the shutdown

        self.assertEqual(self.pool.sent, dict.fromkeys(SIGNALS, len(Kind) + self.RANDOM_SIGNALS))
        self.assertTrue(self.killed_after_delivery)

    def add_jobs(self, count: int, *, uses_check: bool = False) -> None:
        first = len(self.jobs)
        if names := [f"job/{number}" for number in range(first, min(first + count, self.JOBS))]:
            RetryPolicy(TIMEOUT_SECONDS).call(partial(leasekit.add, *names, payload=uses_check))
            self.jobs += names

    def count_open_jobs(self) -> int:
        time.sleep(0.05)  # this is polled, and each call opens a connection
        return self.database.execute(COUNT_OPEN_JOBS)[0][0]

    def signal_after_delivery(self, kind: Kind, signum: Signals) -> None:
        """Signal a worker that is waiting for a reply.

        The other workers wait as well, so they cannot use up the jobs while this one is starting.
        """

        def list_targets() -> list[tuple[EffectWorker, str]]:
            workers = [worker for worker in self.pool.list_running() if worker.kind is kind]
            return [(w, each.job) for each in withheld for w in workers if w.number == each.worker]

        def has_target() -> bool:
            self.add_jobs(self.MIN_OPEN_JOBS - self.count_open_jobs())
            return bool(list_targets())

        with self.receiver.withhold_replies() as withheld:
            wait_until(has_target, f"a request from a worker of kind {kind.name} is delivered")
            worker, job = list_targets()[0]
            self.pool.signal(worker, signum, whole_session=True)
        if signum == SIGKILL:
            self.killed_after_delivery.add(job)

    def send_random_signals(self) -> None:
        """Spread the signals over the remaining jobs, by waiting for deliveries between them."""
        signals = [*SIGNALS] * self.RANDOM_SIGNALS
        random.Random(self.seed).shuffle(signals)
        deliveries = self.receiver.deliveries
        for index, signum in enumerate(signals):
            remaining_jobs = self.JOBS - len(self.receiver.count_requests())
            target = len(deliveries) + remaining_jobs // (len(signals) - index + 1)
            deadline = time.monotonic() + self.MAX_SIGNAL_INTERVAL_SECONDS
            while len(deliveries) < target and time.monotonic() < deadline:
                time.sleep(0.01)
            self.pool.signal_random_worker(signum)

    def wait_until_no_job_is_open(self) -> None:
        """Wait for as long as the workers make progress."""
        while count := self.count_open_jobs():
            wait_until(lambda: self.count_open_jobs() < count, f"fewer than {count} jobs are open")

    def drain(self, *, uses_effect: bool) -> None:
        worker = self.start_worker(Kind.THREADS, uses_effect=uses_effect)
        self.wait_until_no_job_is_open()
        self.assert_exits(worker)
        self.receiver.wait_until_idle()

    def assert_database_is_intact(self) -> None:
        status, output, errors = self.run_in_process("check")
        self.assertEqual(status, 0, output + errors)

    def print_summary(self) -> None:
        counts = leasekit.status().counts
        senders = Counter(self.workers[each.worker].kind for each in self.receiver.deliveries)
        figures = {
            **{signum.name: count for signum, count in self.pool.sent.items()},
            "done": counts["done"],
            "unknown": counts.get("unknown", 0),
            "confirmed by check": len(self.receiver.confirmed),
            "never delivered": self.JOBS - len(self.receiver.count_requests()),
            "duplicated": len(self.receiver.list_duplicates()),
            **{f"{kind.name.lower()} requests": senders[kind] for kind in Kind},
        }
        summary = ", ".join(f"{count} {label}" for label, count in figures.items())
        print(f"\n{self.id()}: {summary}", file=sys.stderr)


class SQLiteChaosTest(ChaosTests, EffectTestCase):
    engine, seed = SQLITE, 1


class PostgresChaosTest(ChaosTests, EffectTestCase):
    engine, seed = POSTGRESQL, 2
