"""An interrupt such as KeyboardInterrupt propagates and leaves no partial transaction."""

import _thread
import contextlib
import dis
import gc
import itertools
import operator
import sqlite3
import sys
import threading
import time
import unittest
import warnings
from functools import partial
from unittest import mock

import leases
from leases import FencedSink, LeaseTable, heartbeat
from tests.core.helpers import suppress_if
from tests.support.core import DatabaseTest
from tests.support.interrupts import (
    Timeout,
    time_out_at_each_point,
    time_out_by_signal,
    timing_out_on_sigint,
)
from tests.support.slow import slow

UNINTERRUPTIBLE = {dis.opmap[name] for name in dis.opmap if name.startswith(("LOAD_", "RETURN_"))}


class InterruptTest(DatabaseTest):
    def interrupt_at_step(self, call, step):
        """Raise KeyboardInterrupt at the nth step that the call makes; False past the last.

        Python runs no signal handler before an instruction that only loads or returns a value.
        """
        steps = itertools.count(1)
        files = (leases.__file__, contextlib.__file__)

        def trace(frame, event, _):
            if frame.f_code.co_filename not in files:
                return None
            frame.f_trace_opcodes = True
            if event != "call" and frame.f_code.co_code[frame.f_lasti] in UNINTERRUPTIBLE:
                return trace
            if event != "return" and next(steps) == step:
                raise KeyboardInterrupt
            return trace

        previous_trace = sys.gettrace()
        sys.settrace(trace)
        try:
            # An interrupt at POP_EXCEPT leaves sys.exc_info() set. A generator has its own
            # exception state, which keeps that from leaking into later tests.
            next(call() for _ in range(1))
        except KeyboardInterrupt, LookupError, sqlite3.IntegrityError:
            pass  # some of the calls raise the last two themselves
        finally:
            sys.settrace(previous_trace)
        return next(steps) > step

    @slow
    @mock.patch("leases._is_multithreaded", lambda: False)  # whatever other tests left
    def test_interrupt_at_any_step_leaves_no_partial_transaction(self):
        """Raise at each opcode, line and call of the library and of contextlib, in turn."""
        table = self.table()
        sink = self.sink()
        observer = self.connect()
        lease = table.claim("r", "A", now=0, ttl=10)
        observer.execute("CREATE TABLE work (id NOT NULL)")
        observer.execute(  # RAISE(FAIL) leaves the transaction open
            "CREATE TRIGGER fails BEFORE INSERT ON lease WHEN new.resource = 'refused' "
            "BEGIN SELECT RAISE(FAIL, 'no'); END"
        )

        def insert_in_transaction():
            with sink.transaction("s", 1) as connection:
                connection.execute("INSERT INTO work VALUES (1)")

        def insert_and_complete():
            with table.guard(lease, now=0) as connection:
                connection.execute("INSERT INTO work VALUES (2)")
                table.complete(lease, "x", now=0)

        def insert_and_raise():
            with sink.transaction("s", 1) as connection:
                connection.execute("INSERT INTO work VALUES (1)")
                raise LookupError

        def roll_back_by_constraint():
            with sink.transaction("s", 1) as connection:
                connection.execute("INSERT OR ROLLBACK INTO work VALUES (NULL)")

        def insert_ignoring_errors():
            with sink.transaction("s", 1) as connection:
                for number in (1, 3):
                    with contextlib.suppress(sqlite3.Error):
                        connection.execute("INSERT INTO work VALUES (?)", (number,))

        for call in (
            lambda: table.claim("r", "B", now=0, ttl=1),
            lambda: table.claim("refused", "B", now=0, ttl=1),
            lambda: table.renew(lease, now=0, ttl=20),
            lambda: sink.write("r", 1, "v"),
            insert_in_transaction,
            insert_and_complete,
            insert_and_raise,
            roll_back_by_constraint,
            insert_ignoring_errors,
        ):
            for step in itertools.count(1):
                if not self.interrupt_at_step(call, step):
                    break
                # The next call rolls back whatever the interrupt left open.
                table.get("r")
                sink.get("r")
                self.assertIsNone(observer.execute("BEGIN IMMEDIATE").fetchone())
                inserted = {number for (number,) in observer.execute("SELECT id FROM work")}
                fenced = observer.execute("SELECT * FROM sink WHERE resource = 's'").fetchall()
                (result,) = observer.execute("SELECT result FROM lease").fetchone()
                # Each block must have committed all of its changes or none.
                self.assertEqual(1 in inserted, bool(fenced))
                self.assertEqual(2 in inserted, result is not None)
                self.assertEqual(3 in inserted, call is insert_ignoring_errors and 1 in inserted)
                observer.execute("DELETE FROM sink")
                observer.execute("DELETE FROM work")
                observer.execute("UPDATE lease SET result = NULL")
                observer.execute("COMMIT")
            self.assertGreater(step, 20)
        self.assert_usable(table, sink)

    def test_interrupt_in_the_authorizer_is_raised_by_the_block(self):
        class Interrupt(BaseException):
            pass

        table = self.table()
        sink = self.sink()
        lease = table.claim("r", "A", now=0, ttl=10)
        for is_caught, block in itertools.product(
            (False, True), (partial(sink.transaction, "r", 1), partial(table.guard, lease, now=0))
        ):
            error_handler = suppress_if(is_caught, sqlite3.DatabaseError)
            with self.assertRaises(Interrupt), block() as connection:
                with (
                    mock.patch.object(leases, "_is_forbidden", side_effect=Interrupt),
                    error_handler,
                ):
                    connection.execute("CREATE TABLE never (id)")
            self.assert_usable()
        self.assertEqual(self.stored("SELECT * FROM sqlite_master WHERE name = 'never'"), [])
        self.assert_usable(table, sink)

    def test_interrupt_on_entry_to_the_authorizer_is_raised_by_the_block(self):
        """The sqlite3 module reports this interrupt as a denial, which a block might catch."""
        sink = self.sink()
        for error_handler in (contextlib.nullcontext(), contextlib.suppress(sqlite3.Error)):
            with self.assertRaises(TimeoutError), sink.transaction("r", 1) as connection:
                create = partial(sqlite3.Cursor(connection).execute, "CREATE TABLE never (id)")
                with error_handler, timing_out_on_sigint():
                    # No Python code runs between the signal and the authorizer.
                    list(map(operator.methodcaller("__call__"), [_thread.interrupt_main, create]))
                connection.execute("CREATE TABLE neither (id)")
        self.assertEqual(self.stored("SELECT * FROM sqlite_master WHERE name LIKE 'ne%'"), [])
        with sink.transaction("s", 1):  # must not raise the earlier interrupt again
            pass
        self.assertEqual(self.stored_sink_rows(), [("s", 1, 0, 0, None)])

    def test_unrelated_authorization_error_is_not_treated_as_an_interrupt(self):
        with self.assertRaisesRegex(sqlite3.OperationalError, "not authorized"):
            with self.sink().transaction("r", 1) as connection:
                connection.execute("SELECT load_extension('x')")
        other = self.connect()
        other.set_authorizer(lambda *_: sqlite3.SQLITE_DENY)
        with self.assertRaisesRegex(sqlite3.DatabaseError, "not authorized"):
            with self.sink().transaction("r", 1):
                other.execute("SELECT 1")

    def test_denial_in_an_inner_block_is_not_treated_as_an_interrupt(self):
        self.connect().execute("CREATE TABLE work (id NOT NULL)")
        with FencedSink(self.folder / "outer.db") as outer, self.sink() as inner:
            for sql in ("COMMIT", "DELETE FROM sink", "UPDATE work SET id = 1"):
                with self.assertRaisesRegex(sqlite3.DatabaseError, "block was rolled back"):
                    with outer.transaction("r", 1), inner.transaction("r", 1) as connection:
                        if sql.startswith("UPDATE"):
                            with self.assertRaises(sqlite3.IntegrityError):
                                connection.execute("INSERT OR ROLLBACK INTO work VALUES (NULL)")
                        connection.execute(sql)
            self.assertEqual([outer.get("r"), inner.get("r")], [None, None])


@slow
class TimeoutTest(DatabaseTest):
    """The checks run while the exception lives, as they do in an `except` clause."""

    def test_leaving_a_block_ends_its_transaction(self):
        def insert(is_failing):
            with suppress_if(is_failing, LookupError), sink.transaction("r", 1) as connection:
                connection.execute("INSERT INTO work VALUES (1)")
                if is_failing:
                    raise LookupError

        table, observer, epochs = self.table(), self.connect(), itertools.count(1)
        sink = FencedSink(table)
        observer.execute("CREATE TABLE work (id)")
        for is_failing in False, True:
            for place in time_out_at_each_point(partial(insert, is_failing)):
                observer.executescript("BEGIN IMMEDIATE; ROLLBACK")
                self.assertTrue(table.advance("r", epoch := next(epochs)))
                self.assertEqual(self.stored("SELECT epoch FROM lease"), [(epoch,)], place)

    def test_timeout_in_the_first_block_does_not_hide_the_next_one(self):
        def install_and_time_out(callback):
            sqlite3.Connection.set_authorizer(connection, callback)
            time_out_by_signal()

        sink = self.sink()
        connection = sink._db.connection
        with mock.patch.object(connection, "set_authorizer", install_and_time_out):
            with self.assertRaises(Timeout), sink.transaction("r", 1):
                pass
        with mock.patch("leases._Authorizer._is_denied", time_out_by_signal):
            self.assertRaises(Timeout, sink.get, "r")
        self.assertEqual(sink.write("r", 1, "stored"), "written")

    def test_leaving_a_heartbeat_ends_its_renewals(self):
        def work():
            with heartbeat(table, lease, ttl=3, clock=lambda: 0):
                pass

        table, before = self.table(), set(threading.enumerate())
        lease = table.claim("r", "A", now=0, ttl=3)
        for place in time_out_at_each_point(work):
            deadline = time.monotonic() + 10
            while set(threading.enumerate()) - before:
                self.assertLess(time.monotonic(), deadline, place)
                time.sleep(0.001)

    def test_heartbeat_ends_although_waking_its_thread_is_interrupted(self):
        table, before = self.table(), set(threading.enumerate())
        lease = table.claim("r", "A", now=0, ttl=3)
        with self.assertRaises(Timeout), contextlib.ExitStack() as patches:
            with heartbeat(table, lease, ttl=3, clock=lambda: 0):
                (thread,) = set(threading.enumerate()) - before
                patches.enter_context(mock.patch.object(threading.Event, "set", time_out_by_signal))
        thread.join(10)
        self.assertFalse(thread.is_alive())

    def test_opening_and_closing_raise_the_handlers_exception(self):
        def use():
            with LeaseTable(self.path) as table:
                table.advance("r", 1)

        self.table()
        with mock.patch("leases._is_multithreaded", lambda: True), warnings.catch_warnings():
            warnings.simplefilter("ignore", ResourceWarning)  # between `open` and its `with`
            self.assertGreater(len(list(time_out_at_each_point(use))), 100)
            gc.collect()  # an interrupted constructor or `close` leaves its connection to this


class ManualExitTest(DatabaseTest):
    def test_looking_up_the_exit_ends_no_block(self):
        block = self.sink().transaction("r", 1)
        self.assertTrue(hasattr(block, "__exit__"))
        with block:
            self.assertTrue(hasattr(block, "__exit__"))
        self.assertEqual(self.stored_sink_rows(), [("r", 1, 0, 0, None)])

    def test_exit_of_a_block_that_has_ended_reports_no_success(self):
        block = self.sink().transaction("r", 1)
        leave = block.__exit__
        block.__enter__()
        del leave  # as a `with` statement does
        self.assertRaisesRegex(RuntimeError, "already ended", block.__exit__, None, None, None)


class RecognitionTest(unittest.TestCase):
    def test_function_that_looks_at_its_caller_is_no_signal_handler(self):
        def build_schema():  # as pydantic does
            parent_frame = sys._getframe(1)
            raise TypeError(parent_frame.f_code.co_name)

        with leases.suppress_errors(TypeError):
            build_schema()
        with self.assertRaises(TimeoutError), leases.suppress_errors(OSError):
            time_out_by_signal()
