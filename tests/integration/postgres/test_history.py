"""Test that the history behaves the same on PostgreSQL, and test its privileges and races.

python3 -m unittest tests.integration.postgres.test_history
"""

import random
import string
from concurrent.futures import ThreadPoolExecutor
from threading import Barrier
from unittest import mock

import psycopg

from leasekit import Done, Taken, add, history, hold
from leasekit.backends.postgres.connection import ConnectionManager
from leasekit.backends.postgres.session import PostgresTransaction
from leasekit.backends.urls import locate
from leasekit.records.events.reader import HistoryReader
from leasekit.records.events.sql import INSERT_EVENT
from tests.cli import test_health, test_log
from tests.cli.support import LogTestCase
from tests.integration.support.backend import PostgresMixin, PostgresQueueTestCase
from tests.records.events import test_holds, test_jobs, test_reading, test_retention, test_steps
from tests.records.events.support import HistoryTestCase
from tests.support.holds import TIMEOUT_SECONDS, run_empty_block
from tests.support.queues import succeed


class HoldHistoryTest(PostgresQueueTestCase, test_holds.HoldHistoryTest):
    pass


class EditHistoryTest(PostgresQueueTestCase, test_holds.EditHistoryTest):
    pass


class JobHistoryTest(PostgresQueueTestCase, test_jobs.JobHistoryTest):
    pass


class OperatorHistoryTest(PostgresQueueTestCase, test_jobs.OperatorHistoryTest):
    pass


class StepHistoryTest(PostgresQueueTestCase, test_steps.StepHistoryTest):
    pass


class SelectionTest(PostgresQueueTestCase, test_reading.SelectionTest):
    pass


class FollowTest(PostgresQueueTestCase, test_reading.FollowTest):
    pass


class RetentionTest(PostgresQueueTestCase, test_retention.RetentionTest):
    pass


class CheckTest(PostgresQueueTestCase, test_health.CheckTest):
    pass


class PrometheusTest(PostgresQueueTestCase, test_health.PrometheusTest):
    pass


class LogTest(PostgresMixin, test_log.LogTest):
    pass


class CommandEventsTest(PostgresMixin, test_log.CommandEventsTest):
    pass


class ServerHistoryTest(PostgresQueueTestCase, HistoryTestCase):
    def test_follower_gets_the_event_of_a_slow_commit(self):
        self.record("first")
        follower = HistoryReader(locate(), (), None)
        with psycopg.connect(options=f"-csearch_path={self.schema}") as slow:
            slow.execute(f"{INSERT_EVENT} VALUES (4000000000000, 'slow', 1, 'w', 'started', '')")
            self.record("fast")
            self.assertEqual([event.name for event in follower.read_new()], ["first", "fast"])
        self.assertEqual([event.name for event in follower.read_new()], ["slow"])

    def test_job_costs_two_round_trips_with_its_events(self):
        counts = []
        for jobs in 10, 30:
            add(*(f"{jobs}/{index}" for index in range(jobs)))
            with mock.patch.object(
                ConnectionManager, "_send", autospec=True, side_effect=ConnectionManager._send
            ) as send:
                self.work(succeed)
            counts.append(send.call_count)
        self.assertEqual((counts[1] - counts[0], len(history())), (2 * 20, 80))

    def test_longest_name_still_fits(self):
        name = "".join(random.Random(1).choices(string.ascii_letters + string.digits, k=2692))
        run_empty_block(hold(name, once=True))
        self.assertEqual(self.kinds(name), ["started", "succeeded"])

    def test_first_holds_create_the_tables_together(self):
        self.session()
        barrier = Barrier(6, timeout=TIMEOUT_SECONDS)

        def run(name):
            barrier.wait()
            run_empty_block(hold(name))

        with ThreadPoolExecutor(6) as pool:
            list(pool.map(run, "abcdef"))
        self.assertEqual(len(history()), 12)

    def test_claim_notices_a_change_between_its_read_and_its_commit(self):
        commit = PostgresTransaction.commit
        for name, change, error in (
            ("renewed", "UPDATE lease SET deadline = 4000000000000", Taken),
            ("completed", "UPDATE lease SET result = 'done'", Done),
            ("advanced", "UPDATE lease SET epoch = 7", None),
            ("sealed", "UPDATE sink SET fence = 7", None),
        ):
            run_empty_block(hold(name))
            changes = [f"{change} WHERE resource = '{name}' RETURNING 1"]

            def change_first(transaction, changes=changes):
                while changes:
                    self.query(changes.pop())
                commit(transaction)

            with mock.patch.object(PostgresTransaction, "commit", change_first):
                if error:
                    self.assertRaises(error, run_empty_block, hold(name))
                else:
                    self.assertEqual(run_empty_block(hold(name)).epoch, 8)
            self.assertEqual(len(history(name)), 2 if error else 4)

    def test_taken_reports_the_deadline_by_this_machines_clock(self):
        with self.hold(), self.assertRaises(Taken) as raised:
            self.execute("UPDATE lease SET deadline = {now} + 60000")
            with mock.patch("leasekit.records.leases.grants.clock", return_value=10**12):
                run_empty_block(hold("job"))
        self.assertAlmostEqual(raised.exception.until.timestamp(), 10**9 + 45, delta=15)


class PrivilegeTest(PostgresMixin, LogTestCase):
    """A role that was set up for version 0.14.0 keeps working."""

    def setUp(self):
        super().setUp()
        add()
        self.role = f"{self.schema}_role"
        self.execute(
            "DROP TABLE leases_event, leases_retention;"
            f"CREATE ROLE {self.role} LOGIN; GRANT USAGE ON SCHEMA {self.schema} TO {self.role};"
            f"GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA {self.schema} "
            f"TO {self.role}"
        )
        self.addCleanup(self.execute, f"DROP OWNED BY {self.role}; DROP ROLE {self.role}")
        self.environment["PGUSER"] = self.role

    def execute(self, statements):
        with psycopg.connect(options=f"-csearch_path={self.schema}") as connection:
            connection.execute(statements.encode())

    def assert_works(self, *, is_recorded):
        for argv in ("run", "a", "true"), ("add", "b"), ("work", "true"), ("forget", "b"):
            exit_status, _, stderr = self.leases(*argv)
            self.assertEqual(exit_status, 0, stderr)
            self.assertEqual(stderr.count("history is not recorded"), 0 if is_recorded else 1)
        self.assertEqual(self.run_in_process("status", "--check")[0], 0)
        self.assertEqual(len(history()), 5 if is_recorded else 0)
        add("c")
        self.assertEqual(self.run_in_process("status", "c")[0], 0)

    def test_role_that_cannot_create_the_tables_works_without_them(self):
        self.assert_works(is_recorded=False)

    def test_role_gets_the_privileges_that_it_has_on_the_leases(self):
        add()
        self.assert_works(is_recorded=True)
        self.execute(f"SET ROLE {self.role}; SELECT * FROM leases_event_number_seq")  # as pg_dump

    def test_role_that_lacks_a_privilege_works_without_a_history(self):
        add()
        for privilege in "SELECT", "INSERT", "DELETE":
            self.execute(
                f"GRANT ALL ON leases_event TO {self.role};"
                f"REVOKE {privilege} ON leases_event FROM {self.role}"
            )
            self.assert_works(is_recorded=False)
