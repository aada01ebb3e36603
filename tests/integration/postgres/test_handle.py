"""Test the handle that `connect` returns on PostgreSQL.

python3 -m unittest tests.integration.postgres.test_handle
"""

import gc
import warnings
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import psycopg

from leasekit import JobUnfinished, ServerError, add, add_many, connect, result, status
from leasekit.backends.urls import locate
from tests.backends import test_handle, test_pool
from tests.backends.support import on_other_thread, on_this_thread
from tests.integration.support.backend import PostgresQueueTestCase
from tests.testing import test_reset

SERVER_PID = "SELECT pg_backend_pid()", {}
# As uWSGI does, this forks without Python's hooks.
RAW_FORK = """
import ctypes, os, threading, leasekit
from leasekit.backends.urls import locate_pooled
db = leasekit.connect()

def use_handle(process):
    def add_job(name):
        leasekit.add(name, db=db)
        print(name, flush=True)
        server_pids.update(locate_pooled(db).read(("SELECT pg_backend_pid()", {})).results[0])

    server_pids = set()
    add_job(f"{process}/main")
    thread = threading.Thread(target=add_job, args=[f"{process}/thread"])
    thread.start()
    thread.join()
    return server_pids

parents = use_handle("before")
for ending in "pass", "db.close()", "del db":
    if ctypes.PyDLL(None).fork() == 0:
        assert not use_handle(os.getpid()) & parents
        exec(ending)
        raise SystemExit
    assert os.wait()[1] == 0
assert use_handle("after") == parents
"""
HOLDS_IN_CHILD = """
import os, leasekit
db = leasekit.connect()

def find_session(name):
    with leasekit.hold(name, db=db) as held:
        return held._gate.session.owner_session

with leasekit.hold("parent", db=db) as held:
    if os.fork() == 0:
        parents = held._gate.session.owner_session
        os._exit(not find_session("a") is find_session("b") is not parents)
    assert os.wait()[1] == 0
"""


class HandleTest(test_handle.HandleTest, PostgresQueueTestCase):
    def test_child_neither_uses_nor_closes_the_connections_of_its_parent(self):
        self.check_program(RAW_FORK)

    def test_child_exits_without_a_warning_about_those_connections(self):
        self.check_program(
            "import os, leasekit; db = leasekit.connect(); leasekit.add(db=db)\n"
            "if os.fork(): os.wait()"
        )


class LendingTest(test_pool.LendingTest, PostgresQueueTestCase):
    def test_connection_is_not_that_of_the_thread(self):
        with locate(self.handle).keep_connected():
            own = locate(self.handle).read(SERVER_PID).results
            self.assertNotEqual(self.pooled.read(SERVER_PID).results, own)

    def test_session_that_an_interrupt_has_dropped_does_not_keep_the_connection(self):
        def drop_session(lent):
            lent.backend().session(1)
            raise KeyboardInterrupt

        before = self.pooled.read(SERVER_PID).results
        self.assertRaises(KeyboardInterrupt, self.pooled.pool.run, drop_session)
        self.assertNotEqual(self.pooled.read(SERVER_PID).results, before)


class HoldTest(test_pool.HoldTest, PostgresQueueTestCase):
    def test_child_that_is_forked_during_a_hold_keeps_its_own_connection(self):
        self.check_program(HOLDS_IN_CHILD)


class SharedSessionTest(test_pool.SharedSessionTest, PostgresQueueTestCase):
    pass


class ResetTest(test_reset.ResetTest, PostgresQueueTestCase):
    pass


class ConnectionTest(PostgresQueueTestCase):
    def setUp(self):
        super().setUp()
        self.handle = connect(f"{self.url}&application_name={self.schema}")
        self.addCleanup(self.handle.close)
        self.clients = f"FROM pg_stat_activity WHERE application_name = '{self.schema}'"

    def pids(self):
        return {pid for (pid,) in self.query(f"SELECT pid {self.clients}")}

    def test_connections_are_few_and_stay_open_until_the_handle_is_closed(self):
        def serve_request(number):
            add(str(number), db=self.handle)
            self.assertRaises(JobUnfinished, result, str(number), db=self.handle)
            status(db=self.handle)

        self.assertEqual(self.pids(), set())
        serve_request(0)
        first = self.pids()
        with ThreadPoolExecutor(16) as threads:
            list(threads.map(serve_request, range(48)))
        self.assertLess(first, self.pids())
        self.assertLessEqual(len(self.pids()), 4)
        self.handle.close()
        self.wait_until(lambda: not self.pids())

    def test_connection_closes_when_the_handle_is_dropped(self):
        handles = [connect(f"{self.url}&application_name={self.schema}")]
        on_other_thread(add, "job", db=handles[0])
        self.assertTrue(self.pids())
        with warnings.catch_warnings(record=True, action="always") as caught:
            handles.append(handles)
            del handles
            gc.collect()
        self.assertEqual(caught, [])
        self.wait_until(lambda: not self.pids())

    def test_connection_that_the_server_closed_is_replaced(self):
        for number, call in enumerate([on_this_thread, on_other_thread] * 2):
            self.assertEqual(call(add, str(number), db=self.handle), 1)
            self.query(f"SELECT pg_terminate_backend(pid, 5000) {self.clients}")
            self.assertRaises(JobUnfinished, call, result, str(number), db=self.handle)
            self.query(f"SELECT pg_terminate_backend(pid, 5000) {self.clients}")

    def test_handle_recovers_after_its_tables_were_dropped(self):
        add("old", db=self.handle)
        with psycopg.connect() as admin:
            admin.execute(f"DROP SCHEMA {self.schema} CASCADE; CREATE SCHEMA {self.schema}")
        self.assertRaises(FileNotFoundError, result, "old", db=self.handle)
        self.assertRaises(ServerError, add, "new", db=self.handle)
        self.assertEqual(add("new", db=self.handle), 1)

    def test_payloads_stay_with_their_names_across_pieces(self):
        jobs = {str(number): number for number in range(7)}
        with mock.patch("leasekit.backends.postgres.bulk.MAX_PIECE_NAMES", 3):
            add_many(jobs, db=self.handle)
        self.assertEqual(self.jobs("name, payload"), [(name, name) for name in jobs])

    def test_repr_hides_the_password(self):
        self.assertNotIn("s3cret", repr(connect("postgresql://app:s3cret@localhost/jobs")))
