"""The handle that `connect` returns: who can share it, and which connections it keeps."""

import asyncio
import gc
import itertools
import os
import sqlite3
import sys
import sysconfig
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from importlib.util import find_spec
from unittest import mock

import leasekit
from leasekit import JobConflict, JobUnfinished, SchemaTooNew, add, connect, coroutines, result
from leasekit.backends.urls import locate
from leasekit.queue.shared_threads import ADD_THREADS
from tests.backends.support import HandleTestCase, on_other_thread, on_this_thread
from tests.support.holds import TIMEOUT_SECONDS, run_empty_block
from tests.support.slow import slow
from tests.support.wal_files import list_files

requires_posix = unittest.skipUnless(os.name == "posix", "requires POSIX")

# As under `gunicorn --preload`. The parent keeps adding jobs on another thread while it forks.
FORKING_SERVER = """
import os, threading, leasekit
db = leasekit.connect()
added, is_done = ["main"], threading.Event()

def add_jobs():
    while not is_done.is_set():
        name = f"thread/{len(added)}"
        leasekit.add(name, db=db)
        added.append(name)

leasekit.add("main", db=db)
thread = threading.Thread(target=add_jobs)
thread.start()
for number in range(3):
    if os.fork() == 0:
        leasekit.add(f"child/{number}", db=db)
        other = threading.Thread(target=lambda: leasekit.add(f"child/{number}/thread", db=db))
        other.start()
        other.join()
        raise SystemExit
    assert os.wait()[1] == 0
    added += f"child/{number}", f"child/{number}/thread"
is_done.set()
thread.join()
leasekit.add("last", db=db)
print("last", *added)
"""
# Each child gets a handle that two threads of its parent have used.
MULTIPROCESSING = """
import multiprocessing, threading, leasekit
db = leasekit.connect()
for method in multiprocessing.get_all_start_methods():
    leasekit.add(f"{method}/main", db=db)
    child = multiprocessing.get_context(method).Process
    for name, kind in (f"{method}/thread", threading.Thread), (f"{method}/child", child):
        task = kind(target=leasekit.add, args=[name], kwargs={"db": db})
        task.start()
        task.join()
    print(f"{method}/main {method}/thread {method}/child", flush=True)
"""
# gunicorn's gevent worker patches the standard library after the application was preloaded.
PATCHED_SERVER = """
import leasekit
db = leasekit.connect()
leasekit.add(db=db)
from gevent import joinall, monkey, spawn
monkey.patch_all(ssl=False)
joinall([spawn(leasekit.add, str(number), db=db) for number in range(20)], raise_error=True)
print(*range(20))
"""


class HandleTest(HandleTestCase):
    def test_every_function_uses_the_handle_instead_of_the_environment(self):
        def use_all(prefix, db):
            first, second = f"{prefix}/1", f"{prefix}/2"
            self.assertEqual(leasekit.add_many({first: 1, second: 2}, db=db), 2)
            leasekit.cancel(second, db=db)
            self.assertEqual(leasekit.retry(second, db=db), [second])
            self.assertEqual(leasekit.work(lambda held: held.payload, db=db), [])
            self.assertEqual(result(second, db=db), 2)
            self.assertEqual(leasekit.status(db=db).counts["done"], 2)
            self.assertEqual(leasekit.history(first, db=db)[-1].event, "succeeded")
            self.assertEqual(leasekit.retention(max_events=99, db=db), leasekit.retention(db=db))
            with self.assertRaisesRegex(ValueError, "step"):
                leasekit.resolve(first, "step", attempt=1, again=True, db=db)
            self.assertEqual(leasekit.forget(first, second, db=db), 2)
            self.assertEqual(run_empty_block(leasekit.hold(prefix, db=db)).epoch, 1)

        with mock.patch("leasekit.backends.urls.DB_VARIABLE", "UNSET"):
            use_all("main", self.handle)
            on_other_thread(use_all, "other", self.handle)

    def test_calls_reuse_a_connection_even_after_an_error(self):
        sessions = self.count_sessions()
        for call in on_this_thread, on_other_thread, on_other_thread:
            call(add, "job", db=self.handle)
            self.assertRaises(JobConflict, call, add, "job", payload=1, db=self.handle)
            self.assertRaises(JobUnfinished, call, result, "job", db=self.handle)
        self.assertEqual(sessions.call_count, 1)

    def test_threads_and_tasks_share_four_connections(self):
        async def add_from_tasks():
            calls = (coroutines.add(f"task/{n}", db=self.handle) for n in range(20))
            return sum(await asyncio.gather(*calls))

        add()
        sessions = self.count_sessions()
        with ThreadPoolExecutor(12) as threads:
            counts = threads.map(lambda n: add(f"thread/{n}", db=self.handle), range(24))
            self.assertEqual(asyncio.run(add_from_tasks()) + sum(counts), 44)
        self.assertLessEqual(sessions.call_count, 4)
        self.assertEqual(len(self.names()), 44)

    def cancel_blocked_adds(self, count):
        """Cancel tasks while the database is slow. Return how many of their calls reach it."""

        def add_slowly(*arguments):
            calls.append(may_continue.wait(TIMEOUT_SECONDS))

        async def add_and_cancel():
            adds = [coroutines.add(str(number), "other", db=self.handle) for number in range(count)]
            tasks = list(map(asyncio.create_task, adds))
            await asyncio.sleep(0)
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            may_continue.set()

        calls, may_continue = [], threading.Event()
        with mock.patch("leasekit.queue.api.add_jobs", add_slowly):
            asyncio.run(add_and_cancel())
            self.handle.close()
        return len(calls)

    def test_cancelled_tasks_leave_no_backlog_of_calls(self):
        self.assertLessEqual(self.cancel_blocked_adds(100), ADD_THREADS)

    def test_reading_creates_nothing(self):
        for call in on_this_thread, on_other_thread:
            self.assertRaises(FileNotFoundError, call, result, "job", db=self.handle)
            self.assertRaises(FileNotFoundError, call, leasekit.status, db=self.handle)
        self.assertFalse(locate().exists())

    def test_migration_by_a_later_release_is_noticed(self):
        add("done", db=self.handle)
        self.work(lambda held: 1)
        self.execute("UPDATE leases_schema SET version = 99")
        for function, name in (
            (add, "new"),
            (add, "done"),
            (result, "done"),
            (leasekit.forget, "done"),
        ):
            self.assertRaises(SchemaTooNew, function, name, db=self.handle)
        self.assertEqual(self.names(), ["done"])

    @slow
    @requires_posix
    def test_forked_children_and_their_parent_all_use_the_handle(self):
        self.check_program(FORKING_SERVER)

    @slow
    def test_handle_reaches_a_child_under_every_start_method(self):
        self.check_program(MULTIPROCESSING)

    @slow
    @unittest.skipUnless(os.name == "posix" and find_spec("gevent"), "it requires gevent and POSIX")
    def test_greenlets_share_a_handle_that_predates_gevent(self):
        self.check_program(PATCHED_SERVER)


class FileTest(HandleTestCase):
    def files(self):
        return list_files(self.folder)

    def test_file_is_opened_on_first_use_and_closed_with_the_handle(self):
        self.assertEqual(self.files(), [])
        add("a", db=self.handle)
        on_other_thread(add, "b", db=self.handle)
        self.assertIn("jobs.db-wal", self.files())
        self.handle.close()
        self.assertEqual(self.files(), ["jobs.db"])

    def test_any_thread_closes_the_file_by_closing_or_dropping_the_handle(self):
        handles = [connect()]
        for close in lambda: handles[0].close(), handles.clear:
            add("job", db=handles[0])
            on_other_thread(close)
            if sysconfig.get_config_var("Py_GIL_DISABLED"):
                gc.collect()  # until then, this build can keep an object of another thread
            self.assertEqual(self.files(), ["jobs.db"])

    def test_only_the_master_of_uwsgi_closes_the_file_after_each_call(self):
        def hold_briefly(name, db):
            run_empty_block(leasekit.hold(name, db=db))

        add()  # these import their modules, which the patch would otherwise remove
        hold_briefly("name", None)
        for worker_id, call in itertools.product((0, 1), (add, hold_briefly)):
            uwsgi = mock.Mock(**{"worker_id.return_value": worker_id, "mule_id.return_value": 0})
            with mock.patch.dict(sys.modules, uwsgi=uwsgi):
                call("job", db=self.handle)
            self.assertEqual("jobs.db-wal" in self.files(), bool(worker_id))
            self.handle.close()

    def test_reading_leaves_another_programs_database_alone(self):
        with closing(sqlite3.connect(self.db)) as connection:
            connection.execute("CREATE TABLE item (value)")
        self.assertRaises(leasekit.JobNotFound, result, "job", db=self.handle)
        self.assertEqual(self.rows("SELECT name FROM sqlite_master"), [("item",)])

    @requires_posix
    def test_deleted_database_is_created_again(self):
        for call in on_this_thread, on_other_thread:
            call(add, "old", db=self.handle)
            for path in self.folder.iterdir():
                path.unlink()
            self.assertRaises(FileNotFoundError, call, result, "old", db=self.handle)
            call(add, "new", db=self.handle)
            self.assertEqual(self.names(), ["new"])

    @requires_posix
    def test_replaced_file_is_not_opened_beside_the_old_wal(self):
        restored = self.folder / "restored.db"
        add("restored", db=restored)
        add("old", db=self.handle)
        restored.replace(self.db)
        for call in on_this_thread, on_other_thread:
            for function in add, result:
                with self.assertRaisesRegex(sqlite3.OperationalError, "replaced"):
                    call(function, "old", db=self.handle)
        for suffix in "-wal", "-shm":
            os.remove(f"{self.db}{suffix}")
        add("new", db=self.handle)
        self.assertEqual(self.names(), ["restored", "new"])

    @slow
    def test_waiting_callers_share_the_error_of_an_outage(self):
        def time_out(*arguments):
            time.sleep(0.2)
            raise sqlite3.OperationalError("database is locked")

        sessions = self.count_sessions()
        sessions.side_effect = time_out
        with (
            mock.patch("leasekit.backends.pool.BUSY_TIMEOUT_SECONDS", 0.05),
            connect() as handle,
            ThreadPoolExecutor(40) as threads,
        ):
            calls = [threads.submit(add, str(n), db=handle) for n in range(40)]
        self.assertEqual({type(call.exception()) for call in calls}, {sqlite3.OperationalError})
        self.assertLess(sessions.call_count, 40)
