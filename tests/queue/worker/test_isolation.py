"""One job affects no other: not through a crash, its memory or its context variables."""

import asyncio
import gc
import os
import subprocess
import sys
import threading
import weakref
from contextlib import suppress
from contextvars import ContextVar

from leasekit import LeaseLost, add, cancel, coroutines, forget, result
from leasekit.backends.urls import locate
from leasekit.holds.files.publish import StagedFile
from leases import LARGEST
from tests.support.holds import ROOT, TIMEOUT_SECONDS, write_output
from tests.support.queues import QueueTestCase
from tests.support.slow import slow

CRASH_STATUS = 9
# The sound jobs are still running when the other one crashes the worker.
CRASHING_WORKER = f"""
import asyncio, logging, os, sys, time
from leasekit import coroutines, work
from leasekit.records.jobs import transitions
transitions.MAX_BACKOFF_MS = 0
logging.disable()

def handler(held):
    time.sleep(0.05 if held.name == "poison" else 0.3)
    if held.name == "poison":
        os._exit({CRASH_STATUS})

async def coroutine(held):
    await asyncio.to_thread(handler, held)

options = dict(concurrency=3, attempts=int(sys.argv[2]), queue=sys.argv[2])
if sys.argv[1] == "asyncio":
    asyncio.run(coroutines.work(coroutine, **options))
else:
    work(handler, **options)
"""

CRASHED = "attempts = 1, attempt_state = 'counted', owner = 'dead'"


class CrashTest(QueueTestCase):
    @slow
    def test_only_the_job_that_crashes_its_worker_is_given_up(self):
        for kind, attempts in ("threads", 2), ("asyncio", 3), ("threads", 5):
            with self.subTest(kind, attempts=attempts):
                add()
                self.execute("DELETE FROM leases_queue")
                sound = [f"{attempts}/{number}" for number in range(4)]
                add("poison", *sound, queue=str(attempts))
                statuses = [self.run_worker(kind, attempts) for _ in range(attempts + 1)]
                self.assertEqual(statuses, [CRASH_STATUS] * attempts + [0])
                self.assertEqual(self.jobs("state"), [("given up",)] + [("done",)] * 4)

    def run_worker(self, kind, attempts):
        self.expire_leases()
        command = [sys.executable, "-c", CRASHING_WORKER, kind, str(attempts)]
        environment = {**os.environ, "PYTHONPATH": str(ROOT)}
        return subprocess.run(
            command, env=environment, timeout=TIMEOUT_SECONDS, check=False
        ).returncode

    def test_jobs_still_run_together_after_one_death(self):
        add("a", "b")
        self.execute(f"UPDATE leases_queue SET {CRASHED}")
        barrier = threading.Barrier(2)
        self.work(lambda held: barrier.wait(TIMEOUT_SECONDS), concurrency=2)
        self.assertEqual(self.jobs("state, attempts"), [("done", 2)] * 2)

    @slow
    def test_crashed_job_shares_no_last_attempt_but_lets_new_jobs_pass(self):
        for names in ("crashed", "last"), ("last", "crashed"):
            first, second = (f"{names[0]} first/{name}" for name in names)
            new = f"{names[0]} first/new"
            add(first, second, new)
            # A requeue clears the owner, so only the reason shows the crash.
            self.execute(f"""UPDATE leases_queue SET attempts = 1, reason_kind = 'worker died'
                WHERE name = '{names[0]} first/crashed'""")
            self.execute(
                f"UPDATE leases_queue SET attempts = 4 WHERE name = '{names[0]} first/last'"
            )

            def handler(held, first=first, new=new):
                if held.name == first:
                    self.wait_until(lambda: (new, "done") in self.jobs("name, state"))
                    return self.rows("SELECT name FROM leases_queue WHERE owner IS NOT NULL")
                return None

            self.assertEqual(self.work(handler, concurrency=3), [])
            self.assertEqual(result(first), [[first]])

    def test_job_that_has_to_wait_is_not_passed_within_one_batch(self):
        add("last", "crashed", "behind")
        self.execute("UPDATE leases_queue SET attempts = 4")
        self.execute(f"UPDATE leases_queue SET {CRASHED} WHERE name = 'crashed'")
        order = []
        self.work(lambda held: order.append(held.name), concurrency=3)
        self.assertEqual(order, ["last", "crashed", "behind"])

    def run_beside_a_conflict(self, urgent_state, other_state, other_queue):
        """Add jobs while one runs that conflicts with "urgent". Return the order of the starts."""

        def handler(held):
            order.append(held.name)
            if held.name == "long":
                result("urgent", wait=TIMEOUT_SECONDS)
            if held.name == "running":
                self.execute("UPDATE leases_queue SET due = 0 WHERE owner IS NULL")
                result("new", wait=TIMEOUT_SECONDS)

        order = []
        add("long")  # with it, the other queue has the next turn
        add("running", queue=other_queue)
        add("behind", "new", queue=other_queue, delay=3600)
        add("urgent", priority=1, delay=3600)
        self.execute(f"UPDATE leases_queue SET {urgent_state} WHERE name = 'urgent'")
        self.execute(f"UPDATE leases_queue SET {other_state} WHERE name IN ('running', 'behind')")
        self.work(dict.fromkeys(["default", other_queue], handler), concurrency=4, attempts=2)
        return [name for name in order if name not in ("long", "running")]

    @slow
    def test_conflicting_jobs_do_not_pass_one_that_has_to_wait(self):
        crashed, last = "attempts = 1, reason_kind = 'worker died'", "attempts = 1"
        for case in (
            (crashed, last, "default"),
            (last, crashed, "default"),
            (crashed, last, "other"),
        ):
            with self.subTest(case):
                order = self.run_beside_a_conflict(*case)
                forget(before=0)
                self.assertEqual(order, ["new", "urgent", "behind"])


class LastEpochTest(QueueTestCase):
    def test_job_without_another_epoch_fails_alone(self):
        add("fenced", "file", "sound")
        with self.tables() as (_, sink):
            sink.seal("fenced", LARGEST)
            sink.seal(self.file_lease("file"), LARGEST)
        given_up = self.work(lambda held: write_output(held, ""), output=self.folder / "{name}")
        self.assertEqual(given_up, ["fenced", "file"])
        self.assertEqual(self.jobs("state, attempts"), [("given up", 0)] * 2 + [("done", 1)])
        self.assertIn("2**63 - 1", self.jobs("reason")[0][0])

    def file_lease(self, name):
        return StagedFile(self.folder / name, locate()).resource

    def test_job_with_the_last_epoch_can_be_completed_late_or_cancelled(self):
        add("late", "cancelled")
        with self.tables() as (_, sink):
            for name in "late", "cancelled":
                sink.seal(name, LARGEST - 1)
        self.work(lambda held: self.expire_leases() if held.name == "late" else cancel(held.name))
        self.assertEqual(self.jobs("state"), [("done",), ("cancelled",)])


class Buffer:
    """Stands for a large local variable."""


class LeftoverTest(QueueTestCase):
    def each_worker(self, handler):
        """Run the handler in each kind of worker, on three new jobs."""

        async def coroutine(held):
            return handler(held)

        for index, run in enumerate(
            (
                lambda: self.work(handler, attempts=1),
                lambda: self.work(handler, attempts=1, concurrency=2),
                lambda: asyncio.run(coroutines.work(coroutine, attempts=1, concurrency=2)),
            )
        ):
            add(*(f"{index}/{number}" for number in range(3)))
            run()
            yield

    @slow
    def test_local_variables_of_a_failed_job_are_freed_without_the_garbage_collector(self):
        alive = weakref.WeakSet()
        self.addCleanup(gc.enable)
        gc.disable()

        def handler(held):
            buffer = Buffer()
            alive.add(buffer)
            if held.name.endswith("0"):  # the second call raises the error that stopped the job
                cancel(held.name)
                for step in "first", "second":
                    with suppress(LeaseLost):
                        held.effect(step, str)
            raise ValueError("damaged")

        self.assertEqual([len(alive) for _ in self.each_worker(handler)], [0, 0, 0])

    def test_context_variable_reaches_neither_the_next_job_nor_the_caller(self):
        tenant = ContextVar("tenant")
        tenant.set("caller")
        seen = []

        def handler(held):
            seen.append(tenant.get())
            tenant.set(held.name)

        self.assertEqual([tenant.get() for _ in self.each_worker(handler)], ["caller"] * 3)
        self.assertEqual(seen, ["caller"] * 9)
