"""Wait for the lock on a fence in PostgreSQL, with the server's default settings.

python3 -m unittest tests.integration.drivers.test_sql_waiting
"""

import re
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from psycopg.errors import LockNotAvailable, QueryCanceled
from sqlalchemy import create_engine

from leasekit import Cancelled, add, cancel, history, hold
from tests.integration.support.applications import PostgresApplicationMixin, SQLAlchemyApplication
from tests.sql import test_waiting
from tests.sql.support import WaitingTestCase, is_healthy
from tests.support.holds import TIMEOUT_SECONDS


def pid_of(app):
    return app.connection.info.backend_pid


class RequeueTest(PostgresApplicationMixin, test_waiting.RequeueTest):
    pass


class ServerTestCase(PostgresApplicationMixin, WaitingTestCase):
    def setUp(self):
        super().setUp()
        self.threads = ThreadPoolExecutor(1)
        self.addCleanup(self.threads.shutdown)
        patch = mock.patch("leasekit.sql.waiting.MIN_LATER_WAIT_SECONDS", 0.1)
        patch.start()
        self.addCleanup(patch.stop)

    def requeue_details(self):
        return [event.detail for event in history("job") if event.event == "requeued"]

    def seal_in_first_run(self, held):
        if self.runs == 1:
            self.seal(held)

    def wait_for_warning(self, logs):
        self.wait_until(lambda: any("waiting for its fence" in line for line in logs.output))


class JobTest(ServerTestCase):
    def test_other_jobs_get_the_slot_and_no_backend_is_terminated(self):
        def handler(held):
            if held.name == "other":
                paused[0].execute("SELECT 1")
                end_pause()
            self.app.write(held, held.name)

        paused = []
        add("other")
        with self.paused_writer(before=paused.append) as end_pause:
            self.assertEqual(self.work_once(handler), [])
        self.assertEqual(self.items(), ["job", "other"])

    def test_handler_that_catches_the_error_does_not_complete_its_job(self):
        def handler(held):
            if self.runs == 2:
                end_pause()
            for step in "ab":
                try:
                    self.app.write_once(held, step)
                except LockNotAvailable as error:
                    errors.add(error)

        errors = set()
        with self.paused_writer() as end_pause:
            self.assertEqual(self.work_once(handler), [])
        self.assertEqual(len(errors), 1)  # the second call did not wait again
        self.assertEqual(self.items(), ["a", "b"])

    def test_requeues_for_an_identified_backend_are_not_limited(self):
        def handler(held):
            if self.runs == 3:
                end_pause()
            self.seal(held)

        with (
            self.paused_writer() as end_pause,
            mock.patch("leasekit.records.jobs.blocked.MAX_WAITS", 1),
        ):
            self.assertEqual(self.work_once(handler), [])

    def test_callers_timeouts_and_limit_use_no_attempt(self):
        for number, (setting, limit) in enumerate(
            [("lock_timeout", None), ("statement_timeout", None), (None, 0.3)]
        ):
            with self.subTest(setting), self.paused_writer(f"job{number}"):
                cancel("job")
                add(f"job{number}")
                options = f"{self.options} -c{setting}=100ms" if setting else self.options
                self.app, self.runs = self.connect(options=options), 0
                given_up = self.work_once(self.seal_in_first_run, limit=limit, ttl=1)
                self.assertEqual((given_up, self.runs), ([], 2))

    def use_transaction_timeout(self):
        if self.app.connection.info.server_version < 170000:
            self.skipTest("it requires PostgreSQL 17")
        self.timeout_options = f"{self.options} -ctransaction_timeout=500ms"
        self.app = self.connect(options=self.timeout_options)

    def test_transaction_timeout_during_the_wait_uses_no_attempt(self):
        self.use_transaction_timeout()
        with self.paused_writer():
            self.assertEqual((self.work_once(self.seal_in_first_run, ttl=30), self.runs), ([], 2))

    def test_transaction_timeout_uses_no_attempt_although_psycopg2_hides_its_code(self):
        self.use_transaction_timeout()
        arguments = {"options": self.timeout_options}
        engine = create_engine("postgresql+psycopg2://", connect_args=arguments)
        self.addCleanup(engine.dispose)
        with self.paused_writer(), engine.connect() as connection:
            self.app = SQLAlchemyApplication(connection)
            self.assertEqual((self.work_once(self.seal_in_first_run, ttl=30), self.runs), ([], 2))

    def test_transaction_timeout_before_the_wait_counts(self):
        def handler(held):
            with self.app.begin():
                backend = f"SELECT 1 FROM pg_stat_activity WHERE pid = {pid_of(self.app)}"
                self.wait_until(lambda: not self.committed(backend))
                self.app.call("fence", held)

        self.use_transaction_timeout()
        self.assertEqual((self.work_once(handler, ttl=30), self.runs), (["job"], 1))

    def test_locked_table_frees_the_slot(self):
        migration = self.connect()
        with migration.begin():
            migration.execute("LOCK TABLE leases_fence")
            self.assertEqual(self.work_once(self.seal_in_first_run), [])
        self.assertIn(f"backend {pid_of(migration)} ", self.requeue_details()[0])

    def test_running_effect_keeps_waiting_and_fails_the_health_check(self):
        def handler(held):
            def write(key):
                writing = self.threads.submit(self.app.write, held, "written")  # in no context
                self.wait_until(lambda: writing.done() or not is_healthy())
                end_pause()
                writing.result(TIMEOUT_SECONDS)

            held.effect("step", write)
            self.wait_until(is_healthy)

        with self.paused_writer() as end_pause:
            self.assertEqual(self.work_once(handler), [])
        self.assertEqual((self.items(), self.runs), (["written"], 1))

    def test_job_that_waits_for_itself_is_ended_by_its_limit(self):
        def handler(held):
            with first.begin():
                first.call("fence", held)
                self.seal(held)

        first = self.connect()
        self.assertEqual((self.work_once(handler, limit=0.3), self.runs), (["job"], 1))

    def test_two_transactions_of_one_job_wait_for_each_other(self):
        def handler(held):
            with self.assertLogs("leasekit", "WARNING") as logs, first.begin():
                first.insert("first")
                with self.paused_writer("innocent"):  # whose IDs precede that of the savepoint
                    first.call("fence", held)
                    second = self.threads.submit(self.app.write, held, "second")
                    self.wait_until(lambda: second.done() or logs.output)
            second.result(TIMEOUT_SECONDS)

        first = self.connect()
        self.assertEqual(self.work_once(handler), [])
        self.assertEqual((self.items(), self.runs), (["first", "second"], 1))


class BlockerTest(ServerTestCase):
    def named_backends(self):
        self.work_once(self.seal_in_first_run)
        return {*map(int, re.findall(r"backend (\d+)", self.requeue_details()[0]))}

    def seal_earlier(self):
        with self.hold() as held:
            self.seal(held)

    def test_blocker_is_named_among_the_writers_of_other_names(self):
        self.seal_earlier()
        blocker = []
        with self.paused_writer("older"), self.paused_writer(before=blocker.append):
            with self.paused_writer("newer"):
                self.assertIn(pid_of(blocker[0]), self.named_backends())


class HoldTest(ServerTestCase):
    def test_hold_warns_and_keeps_waiting_in_the_same_transaction(self):
        def write(held):
            with self.app.begin():
                self.app.insert("before")
                self.app.call("fence", held)

        with hold("job", ttl=0.3) as held, self.paused_writer() as end_pause:
            with self.assertLogs("leasekit", "WARNING") as logs:
                writing = self.threads.submit(write, held)
                self.wait_for_warning(logs)
            end_pause()
            writing.result(TIMEOUT_SECONDS)
        self.assertEqual(self.items(), ["before"])
        self.assertRegex(logs.output[0], r"backend \d+.*idle_in_transaction_session_timeout")

    def test_hold_stops_waiting_when_its_lease_is_lost(self):
        with self.assertRaises(Cancelled), hold("plain", ttl=0.3) as held:
            with self.paused_writer("plain"), self.assertLogs("leasekit", "WARNING") as logs:
                sealing = self.threads.submit(self.seal, held)
                self.wait_for_warning(logs)
                cancel("plain")
                self.assertIsInstance(sealing.exception(TIMEOUT_SECONDS), Cancelled)

    def test_callers_longer_timeout_raises_its_own_exception(self):
        for setting, kind in ("lock", LockNotAvailable), ("statement", QueryCanceled):
            self.app = self.connect(options=f"{self.options} -c{setting}_timeout=500ms")
            with self.subTest(setting), hold("job", ttl=0.3) as held, self.paused_writer():
                sealing = self.threads.submit(self.seal, held)
                self.assertIsInstance(sealing.exception(TIMEOUT_SECONDS), kind)

    def test_callers_lock_timeout_is_restored(self):
        with hold("job") as held:
            for value in "0", "100ms", "1h":
                with self.app.begin():
                    self.app.execute(f"SET LOCAL lock_timeout = '{value}'")
                    self.app.call("fence", held)
                    shown = self.app.connection.execute("SHOW lock_timeout").fetchone()
                self.assertEqual(shown, (value,))
