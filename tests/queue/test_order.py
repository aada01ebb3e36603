"""Queues, priorities and delays decide which job runs next."""

import asyncio
from unittest import mock

from leasekit import add, cancel, coroutines, hold, retry, status
from leasekit.records.jobs.sql import PROMOTION_PAGE_SIZE
from tests.support.holds import TIMEOUT_SECONDS
from tests.support.queues import QueueTestCase
from tests.support.slow import slow


class OrderTest(QueueTestCase):
    def run_all(self, handler=lambda held: None, **options):
        """Run a worker, and return the job names in the order of their attempts."""
        names = []

        def record(held):
            names.append(held.name)
            handler(held)

        self.work(record, **options)
        return names

    def test_higher_priority_runs_first(self):
        add("low", priority=-(2**31))
        add("first", "second")
        add("high", priority=2**31 - 1)
        expected = ["high", "first", "second", "low"]
        self.assertEqual([job.name for job in status().jobs], expected)
        self.assertEqual(self.run_all(), expected)

    def test_jobs_run_in_the_order_in_which_they_became_due(self):
        add("third", delay=300)
        add("second", delay=100)
        add("first")
        add("urgent", delay=350, priority=1)
        self.clock.sleep(400)
        add("fourth")
        self.assertEqual(self.run_all(), ["urgent", "first", "second", "third", "fourth"])

    @slow
    def test_delayed_job_waits_without_blocking_lower_priorities(self):
        added_ns = self.clock.time_ns()
        add("delayed", delay=20, priority=1)
        add("ready")
        self.assertEqual(status("delayed").jobs[0].state, "waiting")
        self.assertEqual(self.run_all(), ["ready", "delayed"])
        self.assertGreaterEqual(self.clock.time_ns() - added_ns, 19.99e9)

    def test_retry_does_not_wait_behind_newer_jobs(self):
        def handler(held):
            if held.name == "flaky" and held.attempt == 1:
                raise ValueError
            if held.name == "older":
                self.clock.sleep(10)  # the retry becomes due
                add("newer")

        add("flaky", "older")
        self.assertEqual(self.run_all(handler), ["flaky", "older", "flaky", "newer"])

    def test_interrupted_job_keeps_its_turn_and_a_retried_one_does_not(self):
        add("retried", "interrupted", "last")
        cancel("retried")
        self.clock.sleep(10)
        self.assertRaises(KeyboardInterrupt, self.work, mock.Mock(side_effect=KeyboardInterrupt))
        retry("retried", "interrupted")
        self.assertEqual(self.run_all(), ["interrupted", "last", "retried"])

    @slow
    def test_priority_holds_among_more_delayed_jobs_than_one_transaction_promotes(self):
        for name, delay in ("early", 10), ("late", 90):
            add(name, delay=delay, priority=1)
        add(*map(str, range(2 * PROMOTION_PAGE_SIZE)), delay=50)
        self.clock.sleep(100)
        names = []

        def handler(held):
            names.append(held.name)
            if len(names) == 3:
                raise KeyboardInterrupt

        self.assertRaises(KeyboardInterrupt, self.work, handler)
        self.assertEqual(names, ["early", "late", "0"])

    @slow
    def test_steady_stream_of_delayed_jobs_does_not_prevent_claims(self):
        add("ready", priority=1)
        for number in range(20):
            add(str(number), delay=100 * number + 1)
        self.clock.sleep(10)
        session = type(self.session())
        steps = []

        def slow_transaction(*arguments, transaction=session.transaction):
            steps.append(self.clock.sleep(100))  # another job becomes due
            return transaction(*arguments)

        def handler(held):
            raise KeyboardInterrupt(held.name, len(steps))

        with mock.patch.object(session, "transaction", slow_transaction):
            with self.assertRaises(KeyboardInterrupt) as caught:
                self.work(handler)
        self.assertEqual(caught.exception.args, ("ready", 2))

    def test_worker_serves_only_its_queue(self):
        add("a")
        add("b", queue="agents", priority=1)
        add("c", queue="it's {now} 100%", delay=3600)
        self.assertEqual(self.run_all(), ["a"])
        self.assertEqual(self.run_all(queue="unused"), [])
        self.assertEqual(self.run_all(queue="agents"), ["b"])
        self.assertEqual(self.jobs("state"), [("done",), ("done",), ("open",)])

    def test_status_filters_by_queue(self):
        add("a", "b")
        add("c", queue="agents")
        self.run_all(queue="agents")
        add("d", queue="agents")
        with hold("other"):
            for queue, done, names in (
                (None, 1, ["a", "b", "d", "other"]),
                ("default", 0, ["a", "b"]),
                ("agents", 1, ["d"]),
            ):
                counts, jobs = status(queue=queue)
                self.assertEqual((counts["done"], [job.name for job in jobs]), (done, names))
            named = status("a", "c", "other", queue="agents")
            self.assertEqual([job.name for job in named.jobs], ["c"])


class SeveralQueuesTest(QueueTestCase):
    def test_queues_take_turns_and_each_has_its_handler(self):
        def handler_for(queue):
            return lambda held: calls.append((queue, held.queue, held.name))

        calls = []
        add("a1", "a2", "a3", queue="a", priority=9)
        add("b2", queue="b")
        add("b1", queue="b", priority=1)
        add("c1", queue="c", delay=5)
        add("unserved")
        self.work({queue: handler_for(queue) for queue in "abc"})
        expected = "a1", "b1", "a2", "b2", "a3", "c1"
        self.assertEqual(calls, [(name[0], name[0], name) for name in expected])

    def test_slow_jobs_do_not_take_the_slots_of_another_queue(self):
        async def slow(held):
            started.append(held.name)
            await all_fast_ran.wait()

        async def fast(held):
            self.assertLessEqual(len(started), 2)
            if held.name == "fast 9":
                all_fast_ran.set()

        started, all_fast_ran = [], asyncio.Event()
        add(*(f"slow {n}" for n in range(6)), queue="slow")
        add(*(f"fast {n}" for n in range(10)), queue="fast")
        worker = coroutines.work({"slow": slow, "fast": fast}, concurrency=4, attempts=1)
        self.assertEqual(asyncio.run(asyncio.wait_for(worker, TIMEOUT_SECONDS)), [])
        self.assertEqual(status().counts["done"], 16)

    def test_invalid_mapping_is_refused(self):
        self.assertRaises(ValueError, self.work, {})
        self.assertRaises(TypeError, self.work, {"a": print, "b": None})
        self.assertRaises(TypeError, self.work, {1: print})
        self.assertRaises(TypeError, self.work, {"a": print}, queue="b")
