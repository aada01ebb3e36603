"""The pool that lends connections: waiting, closing, forks, interrupts and inner calls."""

import asyncio
import gc
import itertools
import os
import signal
import threading
import unittest
import warnings
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing, contextmanager, suppress
from functools import partial
from importlib.util import find_spec
from unittest import mock

from leasekit import Done, JobNotFound, add, coroutines, hold, result
from leasekit.backends.connection_pool import ConnectionPool, can_wait
from leasekit.backends.lazy_session import LazySession
from leasekit.backends.pool import POOL_SIZE
from leasekit.backends.shared_session import SharedSession
from leasekit.backends.urls import locate, locate_pooled
from leasekit.errors import ServerBusy
from tests.backends.support import HandleTestCase, on_other_thread
from tests.support.holds import TIMEOUT_SECONDS, run_empty_block
from tests.support.inner_calls import call_at_each_point
from tests.support.interrupts import Timeout, time_out_at_each_point, time_out_by_signal
from tests.support.slow import slow

requires_posix = unittest.skipUnless(os.name == "posix", "requires POSIX")
MOMENT_SECONDS = 0.1  # long enough for a call that does not wait

FORK = """
import os, threading, time, leasekit
from leasekit.backends.urls import locate_pooled

def fork(name, db):
    if os.fork() == 0:
        leasekit.add(name, db=db)
        os._exit(0)
    assert os.wait()[1] == 0
    print(name)

def start(function, *arguments):
    thread = threading.Thread(target=function, args=arguments)
    thread.start()
    return thread
"""
# Each handle has lent all its connections, one of them to the main thread.
FORK_DURING_CALLS = f"""{FORK}
handles = leasekit.connect(), leasekit.connect()
leasekit.add(db=handles[0])
all_lent = threading.Barrier(9)

def linger(seconds):
    return lambda session: (all_lent.wait(), time.sleep(seconds))

start(lambda: (all_lent.wait(), fork("child", handles[0])))
for number in range(1, 8):
    start(locate_pooled(handles[number % 2]).call, linger(0.05 * number))
locate_pooled(handles[0]).call(linger(0.1))
leasekit.add("parent", db=handles[0])
print("parent")
"""
HANDLE_DURING_FORK = f"""{FORK}
def use_new_handle():
    is_lent.wait()
    time.sleep(0.1)
    handles.append(leasekit.connect())
    leasekit.add("new", db=handles[1])

handles, is_lent = [leasekit.connect()], threading.Event()
start(locate_pooled(handles[0]).call, lambda session: (is_lent.set(), time.sleep(0.5)))
thread = start(use_new_handle)
is_lent.wait()
fork("child", handles[0])
thread.join()
print("new")
"""
# The first hook runs while the handle is closed for the fork.
CALLS_AROUND_FORK = f"""
import os
os.register_at_fork(before=lambda: leasekit.add("hook", db=db))
{FORK}
db = leasekit.connect()
fork("child", db)
locate_pooled(db).call(lambda session: os.wait() if os.fork() else os._exit(0))
print("hook")
"""
GREENLETS = """
import leasekit
from leasekit.backends.urls import locate_pooled
db = leasekit.connect()
leasekit.add(db=db)
from gevent import get_hub, joinall, monkey, sleep, spawn
monkey.patch_all(ssl=False, queue={patches_queue})
sessions = set()

def linger(session):
    sessions.add(session)
    sleep(0.01)

calls = [spawn(locate_pooled(db).call, linger) for _ in range(20)]
joinall([*calls, spawn(db.close)], raise_error=True)
leasekit.add(db=db)
kept = locate_pooled(db).call(lambda each: each)
assert get_hub().threadpool.apply(locate_pooled(db).call, [lambda each: each]) is not kept
assert len(sessions) == 4, sessions
"""


class Hang(BaseException):
    pass


def identity(value):
    return value


def drop_leases(session):
    with session.transaction() as transaction:
        transaction.change_schema(["DROP TABLE lease"])


@requires_posix
class PoolTestCase(HandleTestCase):
    def setUp(self):
        def raise_hang(*_):
            raise Hang

        super().setUp()
        add(db=self.handle)
        self.pooled = locate_pooled(self.handle)
        self.threads = ThreadPoolExecutor(2 * POOL_SIZE)
        self.addCleanup(self.threads.shutdown)
        self.addCleanup(signal.signal, signal.SIGALRM, signal.signal(signal.SIGALRM, raise_hang))
        self.addCleanup(signal.alarm, 0)
        signal.alarm(round(4 * TIMEOUT_SECONDS))

    @contextmanager
    def lending(self, call, count):
        """Keep `count` calls of other threads in progress, and yield their sessions."""

        def linger(session):
            sessions.append(session)
            all_lent.wait()
            may_return.wait(8 * TIMEOUT_SECONDS)

        sessions, may_return = [], threading.Event()
        all_lent = threading.Barrier(count + 1, timeout=TIMEOUT_SECONDS)
        calls = [self.threads.submit(call, linger) for _ in range(count)]
        try:
            all_lent.wait()
            yield sessions
        finally:
            may_return.set()
            for each in calls:
                each.result(TIMEOUT_SECONDS)

    def assert_waits(self, future):
        self.assertFalse(wait([future], MOMENT_SECONDS).done)

    def assert_nothing_is_lent(self):
        self.assertTrue(can_wait())
        with self.lending(self.pooled.call, POOL_SIZE) as sessions:
            self.assertEqual(len(set(sessions)), POOL_SIZE)


class LendingTest(PoolTestCase):
    def test_call_runs_on_the_calling_thread(self):
        def is_on_own_thread():
            return self.pooled.call(lambda _: threading.get_ident()) == threading.get_ident()

        self.assertTrue(on_other_thread(is_on_own_thread))

    def test_coroutine_adds_while_the_default_executor_is_busy(self):
        async def add_from_its_only_thread():
            loop = asyncio.get_running_loop()
            loop.set_default_executor(ThreadPoolExecutor(1))
            adding = partial(asyncio.run_coroutine_threadsafe, loop=loop)
            call = coroutines.add("job", db=self.handle)
            return await asyncio.to_thread(lambda: adding(call).result(TIMEOUT_SECONDS))

        self.assertEqual(asyncio.run(add_from_its_only_thread()), 1)

    def test_session_is_usable_only_by_its_borrower(self):
        def check(session):
            self.assertIsNone(session.leases.get("job"))
            self.assertIsNone(session.sink.get("job"))
            self.assertIs(session.backend, locate(self.handle))
            self.assertTrue(session.is_usable())
            self.assertFalse(on_other_thread(session.is_usable))
            return session

        session = on_other_thread(self.pooled.call, check)
        self.assertIs(self.pooled.call(check), session)
        self.assertFalse(session.is_usable())

    def test_caller_waits_while_all_connections_are_lent(self):
        with self.lending(self.pooled.call, POOL_SIZE) as sessions:
            self.assert_waits(call := self.threads.submit(self.pooled.call, identity))
        self.assertIn(call.result(TIMEOUT_SECONDS), sessions)

    def test_threads_that_close_together_wait_for_the_calls(self):
        with self.lending(self.pooled.call, POOL_SIZE) as sessions:
            closings = [self.threads.submit(self.handle.close) for _ in range(3)]
            self.assert_waits(closings[0])
        self.assertFalse(wait(closings, TIMEOUT_SECONDS).not_done)
        self.assertNotIn(self.pooled.call(identity), sessions)

    def test_connection_of_an_interrupted_call_is_closed(self):
        def press_ctrl_c(_):
            raise KeyboardInterrupt

        for kind, interrupt in (KeyboardInterrupt, press_ctrl_c), (Timeout, time_out_by_signal):
            session = self.pooled.call(identity)
            with mock.patch.object(session, "close", wraps=session.close) as close:
                self.assertRaises(kind, self.pooled.call, interrupt)
            close.assert_called_once()
            self.assertFalse(session.is_usable())
            self.assertIsNot(self.pooled.call(identity), session)

    def test_connection_is_not_lent_if_a_second_interrupt_keeps_it_open(self):
        session = self.pooled.call(identity)
        with mock.patch.object(LazySession, "close", side_effect=KeyboardInterrupt):
            self.assertRaises(KeyboardInterrupt, self.pooled.call, time_out_by_signal)
        self.assertIsNot(self.pooled.call(identity), session)

    def test_inner_call_gets_an_extra_connection_instead_of_waiting(self):
        def outer(session):
            return session, self.pooled.call(identity), self.pooled.call(identity)

        with (
            self.lending(self.pooled.call, POOL_SIZE - 1) as sessions,
            mock.patch.object(
                LazySession, "close", autospec=True, side_effect=LazySession.close
            ) as close,
        ):
            self.assertEqual(len({*sessions, *self.pooled.call(outer)}), POOL_SIZE + 2)
        self.assertEqual(close.call_count, 2)

    def test_inner_close_leaves_the_lent_connections_open(self):
        def outer(session):
            idle = self.pooled.call(identity)
            self.handle.close()
            self.assertIsNot(self.pooled.call(identity), idle)
            return session.read(("SELECT 1", {})).results

        self.assertEqual(self.pooled.call(outer), [[(1,)]])

    def test_child_process_does_not_count_its_parents_borrowers(self):
        def ask_as_child(_):
            with mock.patch("os.getpid", return_value=0):
                return can_wait()

        self.assertTrue(ConnectionPool(locate(), 1, 1).run(ask_as_child))

    @slow
    def test_interrupt_at_any_point_loses_no_connection(self):
        def read_missing_job():
            with self.assertRaises(JobNotFound):
                result("missing", db=self.handle)

        def use_and_close():
            pool.run(LazySession.finish)
            pool.close()

        names, pool = map(str, itertools.count()), self.pooled.pool
        # An interrupt while a file is being opened leaves it to the garbage collector.
        self.enterContext(warnings.catch_warnings(action="ignore", category=ResourceWarning))
        self.addCleanup(gc.collect)
        # One inside `close` leaves a server's connection to the handle. Later tests would count it.
        self.addClassCleanup(gc.collect)
        for call in lambda: self.pooled.call(identity), use_and_close, read_missing_job:
            for _ in time_out_at_each_point(call):
                self.assertTrue(can_wait())
                self.assertEqual(add(next(names), db=self.handle), 1)
            self.assert_nothing_is_lent()

    @slow
    def test_inner_call_at_any_point_waits_for_nothing(self):
        def outer():
            self.pooled.call(identity)
            return add(f"outer/{next(numbers)}", db=self.handle)

        def inner():
            if not can_wait():
                self.handle.close()
            return self.pooled.read(("SELECT 1", {})).results

        numbers = itertools.count()
        with self.lending(self.pooled.call, POOL_SIZE - 1):
            for outcomes in call_at_each_point(outer, inner, depth=1):
                self.assertEqual(outcomes[:2], (1, [[(1,)]]), outcomes)
        self.assert_nothing_is_lent()

    @slow
    def test_inner_call_at_any_point_of_close_is_served(self):
        def inner():
            return self.pooled.read(("SELECT 1", {})).results

        # The last close of a SQLite file locks it if an earlier test has left a thread.
        self.enterContext(closing(locate().session(TIMEOUT_SECONDS)))
        for outcomes in call_at_each_point(self.handle.close, inner, prepare=inner, depth=1):
            self.assertEqual(outcomes[:2], (None, [[(1,)]]), outcomes)

    @slow
    def test_fork_waits_for_the_calls_of_all_handles(self):
        self.check_program(FORK_DURING_CALLS)

    @slow
    def test_handle_that_is_created_during_a_fork_waits_for_it(self):
        self.check_program(HANDLE_DURING_FORK)

    @slow
    def test_call_during_a_fork_and_fork_during_a_call_do_not_wait(self):
        self.check_program(CALLS_AROUND_FORK)

    @slow
    @unittest.skipUnless(find_spec("gevent"), "it requires gevent")
    def test_greenlets_wait_for_a_connection_without_blocking_each_other(self):
        for patches_queue in True, False:
            self.check_program(GREENLETS.format(patches_queue=patches_queue))


class HoldTest(PoolTestCase):
    def setUp(self):
        super().setUp()
        self.kept = self.pooled.call(identity)

    def hold(self, name="name", **options):
        return hold(name, db=self.handle, **options)

    def session_of(self, held):
        return held._gate.session.owner_session

    def test_hold_takes_an_idle_connection_and_returns_it(self):
        with self.hold(once=True) as held:
            self.assertIs(self.session_of(held), self.kept)
            with self.lending(self.pooled.call, POOL_SIZE - 1) as sessions:
                self.assertNotIn(self.kept, sessions)
            with self.hold("other") as other:
                self.assertNotIn(self.session_of(other), [self.kept, *sessions])
        self.assertFalse(self.kept.is_usable())
        self.assertRaises(Done, run_empty_block, self.hold())
        self.assertIs(self.pooled.call(identity), self.kept)

    def test_holds_alone_keep_a_connection_open(self):
        self.handle.close()
        with self.hold() as held:
            first = self.session_of(held)
        with self.hold() as held:
            self.assertIs(self.session_of(held), first)

    def test_connection_that_opens_after_an_outage_is_kept(self):
        self.handle.close()
        outage = [ServerBusy("it is starting")]

        def open_session(connection, open_session=LazySession.open):
            if outage:
                raise outage.pop()
            return open_session(connection)

        with mock.patch.object(LazySession, "open", open_session), self.hold(wait=5) as held:
            session = self.session_of(held)
        self.assertEqual(outage, [])
        self.assertIs(self.pooled.call(identity), session)

    def test_hold_opens_its_own_connection_if_none_is_idle_or_its_ttl_is_short(self):
        with self.lending(self.pooled.call, POOL_SIZE) as sessions, self.hold() as held:
            self.assertNotIn(self.session_of(held), sessions)
        with self.hold(ttl=1) as held:
            self.assertEqual(self.session_of(held).busy_timeout_seconds, 0.5)

    def test_hold_creates_the_tables_that_were_dropped_behind_the_connection(self):
        self.pooled.call(drop_leases)
        with self.hold() as held:
            self.assertIsNot(self.session_of(held), self.kept)

    def assert_is_closed_after(self, end_block):
        with mock.patch.object(self.kept, "close", wraps=self.kept.close) as close:
            with suppress(KeyboardInterrupt), self.hold():
                end_block()
        close.assert_called_once()
        self.assertIsNot(self.pooled.call(identity), self.kept)

    def test_connection_is_closed_if_the_handle_was_closed_meanwhile(self):
        self.assert_is_closed_after(self.handle.close)

    def test_connection_is_closed_after_an_interrupt(self):
        self.assert_is_closed_after(mock.Mock(side_effect=KeyboardInterrupt))


class FileTest(PoolTestCase):
    def test_inner_write_is_refused_at_once_on_the_thread_that_has_the_write_lock(self):
        def outer(session):
            with session.transaction():
                self.assertRaises(RuntimeError, add, "inner", db=self.handle)

        on_other_thread(self.pooled.call, outer)


class SharedSessionTest(PoolTestCase):
    def setUp(self):
        super().setUp()
        self.shared = SharedSession(locate(), TIMEOUT_SECONDS)
        self.addCleanup(self.shared.close)

    def test_calls_and_submitted_calls_take_turns_on_one_connection(self):
        with self.lending(self.shared.call, 1) as (session,):
            calls = self.threads.submit(self.shared.call, identity), self.shared.submit(identity)
            self.assert_waits(calls[0])
        self.assertEqual([call.result(TIMEOUT_SECONDS) for call in calls], [session] * 2)

    def test_call_does_not_overtake_submitted_calls(self):
        order = []
        with self.lending(self.shared.call, 1):
            for number in range(3):
                self.shared.submit(lambda _, number=number: order.append(number))
            self.assert_waits(call := self.threads.submit(self.shared.call, lambda _: order[:]))
        self.assertEqual(call.result(TIMEOUT_SECONDS), [0, 1, 2])

    def test_inner_call_and_close_do_not_wait_for_submitted_calls(self):
        def outer(session):
            submitted = self.shared.submit(identity)
            self.assertIsNot(self.shared.call(identity), session)
            self.shared.close()
            return submitted

        self.shared.call(outer).result(TIMEOUT_SECONDS)

    def test_call_after_close_leaves_no_connection_open(self):
        self.shared.close()
        sessions = {self.shared.call(identity), self.shared.submit(identity).result()}
        self.assertEqual(len({*sessions, self.shared.call(identity)}), 3)
