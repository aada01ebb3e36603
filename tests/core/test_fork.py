"""A forked child cannot use or damage a database that its parent had open."""

import importlib
import importlib.util
import multiprocessing
import os
import sys
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from unittest import mock

import leases
from leases import FencedSink, Lease
from tests.core.helpers import (
    MultiprocessTestCase,
    open_and_claim,
    requires_posix,
)
from tests.support.core import DatabaseTest
from tests.support.slow import slow
from tests.support.spawned import TIMEOUT_SECONDS


def start_child(check):
    """Fork a child that calls `check` and exits with status 1 if it raises; return its PID."""
    pid = os.fork()
    if pid == 0:
        try:
            check()
            os._exit(0)
        finally:
            os._exit(1)
    return pid


def wait_for_child(pid):
    """Wait for a child to exit, and return its exit status."""
    _, status = os.waitpid(pid, 0)
    return os.waitstatus_to_exitcode(status)


def run_in_child(check):
    return wait_for_child(start_child(check))


@requires_posix
class ForkTest(MultiprocessTestCase):
    """A child inherits SQLite's record of the parent's locks, but not the locks themselves."""

    def claim_in_forked_children(self):
        """Claim in a pool worker and in a `Process`; return the pool worker's result."""
        context = multiprocessing.get_context("fork")
        with ProcessPoolExecutor(1, context) as pool:
            result = pool.submit(open_and_claim, self.path, "pool").result(TIMEOUT_SECONDS)
        receiver, sender = context.Pipe(duplex=False)
        process = context.Process(target=lambda: sender.send(open_and_claim(self.path, "process")))
        process.start()
        self.assertTrue(receiver.poll(TIMEOUT_SECONDS))
        self.assertEqual(type(receiver.recv()), type(result))
        process.join(TIMEOUT_SECONDS)
        return result

    def test_child_cannot_open_a_database_that_was_open_at_the_fork(self):
        for open_store in (self.table, self.sink):
            with open_store():
                self.assertRegex(
                    str(self.claim_in_forked_children()), "leases.db was open .* close it before"
                )
            self.assertEqual(self.resources(), [])

    def test_child_can_open_a_database_that_was_closed_before_the_fork(self):
        self.table().close()
        self.assertEqual(self.claim_in_forked_children(), Lease("pool", "worker", 1, 10))
        self.assertEqual(self.resources(), ["pool", "process"])

    @slow
    def test_spawned_child_can_open_the_database(self):
        self.table()
        for method in ("spawn", "forkserver"):
            with ProcessPoolExecutor(1, multiprocessing.get_context(method)) as pool:
                result = pool.submit(open_and_claim, self.path, method).result(TIMEOUT_SECONDS)
            self.assertEqual(result, Lease(method, "worker", 1, 10))
        self.assertEqual(self.resources(), ["forkserver", "spawn"])

    def test_closing_after_the_fork_does_not_lift_the_restriction(self):
        """The restriction also applies to a grandchild process."""
        table = self.table()
        read_end, write_end = os.pipe()
        self.addCleanup(os.close, read_end)
        self.addCleanup(os.close, write_end)

        def assert_cannot_open(generations=2):
            os.read(read_end, 1)
            self.assertIn("close it before", str(open_and_claim(self.path, "r")))
            if generations > 1:
                self.assertEqual(run_in_child(partial(assert_cannot_open, generations - 1)), 0)

        child = start_child(assert_cannot_open)
        table.close()
        os.write(write_end, b"go")  # one byte for each generation
        self.assertEqual(wait_for_child(child), 0)
        self.assertEqual(self.resources(), [])

    @slow
    def test_child_never_closes_an_inherited_connection(self):
        """Neither garbage collection nor exit may close it: the parent may have been killed."""
        for name, end in (
            ("collected", "del table; gc.collect(); os._exit(0)"),
            ("ended", "sys.exit()"),
        ):
            self.run_script(f"""
import gc, os
table = LeaseTable(sys.argv[1])
table.claim({name!r}, "A", now=0, ttl=10)
parent_exited, write_end = os.pipe()
if os.fork():
    os._exit(0)  # closes nothing, as if killed
os.close(write_end)
os.read(parent_exited, 1)
{end}
""")
            self.assertTrue(self.path.with_name("leases.db-wal").exists(), name)
        self.assertEqual(self.resources(), ["collected", "ended"])

    @slow
    def test_fork_without_hooks_is_noticed(self):
        """Once its parent has exited, such a child would lose writes."""
        for name, action in (
            ("uses", "with refused: table.claim('lost', 'A', now=0, ttl=10)"),
            ("opens", "with refused: LeaseTable(sys.argv[1])"),
            ("closes", "table.close()"),
            ("exits", ""),
        ):
            self.run_script(f"""
import ctypes, os, unittest
refused = unittest.TestCase().assertRaisesRegex(RuntimeError, "--lazy-apps")
table = LeaseTable(sys.argv[1])
table.claim({name!r}, "A", now=0, ttl=10)
parent_exited, write_end = os.pipe()
if ctypes.PyDLL(None).fork():
    os._exit(0)
os.close(write_end)
os.read(parent_exited, 1)
{action}
os.mkdir(sys.argv[1] + ".{name}")
""")
            for suffix in "-wal", f".{name}":
                self.assertTrue(os.path.exists(f"{self.path}{suffix}"), name)
        self.assertEqual(self.resources(), ["closes", "exits", "opens", "uses"])

    def test_child_does_not_delete_the_parents_journal(self):
        """The next process needs the journal to roll back a killed parent's transaction."""
        self.table().close()
        self.stored("PRAGMA journal_mode = DELETE")
        self.run_script("""
import gc, os
table = LeaseTable(sys.argv[1])
block = table.together()
block.__enter__().execute("CREATE TABLE work (id)")
parent_exited, write_end = os.pipe()
if os.fork():
    os._exit(0)
os.close(write_end)
os.read(parent_exited, 1)
del block, table
gc.collect()
os._exit(0)
""")
        self.assertTrue(self.path.with_name("leases.db-journal").exists())

    @slow
    def test_child_exit_keeps_the_parents_locks(self):
        program = """
import ctypes, os
table = LeaseTable(sys.argv[1])
granted = table.claim("r", "A", now=0, ttl=10)
for fork in os.fork, ctypes.PyDLL(None).fork:
    if not fork():
        sys.exit()
    os.wait()
open(sys.argv[1]).close()
print(flush=True)
sys.stdin.read()
table.complete(granted, "done", now=0)
os._exit(0)
"""
        with self.background_script(program):
            self.open_and_close_in_subprocess()
        self.assertEqual(self.stored(), [("r", "A", 1, 10, "done")])

    def test_child_does_not_keep_the_locks_of_a_killed_parent(self):
        program = """
import os
table = LeaseTable(sys.argv[1])
block = table.together()
block.__enter__()
if os.fork():
    os._exit(0)  # leaves the block open, as if killed
print(flush=True)
os.read(0, 1)
"""
        with self.background_script(program) as parent:
            self.assertEqual(parent.wait(TIMEOUT_SECONDS), 0)
            with self.table(timeout=0) as table:
                self.assertIsNotNone(table.claim("r", "A", now=0, ttl=10))
        self.assertEqual(self.resources(), ["r"])


@requires_posix
class InheritedObjectTest(DatabaseTest):
    def test_inherited_objects_raise_in_the_child(self):
        table = self.table()
        sink = self.sink()
        for name in "ab":
            table.claim(name, "A", now=0, ttl=10)
        rows = table.rows()
        next(rows)

        def check():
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
            self.assertFalse(table._db.connection.in_transaction)  # raises if it was closed

        self.assertEqual(run_in_child(check), 0)
        with sink.transaction("r", 1):
            self.assertEqual(
                run_in_child(lambda: self.assertRaises(RuntimeError, sink.get, "r")), 0
            )
        self.assert_usable(table, sink)
        self.assertEqual([row[0] for row in self.stored()], ["a", "b", "usable0"])

    def test_child_forked_inside_a_block_can_use_another_database(self):
        def use_other_database():
            with FencedSink(self.folder / "other.db") as other:
                self.assertEqual(other.seal("t", 1), "sealed")

        with self.sink().transaction("r", 1):
            self.assertEqual(run_in_child(use_other_database), 0)

    def test_only_the_parent_can_commit_a_block(self):
        sink = self.sink()
        sink.write("r", 1, "v")

        def leave_block():
            with self.assertRaisesRegex(RuntimeError, "fork"):
                block.__exit__(None, None, None)

        block = sink.transaction("r", 2)
        block.__enter__()
        self.assertEqual(run_in_child(leave_block), 0)
        self.assertEqual(self.stored_sink_rows(), [("r", 1, 1, 0, "v")])
        block.__exit__(None, None, None)
        self.assertEqual(self.stored_sink_rows(), [("r", 2, 1, 0, "v")])

    def test_child_cannot_complete_a_lease_in_the_parents_block(self):
        table = self.table()
        lease = table.claim("r", "A", now=0, ttl=10)

        def complete():
            with self.assertRaisesRegex(RuntimeError, "fork"):
                table.complete(lease, "the child's", now=0)

        with table.guard(lease, now=0):
            self.assertEqual(run_in_child(complete), 0)
        self.assertEqual(self.stored(), [("r", "A", 1, 10, None)])

    def test_library_works_without_register_at_fork(self):
        spec = importlib.util.spec_from_file_location("leases_without_fork", leases.__file__)
        library = importlib.util.module_from_spec(spec)
        with mock.patch.dict(os.__dict__):
            os.__dict__.pop("register_at_fork", None)
            with mock.patch.dict(sys.modules, {spec.name: library}):
                spec.loader.exec_module(library)
        with library.LeaseTable(self.folder / "leases.db") as table:
            table.claim("r", "A", now=0, ttl=1)
        self.assertEqual(self.stored(), [("r", "A", 1, 1, None)])
