"""Workers, schedules, progress and pages of jobs on PostgreSQL.

python3 -m unittest tests.integration.postgres.test_visibility
"""

import json
import os
import time
from unittest import mock

import psycopg

from leasekit import ServerError, add, check_health, list_jobs, list_schedules, list_workers, status
from tests.integration.support.backend import CONNECTIONS, PostgresQueueTestCase
from tests.integration.support.postgres import server
from tests.queue import test_job_list
from tests.queue.tasks import test_delays
from tests.queue.tasks.support import TaskTestCase
from tests.queue.worker import test_heartbeat
from tests.support.commands import CommandTest
from tests.support.heartbeats import hurry_heartbeats, store_worker
from tools import servers


class WorkerRowTest(PostgresQueueTestCase, test_heartbeat.WorkerRowTest):
    def test_locked_table_stops_no_job_and_is_no_outage(self):
        hurry_heartbeats(self)
        add("job")
        with psycopg.connect(self.url) as connection, self.assertNoLogs("leasekit", "WARNING"):
            connection.execute("LOCK leases_worker")
            self.work(lambda held: time.sleep(0.1), attempts=1)
        self.assertEqual(self.jobs("state, epoch"), [("done", 1)])

    def test_worker_with_a_long_job_needs_only_two_connections(self):
        def handler(held):
            held.progress(1)
            self.wait_until(lambda: self.rows("SELECT progress FROM leases_queue") != [(None,)])
            deadlines = self.rows("SELECT deadline FROM lease")
            self.wait_until(lambda: self.rows("SELECT deadline FROM lease") != deadlines)
            self.calls.append(self.rows(CONNECTIONS))

        hurry_heartbeats(self)
        add("job")
        self.work(handler, ttl=1)
        self.assertEqual(self.calls, [[(2,)]])


class ProgressTest(PostgresQueueTestCase, test_heartbeat.ProgressTest):
    pass


class PageTest(PostgresQueueTestCase, test_job_list.PageTest):
    pass


class JobTest(PostgresQueueTestCase, test_job_list.JobTest):
    pass


class JobDelayTest(PostgresQueueTestCase, test_delays.JobDelayTest):
    pass


class ScheduleStatusTest(PostgresQueueTestCase, test_delays.ScheduleStatusTest):
    pass


class AccessTest(PostgresQueueTestCase, TaskTestCase):
    run_in_process = CommandTest.run_in_process

    def setUp(self):
        super().setUp()
        self.define("hourly", every=3600, queue="nightly")
        task = self.define("task", lock="shared")
        self.tasks.work()
        task.add(), task.add()
        self.claim("task")
        self.clock.sleep(100)
        store_worker(tasks=["task"], slots=2)
        self.role = f"{self.schema}_role"
        self.execute(
            f"CREATE ROLE {self.role} LOGIN; GRANT USAGE ON SCHEMA {self.schema} TO {self.role};"
            f"GRANT SELECT ON ALL TABLES IN SCHEMA {self.schema} TO {self.role};"
            f"ALTER ROLE {self.role} SET default_transaction_read_only = on"
        )
        self.addCleanup(self.execute, f"DROP OWNED BY {self.role}; DROP ROLE {self.role}")
        self.reader = f"{self.url}&user={self.role}"

    def leases(self, *argv):
        self.environment = {**os.environ, "LEASES_DB": self.reader}
        return self.run_in_process(*argv)

    def assert_sees_everything(self, db):
        self.assertEqual([each.cause for each in check_health(max_age=10, db=db)][:1], ["lock"])
        self.assertEqual((len(list_workers(db=db)), len(list_schedules(db=db))), (1, 1))
        self.assertEqual(list_jobs(state="waiting", db=db)[0].lock_holder.owner, "other:1")

    def test_role_that_can_only_read(self):
        self.assert_sees_everything(self.reader)
        for argv in [], ["--json"], ["--prometheus"]:
            exit_status, stdout, stderr = self.leases("status", *argv)
            self.assertEqual((exit_status, stderr), (0, ""))
            self.assertIn("hourly", stdout)
        self.execute("UPDATE leases_queue SET state = 'done'")
        self.execute("UPDATE leases_queue SET lane = 'done by task' WHERE epoch = 1")
        self.assertRegex(self.leases("status")[1], r"\Atask task  2 done\n")

    def test_role_that_cannot_read_the_new_tables_keeps_its_reports(self):
        self.execute(f"REVOKE ALL ON leases_worker, leases_lock FROM {self.role}")
        self.execute("ALTER TABLE leases_schedule ENABLE ROW LEVEL SECURITY")
        for function in list_workers, list_schedules:
            self.assertRaises(ServerError, function, db=self.reader)
        self.assertIn("the workers cannot be read", self.leases("status")[1])
        report = json.loads(self.leases("status", "--json")[1])
        self.assertEqual((report["workers"], report["schedules"]), (None, None))
        self.assertNotIn("leases_workers", self.leases("status", "--prometheus")[1])
        self.assertEqual(len(list_jobs(db=self.reader)), 2)
        exit_status, _, stderr = self.leases("status", "--check", "--max-age", "10")
        self.assertEqual(exit_status, 1)
        self.assertRegex(stderr, "(?s)cannot read the schedules.*the cause is unknown")

    def test_behind_a_pooler(self):
        def handler(held):
            held.progress(1)
            self.wait_until(lambda: status("job", db=url).jobs[0].progress)
            self.wait_until(lambda: len(list_workers(db=url)) == 2)

        hurry_heartbeats(self)
        with servers.pgbouncer(server()) as pooler:
            url = f"{self.url}&port={pooler.environment['PGPORT']}&sslmode=disable"
            self.assert_sees_everything(url)
            add("job", db=url)
            with mock.patch.dict(os.environ, LEASES_DB=url):
                self.assertEqual(self.work(handler, attempts=1), [])
            self.assertEqual(len(list_workers(db=url)), 1)
