"""A tool is called without its context while the process is running several attempts."""

import asyncio
import logging
import os
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from leasekit import add, coroutines, history, hold, result, work
from leasekit.agents import tool
from leasekit.holds import suspects
from leasekit.tasks import Tasks
from tests.holds.effects.support import EffectTestCase
from tests.support.holds import TIMEOUT_SECONDS
from tests.support.slow import slow


@tool(once_per=[])
def refund():
    pass


def hide_error(key=None):
    with ThreadPoolExecutor() as framework:
        return "Sorry" if framework.submit(refund).exception() else "Refunded"


@slow
class SuspectTest(EffectTestCase):
    def setUp(self):
        super().setUp()
        self.enterContext(mock.patch.object(logging.getLogger("leasekit"), "disabled", new=True))
        self.both = threading.Barrier(2, timeout=TIMEOUT_SECONDS)
        self.runs = Counter()

    def meet(self, held):
        if held.epoch == 1:
            self.both.wait()

    def handle(self, held):
        """The first attempts overlap, and later ones would if they were allowed to."""
        self.runs[held.name] += 1
        self.meet(held)
        if held.name == "guilty":
            time.sleep(0.06)
            hide_error()
        else:
            time.sleep(0.12)
        self.meet(held)

    def assert_only_guilty_job_has_failed(self):
        self.assert_job("given up", 1, "guilty")
        self.assertIn("outside a job", self.job("guilty").reason)
        self.assert_job("done", 1, "innocent")
        self.assertEqual(self.runs, {"guilty": 2, "innocent": 2})

    def test_only_the_job_that_has_made_the_call_uses_an_attempt(self):
        add("guilty", "innocent")
        self.assertEqual(self.work(self.handle, concurrency=2, attempts=1), ["guilty"])
        self.assert_only_guilty_job_has_failed()
        (requeued,) = (each for each in history("innocent") if each.event == "requeued")
        self.assertIn("other work of the same process", requeued.detail)

    def test_worker_of_tasks(self):
        tasks = Tasks()
        task = tasks.task(lambda held: self.handle(held), name="handle", attempts=1)
        for name in "guilty", "innocent":
            task.using(name=name).add()
        tasks.work(concurrency=2)
        self.assert_only_guilty_job_has_failed()

    def test_asynchronous_worker(self):
        async def handle(held):
            await asyncio.to_thread(self.handle, held)

        add("innocent", "guilty")
        asyncio.run(coroutines.work(handle, attempts=1, db=os.environ["LEASES_DB"]))
        self.assert_only_guilty_job_has_failed()

    def test_two_workers_of_one_process(self):
        add("guilty", "innocent")
        with ThreadPoolExecutor() as pool:
            for each in [pool.submit(work, self.handle, attempts=1) for _ in range(2)]:
                each.result()
        self.assert_only_guilty_job_has_failed()

    def test_suspects_run_before_the_later_jobs_which_then_run_concurrently(self):
        def handle(held):
            self.handle(held) if held.name in ("guilty", "innocent") else self.meet(held)

        add("guilty", "innocent", "later/1", "later/2")
        self.assertEqual(self.work(handle, concurrency=2, attempts=1), ["guilty"])
        self.assert_only_guilty_job_has_failed()

    def test_innocent_calls_in_flight_finish_and_a_repeatable_apology_is_not_recorded(self):
        def send_later(key):
            self.both.wait()
            self.both.wait()
            return current["innocent"].effect("mail", self.send)

        def apologize(key):
            self.both.wait()
            hide_error()
            self.both.wait()

        def handle(held):
            current[held.name] = held
            if held.name == "guilty":
                function = apologize if held.epoch == 1 else lambda key: "corrected"
                return held.effect("agent", function, repeat=True)
            return held.effect("outer", lambda key: held.effect("middle", send_later, repeat=True))

        current = {}
        add("guilty", "innocent")
        self.assertEqual(self.work(handle, concurrency=2, attempts=1), [])
        self.assertEqual([result("guilty"), result("innocent")], ["corrected", "receipt 1"])

    def test_isolated_job_can_wait_for_another(self):
        def handle(held):
            self.both.wait()
            if (held.name, held.epoch) == ("guilty", 1):
                hide_error()
            self.both.wait()

        add("guilty", "innocent")
        with mock.patch.object(suspects, "MIN_PATIENCE_SECONDS", 0):
            self.assertEqual(self.work(handle, concurrency=2, attempts=1), [])

    def test_job_inside_a_hold_fails_once_it_has_run_alone(self):
        add("job")
        with self.assertRaisesRegex(RuntimeError, "outside a job"), hold("run", once=True):
            self.work(hide_error, attempts=1)
        self.assert_job("given up", 1)
        self.assertEqual([each.event for each in history("job")].count("started"), 2)
