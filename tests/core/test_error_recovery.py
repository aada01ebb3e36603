"""After any error, no transaction is left open and the object remains usable."""

from __future__ import annotations

import contextlib
import dis
import importlib
import importlib.util
import itertools
import os
import sqlite3
import sys
import threading
import unittest
from collections.abc import Callable
from functools import partial
from typing import Any
from unittest import mock

import leases
from leases import FencedSink
from tests.support.core import DatabaseTest, writing
from tests.support.spawned import FOREVER


class TroubleTest(DatabaseTest):
    """C08: after any error no transaction is open and the object works on."""

    def test_c08_an_aborting_trigger_leaves_nothing_open(self) -> None:
        table, sink, plain = self.table(), self.sink(), self.plain()
        with table.together():  # of which the next calls remember nothing
            granted = table.claim("r", "A", now=0, ttl=10)
        for how in ("ABORT", "FAIL", "ROLLBACK"):
            for event in ("INSERT ON lease", "UPDATE ON lease", "INSERT ON sink"):
                name = f"{how}_{event.replace(' ', '_')}"
                when = "WHEN new.resource NOT LIKE 'usable%'"
                then = f"BEGIN SELECT RAISE({how}, 'no'); END"
                plain.execute(f"CREATE TRIGGER {name} BEFORE {event} {when} {then}")
            for call in writing(table, sink, granted):
                self.assertRaisesRegex(sqlite3.IntegrityError, "no.*leases.db", call)
                self.assertEqual(self.stored() + self.sunk(), [("r", "A", 1, 10, None)])
                self.assert_usable()
            for (trigger,) in self.stored("SELECT name FROM sqlite_master WHERE type = 'trigger'"):
                plain.execute(f"DROP TRIGGER {trigger}")
        self.assert_usable(table, sink)

    def test_the_fence_and_the_value_stand_or_fall_together(self) -> None:
        sink, plain = self.sink(), self.plain()
        sink.write("r", 1, "old")
        for column in ("value", "fence"):
            plain.execute(
                f"CREATE TRIGGER no BEFORE UPDATE OF {column} ON sink "
                f"WHEN new.{column} IS NOT old.{column} BEGIN SELECT RAISE(FAIL, 'no'); END"
            )
            with self.assertRaises(sqlite3.IntegrityError):
                sink.write("r", 2, "new")
            self.assertEqual(self.sunk(), [("r", 1, 1, 0, "old")])
            plain.execute("DROP TRIGGER no")
        self.assertEqual(sink.write("r", 2, "new"), "written")

    def test_c08_a_busy_database_or_a_bad_name_leaves_nothing_open(self) -> None:
        table, other = self.table(timeout=0), self.plain()
        other.execute("BEGIN IMMEDIATE")
        self.assertRaises(sqlite3.OperationalError, table.claim, "r", "A", now=0, ttl=1)
        other.execute("ROLLBACK")
        self.assertRaises(ValueError, table.claim, "\ud800", "A", now=0, ttl=1)
        self.assert_usable(table)
        self.assertEqual([row[0] for row in self.stored()], ["usable0"])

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

    @unittest.skipIf(sys.version_info < (3, 11), "Python 3.10 cannot remove an authorizer")
    def test_outside_blocks_sqlite_asks_no_authorizer(self) -> None:
        sink, asked = self.sink(), list[str]()
        with sink.transaction("r", 1):
            pass
        sys.setprofile(lambda frame, event, _: asked.append(frame.f_code.co_name))
        try:
            sink.write("r", 1, "v")
        finally:
            sys.setprofile(None)
        self.assertEqual({"authorize", "<lambda>"} & {*asked} - {"write"}, set())
        self.assertIn("write", asked)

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

    def test_what_a_block_has_set_is_off_in_later_calls(self) -> None:
        table, sink, traced = self.table(), self.sink(), list[str]()
        granted = table.claim("r", "A", now=0, ttl=10)
        for block in (partial(sink.transaction, "r", 1), partial(table.guard, granted, now=0)):
            with block() as connection:
                connection.set_trace_callback(traced.append)
                connection.set_progress_handler(lambda: 1, 1)
            traced.clear()
            self.assertEqual(table.renew(granted, now=0, ttl=10), granted)
            self.assertEqual((sink.seal("r", 1), traced), ("replay", []))
        self.assert_usable(table, sink)

    def test_a_full_disk_leaves_nothing_open(self) -> None:
        sink = self.sink()
        ((pages,),) = sink._db.query("PRAGMA page_count")
        sink._db.query(f"PRAGMA max_page_count = {pages + 2}")
        self.assertRaisesRegex(sqlite3.OperationalError, "full", sink.write, "r", 1, "v" * 100_000)
        with (
            self.assertRaisesRegex(sqlite3.OperationalError, "full"),
            sink.transaction("r", 1) as block,
        ):
            block.execute("CREATE TABLE big AS SELECT zeroblob(100000)")
        self.assertEqual(self.sunk(), [])
        self.assert_usable(sink)

    def test_an_error_of_a_later_row_names_the_path(self) -> None:
        with self.table() as table:
            for number in range(40):
                table.claim(f"{number:02} {'long' * 300}", "A", now=0, ttl=1)
        pages = bytearray(self.path.read_bytes())
        pages[-4096:] = b"\xff" * 4096
        self.path.write_bytes(pages)
        rows = self.table().rows()
        self.assertRaisesRegex(sqlite3.DatabaseError, "leases.db", list, rows)

    @unittest.skipUnless(sys.platform == "linux", "requires Linux file size limits")
    def test_a_disk_that_is_full_at_the_opening_is_named(self) -> None:
        resource = importlib.import_module("resource")
        limits = resource.getrlimit(resource.RLIMIT_FSIZE)
        for opens in (self.table, self.sink):  # the second finds a file whose log is gone
            resource.setrlimit(resource.RLIMIT_FSIZE, (1024, limits[1]))
            try:
                self.assertRaisesRegex(sqlite3.OperationalError, "leases.db", opens)
            finally:
                resource.setrlimit(resource.RLIMIT_FSIZE, limits)
            with opens() as opened:
                self.assert_usable(opened)

    @unittest.skipUnless(hasattr(os, "fork"), "this platform has no fork")
    def test_an_object_does_not_work_in_a_forked_process(self) -> None:
        table, sink = self.table(), self.sink()
        for name in "ab":
            table.claim(name, "A", now=0, ttl=10)
        rows = table.rows()
        next(rows)

        def check() -> None:
            for call in (
                lambda: table.claim("s", "A", now=0, ttl=1),
                lambda: table.get("a"),
                lambda: next(rows),
                lambda: next(table.rows()),
                lambda: sink.transaction("r", 1).__enter__(),
            ):
                self.assertRaisesRegex(RuntimeError, "fork", call)
            table.close()
            sink.close()
            self.assertFalse(table._db.connection.in_transaction)  # an error, if it were closed

        self.assertEqual(self.forked(check), 0)
        with sink.transaction("r", 1):
            self.assertEqual(self.forked(lambda: self.assertRaises(RuntimeError, sink.get, "r")), 0)
        self.assert_usable(table, sink)
        self.assertEqual([row[0] for row in self.stored()], ["a", "b", "usable0"])

    @unittest.skipUnless(hasattr(os, "fork"), "this platform has no fork")
    def test_it_works_on_a_platform_without_fork(self) -> None:
        spec: Any = importlib.util.spec_from_file_location("leases_without_fork", leases.__file__)
        library = importlib.util.module_from_spec(spec)
        with mock.patch.dict(os.__dict__):
            os.__dict__.pop("register_at_fork", None)
            with mock.patch.dict(sys.modules, {spec.name: library}):
                spec.loader.exec_module(library)
        with library.LeaseTable(self.folder / "leases.db") as table:
            table.claim("r", "A", now=0, ttl=1)
        self.assertEqual(self.stored(), [("r", "A", 1, 1, None)])

    @unittest.skipUnless(hasattr(os, "fork"), "this platform has no fork")
    def test_a_fork_does_not_take_its_parents_block_for_its_own(self) -> None:
        def works() -> None:
            with FencedSink(self.folder / "other.db") as other:
                self.assertEqual(other.seal("t", 1), "sealed")

        with self.sink().transaction("r", 1):
            self.assertEqual(self.forked(works), 0)

    def test_a_fork_inside_a_block_commits_once(self) -> None:
        sink = self.sink()
        sink.write("r", 1, "v")

        def leave() -> None:
            with self.assertRaisesRegex(RuntimeError, "fork"):
                block.__exit__(None, None, None)

        block = sink.transaction("r", 2)
        block.__enter__()
        self.assertEqual(self.forked(leave), 0)
        self.assertEqual(self.sunk(), [("r", 1, 1, 0, "v")])
        block.__exit__(None, None, None)
        self.assertEqual(self.sunk(), [("r", 2, 1, 0, "v")])

    @unittest.skipUnless(hasattr(os, "fork"), "this platform has no fork")
    def test_a_fork_completes_nothing_in_its_parents_block(self) -> None:
        table = self.table()
        held = table.claim("r", "A", now=0, ttl=10)

        def complete() -> None:
            with self.assertRaisesRegex(RuntimeError, "fork"):
                table.complete(held, "the child's", now=0)

        with table.guard(held, now=0):
            self.assertEqual(self.forked(complete), 0)
        self.assertEqual(self.stored(), [("r", "A", 1, 10, None)])

    @staticmethod
    def forked(check: Callable[[], object]) -> int:
        pid = os.fork()
        if pid == 0:
            with contextlib.suppress(BaseException):
                check()
                os._exit(0)
            os._exit(1)
        return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])

    def test_from_another_thread_sqlite_refuses(self) -> None:
        table, errors = self.table(), []

        def use() -> None:
            for call in (
                lambda: table.claim("r", "A", now=0, ttl=1),
                lambda: table.get("r"),
                table.close,
            ):
                try:
                    call()
                except sqlite3.ProgrammingError as error:
                    errors.append("thread" in str(error))

        thread = threading.Thread(target=use)
        thread.start()
        thread.join(FOREVER)
        self.assertEqual(errors, [True, True, True])
        self.assert_usable(table)
