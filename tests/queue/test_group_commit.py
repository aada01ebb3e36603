"""Concurrent calls of `add` share a transaction, and each gets the answer that it would alone."""

import asyncio
import os
import signal
import sqlite3
import sys
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from enum import Enum
from functools import partial
from itertools import count
from unittest import mock

from leasekit import JobConflict, SchemaTooNew, add, cancel, coroutines
from leasekit.backends.base import MAX_BATCH_BYTES
from leasekit.queue import group_commit
from leasekit.records import migrations
from leasekit.records.jobs import adding
from leasekit.tasks import Tasks
from leases import LeaseTable
from tests.backends.support import HandleTestCase
from tests.support.groups import (
    answer_of,
    call_together,
    calling_together,
    collecting,
    wait_for_calls,
    without_room,
)
from tests.support.holds import TIMEOUT_SECONDS
from tests.support.inner_calls import call_at_each_point
from tests.support.interrupts import (
    Timeout,
    time_out_at_each_point,
    time_out_by_signal,
    timing_out_on_sigint,
)
from tests.support.slow import slow
from tests.support.sqlite_only import sqlite_only

requires_posix = unittest.skipUnless(os.name == "posix", "requires POSIX")
STORED_INPUT = "queue, priority, payload, lane, task, lock_name, origin, unique_key, due > 0"

# The threads outlive the main one.
EXITING_PROGRAM = """
import threading, leasekit
from leasekit.queue.group_commit import GroupCommit
GroupCommit._has_room = lambda self: False
db = leasekit.connect()
leasekit.add("first", db=db)

def add_late(name):
    threading.main_thread().join()
    assert leasekit.add(name, db=db) == 1

for name in "abc":
    threading.Thread(target=add_late, args=[name]).start()
print("first a b c")
"""
# A signal handler forks while the main thread waits for its group, and the child returns from it.
FORKING_HANDLER = """
import os, signal, threading, leasekit
from tests.support.groups import collecting, wait_for_calls
db = leasekit.connect()
leasekit.add(db=db)
parent, has_forked = os.getpid(), threading.Event()

def fork(*_):
    if os.fork():
        assert os.wait()[1] == 0
        has_forked.set()

def interrupt():
    with collecting(db) as waiting:
        is_collecting.set()
        wait_for_calls(waiting, 1)
        signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
        has_forked.wait()

signal.signal(signal.SIGUSR1, fork)
is_collecting = threading.Event()
threading.Thread(target=interrupt).start()
is_collecting.wait()
try:
    assert leasekit.add("parent", db=db) == 1
except RuntimeError:
    os._exit(os.getpid() == parent or leasekit.add("child", db=db) != 1)
print("parent child")
"""


class GroupTestCase(HandleTestCase):
    def setUp(self):
        super().setUp()
        add(db=self.handle)
        self.groups = []  # the names in each transaction of the committer

        def add_group(jobs, session, original=adding.add_group):
            self.groups.append(names := [])
            return original((names.append(job.name) or job for job in jobs), session)

        self.enterContext(mock.patch.object(adding, "add_group", add_group))
        self.add_alone = self.enterContext(
            mock.patch.object(adding, "add_jobs", wraps=adding.add_jobs)
        )

    def adding(self, name, function=add, **options):
        return partial(function, name, db=self.handle, **options)

    def together(self, *calls):
        return call_together(self.handle, *calls)


class GroupTest(GroupTestCase):
    def test_one_transaction_stores_what_the_calls_would_alone(self):
        def calls(prefix):
            return [
                self.adding(f"{prefix}a", payload={"'\\%s\"": "é🔑"}, priority=-3),
                self.adding(f"{prefix}b'\\%s\"é", coroutines.add, queue="other", delay=60),
                partial(locked.add, 1),
                partial(unique.using(name=f"{prefix}d", priority=5).add_async, 2),
            ]

        tasks = Tasks(self.handle)
        locked = tasks.task(name="locked", lock="key/{key}")(lambda key: None)
        unique = tasks.task(name="unique", unique=True, queue="third")(lambda key: None)
        alone = list(map(answer_of, calls("1")))
        self.add_alone.reset_mock()
        answers = self.together(*calls("2"))
        self.assertEqual((alone[:2], answers[:2], len(self.groups)), ([1, 1], [1, 1], 1))
        self.add_alone.assert_not_called()
        self.assertCountEqual(self.names()[4:], ["2a", "2b'\\%s\"é", *answers[2:]])
        self.assertCountEqual(self.jobs(STORED_INPUT)[4:], self.jobs(STORED_INPUT)[:4])

    def test_each_call_gets_its_own_answer(self):
        add("old", "cancelled", payload={"a": 1, "b": 2})
        cancel("cancelled")
        answers = self.together(
            self.adding("old", payload=3),
            self.adding("old", payload={"b": 2, "a": 1}),
            self.adding("old", payload={"a": 1, "b": 2}, queue="other"),
            self.adding("cancelled", payload={"a": 1, "b": 2}),
            self.adding("invalid", coroutines.add, payload=set()),
            self.adding("new", payload=1),
            self.adding("new", coroutines.add, payload=1),
            self.adding("new", coroutines.add, payload=2),
        )
        self.assertEqual(answers, [JobConflict, 0, JobConflict, 0, TypeError, 1, 0, JobConflict])
        self.assertEqual(self.jobs("name, payload")[2:], [("new", "1")])

    def test_name_can_be_a_member_of_an_enum(self):
        name = Enum("Job", {"NIGHTLY": "nightly"}, type=str).NIGHTLY
        self.assertEqual(self.together(*map(self.adding, ["a", name, "z"])), [1] * 3)

    def test_repeated_calls_need_no_transaction_each(self):
        add("a", "b")
        self.assertEqual(self.together(*map(self.adding, "abcc")), [0, 0, 1, 0])
        self.add_alone.assert_not_called()

    def test_migration_by_a_later_release_is_noticed(self):
        add("old")
        self.execute("UPDATE leases_schema SET version = 99")
        self.assertEqual(self.together(*map(self.adding, ["old", "new"])), [SchemaTooNew] * 2)
        self.assertEqual(self.names(), ["old"])

    @sqlite_only
    def test_error_of_one_job_changes_no_other_answer(self):
        self.execute(
            "CREATE TRIGGER refuse BEFORE INSERT ON leases_queue WHEN new.name = 'b' "
            "BEGIN SELECT raise(ABORT, 'refused'); END"
        )
        first, refused, last = self.together(*map(self.adding, "abc"))
        self.assertEqual((first, refused.__name__, last), (1, "IntegrityError", 1))
        self.assertCountEqual(self.names(), "ac")

    def test_cancelled_coroutine_changes_no_other_answer(self):
        async def add_and_cancel():
            def cancel_late(*arguments, original=adding.add_group):
                new_names = original(*arguments)
                loop.call_soon_threadsafe(tasks[1].cancel)
                return new_names

            loop = asyncio.get_running_loop()
            self.enterContext(mock.patch.object(adding, "add_group", cancel_late))
            with collecting(self.handle):
                tasks = [loop.create_task(self.adding(name, coroutines.add)()) for name in "abc"]
                await asyncio.sleep(0)
                tasks[0].cancel()
                await asyncio.sleep(0)
            return await asyncio.wait_for(tasks[2], TIMEOUT_SECONDS)

        self.assertEqual((asyncio.run(add_and_cancel()), self.names()), (1, ["b", "c"]))

    def test_closed_event_loop_changes_no_other_answer(self):
        async def start():
            abandoned.send(None)

        abandoned = self.adding("a", coroutines.add)()
        self.addCleanup(abandoned.close)
        with ThreadPoolExecutor(1) as thread:
            with collecting(self.handle) as waiting:
                asyncio.run(start())
                other = thread.submit(answer_of, self.adding("b", coroutines.add))
                wait_for_calls(waiting, 2)
            self.assertEqual(other.result(TIMEOUT_SECONDS), 1)

    def test_group_keeps_its_limits(self):
        with mock.patch.object(group_commit, "MAX_GROUP_JOBS", 2):
            self.assertEqual(self.together(*map(self.adding, "abc")), [1] * 3)
        with mock.patch.object(group_commit, "MAX_BATCH_BYTES", 2000):
            self.together(*(self.adding(name, payload="x" * 1500) for name in "def"))
        self.assertEqual(list(map("".join, self.groups)), ["ab", "c", "de", "f"])
        self.assertEqual(self.together(self.adding("g", payload="x" * (MAX_BATCH_BYTES - 2))), [1])

    @sqlite_only
    def test_delay_of_a_call_that_joins_an_open_transaction_starts_at_that_call(self):
        def join_late(jobs, session, original=adding.add_group):
            return original((self.clock.sleep(100) or job for job in jobs), session)

        with mock.patch.object(adding, "add_group", join_late):
            self.together(self.adding("a", delay=1), self.adding("b", delay=1))
        (first,), (second,) = self.jobs("due")
        self.assertGreaterEqual(second - first, 100_000)

    @slow
    @sqlite_only
    def test_threads_do_not_wait_out_an_outage_again_after_their_group(self):
        def fail_slowly(*_):
            time.sleep(0.05)
            raise sqlite3.OperationalError("database is locked")

        self.handle._connections._outage._patience = 0.05
        with mock.patch.object(migrations, "prepare_queue", side_effect=fail_slowly) as tries:
            answers = self.together(*map(self.adding, "abc"))
        self.assertEqual((answers, tries.call_count), ([sqlite3.OperationalError] * 3, 1))

    def test_lone_call_starts_no_thread(self):
        with mock.patch.object(threading.Thread, "start", side_effect=AssertionError):
            self.assertEqual([self.adding(name)() for name in "abcdefa"], [1] * 6 + [0])

    def test_calls_that_arrive_during_a_commit_share_the_next(self):
        def wait_for_others(*arguments, original=adding.add_jobs):
            wait_for_calls(shared._waiting, 5)
            all_have_seen.wait(TIMEOUT_SECONDS)
            return original(*arguments)

        shared = group_commit.group_commit_of(self.handle)
        all_have_seen = threading.Barrier(shared._width)
        names = [f"job/{number}" for number in range(shared._width + 5)]
        with (
            mock.patch.object(group_commit, "MAX_LONE_WAIT_SECONDS", TIMEOUT_SECONDS),
            mock.patch.object(adding, "add_jobs", wait_for_others),
            ThreadPoolExecutor(len(names)) as threads,
        ):
            self.assertEqual(sum(threads.map(lambda name: self.adding(name)(), names)), len(names))
        self.assertEqual(list(map(len, self.groups)), [5])

    def test_call_runs_alone_if_no_thread_can_start(self):
        with without_room(), mock.patch.object(threading.Thread, "start", side_effect=RuntimeError):
            self.assertEqual([self.adding("job")() for _ in range(2)], [1, 0])

    def test_committer_ends_when_no_call_is_waiting(self):
        before = set(threading.enumerate())
        with without_room():
            self.assertEqual((self.adding("job")(), self.groups), (1, [["job"]]))
        self.wait_until(lambda: set(threading.enumerate()) <= before)


class InterruptionTest(GroupTestCase):
    def setUp(self):
        super().setUp()
        self.enterContext(without_room())
        numbers = count()
        self.add_new = lambda: self.adding(f"job/{next(numbers)}")()

    @slow
    def test_interrupted_caller_leaves_nothing_behind(self):
        start = threading.Thread.start  # the mask would defer the test's signal
        self.enterContext(mock.patch.object(group_commit, "start_with_signals_blocked", start))
        for place in time_out_at_each_point(self.add_new):
            self.assertEqual(self.add_new(), 1, place)

    @slow
    def test_signal_handler_can_add_during_a_call(self):
        for outcomes in call_at_each_point(self.add_new, self.add_new):
            self.assertEqual(outcomes[:2], (1, 1), outcomes.place)

    def test_interrupt_that_the_start_of_the_thread_replaces_is_not_lost(self):
        def start(_):
            try:
                time_out_by_signal()
            finally:
                raise RuntimeError("release unlocked lock")

        with mock.patch.object(group_commit, "start_with_signals_blocked", start):
            self.assertRaises(Timeout, self.add_new)

    @requires_posix
    def test_interrupt_during_the_commit_changes_no_other_answer(self):
        def interrupt(*arguments, original=adding.add_group):
            new_names = original(*arguments)
            signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
            self.assertTrue(has_raised.wait(TIMEOUT_SECONDS))
            return new_names

        def join_group():
            with collecting(self.handle) as waiting:
                is_collecting.set()
                wait_for_calls(waiting, 1)
                other = threads.submit(self.add_new)
                wait_for_calls(waiting, 2)
            return other.result(TIMEOUT_SECONDS)

        is_collecting, has_raised = threading.Event(), threading.Event()
        self.enterContext(mock.patch.object(adding, "add_group", interrupt))
        with ThreadPoolExecutor(2) as threads, timing_out_on_sigint():
            answer = threads.submit(join_group)
            is_collecting.wait(TIMEOUT_SECONDS)
            self.assertRaises(Timeout, self.add_new)
            has_raised.set()
            self.assertEqual((answer.result(), list(map(len, self.groups))), (1, [2]))

    def test_finalizer_on_the_committers_thread_can_add(self):
        class Payload(dict):
            def items(inner):
                if not answers:
                    answers.append(self.add_new())
                return super().items()

        answers = []
        call = self.adding("outer", coroutines.add, payload=Payload(key=1))
        with calling_together(self.handle, call) as (future,):
            self.assertEqual((future.result(TIMEOUT_SECONDS), answers), (1, [1]))

    def test_call_that_keeps_the_committer_from_starting_runs_alone(self):
        with mock.patch.object(group_commit, "CHECK_SECONDS", 0.01), threading._active_limbo_lock:
            self.assertEqual((self.add_new(), self.groups), (1, []))

    def test_call_inside_another_does_not_wait_for_the_committer(self):
        self.assertEqual(self.handle._pool.call(lambda session: self.add_new()), 1)
        self.assertEqual(self.groups, [])

    def test_greenlet_and_call_after_python_has_frozen_its_threads_run_alone(self):
        for owner, name in (sys, "is_finalizing"), (group_commit, "are_threads_greenlets"):
            with mock.patch.object(owner, name, return_value=True):
                self.assertEqual((self.add_new(), self.groups), (1, []))

    @sqlite_only
    def test_call_inside_a_block_of_its_thread_is_refused_at_once(self):
        with LeaseTable(self.db) as table, table.guard(table.claim("r", "A", now=0, ttl=9), now=0):
            self.assertRaises(RuntimeError, self.add_new)
        self.assertEqual(self.groups, [])

    @slow
    def test_threads_can_add_while_python_exits(self):
        self.check_program(EXITING_PROGRAM)

    @slow
    @requires_posix
    def test_child_of_a_signal_handler_does_not_wait_for_its_parents_group(self):
        self.check_program(FORKING_HANDLER)
