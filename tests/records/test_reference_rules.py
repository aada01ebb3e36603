"""Holds and jobs leave the same rows as the same operations on `LeaseTable` and `FencedSink`."""

import random
from contextlib import suppress

from leasekit import Done, LeaseLost, Taken, add, cancel, hold
from leasekit.backends.base import clock, worker_id
from leasekit.records.leases.rules import CANCEL_OWNER, DEFAULT_RESULT
from leases import LARGEST, FencedSink, LeaseTable, take_over
from tests.support.queues import QueueTestCase
from tests.support.slow import slow

SEEDS = 40
STEPS = 6
TTL_SECONDS = 600  # no renewal happens during a test
TTL_MS = 1000 * TTL_SECONDS
DISTURBANCES = "none", "write", "expire", "seal", "advance"


class ReferenceRulesTest(QueueTestCase):
    """Each seed has one name, and applies a few random operations to it in both databases."""

    def open_stores(self):
        self.table = LeaseTable(":memory:")
        self.addCleanup(self.table.close)
        self.sink = FencedSink(self.table)
        self.actual = self.session()
        add()  # creates the queue
        self.stores = (self.table, self.sink), (self.actual.leases, self.actual.sink)

    @slow
    def test_rows_agree_after_every_operation(self):
        self.open_stores()
        operations = self.raise_epoch, self.raise_fence, self.run_hold, self.run_job, self.run_job
        endings = set()
        for seed in range(SEEDS):
            self.random, self.name = random.Random(seed), f"name {seed}"
            for step in range(STEPS):
                operation = self.random.choice(operations)
                endings.add((operation.__name__, operation()))
                expected, actual = (self.read(*store) for store in self.stores)
                self.assertEqual(
                    actual, expected, f"seed {seed}, step {step}: {operation.__name__}"
                )
                self.clock.sleep(2 * TTL_SECONDS)
        for operation in "run_hold", "run_job":  # the seeds reach every ending
            for ending in "refused", "exhausted", "released", "completed", "lost", "cancelled":
                self.assertIn((operation, ending), endings)

    def read(self, table, sink):
        """Return the rows, with only whether the deadline is set."""
        row = table.get(self.name)
        return row and row._replace(deadline=row.deadline > 0), sink.get(self.name)

    def random_epoch(self):
        return self.random.choice((1, 2, 5, 9, 20, 50, LARGEST - 20, LARGEST))

    def raise_epoch(self):
        epoch = self.random_epoch()
        for table, _ in self.stores:
            table.advance(self.name, epoch)

    def raise_fence(self):
        epoch = self.random_epoch()
        for _, sink in self.stores:
            sink.seal(self.name, epoch)

    def choose_plan(self):
        ending = self.random.choice(("complete", "complete", "fail", "fail", "cancel"))
        return self.random.choice(DISTURBANCES) if ending == "complete" else "none", ending

    def disturb(self, disturbance, epoch, table, sink):
        if disturbance == "write":
            sink.write(self.name, epoch, "value")
        elif disturbance == "seal":
            sink.seal(self.name, epoch + 3)
        elif disturbance == "advance":
            table.advance(self.name, epoch + 3)

    def act(self, held, disturbance, ending):
        """Be the user's code of a hold or a job."""
        self.disturb(disturbance, held.epoch, *self.stores[1])
        if disturbance == "expire":
            self.expire_leases()
        if disturbance == "advance":  # or the worker would try again, as after `reconcile`
            self.execute("DELETE FROM leases_queue")
        if ending == "cancel":
            cancel(self.name)
        if ending == "fail":
            raise InterruptedError

    def run_hold(self):
        plan = self.choose_plan()
        with suppress(Done, Taken, LeaseLost, OverflowError, InterruptedError):
            with hold(self.name, once=True, ttl=TTL_SECONDS) as held:
                self.act(held, *plan)
        return self.run_reference(*plan)

    def run_job(self):
        plan = self.choose_plan()
        add(self.name)
        self.work(lambda held: self.act(held, *plan), attempts=1, ttl=TTL_SECONDS)
        self.execute("DELETE FROM leases_queue")  # so that the name is free for the next operation
        return self.run_reference(*plan)

    def run_reference(self, disturbance, ending):
        """Do the same with the low-level API, and return how the attempt ended."""
        table, sink, name, now = self.table, self.sink, self.name, clock()
        try:
            lease = take_over(table, sink, name, worker_id(), now=now, ttl=TTL_MS)
        except OverflowError:
            return "exhausted"
        if lease is None:
            return "refused"
        self.disturb(disturbance, lease.epoch, table, sink)
        if ending != "complete":
            table.release(lease, now=now)
            if ending == "fail":
                return "released"
            table.release(take_over(table, sink, name, CANCEL_OWNER, now=now, ttl=1), now=now)
            return "cancelled"
        if disturbance == "expire":
            now += TTL_MS
            lease = table.claim(name, lease.owner, now=now, ttl=TTL_MS)
        value = "value" if disturbance == "write" else DEFAULT_RESULT
        if table.renew(lease, now=now, ttl=1) and sink.write(name, lease.epoch, value) != "stale":
            table.complete(lease, value, now=now)
            return "completed"
        table.release(lease, now=now)
        return "lost"
