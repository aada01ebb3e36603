"""Test the groups of concurrent calls of `add` on PostgreSQL.

python3 -m unittest tests.integration.postgres.test_group_commit
"""

import os
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import psycopg

from leasekit import OutcomeUnknown, Unfit, add, connect, coroutines, forget, sql
from leasekit.backends.postgres.bulk import EXCLUDE_CHANGES
from leasekit.backends.postgres.driver import Connection
from leasekit.backends.postgres.session import PostgresSession
from leasekit.queue.group_commit import MAX_SERVER_JOB_BYTES
from leasekit.tasks import Tasks
from tests.integration.support.backend import COUNT_LOCK_WAITERS, PostgresQueueTestCase
from tests.integration.support.postgres import commit_reply_proxy, drop_unnoticed
from tests.queue import test_group_commit
from tests.support.groups import calling_together
from tests.support.holds import TIMEOUT_SECONDS


class GroupTest(test_group_commit.GroupTest, PostgresQueueTestCase):
    def test_name_that_the_server_refuses_changes_no_other_answer(self):
        answers = self.together(*map(self.adding, ["a", os.urandom(4000).hex(), "c"]))
        self.assertEqual((answers, sorted(self.names())), ([1, Unfit, 1], ["a", "c"]))

    def test_name_that_the_server_returns_with_another_code_point_is_new(self):
        admin = self.enterContext(psycopg.connect(self.url, autocommit=True))
        admin.execute(
            f"CREATE DATABASE {self.schema} ENCODING EUC_JP LOCALE 'C' TEMPLATE template0"
        )
        self.addCleanup(admin.execute, f"DROP DATABASE {self.schema}")
        self.handle = self.enterContext(connect(f"postgresql:///{self.schema}"))
        add(db=self.handle)
        self.assertEqual(self.together(*map(self.adding, "a\N{BROKEN BAR}")), [1, 1])

    def test_large_job_is_added_beside_the_group(self):
        large = self.adding("large", payload="x" * MAX_SERVER_JOB_BYTES)
        answers = self.together(large, self.adding("small"))
        self.assertEqual((answers, self.groups), ([1, 1], [["small"]]))

    def test_blocked_name_in_a_group_delays_only_its_own_call(self):
        with psycopg.connect(self.url) as connection:
            sql.add(connection, "b")
            self.handle._connections._outage._patience = 0  # as after a long wait for the committer
            with calling_together(self.handle, *map(self.adding, "abc")) as (a, blocked, c):
                self.assertEqual((a.result(2), c.result(2), blocked.done()), (1, 1, False))
                connection.commit()
                self.assertEqual(blocked.result(TIMEOUT_SECONDS), 0)

    def test_names_are_inserted_in_order(self):
        self.together(*map(self.adding, "cab"))
        self.assertEqual(self.names(), ["a", "b", "c"])

    def test_group_waits_for_a_bulk_change(self):
        with psycopg.connect(self.url) as connection:
            connection.execute(EXCLUDE_CHANGES)
            with calling_together(self.handle, self.adding("a")) as (call,):
                self.wait_until(lambda: call.done() or self.add_alone.called)
                self.assertEqual(self.names(), [])
                connection.rollback()
                self.assertEqual(call.result(TIMEOUT_SECONDS), 1)

    def test_blocked_lone_calls_do_not_delay_the_others(self):
        with ThreadPoolExecutor(12) as threads, psycopg.connect(self.url) as connection:
            sql.add(connection, "blocked")
            blocked = [threads.submit(self.adding("blocked")) for _ in range(3)]
            self.wait_until(lambda: self.query(COUNT_LOCK_WAITERS) == [(3,)])
            others = threads.map(lambda name: self.adding(name)(), "abcdefgh", timeout=2)
            self.assertEqual(list(others), [1] * 8)
            connection.rollback()
            self.assertEqual(sorted(each.result() for each in blocked), [0, 0, 1])

    def test_each_queue_with_a_due_job_and_no_backlog_is_announced_once(self):
        add("waiting", queue="busy")
        calls = [
            self.adding("a"),
            self.adding("b"),
            self.adding("c", queue="busy"),
            self.adding("d", queue="delayed", delay=60),
            self.adding("e", queue="idle"),
        ]
        with mock.patch.object(PostgresSession, "announce") as announce:
            self.together(*calls)
        self.assertCountEqual(announce.mock_calls, [mock.call("default"), mock.call("idle")])

    def test_lost_reply_is_not_reported_as_a_duplicate(self):
        self.handle.close()
        with (
            psycopg.connect(self.url) as direct,
            commit_reply_proxy(direct.info) as (environment, lose_reply),
            mock.patch.dict(os.environ, environment),
        ):
            add(db=self.handle)
            lose_reply.set()
            calls = self.adding("a"), self.adding("b", coroutines.add), self.adding("a")
            self.assertEqual(self.together(*calls), [OutcomeUnknown, OutcomeUnknown, 0])
        self.assertEqual(self.names(), ["a", "b"])

    def test_group_that_was_lost_with_its_connection_is_repeated(self):
        def drop_once(connection):
            patch.stop()
            return drop_unnoticed(connection)

        patch = mock.patch.object(Connection, "has_input", drop_once)
        patch.start()
        self.assertEqual(self.together(self.adding("a"), self.adding("b", coroutines.add)), [1, 1])
        self.assertCountEqual(self.names(), "ab")

    def test_job_that_has_been_removed_after_a_lost_reply_is_not_added_again(self):
        def lose_reply(session, *arguments, original=PostgresSession.insert_group):
            original(session, *arguments)
            tasks.work()
            forget(before=0)
            raise OutcomeUnknown

        tasks = Tasks(self.handle)
        task = tasks.task(name="task")(lambda: None)
        with (
            mock.patch.object(PostgresSession, "insert_group", lose_reply),
            mock.patch.object(PostgresSession, "was_dropped", return_value=True),
        ):
            self.assertEqual(self.together(task.add, task.add_async), [OutcomeUnknown] * 2)
        self.assertEqual(self.names(), [])


class InterruptionTest(test_group_commit.InterruptionTest, PostgresQueueTestCase):
    pass
