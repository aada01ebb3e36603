"""A handler that omits `db` must not reach another database than that of its worker."""

import asyncio
import os
from contextvars import copy_context
from unittest import mock

from leasekit import add, add_many, coroutines, hold, status
from tests.support.platforms import can_symlink
from tests.support.queues import QueueTestCase


class DefaultDatabaseTest(QueueTestCase):
    def other_database(self):
        return str(self.folder / "other.db")

    def other_spelling(self):
        if not can_symlink():
            self.skipTest("it requires symbolic links")
        link = self.folder / "link.db"
        link.symlink_to(self.db)
        return str(link)

    def test_call_without_db_gives_the_job_up_at_once(self):
        calls = {
            "add": lambda: add("next"),
            "add_many": lambda: add_many({"next": 1}),
            "hold": lambda: hold("next"),
            "coroutine": lambda: asyncio.run(coroutines.add("next")),
        }
        add(*calls)
        add(db=self.other_database())
        own = os.environ["LEASES_DB"]
        with mock.patch.dict(os.environ, LEASES_DB=self.other_database()):
            self.assertEqual(self.work(lambda held: calls[held.name](), db=own), [*calls])
            self.assertEqual(status().jobs, [])
        self.assertEqual(self.jobs("attempts"), [(1,)] * len(calls))

    def test_same_database_or_an_explicit_one_is_accepted(self):
        def handler(held):
            if held.name == "first":
                add("next")
                add("elsewhere", db=self.other_database())

        add("first")
        own = os.environ["LEASES_DB"]
        with mock.patch.dict(os.environ, LEASES_DB=self.other_spelling()):
            self.assertEqual(self.work(handler, db=own), [])
        self.assertEqual(self.jobs("state"), [("done",)] * 2)

    def test_task_that_outlives_its_job_is_no_handler(self):
        contexts = []
        add("a")
        self.work(lambda held: contexts.append(copy_context()))
        with mock.patch.dict(os.environ, LEASES_DB=self.other_database()):
            self.assertEqual(contexts[0].run(add, "later"), 1)
