"""A forked child cannot use or damage a database that its parent had open."""

from __future__ import annotations

import contextlib
import importlib
import importlib.util
import multiprocessing
import os
import sys
import unittest
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from typing import Any
from unittest import mock

import leases
from leases import FencedSink, Lease
from tests.core.helpers import (
    POSIX,
    BesideTest,
    claim,
)
from tests.support.core import DatabaseTest
from tests.support.spawned import FOREVER


@POSIX
class ForkTest(BesideTest):
    """C32: SQLite's record of its parent's locks comes along with a fork."""

    def forked(self) -> object:
        """Return what a claim in a forked process answers, by each way to fork."""
        context = multiprocessing.get_context("fork")
        with ProcessPoolExecutor(1, context) as pool:
            answer = pool.submit(claim, self.path, "pool").result(FOREVER)
        receiver, sender = context.Pipe(duplex=False)
        process = context.Process(target=lambda: sender.send(claim(self.path, "process")))
        process.start()
        self.assertTrue(receiver.poll(FOREVER))
        self.assertEqual(type(receiver.recv()), type(answer))
        process.join(FOREVER)
        return answer

    def test_c32_a_file_that_was_open_at_the_fork_is_refused(self) -> None:
        for opens in (self.table, self.sink):
            with opens():
                self.assertRegex(str(self.forked()), "leases.db was open .* close it before")
            self.assertEqual(self.names() if opens == self.table else [], [])

    def test_c32_closed_before_the_fork_it_works(self) -> None:
        self.table().close()
        self.assertEqual(self.forked(), Lease("pool", "worker", 1, 10))
        self.assertEqual(self.names(), ["pool", "process"])

    def test_c32_a_spawned_process_works(self) -> None:
        self.table()
        for method in ("spawn", "forkserver"):
            with ProcessPoolExecutor(1, multiprocessing.get_context(method)) as pool:
                answer = pool.submit(claim, self.path, method).result(FOREVER)
            self.assertEqual(answer, Lease(method, "worker", 1, 10))
        self.assertEqual(self.names(), ["forkserver", "spawn"])

    def test_c32_closing_after_the_fork_is_too_late(self) -> None:
        """The restriction also applies to a grandchild process."""
        table, (wait, go) = self.table(), os.pipe()

        def refused(generations: int = 2) -> None:
            os.read(wait, 1)
            self.assertIn("close it before", str(claim(self.path, "r")))
            if generations > 1:
                self.in_a_fork(partial(refused, generations - 1))()

        ended = self.in_a_fork(refused)
        table.close()
        os.write(go, b"go")
        ended()
        self.assertEqual(self.names(), [])

    def in_a_fork(self, check: Callable[[], object]) -> Callable[[], None]:
        """Begin a check in a forked process; return what waits for it and asks how it went."""
        pid = os.fork()
        if pid == 0:
            try:
                check()
                os._exit(0)
            finally:
                os._exit(1)
        return lambda: self.assertEqual(os.waitpid(pid, 0)[1], 0)

    def test_what_was_inherited_is_never_closed(self) -> None:
        """Neither garbage collection nor exit may close it: the parent may have been killed."""
        for name, end in (
            ("collected", "del table; gc.collect(); os._exit(0)"),
            ("ended", "sys.exit()"),
        ):
            self.elsewhere(f"""
import gc, os
table = LeaseTable(sys.argv[1])
table.claim({name!r}, "A", now=0, ttl=10)
ended, end = os.pipe()
if os.fork():
    os._exit(0)  # closes nothing, as if killed
os.close(end)
os.read(ended, 1)
{end}
""")
            self.assertTrue(self.path.with_name("leases.db-wal").exists(), name)
        self.assertEqual(self.names(), ["collected", "ended"])

    def test_nor_is_its_journal_removed(self) -> None:
        """The next process needs the journal to roll back a killed parent's transaction."""
        self.table().close()
        self.stored("PRAGMA journal_mode = DELETE")
        self.elsewhere("""
import gc, os
table = LeaseTable(sys.argv[1])
block = table.together()
block.__enter__().execute("CREATE TABLE work (id)")
ended, end = os.pipe()
if os.fork():
    os._exit(0)
os.close(end)
os.read(ended, 1)
del block, table
gc.collect()
os._exit(0)
""")
        self.assertTrue(self.path.with_name("leases.db-journal").exists())

    def test_a_child_that_ends_takes_no_lock_away(self) -> None:
        program = """
import os
table = LeaseTable(sys.argv[1])
granted = table.claim("r", "A", now=0, ttl=10)
if not os.fork():
    sys.exit()
os.wait()
open(sys.argv[1]).close()
print(flush=True)
sys.stdin.read()
table.complete(granted, "done", now=0)
os._exit(0)
"""
        with self.started(program):
            self.open_elsewhere()
        self.assertEqual(self.stored(), [("r", "A", 1, 10, "done")])

    def test_a_child_keeps_no_lock_of_a_parent_that_was_killed(self) -> None:
        program = """
import os
table = LeaseTable(sys.argv[1])
block = table.together()
block.__enter__()
if os.fork():
    os._exit(0)  # ends nothing, as if killed
print(flush=True)
os.read(0, 1)
"""
        with self.started(program) as parent:
            self.assertEqual(parent.wait(FOREVER), 0)
            with self.table(timeout=0) as table:
                self.assertIsNotNone(table.claim("r", "A", now=0, ttl=10))
        self.assertEqual(self.names(), ["r"])


class InheritedObjectTest(DatabaseTest):
    @staticmethod
    def forked(check: Callable[[], object]) -> int:
        pid = os.fork()
        if pid == 0:
            with contextlib.suppress(BaseException):
                check()
                os._exit(0)
            os._exit(1)
        return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])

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
