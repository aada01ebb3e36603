"""A write on SQLite must not join the transaction of an interrupted call, which never commits."""

import gc
import itertools
import sqlite3
from contextlib import closing, suppress
from unittest import mock

from leasekit import add
from leasekit.backends.urls import locate
from leasekit.records.jobs.store import JobStore
from tests.backends.support import HandleTestCase
from tests.support.holds import TIMEOUT_SECONDS
from tests.support.interrupts import interrupt_each_step


class InterruptTest(HandleTestCase):
    def test_job_that_is_added_while_handling_the_interrupt_is_stored_or_refused(self):
        names = map(str, itertools.count())
        add("first", db=self.handle)
        self.addCleanup(gc.collect)  # closes the abandoned connections, as Windows requires
        added = set()
        for _ in interrupt_each_step(lambda: add(next(names), next(names), db=self.handle)):
            with suppress(RuntimeError):
                add(name := next(names), db=self.handle)
                added.add(name)
        self.assertLessEqual({*added, "first"}, set(self.names()))
        self.assertTrue(added)

    def test_transaction_of_a_worker_is_committed_or_refused(self):
        add("job")
        with closing(locate().session(TIMEOUT_SECONDS)) as session:
            store = JobStore(session)
            committed = []
            for number, _ in enumerate(interrupt_each_step(lambda: store.find("job")), 1):
                with suppress(sqlite3.OperationalError):
                    store.update("job", lambda job, now, n=number: job._replace(attempts=n))
                    self.assertEqual(self.jobs("attempts"), [(number,)])
                    committed.append(number)
        self.assertTrue(committed)

    def test_inner_write_neither_joins_nor_ends_the_transaction(self):
        seal = "INSERT INTO sink VALUES ({name}, 1, 0, 0, NULL)"
        with closing(locate().session(TIMEOUT_SECONDS)) as session:
            with session.transaction() as transaction:
                transaction.execute(seal, {"name": "outer"})
                with self.assertRaisesRegex(sqlite3.OperationalError, "signal handler"):
                    session.write_unsynced(seal, {"name": "inner"})
        self.assertEqual(self.rows("SELECT resource FROM sink"), [("outer",)])

    def test_transaction_without_changes_syncs_the_commit_of_a_killed_writer(self):
        add("job", db=self.handle)
        with closing(locate().session(TIMEOUT_SECONDS)) as session:
            with mock.patch("leases.sync_to_disk") as sync, session.transaction():
                pass
        sync.assert_called_once()
