"""Test LISTEN and NOTIFY, with which a new job wakes a worker.

python3 -m unittest tests.integration.postgres.test_announcements
"""

from contextlib import closing
from unittest import mock

import psycopg

from leasekit import add, connect, hold, sql, status, work
from leasekit.backends.postgres import announcements
from leasekit.backends.postgres.connection import ConnectionManager
from leasekit.backends.urls import locate
from leasekit.queue.worker.loop import Worker
from tests.integration.support.backend import PostgresMixin
from tests.integration.support.postgres import server
from tests.queue.worker import test_announcements
from tests.support.holds import TIMEOUT_SECONDS
from tools import servers


def list_channels():
    """Return those of the calling thread's connection."""
    return locate().read(("SELECT pg_listening_channels()", {})).results[0]


class PostgresTest(PostgresMixin, test_announcements.AnnouncementTest):
    def unable_to_listen(self):
        def refuse(manager, statement, execute=ConnectionManager.execute_alone):
            execute(manager, statement.replace("LISTEN", "UNSUPPORTED"))

        return mock.patch.object(ConnectionManager, "execute_alone", refuse)

    def received(self, call):
        """Return how many notifications for the default queue a call sends."""
        with psycopg.connect(self.url, autocommit=True) as listener:
            listener.execute(f"LISTEN {announcements.channel_of(self.schema, 'default')}")
            call()
            return len(list(listener.notifies(timeout=0.1)))

    def test_job_behind_a_waiting_one_is_not_announced(self):
        with connect() as db:
            add("other", queue="other", db=db)
            self.assertEqual(self.received(lambda: [add(name, db=db) for name in "abc"]), 1)

    def test_callers_transaction_does_not_notify(self):
        def add_in_transaction():
            with psycopg.connect(self.url) as connection:
                sql.add(connection, "job")

        add()
        self.assertEqual(self.received(add_in_transaction), 0)

    def test_job_is_added_although_its_announcement_fails(self):
        with mock.patch.object(announcements, "NOTIFY", "BEGIN; SELECT 1 / 0; {}"), connect() as db:
            self.assertEqual([add("a", db=db), add("b", "c", db=db), add("a", db=db)], [1, 2, 0])

    def test_worker_listens_only_while_it_waits(self):
        def wait(*_):
            seen.append(len(list_channels()))
            if len(seen) > 1:
                raise InterruptedError
            add("job", delay=0.05)  # so that it is not announced
            self.wait_until(lambda: not status("job").jobs[0].seconds)

        seen = []
        with hold("keeps the connection open"), mock.patch.object(Worker, "_wait", wait):
            with self.assertRaises(InterruptedError):
                work(lambda held: seen.append(len(list_channels())), forever=True)
            self.assertEqual((seen, list_channels()), ([2, 0, 2], []))

    def test_notification_that_a_query_has_received_is_not_lost(self):
        add()
        with closing(locate().session(TIMEOUT_SECONDS)) as session:
            session.wait_for_job(["default"], self.fail)
            add("job")  # on the same connection
            self.assertTrue(session.wait_for_job(["default"], self.fail))

    def test_server_does_not_wait_forever_for_a_suspended_listener(self):
        with closing(locate().session(TIMEOUT_SECONDS)) as session:
            session.wait_for_job(["default"], self.fail)
            self.assertEqual(session.read(("SHOW tcp_user_timeout", {})).results, [[("30000",)]])

    def test_nothing_listens_behind_a_pooler(self):
        with servers.pgbouncer(server()) as pooler:
            url = f"{self.url}&port={pooler.environment['PGPORT']}&sslmode=disable"
            with closing(locate(url).session(TIMEOUT_SECONDS)) as session:
                waits = []
                self.assertFalse(session.wait_for_job(["default"], waits.append))
                self.assertEqual(waits, [None])
