"""Fixtures for the tests of tasks."""

import itertools
import sqlite3
import time
from contextlib import closing
from functools import partial

from leasekit import sql
from leasekit.backends.pool import close_handles
from leasekit.backends.urls import locate
from leasekit.records.jobs import transitions
from leasekit.records.jobs.claims import ClaimRequest
from leasekit.records.jobs.selection import JobRules, Selection
from leasekit.records.jobs.store import JobStore
from leasekit.tasks import Tasks
from tests.support.queues import QueueTestCase


class TaskTestCase(QueueTestCase):
    """Gives each test a registry, and a list for what its tasks do."""

    def setUp(self):
        super().setUp()
        self.tasks = Tasks()
        self.calls = []
        self.addCleanup(lambda: close_handles(self.address()))

    def address(self):
        return locate(getattr(self, "url", self.db)).address

    def define(self, name, tasks=None, action=lambda held: None, **options):
        """Register a task that notes its calls, and then runs `action`."""

        def function(held, key=None):
            self.calls.append(name if key is None else (name, key))
            return action(held)

        return (tasks or self.tasks).task(name=name, **options)(function)

    def request(self, *task_names, slots=1, grace_ms=0, profile=""):
        transition = partial(transitions.claim, worker="other:1", max_attempts=5, ttl_ms=600_000)
        selection = Selection(dict.fromkeys(task_names, JobRules(5)), profile)
        return ClaimRequest(transition, slots, grace_ms=grace_ms, selection=selection)

    def claim(self, *task_names, store=None, **options):
        """Claim jobs as a worker would that then dies or stalls, and return their names."""
        store = store or JobStore(self.session())
        step = store.complete_and_claim([], self.request(*task_names, **options))
        store.pending = None
        return [claim.job.name for claim in step.claims]

    def count_steps(self, store, action):
        """Return the number of steps that SQLite's virtual machine takes for a store."""
        steps, connection = itertools.count(), store.session._db.connection
        connection.set_progress_handler(lambda: next(steps) < 0, 1)
        action()
        connection.set_progress_handler(None, 1)
        return next(steps)

    def stop_clock(self):
        """Let only `sleep` advance the time that a store reads."""
        now_ns = time.time_ns()
        self.clock.time_ns = lambda: now_ns + self.clock.offset_ns

    def work_now(self, tasks=None, **options):
        """Run the jobs that are due."""
        return (tasks or self.tasks).work(wait=False, **options)

    def keys(self, task):
        """Return the argument of each call of a task."""
        return [call[1] for call in self.calls if call[0] == task]

    def states(self):
        return [state for (state,) in self.jobs("state")]

    def connect_application(self):
        connection = self.enterContext(closing(sqlite3.connect(self.folder / "shop.db")))
        sql.create_tables(connection)
        return connection

    def transaction(self, connection):
        return connection


def fail(held):
    raise RuntimeError("broken")
