"""Run workers, holders and an operator under faults, and collect the evidence for the audit."""

import itertools
import json
import logging
import random
import time
from collections import Counter
from contextlib import ExitStack, contextmanager
from functools import partial
from signal import SIGKILL, SIGSTOP
from subprocess import DEVNULL
from typing import Final

import psycopg

import leasekit
from leasekit.backends.retry import RetryPolicy
from leasekit.records.events.model import ENDING_KINDS
from tests.faults.integration.effect_pool import WorkerPool
from tests.faults.integration.effect_worker import Kind
from tests.faults.integration.history_audit import Evidence
from tests.faults.integration.history_journal import Journal, read_journals
from tests.faults.integration.history_operator import Operator
from tests.faults.integration.history_worker import (
    BEHAVIORS,
    HistoryPlan,
    HistoryWorker,
    HolderKind,
    choose_behavior,
    hold_and_record,
)
from tests.integration.support.postgres import commit_reply_proxy
from tests.integration.support.sql_process_databases import POSTGRESQL, lease_database
from tests.support.commands import CommandTest
from tests.support.supervisor import TIMEOUT_SECONDS, wait_until

KINDS: Final = Kind.INLINE, Kind.THREADS, Kind.SHELL, *[HolderKind.HOLDER] * 3
MIN_CHAOS_SECONDS: Final = 10.0
MAX_CHAOS_SECONDS: Final = 300.0  # if something in REQUIRED has still not happened
MIN_OPEN_JOBS: Final = 12
STUCK_JOB: Final = "job/stuck/hang"
_REQUIRED_OF_BOTH: Final = (
    "succeeded",
    "failed",
    "timed_out",
    "taken_over",
    "rejected",
    "cancelled",
    "effect_done",
)
_REQUIRED_OF_JOBS: Final = "given_up", "unknown", "retried", "resolved", "effect_cleared"
REQUIRED: Final = {  # as `count_coverage` names them
    *(f"job {kind}" for kind in _REQUIRED_OF_BOTH + _REQUIRED_OF_JOBS),
    *(f"hold {kind}" for kind in _REQUIRED_OF_BOTH),
    *(f"{kind.name.lower()} attempts" for kind in KINDS),
    "SIGKILL",
    "SIGSTOP",
}
REQUIRED_ON_SERVER: Final = REQUIRED | {"lost replies", "lost connections"}

APPLICATION: Final = "history-chaos"  # marks the connections that the test may terminate
LIST_CONNECTIONS: Final = (
    f"SELECT pid FROM pg_stat_activity WHERE application_name = '{APPLICATION}'"
)
COUNT_OPEN_JOBS: Final = (
    "SELECT count(*) FROM leases_queue WHERE state = 'open' AND queue = 'default'"
)
LIST_ABANDONED_HOLDS: Final = """
SELECT resource FROM lease WHERE deadline > 0 AND result IS NULL
AND (resource LIKE 'once/%' OR resource LIKE 'recurring/%')
"""
LIST_JOBS: Final = "SELECT name, state, epoch, result FROM leases_queue"
LIST_LEASES: Final = "SELECT resource, epoch, result FROM lease WHERE resource NOT LIKE 'file:%'"
LIST_EFFECTS: Final = "SELECT name, state, attempt, epoch FROM leases_effect"


class HistoryRunTestCase(CommandTest):
    """Provides `run_chaos`. The seed determines the schedule, but not the interleaving."""

    engine: str
    seed: int

    def setUp(self):
        stack = ExitStack()
        self.addCleanup(stack.close)
        self.database = stack.enter_context(lease_database(self.engine))
        super().setUp()
        logging.disable()  # this process takes over the abandoned holds
        self.addCleanup(logging.disable, logging.NOTSET)
        self.environment |= {"LEASES_DB": self.database.url, "PGAPPNAME": APPLICATION}
        self.worker_environment = {"PGAPPNAME": APPLICATION}
        self.required = REQUIRED
        if self.engine == POSTGRESQL:
            with psycopg.connect() as direct:
                variables, self.lose_reply = stack.enter_context(commit_reply_proxy(direct.info))
            self.worker_environment |= variables
            self.required = REQUIRED_ON_SERVER
        self.journals = self.folder / "journals"
        self.journals.mkdir()
        self.journal = Journal(self.journals)
        self.journal.write("process", name="OPERATOR", slots=1)
        self.random = random.Random(self.seed)
        self.workers = []
        self.crash_queues = []
        self.job_numbers = itertools.count()
        self.faults = Counter()

    def run_chaos(self):
        """Return the evidence, once no process is left and all abandoned work was taken over."""
        self.add_jobs()
        with (self.folder / "followed").open("w") as output:
            follower = self.start("log", "--follow", "--json", stdin=DEVNULL, stdout=output)
        with self.stuck_worker():
            self.crash_after_each_commit()
        self.cancel_and_time_out_holds()

        self.pool = WorkerPool(lambda kind, **_: self.start_worker(kind), self.seed, KINDS)
        self.addCleanup(self.pool.wait_for_pauses)
        self.inject_faults()
        self.shut_down()

        status, output, errors = self.leases("log", "--json")
        self.assertEqual((status, errors), (0, ""))
        events = [json.loads(line) for line in output.splitlines()]
        wait_until(
            lambda: follower.poll() is not None or events[-1] in self.read_followed(),
            "the follower has printed the last event",
        )
        self.assertIsNone(follower.poll(), "the follower has exited")
        tables = (self.database.execute(query) for query in (LIST_JOBS, LIST_LEASES, LIST_EFFECTS))
        return Evidence(events, self.read_followed(), read_journals(self.journals), *tables)

    def start_worker(self, kind, **options):
        number, environment = len(self.workers), self.worker_environment
        plan = HistoryPlan(number, kind, self.seed, self.folder, environment, **options)
        worker = HistoryWorker(plan)
        self.addCleanup(worker.kill, whole_session=True)
        self.workers.append(worker)
        return worker

    def read_followed(self):
        *lines, _ = (self.folder / "followed").read_text().split("\n")
        return [json.loads(line) for line in lines]

    def read_log(self):
        return (self.folder / "log").read_text()

    def count_open_jobs(self):
        return self.database.execute(COUNT_OPEN_JOBS)[0][0]

    def add_jobs(self):
        names = [
            f"job/{next(self.job_numbers)}/{choose_behavior(self.random, BEHAVIORS)}"
            for _ in range(MIN_OPEN_JOBS)
        ]
        RetryPolicy(TIMEOUT_SECONDS).call(lambda: leasekit.add(*names))

    @contextmanager
    def stuck_worker(self):
        """Run a handler that never returns, and kill its worker once the attempt has an ending."""
        leasekit.add(STUCK_JOB, queue="stuck")
        self.crash_queues.append("stuck")
        worker = self.start_worker(Kind.INLINE, only="stuck")
        yield
        wait_until(
            lambda: any(
                each["name"] == STUCK_JOB and each["event"] in ENDING_KINDS
                for each in self.read_followed()
            ),
            "the follower has printed the ending of the stuck attempt",
        )
        worker.kill(whole_session=True)
        worker.journal.write("killed")

    def crash_after_each_commit(self):
        """Kill a job and a hold after their first commit, others after their second, and so on.

        A random signal would rarely fall between a change and an event that was committed apart.
        """
        for kind in Kind.INLINE, HolderKind.HOLDER:
            for number in itertools.count(1):
                name = f"once/crash/{number}"
                if kind is Kind.INLINE:
                    name = f"crash-{number}"
                    leasekit.add(f"job/{name}/effect", queue=name)
                    self.crash_queues.append(name)
                status = self.start_worker(kind, only=name, crash_after=number).wait()
                if status != -SIGKILL:
                    self.assertEqual(status, 0, self.read_log())
                    break
                self.faults["crashes after a commit"] += 1

    def cancel_and_time_out_holds(self):
        """Most holds are so short that random faults would need long to cause these endings."""
        start = partial(self.start_worker, HolderKind.HOLDER, behavior="overrun")
        cancelled = start(only="once/cancelled", limit_seconds=None)
        wait_until(cancelled.journal.count_running, "the hold has begun")
        leasekit.cancel("once/cancelled")
        self.journal.write("acted", name="once/cancelled", event="cancelled", is_certain=True)
        self.assertEqual(cancelled.wait(), 0, self.read_log())
        start(only="once/overrun")

    def inject_faults(self):
        """Run rounds of faults until everything that is required has happened."""
        operator = Operator(self.database, self.journal, self.random)
        actions = [
            lambda: self.signal_worker(SIGKILL),
            lambda: self.signal_worker(SIGSTOP),
            lambda: self.signal_worker(SIGSTOP),
            operator.cancel_job,
            operator.cancel_hold,
            operator.retry,
            operator.resolve,
        ]
        if self.engine == POSTGRESQL:
            actions += [self.lose_reply.set, self.lose_reply.set, self.terminate_connection]
        started = time.monotonic()
        while (elapsed := time.monotonic() - started) < MAX_CHAOS_SECONDS:
            if elapsed > MIN_CHAOS_SECONDS and self.required <= set(self.count_coverage()):
                return
            for action in self.random.sample(actions, len(actions)):
                if self.count_open_jobs() < MIN_OPEN_JOBS:
                    self.add_jobs()
                action()
                time.sleep(self.random.uniform(0, 2 / len(actions)))

    def signal_worker(self, signum):
        """Signal a process, if possible one that is in the middle of an attempt."""
        wait_until(self.pool.list_running, "a worker is running")
        running = self.pool.list_running()
        worker = self.random.choice([w for w in running if w.journal.count_running()] or running)
        self.pool.signal(worker, signum, whole_session=True)
        self.faults[signum.name] += 1
        if signum == SIGKILL:
            worker.journal.write("killed")

    def terminate_connection(self):
        if connections := self.database.execute(LIST_CONNECTIONS):
            (pid,) = self.random.choice(connections)
            self.database.execute(f"SELECT pg_terminate_backend({pid})")
            self.faults["lost connections"] += 1

    def shut_down(self):
        """Let the live processes finish, and take over whatever the dead ones left behind."""
        if self.engine == POSTGRESQL:
            self.lose_reply.clear()
        self.pool.wait_for_pauses()
        (self.folder / "stop").touch()
        for worker in self.workers:
            if worker.kind is HolderKind.HOLDER:
                worker.wait()
        for queue in self.crash_queues:
            self.assertEqual(self.start_worker(Kind.INLINE, only=queue).wait(), 0, self.read_log())
        wait_until(lambda: time.sleep(0.05) or not self.count_open_jobs(), "no job is open")
        self.assertEqual(self.pool.shut_down(), [], self.read_log())
        # A late result of an effect can reopen a job during the shutdown.
        self.assertEqual(self.start_worker(Kind.INLINE, only="default").wait(), 0, self.read_log())
        for (name,) in self.database.execute(LIST_ABANDONED_HOLDS):
            hold_and_record(self.journal, name, "succeed", wait=TIMEOUT_SECONDS)

    def count_coverage(self):
        """Return how often each event and each fault has occurred, omitting those that have not."""
        entries = read_journals(self.journals)
        roles = {each["worker"]: each["name"].lower() for each in entries["process"]}
        counts = Counter(
            f"{'job' if each['name'].startswith('job/') else 'hold'} {each['event']}"
            for each in self.read_followed()
            if each["name"] != STUCK_JOB  # an ordinary job must time out too
        )
        counts.update(f"{roles[each['worker']]} attempts" for each in entries["began"])
        counts["lost replies"] = len(entries["reply_lost"])
        return counts + self.faults
