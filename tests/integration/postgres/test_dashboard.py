"""The dashboard on PostgreSQL: python3 -m unittest tests.integration.postgres.test_dashboard"""

import socket
import uuid
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import psycopg

from leasekit import connect
from tests.dashboard import test_actions, test_guards, test_pages
from tests.dashboard.support import DashboardTestCase
from tests.integration.support.backend import COUNT_LOCK_WAITERS, SECRET, PostgresQueueTestCase


class ActionTest(PostgresQueueTestCase, test_actions.ActionTest):
    def test_state_is_checked_after_the_wait_for_a_lock(self):
        self.give_up("a")
        page = self.client.job("a")
        with ThreadPoolExecutor() as pool, psycopg.connect(self.url) as other:
            other.execute("UPDATE leases_queue SET state = 'cancelled'")
            response = pool.submit(self.client.press, page, "Retry job")
            while not (self.query(COUNT_LOCK_WAITERS)[0][0] or response.done()):
                pass
        self.assertEqual((response.result().status, self.jobs("state")), (409, [("cancelled",)]))


class ContentTest(PostgresQueueTestCase, test_guards.ContentTest):
    pass


class OverviewTest(PostgresQueueTestCase, test_pages.OverviewTest):
    pass


class TimelineTest(PostgresQueueTestCase, test_pages.TimelineTest):
    pass


class ServerTest(PostgresQueueTestCase, DashboardTestCase):
    PATHS = "/", "/attention", "/jobs", "/job?name=a"

    def test_no_page_has_the_password(self):
        self.give_up("a")
        client = self.open(db=self.enterContext(connect(f"{self.url}&sslpassword={SECRET}")))
        for page in map(client.get, self.PATHS):
            self.assertEqual((page.status, SECRET in page.source), (200, False))

    def test_outage_has_a_page_without_the_password(self):
        closed = self.enterContext(socket.socket())
        closed.bind(("127.0.0.1", 0))
        client = self.open(db=f"postgresql://ada:{SECRET}@127.0.0.1:{closed.getsockname()[1]}/shop")
        with mock.patch("leasekit.backends.retry.BUSY_TIMEOUT_SECONDS", 0):
            for page in map(client.get, self.PATHS):
                self.assertEqual((page.status, SECRET in page.source), (503, False))
                self.assertIn("The database is unavailable", page.text)

    def test_role_that_can_read_only_some_tables(self):
        self.give_up("a")
        role, tables = (
            f"reader_{uuid.uuid4().hex}",
            "lease, sink, leases_queue, leases_schema, leases_effect",
        )
        with psycopg.connect(self.url, autocommit=True) as connection:
            if not connection.execute(
                "SELECT rolsuper OR rolcreaterole FROM pg_roles WHERE rolname = user"
            ).fetchone()[0]:
                self.skipTest("this role may not create another")
            connection.execute(f"CREATE ROLE {role} ROLE CURRENT_USER")
            connection.execute(f"GRANT USAGE ON SCHEMA {self.schema} TO {role}")
            connection.execute(f"GRANT SELECT ON {tables} TO {role}")
        client = self.open(db=self.enterContext(connect(f"{self.url}%20-crole%3D{role}")))
        self.assertRegex(
            client.get("/").text, "1 given up.*may not read the history.*workers cannot"
        )
        response = client.press(client.job("a"), "Retry job")
        self.assertRegex(response.text, "ended with an error.*permission denied")
        self.assertEqual(self.jobs("state"), [("given up",)])
