"""`leasekit.sql.add`: a job exists if and only if the application's transaction commits."""

import threading
from contextlib import suppress
from unittest import mock

from leasekit import JobConflict, SchemaTooNew, add, result, sql, status
from tests.sql.support import SqlTestCase
from tests.support.slow import slow

HOSTILE = "ключ '); DROP TABLE item; -- %s %(queue)s {now} :queue ? \\"


class AddContract:
    """What every driver must do. It is part of `test_contract.ContractTest`."""

    def added(self):
        return [name for (name,) in self.committed("SELECT name FROM leases_queue ORDER BY number")]

    def test_job_is_added_only_when_the_transaction_commits(self):
        add(db=self.app_address)
        for names in ["a"], ["c", "b"]:
            before = self.added()
            with suppress(InterruptedError), self.app.begin():
                self.app.call("add", *names)
                raise InterruptedError
            with self.app.begin():
                self.assertEqual(self.app.call("add", *names), len(names))
                self.assertEqual(self.added(), before)
        self.assertEqual(self.added(), ["a", "c", "b"])

    def test_worker_runs_the_added_jobs_with_their_options(self):
        def echo(held):
            order.append(held.name)
            return held.payload

        order = []
        add(db=self.app_address)
        with self.app.begin():
            self.app.call("add", "plain", queue=HOSTILE)
            self.app.call("add", HOSTILE, payload=[HOSTILE], queue=HOSTILE, priority=2**31 - 1)
            self.app.call("add", "delayed", delay=40 * 86400)
        self.work(echo, queue=HOSTILE, db=self.app_address)
        self.assertEqual(order, [HOSTILE, "plain"])
        self.assertEqual([result(name, db=self.app_address) for name in order], [[HOSTILE], None])
        delays = self.committed("SELECT due - ready_at FROM leases_queue WHERE name = 'delayed'")
        self.assertEqual(delays, [(40 * 86400_000,)])

    def test_conflict_adds_nothing_and_leaves_the_transaction_usable(self):
        add("old", payload={"x": 1, "y": 2}, db=self.app_address)
        with self.app.begin():
            self.app.insert("before")
            self.assertRaises(JobConflict, self.app.call, "add", "new", "old")
            self.assertRaises(JobConflict, self.app.call, "add", "old", queue="other")
            self.assertEqual(self.app.call("add", "old", "next", payload={"y": 2, "x": 1}), 1)
            self.app.insert("after")
        self.assertEqual((self.added(), self.items()), (["old", "next"], ["after", "before"]))

    def test_missing_queue_is_reported_and_not_created(self):
        with self.app.begin():
            self.app.insert("before")
            self.assertRaisesRegex(ValueError, "no job queue", self.app.call, "add", "job")
        self.assertEqual(self.items(), ["before"])
        self.assertRaisesRegex(Exception, "leases_queue", self.added)

    def test_add_is_refused_in_autocommit_mode(self):
        add(db=self.app_address)
        app = self.connect_in_autocommit_mode()
        self.assertRaisesRegex(ValueError, "autocommit", app.call, "add", "job")
        self.assertEqual(self.added(), [])


class AddTest(SqlTestCase):
    def setUp(self):
        super().setUp()
        add("old", db=self.app_address)

    def test_conflict_in_a_later_piece_undoes_the_earlier_ones(self):
        with mock.patch("leasekit.sql.adding.MAX_PIECE_NAMES", 2), self.app.begin():
            self.assertRaises(JobConflict, self.app.call, "add", *"abc", "old", payload=1)
            self.assertEqual(self.app.call("add", *"defdg"), 4)
        names = [job.name for job in status(db=self.app_address).jobs]
        self.assertEqual(names, ["old", *"defg"])

    def test_queue_of_a_later_release_is_refused(self):
        with self.app.begin():
            self.app.execute("UPDATE leases_schema SET version = 99")
            self.assertRaises(SchemaTooNew, self.app.call, "add", "job")
        self.assertEqual(self.committed("SELECT name FROM leases_queue"), [("old",)])


class SQLiteTest(SqlTestCase):
    def test_queue_in_an_attached_file_is_refused(self):
        add()
        self.app.connection.execute("ATTACH ? AS jobs", [str(self.db)])
        self.assertRaisesRegex(ValueError, "no job queue", sql.add, self.app.connection, "job")

    @slow
    def test_add_waits_for_another_writer_in_a_deferred_transaction(self):
        add(db=self.app_address)
        other = self.connect_sqlite(self.app_file)
        other.execute("INSERT INTO item VALUES ('other')")
        timer = threading.Timer(0.2, other.commit)
        timer.start()
        self.addCleanup(timer.join)
        with self.app.begin():
            self.app.execute("BEGIN")
            self.assertEqual(self.app.call("add", "job"), 1)
