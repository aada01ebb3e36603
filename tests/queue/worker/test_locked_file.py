"""A worker lets a holder recover whose fenced transaction has kept SQLite's lock past its lease."""

import math
import sqlite3
from contextlib import closing
from unittest import mock

from leasekit import sql
from leasekit.queue.tasks.cleaner import Cleaner
from leasekit.queue.worker.heartbeat import FIRST_RENEWAL_SECONDS
from leasekit.tasks import Tasks
from tests.project.documentation import requires_leasekit_sql
from tests.queue.tasks.support import TaskTestCase
from tests.support.slow import slow

LEASE_SECONDS = FIRST_RENEWAL_SECONDS + 0.11  # so the worker's row is due just before the expiry
# From the lease's expiry to the commit.
OVERRUN_SECONDS = [milliseconds / 1000 for milliseconds in range(200, 1200, 30)]


@slow
@requires_leasekit_sql
class LockedFileTest(TaskTestCase):
    """Only sleeps advance the time, so that the machine's load does not matter."""

    def setUp(self):
        super().setUp()
        self.stop_clock()
        self.clock.monotonic = lambda: self.clock.offset_ns / 10**9
        self.clock.sleep = self.sleep
        for module in "backends.outage", "backends.retry", "queue.worker.heartbeat":
            self.enterContext(mock.patch(f"leasekit.{module}.time", self.clock))
        self.enterContext(mock.patch("leases.time", self.clock))
        self.holder = self.enterContext(closing(sqlite3.connect(self.db, check_same_thread=False)))
        sql.create_tables(self.holder)
        self.commit_at = math.inf

    def sleep(self, seconds):
        self.clock.offset_ns += round(max(seconds, 0.01) * 10**9)
        if self.clock.monotonic() >= self.commit_at:
            self.holder.commit()

    def measure_recovery(self, overrun_seconds, ttl):
        """Return the seconds from the holder's commit until the worker takes its job over."""
        tasks = Tasks()
        self.define("job", tasks, lambda held: started.append(self.clock.monotonic())).add()
        started = []
        self.claim("job")
        deadline = self.clock.time_ns() // 10**6 + round(LEASE_SECONDS * 1000)
        self.execute(f"UPDATE lease SET deadline = {deadline} WHERE deadline > 0")
        self.holder.execute("BEGIN IMMEDIATE")
        self.expires_at = self.clock.monotonic() + LEASE_SECONDS
        self.commit_at = self.expires_at + overrun_seconds
        tasks.work(ttl=ttl)
        return started[0] - self.commit_at

    def check_overruns(self, ttl, min_seconds):
        recoveries = {each: self.measure_recovery(each, ttl) for each in OVERRUN_SECONDS}
        too_soon = {key: each for key, each in recoveries.items() if each < min_seconds}
        self.assertEqual(too_soon, {})

    def test_commit_at_any_time_with_the_default_ttl(self):
        self.check_overruns(ttl=30, min_seconds=5)

    def test_commit_while_a_chore_waits_for_the_lock(self):
        def chore(cleaner, session):
            seconds_left = self.expires_at - self.clock.monotonic()
            if 0 < seconds_left < 0.1:
                with session.transaction():
                    pass
            return 0.01

        with mock.patch.object(Cleaner, "remove_old_jobs", chore):
            self.assertGreaterEqual(self.measure_recovery(0.5, ttl=30), 5)

    def test_commit_at_any_time_with_a_short_ttl(self):
        self.check_overruns(ttl=1, min_seconds=0.5)
