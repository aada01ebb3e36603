"""An interrupt such as KeyboardInterrupt propagates and leaves no partial transaction."""

from __future__ import annotations

import contextlib
import dis
import itertools
import sqlite3
import sys
from collections.abc import Callable
from functools import partial
from typing import Any
from unittest import mock

import leases
from leases import FencedSink
from tests.support.core import DatabaseTest


class InterruptTest(DatabaseTest):
    def interrupted(self, call: Callable[[], object], step: int) -> bool:
        """Raise KeyboardInterrupt at the nth step that the call makes; False past the last.

        Python runs no signal handler before an instruction that only loads or returns a value.
        """
        steps = itertools.count(1)
        quiet = {dis.opmap[name] for name in dis.opmap if name.startswith(("LOAD_", "RETURN_"))}
        files = (leases.__file__, contextlib.__file__)

        def trace(frame: Any, event: str, _: object) -> Any:
            if frame.f_code.co_filename not in files:
                return None
            frame.f_trace_opcodes = True
            if event != "call" and frame.f_code.co_code[frame.f_lasti] in quiet:
                return trace
            if event != "return" and next(steps) == step:  # Python 3.12.1 tells of no opcodes
                raise KeyboardInterrupt
            return trace

        before = sys.gettrace()
        sys.settrace(trace)
        try:
            # An interrupt at POP_EXCEPT leaves sys.exc_info() set. A generator has its own
            # exception state, which keeps that from leaking into later tests.
            next(call() for _ in range(1))
        except (KeyboardInterrupt, LookupError, sqlite3.IntegrityError):
            pass  # the last two are the block's own
        finally:
            sys.settrace(before)
        return next(steps) > step

    @mock.patch("threading.active_count", lambda: 1)  # whatever another test has left
    def test_an_interrupt_at_any_step_leaves_nothing_open(self) -> None:
        """Raise at each opcode, line and call of the library and of contextlib, in turn."""
        table, sink, beside = self.table(), self.sink(), self.plain()
        granted = table.claim("r", "A", now=0, ttl=10)
        beside.execute("CREATE TABLE work (id NOT NULL)")
        beside.execute(  # and leaves the transaction open
            "CREATE TRIGGER fails BEFORE INSERT ON lease WHEN new.resource = 'refused' "
            "BEGIN SELECT RAISE(FAIL, 'no'); END"
        )

        def business() -> None:
            with sink.transaction("s", 1) as connection:
                connection.execute("INSERT INTO work VALUES (1)")

        def completing() -> None:
            with table.guard(granted, now=0) as connection:
                connection.execute("INSERT INTO work VALUES (2)")
                table.complete(granted, "x", now=0)

        def failing() -> None:
            with sink.transaction("s", 1) as connection:
                connection.execute("INSERT INTO work VALUES (1)")
                raise LookupError

        def ended_by_a_constraint() -> None:
            with sink.transaction("s", 1) as connection:
                connection.execute("INSERT OR ROLLBACK INTO work VALUES (NULL)")

        def careless() -> None:
            with sink.transaction("s", 1) as connection:
                for number in (1, 3):
                    with contextlib.suppress(sqlite3.Error):
                        connection.execute("INSERT INTO work VALUES (?)", (number,))

        for call in (
            lambda: table.claim("r", "B", now=0, ttl=1),
            lambda: table.claim("refused", "B", now=0, ttl=1),
            lambda: table.renew(granted, now=0, ttl=20),
            lambda: sink.write("r", 1, "v"),
            business,
            completing,
            failing,
            ended_by_a_constraint,
            careless,
        ):
            for step in itertools.count(1):
                if not self.interrupted(call, step):
                    break
                table.get("r"), sink.get("r")  # the next call puts the object right
                self.assertIsNone(beside.execute("BEGIN IMMEDIATE").fetchone())
                done = {number for (number,) in beside.execute("SELECT id FROM work")}
                fenced = beside.execute("SELECT * FROM sink WHERE resource = 's'").fetchall()
                (result,) = beside.execute("SELECT result FROM lease").fetchone()
                self.assertEqual((1 in done, 2 in done), (bool(fenced), result is not None))
                self.assertIn(3 in done, {False} if call is not careless else {1 in done})
                for undo in (
                    "DELETE FROM sink",
                    "DELETE FROM work",
                    "UPDATE lease SET result=NULL",
                ):
                    beside.execute(undo)
                beside.execute("COMMIT")
            self.assertGreater(step, 20)
        self.assert_usable(table, sink)

    def test_an_interrupt_in_the_authorizer_is_raised_by_the_block(self) -> None:
        class Alarm(BaseException):
            pass

        table, sink = self.table(), self.sink()
        granted = table.claim("r", "A", now=0, ttl=10)
        for survives, block in itertools.product(
            (False, True), (partial(sink.transaction, "r", 1), partial(table.guard, granted, now=0))
        ):
            survive = contextlib.suppress(*[sqlite3.DatabaseError] * survives)
            with self.assertRaises(Alarm), block() as connection:
                with mock.patch.object(leases, "_is_forbidden", side_effect=Alarm), survive:
                    connection.execute("CREATE TABLE never (id)")
            self.assert_usable()
        self.assertEqual(self.stored("SELECT * FROM sqlite_master WHERE name = 'never'"), [])
        self.assert_usable(table, sink)

    def test_an_interrupt_as_the_authorizer_begins_is_raised_too(self) -> None:
        """The sqlite3 module reports this interrupt as a denial, which a block might catch."""
        sink = self.sink()

        def trace(frame: Any, event: str, _: object) -> None:
            if frame.f_code.co_name == "_authorize":
                raise KeyboardInterrupt

        before = sys.gettrace()
        for survive in (contextlib.nullcontext(), contextlib.suppress(sqlite3.Error)):
            with self.assertRaises(KeyboardInterrupt), sink.transaction("r", 1) as connection:
                sys.settrace(trace)
                try:
                    with survive:
                        connection.execute("CREATE TABLE never (id)")
                finally:
                    sys.settrace(before)
                connection.execute("CREATE TABLE neither (id)")
        self.assertEqual(self.stored("SELECT * FROM sqlite_master WHERE name LIKE 'ne%'"), [])
        with sink.transaction("s", 1):  # which is told nothing of it
            pass
        self.assertEqual(self.sunk(), [("s", 1, 0, 0, None)])

    def test_what_sqlite_itself_denies_is_no_interrupt(self) -> None:
        with self.assertRaisesRegex(sqlite3.OperationalError, "not authorized"):
            with self.sink().transaction("r", 1) as connection:
                connection.execute("SELECT load_extension('x')")
        other = self.plain()
        other.set_authorizer(lambda *_: sqlite3.SQLITE_DENY)
        with self.assertRaisesRegex(sqlite3.DatabaseError, "not authorized"):
            with self.sink().transaction("r", 1):
                other.execute("SELECT 1")

    def test_a_denial_is_no_interrupt_in_an_outer_block(self) -> None:
        self.plain().execute("CREATE TABLE work (id NOT NULL)")
        with FencedSink(self.folder / "outer.db") as outer, self.sink() as inner:
            for sql in ("COMMIT", "DELETE FROM sink", "UPDATE work SET id = 1"):
                with self.assertRaisesRegex(sqlite3.DatabaseError, "not authorized"):
                    with outer.transaction("r", 1), inner.transaction("r", 1) as connection:
                        if sql.startswith("UPDATE"):
                            with self.assertRaises(sqlite3.IntegrityError):
                                connection.execute("INSERT OR ROLLBACK INTO work VALUES (NULL)")
                        connection.execute(sql)
            self.assertEqual([outer.get("r"), inner.get("r")], [None, None])
