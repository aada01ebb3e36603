"""`fence` in the SQLite file that also has the leases and the queue."""

import asyncio
import sqlite3
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from unittest import mock

from leasekit import LeaseLost, add, cancel, coroutines, history, hold, sql, status, work
from leasekit.tasks import Tasks
from tests.project.documentation import requires_leasekit_sql
from tests.sql.support import SqlTestCase
from tests.support.commands import CommandTest
from tests.support.holds import TIMEOUT_SECONDS, HoldTestCase
from tests.support.slow import slow

WOULD_WAIT = r"own fenced transaction.*using\(connection=\.\.\.\)"


class OneFileTest(SqlTestCase):
    def address_of_application(self):
        self.app_file = self.db
        return self.db

    def test_stale_holder_is_rejected(self):
        with self.losing_hold(once=True) as stale:
            self.app.write_once(stale, "first")
            self.expire_leases()
            with self.hold() as successor:
                self.assertRaises(LeaseLost, self.app.write, stale, "stale")
                self.app.write(successor, "second")
        self.assertEqual(self.items(), ["first", "second"])

    def test_expired_lease_is_confirmed_by_reading(self):
        with self.hold(once=True) as held:
            self.expire_leases()
            self.assertIs(self.app.write_once(held, "step"), True)

    def test_job_that_was_forgotten_while_its_lease_was_expired_is_rejected(self):
        def handler(held):
            self.execute("DELETE FROM leases_queue")
            self.app.write(held, "stale")

        add("job")
        self.assertRaises(LeaseLost, self.run_job, handler)
        self.assertEqual(self.items(), [])

    def test_first_hold_can_create_the_tables_and_record_a_step(self):
        self.app.execute("DROP TABLE leases_fence")
        with self.hold(once=True) as held:
            self.app.call("create_tables")
            self.assertIs(self.app.write_once(held, "step"), True)

    def test_retry_skips_its_steps_and_follows_the_replay_rule(self):
        def handler(held):
            self.app.write_once(held, "first")
            if held.attempt == 1 or held.name == "stays":
                held.effect("mail", lambda key: None)
            if held.attempt == 1:
                raise ConnectionError
            with self.app.begin():
                self.app.call("fence", held)
                self.app.call("record_once", held, "second")
                self.app.call("add", f"after {held.name}", queue="other")

        add("stays", "departs")
        with mock.patch("leasekit.holds.effects.replay_rule.DEFAULT_WAIT_SECONDS", 0):
            self.assertEqual(self.work(handler), ["departs"])
        self.assertIn("skipped an earlier one's step 'mail'", status("departs").jobs[0].reason)
        self.assertEqual(self.items(), ["first", "first"])
        self.assertEqual([name for (name,) in self.jobs("name")][2:], ["after stays"])

    def test_write_on_another_connection_is_refused_until_the_commit(self):
        tasks = Tasks()
        task = tasks.task(name="task")(lambda: None)
        calls = lambda: add("new"), task.add, lambda: cancel("new"), hold("other").__enter__
        add("new")
        for options in {"once": True}, {}:
            with self.hold(str(options), **options) as held:
                with self.app.begin():
                    self.app.call("fence", held)
                    for call in calls:
                        self.assertRaisesRegex(RuntimeError, WOULD_WAIT, call)
                    self.app.insert("kept")
                self.app.insert("a later transaction")
                self.app.end("rollback")
                add("new")
        self.assertEqual(self.items(), ["kept", "kept"])

    def test_effect_in_the_transaction_gives_its_job_up_even_if_that_is_caught(self):
        def handler(held):
            with self.app.begin():
                self.app.call("fence", held)
                with suppress(RuntimeError):
                    held.effect("mail", calls.append)

        calls = []
        add("job")
        self.work(handler)
        ((state, attempts, reason),) = self.jobs("state, attempts, reason")
        self.assertEqual((state, attempts, calls), ("given up", 1, []))
        self.assertRegex(reason, WOULD_WAIT)

    @slow
    def test_effect_on_an_older_thread_stops_waiting_for_its_own_job(self):
        def handler(held):
            with ThreadPoolExecutor(1) as thread, self.app.begin():
                self.app.call("fence", held)
                thread.submit(held.effect, "mail", calls.append).result()

        calls = []
        add("job")
        self.enterContext(mock.patch("leasekit.holds.effects.step_call.OWN_LOCK_SECONDS", 0))
        self.enterContext(mock.patch("leasekit.holds.effects.protocol.BUSY_TIMEOUT_SECONDS", 0))
        self.assertEqual((self.work(handler, ttl=0.2), calls), (["job"], []))
        self.assertRegex(self.jobs("reason")[0][0], WOULD_WAIT)

    def test_coroutine_is_refused_only_inside_the_transaction(self):
        async def main():
            async with coroutines.hold("job", once=True) as held:
                beside = asyncio.create_task(held.effect("beside", mail))
                with self.app.begin():
                    sql.fence(self.app.connection, held)
                    with self.assertRaisesRegex(RuntimeError, WOULD_WAIT):
                        await coroutines.add("new")
                    await asyncio.sleep(0.01)
                self.assertEqual(await beside, "sent")

        async def mail(key):
            return "sent"

        asyncio.run(main())


@slow
@requires_leasekit_sql
class LongTransactionTest(HoldTestCase):
    def test_lock_stops_no_job_of_its_worker(self):
        def long_job(held):
            self.assertTrue(has_started.wait(TIMEOUT_SECONDS))
            with closing(sqlite3.connect(self.db)) as connection, connection:
                sql.fence(connection, held)
                is_locked.set()
                time.sleep(0.8)

        def mail(key):
            has_started.set()
            is_locked.wait(TIMEOUT_SECONDS)

        def handler(held):
            runs.append(held.name)
            if held.name == "long":
                long_job(held)
            elif held.name == "effect":
                held.effect("mail", mail)
            else:
                is_locked.wait(TIMEOUT_SECONDS)
                with mock.patch("leasekit.backends.retry.BUSY_TIMEOUT_SECONDS", 0.1):
                    add("child", queue="other")

        runs, has_started, is_locked = [], threading.Event(), threading.Event()
        add("long", "effect", "parent")
        with closing(sqlite3.connect(self.db)) as connection:
            sql.create_tables(connection)
        self.assertEqual(work(handler, ttl=0.2, concurrency=3, attempts=1), [])
        self.assertEqual(sorted(runs), ["effect", "long", "parent"])


# Each job's transaction lasts for its payload, in seconds.
WORKER = """
import sqlite3, time
from contextlib import closing
from leasekit import sql, work

def handler(held):
    with closing(sqlite3.connect("jobs.db")) as connection, connection:
        sql.fence(connection, held)
        print("locked", flush=True)
        connection.execute("INSERT INTO run VALUES (?)", [held.name])
        time.sleep(held.payload)
    time.sleep(0.3)

work(handler, db="jobs.db", ttl=1)
"""


@slow
@requires_leasekit_sql
class TwoWorkersTest(CommandTest):
    def run_workers(self, seconds):
        db = self.folder / "jobs.db"
        add("long", payload=seconds, db=db)
        with closing(sqlite3.connect(db)) as connection:
            sql.create_tables(connection)
            connection.execute("CREATE TABLE run (name)")
            workers = [self.start(program=(sys.executable, "-c", WORKER)) for _ in range(2)]
            self.assertEqual([each.wait(TIMEOUT_SECONDS) for each in workers], [0, 0])
            self.assertEqual(connection.execute("SELECT * FROM run").fetchall(), [("long",)])
        kinds = [event.event for event in history("long", db=db)]
        self.assertEqual(kinds, ["started", "succeeded"])

    def test_other_worker_waits_as_after_an_outage(self):
        self.run_workers(2.5)

    def test_other_worker_waits_even_if_its_first_try_gets_the_lock(self):
        self.run_workers(1.35)
