"""Fixtures for the tests of tasks."""

import sqlite3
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

    def claim(self, *task_names, slots=1, store=None, grace_ms=0, profile=""):
        """Claim jobs as a worker would that then dies or stalls, and return their names."""
        transition = partial(transitions.claim, worker="other:1", max_attempts=5, ttl_ms=600_000)
        selection = Selection(dict.fromkeys(task_names, JobRules(5)), profile)
        request = ClaimRequest(transition, slots, grace_ms=grace_ms, selection=selection)
        step = (store or JobStore(self.session())).complete_and_claim([], request)
        return [claim.job.name for claim in step.claims]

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
