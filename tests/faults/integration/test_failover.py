"""With a synchronous standby, a failover needs no person, repeats no effect and loses no job.

Worker processes and a producer keep running while a real standby is promoted. Each job has one
attempt, and makes a call that can be neither repeated nor checked.

python3 -m unittest tests.faults.integration.test_failover
"""

import subprocess
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import leasekit
from leases import OutcomeUnknown
from tests.integration.support.failover import FROM_WAITING, ClusterTestCase
from tests.support.holds import ROOT, TIMEOUT_SECONDS
from tests.support.supervisor import WorkerProcess

WORKER = """
import asyncio, sys, time, leasekit
from leasekit import coroutines
kind, url, calls, ttl = sys.argv[1:]

def call(held):
    with open(calls, "a") as file:
        file.write(held.name + "\\n")
    time.sleep(held.payload or 0.05)
    return held.name

def handler(held):
    time.sleep(0.05)
    return held.effect("call", lambda key: call(held))

async def async_handler(held):
    async def call_on_thread(key):
        return await asyncio.to_thread(call, held)

    await asyncio.sleep(0.05)
    return await held.effect("call", call_on_thread)

options = {"forever": True, "attempts": 1, "ttl": float(ttl), "db": url}
if kind == "asyncio":
    asyncio.run(coroutines.work(async_handler, concurrency=4, **options))
elif kind == "threads":
    leasekit.work(handler, concurrency=4, limit=60, **options)
else:
    leasekit.work(handler, **options)
"""
KINDS = "inline", "threads", "asyncio"


class FailoverTest(ClusterTestCase):
    def setUp(self):
        super().setUp()
        leasekit.add()
        self.configure("synchronous_standby_names", "*")
        self.wait_until(lambda: self.ask("SELECT sync_state FROM pg_stat_replication") == ["sync"])
        self.wait_for_standby()
        self.url = self.url_of(0, 1)
        self.acknowledged = []
        self.calls = self.folder / "calls"
        self.calls.touch()

    def promote(self):
        self.cluster.promote(1)

    def produce(self, is_stopped):
        with leasekit.connect(self.url) as db:
            while not is_stopped.wait(0.03):
                names = [f"{prefix}/{len(self.acknowledged)}" for prefix in "ba"]
                with suppress(leasekit.ServerError, OutcomeUnknown):  # then it tries them again
                    leasekit.add(*names, db=db)
                    self.acknowledged += names

    def start_worker(self, kind, ttl):
        command = [sys.executable, "-c", WORKER, kind, self.url, self.calls, str(ttl)]
        with (self.folder / kind).open("w") as log:
            worker = WorkerProcess(subprocess.Popen(command, cwd=ROOT, stderr=log))
        self.stack.callback(worker.close)
        return worker

    def wait_for_progress(self, member):
        """Wait until the producer has added more jobs, and each worker has completed some."""
        count = len(self.acknowledged)
        (last,) = self.ask("SELECT coalesce(max(number), 0) FROM leases_event", member)
        active = f"SELECT worker FROM leases_event WHERE kind = 'succeeded' AND number > {last}"
        self.wait_until(lambda: len(self.acknowledged) > count + 40)
        self.wait_until(lambda: len(set(self.ask(active, member))) == len(KINDS))

    @contextmanager
    def under_load(self, ttl=30, last_member=1):
        workers = [self.start_worker(kind, ttl) for kind in KINDS]
        is_stopped = threading.Event()
        with ThreadPoolExecutor(1) as thread:
            producer = thread.submit(self.produce, is_stopped)
            try:
                self.wait_for_progress(0)
                yield
                self.wait_for_progress(last_member)
            finally:
                is_stopped.set()
        producer.result()
        states = "SELECT DISTINCT state FROM leases_queue"
        self.wait_until(lambda: "open" not in self.ask(states, last_member))
        for worker in workers:
            self.assertIsNone(worker.status)
            worker.terminate()
            worker.wait(TIMEOUT_SECONDS)

        logs = "".join((self.folder / kind).read_text() for kind in KINDS)
        self.assertEqual(self.ask(states, last_member), ["done"], logs)
        self.assertNotIn("backwards", logs)
        stored = self.ask("SELECT result::json FROM leases_queue", last_member)
        self.assertEqual(set(self.acknowledged) - set(stored), set())
        self.assertEqual(Counter(self.calls.read_text().split()), Counter(stored), logs)

    def test_no_fault(self):
        with self.under_load(last_member=0):
            pass

    def test_primary_is_killed(self):
        with self.under_load():
            self.cluster.kill(0)
            self.promote()

    def test_primary_is_made_read_only(self):
        with self.under_load():
            self.configure("default_transaction_read_only", "on")
            self.promote()

    def test_leases_expire_before_the_promotion(self):
        with self.under_load(ttl=3):
            self.configure("default_transaction_read_only", "on")
            time.sleep(8)
            self.promote()

    def test_primary_restarts_with_commits_that_the_standby_lacks(self):
        with self.under_load():
            self.cut_off_standby()
            self.wait_until(lambda: len(self.ask(f"SELECT 1 {FROM_WAITING}")) >= 2)
            self.cluster.kill(0)
            self.cluster.start(0)
            time.sleep(3)
            self.cluster.kill(0)
            self.promote()

    def test_only_a_dead_workers_job_is_taken_after_the_standby_was_away(self):
        def has_called(name):
            return name in self.calls.read_text()

        leasekit.add("healthy", payload=16)
        self.start_worker("inline", ttl=6)
        self.wait_until(lambda: has_called("healthy"))
        leasekit.add("dead", payload=60)
        doomed = self.start_worker("threads", ttl=6)
        self.wait_until(lambda: has_called("dead"))
        self.start_worker("asyncio", ttl=6)
        doomed.kill()
        self.cluster.kill(1)
        time.sleep(9)
        self.cluster.start(1)
        self.assertEqual(leasekit.result("healthy", wait=TIMEOUT_SECONDS), "healthy")
        ended = "SELECT name FROM leases_event WHERE kind IN ('unknown', 'taken_over')"
        self.wait_until(lambda: "dead" in self.ask(ended))
        self.assertEqual(self.ask(ended), ["dead"])

    def test_waits_for_the_standby_are_cancelled(self):
        with self.under_load():
            self.cut_off_standby()
            for _ in range(20):
                self.ask(f"SELECT pg_cancel_backend(pid) {FROM_WAITING}")
                time.sleep(0.1)
            self.configure("default_transaction_read_only", "on")
            self.promote()

    def test_loss_in_an_asynchronous_promotion_is_reported(self):
        self.configure("synchronous_standby_names", "")
        self.cut_off_standby()
        self.start_worker("inline", ttl=30)
        leasekit.add("lost")
        leasekit.result("lost", wait=TIMEOUT_SECONDS)
        self.cluster.kill(0)
        self.promote()
        log = self.folder / "inline"
        self.wait_until(lambda: "'lost' went backwards from 1 to 0" in log.read_text())
        self.assertIn("timeline 1 to 2", log.read_text())


class PooledFailoverTest(FailoverTest):
    def setUp(self):
        super().setUp()
        self.pooler = self.start_pooler(server_login_retry=1)
        self.url = self.url_of(self.pooler)

    def promote(self):
        super().promote()
        self.pooler.point_at(1)
