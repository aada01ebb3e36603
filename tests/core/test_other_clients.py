"""Acknowledged writes survive file copies, forks, backups and other SQLite clients."""

from __future__ import annotations

import errno
import gc
import hashlib
import itertools
import multiprocessing
import os
import shutil
import sqlite3
import subprocess
import sys
import unittest
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import leases
from leases import FencedSink, Lease, LeaseTable, reconcile
from tests.project.documentation import code_blocks
from tests.support.core import HERE, DatabaseTest, Time, in_a_thread, two_threads, waiting
from tests.support.spawned import FOREVER

POSIX = unittest.skipUnless(hasattr(os, "fork"), "requires POSIX file locks")
LINUX = unittest.skipUnless(sys.platform == "linux", "OFD locks require Linux")


def on_platform(name):
    """Make the library, and no other module, believe that it runs on another platform."""
    return mock.patch.object(leases, "sys", SimpleNamespace(**vars(sys) | {"platform": name}))


def read(path: Path) -> None:
    path.read_bytes()


def copy(path: Path) -> None:
    shutil.copy(path, path.with_name("copy"))


def copy_folder(path: Path) -> None:
    shutil.copytree(path.parent, path.parent.with_name("data-copy"), dirs_exist_ok=True)


def digest(path: Path) -> None:
    with path.open("rb") as file:
        hashlib.sha256(file.read())


def open_and_close(path: Path) -> None:  # as another copy of SQLite does
    os.close(os.open(path, os.O_RDWR))


def claim(path: Path, name: str) -> Lease | str | None:
    """Return what a claim answers, or how it is refused."""
    try:
        with LeaseTable(path) as table, FencedSink(path):
            return table.claim(name, "worker", now=0, ttl=10)
    except RuntimeError as error:
        return str(error)


class BesideTest(DatabaseTest):
    """A test of an open database, at a path that may be a link, and of other processes."""

    def setUp(self) -> None:
        super().setUp()
        folder = self.folder / "data"
        folder.mkdir()
        self.path = folder / "leases.db"

    def elsewhere(self, work: str, told: str = "") -> str:
        """Return what a new process prints that has `path` and the library's names."""
        command = self.command(work)
        done = subprocess.run(command, input=told, capture_output=True, text=True, timeout=FOREVER)
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        return done.stdout.strip()

    def command(self, work: str) -> list[str]:
        program = f"import sys\nsys.path.insert(0, {str(HERE)!r})\nfrom leases import *\n{work}"
        return [sys.executable, "-S", "-c", program, str(self.path)]

    @contextmanager
    def started(self, work: str) -> Iterator[Any]:
        """Lend a process that has printed a line; its input ends with the block."""
        pipes: Any = dict.fromkeys(("stdin", "stdout"), subprocess.PIPE)
        process: Any
        with subprocess.Popen(self.command(work), **pipes) as process:
            self.assertEqual(process.stdout.readline(), b"\n")
            yield process
            process.communicate(timeout=FOREVER)

    def open_elsewhere(self) -> None:
        self.elsewhere("LeaseTable(sys.argv[1]).close()")

    def names(self) -> list[str]:
        return [row[0] for row in self.stored()]


STAYS = "table = LeaseTable(sys.argv[1]); print(flush=True); sys.stdin.read()"
# After 255 commits the first byte of their count is smaller.
RIVAL = """
table, name = LeaseTable(sys.argv[1]), sys.stdin.read()
for tick in range(%d):
    lease = table.claim(name, "B", now=tick, ttl=1)
print(lease.epoch)
"""
# A claim that prints why it was refused.
REFUSED = """
import sqlite3
try:
    LeaseTable(sys.argv[1], timeout=0).claim("t", "C", now=0, ttl=9)
except sqlite3.Error as error:
    print(error)
"""
WAYS = (read, copy, copy_folder, digest, open_and_close)


@LINUX
class OwnReaderTest(BesideTest):
    """C31: to close any descriptor of a file takes the process's locks on it away."""

    def test_c31_what_reads_the_file_takes_nothing_away(self) -> None:
        link = self.folder / "link.db"
        link.symlink_to(self.path)
        with self.table() as table, LeaseTable(link) as linked, self.sink() as sink:
            for number, way in enumerate(WAYS):
                for opened in (table, linked):
                    name = f"{number} {opened is linked}"
                    with opened.together():  # which has a lock of its own
                        granted: Any = opened.claim(name, "A", now=0, ttl=10)
                    way(self.path)
                    self.open_elsewhere()
                    self.assertTrue(opened.complete(granted, "done", now=0))
                self.assertEqual(sink.write("r", number + 1, "v"), "written")
        self.assertEqual({row[4] for row in self.stored()}, {"done"})
        self.assertEqual((len(self.names()), self.sunk()), (10, [("r", 5, 5, 0, "v")]))

    def test_one_of_several_that_is_closed_takes_nothing_from_the_others(self) -> None:
        with self.table() as table:
            for closes in (self.table().close, self.sink().close, sqlite3.connect(self.path).close):
                closes()
                read(self.path)
                self.open_elsewhere()
            self.assertIsNotNone(table.claim("r", "A", now=0, ttl=10))
        self.assertEqual(self.names(), ["r"])

    def test_another_thread_that_closes_in_vain_takes_nothing_away(self) -> None:
        with two_threads() as threads:
            for name, (its, others) in zip("ab", threads, strict=True):
                table = its(partial(LeaseTable, self.path))
                with self.assertRaisesRegex(sqlite3.ProgrammingError, "thread"):
                    others(table.close)
                read(self.path)
                self.open_elsewhere()
                self.assertIsNotNone(its(partial(table.claim, name, "A", now=0, ttl=10)))
                found = self.elsewhere(f"print(LeaseTable(sys.argv[1]).get({name!r}).epoch)")
                self.assertEqual(found, "1")
                its(table.close)

    def test_what_an_interrupt_has_left_open_ends_with_its_object(self) -> None:
        """Otherwise its lock would last as long as another object has the file open."""
        with self.table(timeout=0) as other:
            table = self.table()
            table._db._begin()
            table.close()
            self.assertIsNotNone(other.claim("r", "A", now=0, ttl=10))
        self.assertEqual(self.names(), ["r"])

    def test_whoever_closes_the_file_last_removes_the_log(self) -> None:
        log = self.path.with_name("leases.db-wal")
        for ends in ("table.close()", "del table", "pass", "sink = FencedSink(table); del sink"):
            left = f"table = LeaseTable(sys.argv[1])\ntable.claim('r', 'A', now=0, ttl=1)\n{ends}"
            self.elsewhere(left)
            self.assertFalse(log.exists(), ends)
        self.elsewhere("""
import threading
left = []
thread = threading.Thread(target=lambda: left.append(LeaseTable(sys.argv[1])))
thread.start()
thread.join()  # no other one can close its table
""")
        self.assertFalse(log.exists(), "opened in a thread that has ended")

    def test_a_plain_readers_descriptor_is_not_taken_for_sqlites(self) -> None:
        """A read-only descriptor cannot take a write lock."""
        self.table().close()
        self.stored("PRAGMA journal_mode = DELETE")
        lower = [os.open(os.devnull, os.O_RDONLY) for _ in range(9)]
        with self.path.open("rb"):
            for number in lower:  # where SQLite's will be
                os.close(number)
            with self.table(timeout=0) as table, table.together():
                self.assertIsNotNone(table.claim("r", "A", now=0, ttl=10))
        self.assertEqual(self.names(), ["r"])

    def test_another_copy_of_sqlite_comes_and_goes(self) -> None:
        """A second copy of SQLite can close the descriptors that the library has borrowed."""
        with self.table() as table, self.sink() as sink:
            theirs = [os.open(f"{self.path}{end}", os.O_RDWR) for end in ("", "-shm")]
            with self.table() as third, third.together():  # it has looked at theirs
                for descriptor in theirs:
                    os.close(descriptor)
                self.open_elsewhere()
                self.assertIsNotNone(third.claim("r", "A", now=0, ttl=10))
            with sink.transaction("r", 1):
                pass
            self.assertIsNotNone(table.claim("s", "A", now=0, ttl=10))
        self.assertEqual(self.names(), ["r", "s"])

    def test_nobody_else_writes_in_the_midst_of_a_block_that_copies_the_file(self) -> None:
        rival = "LeaseTable(sys.argv[1], timeout=0).claim(sys.stdin.read(), 'B', now=0, ttl=9)"
        for mode in ("WAL", "DELETE"):
            self.table().close()
            self.stored(f"PRAGMA journal_mode = {mode}")
            with self.table() as table:
                with table.together():
                    self.assertIsNotNone(table.claim(f"{mode} A", "A", now=0, ttl=10))
                    copy_folder(self.path)
                    self.assertIn("locked", self.elsewhere(REFUSED))
                self.elsewhere(rival, f"{mode} C")
        self.assertEqual(self.names(), ["DELETE A", "DELETE C", "WAL A", "WAL C"])

    def test_after_its_end_the_logs_index_is_still_locked(self) -> None:
        """A process that could lock the -shm file exclusively would reinitialize it."""
        with self.table() as table:
            with table.together():
                self.assertIsNotNone(table.claim("r", "A", now=0, ttl=10))
            copy_folder(self.path)
            told = self.elsewhere(
                """
import fcntl
with open(sys.argv[1] + "-shm", "r+b") as index:
    try:
        fcntl.lockf(index, fcntl.LOCK_EX | fcntl.LOCK_NB, *reversed(INDEX_OPEN))
    except OSError:
        print("refused")
""".replace("INDEX_OPEN", str(leases.SHM_IN_USE_LOCK))
            )
        self.assertEqual(told, "refused")

    def test_nor_after_its_owner_has_changed_the_journal_mode(self) -> None:
        self.table().close()
        self.stored("PRAGMA journal_mode = DELETE")
        with self.table() as table:
            self.stored("PRAGMA journal_mode = WAL")
            with table.together():
                self.assertIsNotNone(table.claim("r", "A", now=0, ttl=10))
                copy_folder(self.path)
                self.assertIn("locked", self.elsewhere(REFUSED))
        self.assertEqual(self.names(), ["r"])

    @mock.patch("threading.active_count", lambda: 2)  # whatever another test has left
    def test_nor_in_the_midst_of_a_call_while_another_thread_copies_it(self) -> None:
        told = list[str]()

        def midst(sql: str) -> None:
            if sql.startswith("COMMIT"):
                thread.submit(copy_folder, self.path).result(FOREVER)
                told.append(self.elsewhere(REFUSED))

        with self.table() as table, ThreadPoolExecutor(1) as thread:
            table._db.connection.set_trace_callback(midst)
            self.assertIsNotNone(table.claim("r", "A", now=0, ttl=10))
            table._db.connection.set_trace_callback(None)
        self.assertEqual(len(told), 1)
        self.assertIn("locked", told[0])
        self.assertEqual(self.names(), ["r"])

    def test_another_thread_that_waits_in_vain_takes_no_lock_away(self) -> None:
        """An OFD lock belongs to a descriptor, which all threads share."""
        with self.table() as table, two_threads() as ((_, there), _):
            other = there(partial(LeaseTable, self.path, timeout=0))
            self.assertIsNotNone(there(partial(other.claim, "q", "B", now=0, ttl=10)))
            with table.together():
                self.assertIsNotNone(table.claim("r", "A", now=0, ttl=10))
                with self.assertRaisesRegex(sqlite3.OperationalError, "locked"):
                    there(partial(other.claim, "s", "B", now=0, ttl=10))
                there(there(partial(LeaseTable, self.path, timeout=0)).close)
                copy_folder(self.path)
                self.assertIn("locked", self.elsewhere(REFUSED))
            there(other.close)
        self.assertEqual(self.names(), ["q", "r"])

    def test_a_copy_inside_a_block_alone_does_no_harm(self) -> None:
        with self.sink().transaction("r", 1) as connection:
            connection.execute("CREATE TABLE work (id)")
            copy_folder(self.path)
        self.assertEqual(self.sunk(), [("r", 1, 0, 0, None)])


class WindowsTest(DatabaseTest):
    """Where a file's locks belong to whoever opened it, nothing has to last."""

    def test_blocks_and_threads_need_none_of_the_calls_that_it_lacks(self) -> None:
        gc.collect()  # closing what earlier tests have left requires fcntl
        here = mock.patch.multiple(
            leases, MANUAL_CHECKPOINTS=False, fcntl=None, _descriptors=[], create=True
        )
        with here, on_platform("win32"), mock.patch.object(os, "pread", None, create=True):
            with self.table() as table:
                with table.together():
                    self.assertIsNotNone(table.claim("in a block", "A", now=0, ttl=9))
                in_a_thread(lambda: LeaseTable(self.path).claim("r", "A", now=0, ttl=9))
                with self.assertRaises(LookupError), table.together():
                    table.claim("undone", "A", now=0, ttl=9)
                    raise LookupError
        self.assertEqual([row[0] for row in self.stored()], ["in a block", "r"])


@POSIX
class UnkeptLogTest(BesideTest):
    """Where the system has no lock that keeps the log, its loss is noticed before a commit."""

    def setUp(self) -> None:
        super().setUp()
        patched = mock.patch("struct.pack", side_effect=OSError(errno.EINVAL, ""))
        patched.start()
        self.addCleanup(patched.stop)

    def test_c31_a_table_that_was_left_behind_grants_nothing(self) -> None:
        for way in WAYS:
            with self.subTest(way.__name__):
                with self.table() as table:
                    granted = table.claim("r", "A", now=0, ttl=10)
                    way(self.path)
                    way(Path(f"{self.path}-shm"))  # SQLite 3.54 keeps a WAL whose -shm is locked
                    self.open_elsewhere()
                    for call in (
                        partial(table.claim, "r", "B", now=10, ttl=10),
                        partial(table.complete, granted, "x", now=0),
                        partial(self.empty, table.guard, granted, now=0),
                        self.table,  # SQLite would share the index that was removed
                    ):
                        with self.assertRaisesRegex(sqlite3.OperationalError, "reopen.*leases"):
                            self.fail(f"{call}: {call()}")
                self.assertEqual(claim(self.path, "s"), Lease("s", "worker", 1, 10))
                self.assertEqual(self.names(), ["r", "s"])
                self.path.unlink()

    def empty(self, block: Any, *values: Any, **ticks: int) -> None:
        with block(*values, **ticks):
            pass

    def test_c31_a_log_that_others_have_made_since_is_not_taken_for_ours(self) -> None:
        """All connections of a process share one WAL index, even those that are opened later."""
        with self.table():
            copy_folder(self.path)
            self.open_elsewhere()
            with self.started(STAYS):
                self.assertRaisesRegex(sqlite3.OperationalError, "reopen.*leases", self.table)

    def test_a_block_in_whose_midst_others_have_written_is_rolled_back(self) -> None:
        """No WAL is deleted in this case, so only the new commit reveals the lost lock."""
        errors = None, LookupError(), sqlite3.OperationalError("of a state that is no more")
        for mode, error in itertools.product(("WAL", "DELETE"), errors):
            name = f"{mode} {error!r}"
            self.table().close()
            self.stored(f"PRAGMA journal_mode = {mode}")
            with self.table() as table, self.subTest(name):
                theirs = isinstance(error, LookupError)
                with self.assertRaises(LookupError if theirs else sqlite3.Error) as told:
                    with table.together() as connection:
                        connection.execute("CREATE TABLE work (id)")
                        copy_folder(self.path)
                        self.assertEqual(self.elsewhere(RIVAL % 255, name), "255")
                        if error:
                            raise error
                if not theirs:
                    self.assertRegex(str(told.exception), "lost its lock.*leases.db")
                # SQLite's memory of the file is older than what it takes it for.
                self.assertIsNotNone(table.claim(f"{name}, too", "A", now=0, ttl=10))
                self.assertLessEqual({name, f"{name}, too"}, {*self.names()})
            self.assertEqual(self.stored("PRAGMA integrity_check"), [("ok",)])
        tables = self.stored("SELECT name FROM sqlite_master WHERE type = 'table' ORDER BY name")
        self.assertEqual((tables, len(self.names())), ([("lease",)], 12))

    def test_whoever_is_still_writing_as_it_ends_is_waited_for(self) -> None:
        writes = """
import sqlite3
with sqlite3.connect(sys.argv[1]) as other:
    other.execute("INSERT INTO lease VALUES ('r', 'B', 1, 9, NULL)")
    print(flush=True)
    sys.stdin.read()"""
        with self.table() as table, ExitStack() as rival:
            with waiting(Time(rival.close)) as time:
                with self.assertRaisesRegex(sqlite3.OperationalError, "lost its lock"):
                    with table.together():
                        copy_folder(self.path)
                        rival.enter_context(self.started(writes))
                        self.assertEqual(time.sleeps, 0)
        self.assertEqual((time.sleeps, self.names()), (1, ["r"]))

    def test_who_merely_has_the_file_open_keeps_nobody_waiting(self) -> None:
        with self.started(STAYS), self.table() as table:
            with table.together():
                self.assertIsNotNone(table.claim("r", "A", now=0, ttl=10))
        self.assertEqual(self.names(), ["r"])

    def test_c31_what_writes_in_time_loses_nothing(self) -> None:
        table = self.table()
        for number, way in enumerate(WAYS):
            way(self.path)
            table.claim(f"{number}", "A", now=0, ttl=10)
        self.assertEqual(len(self.names()), 5)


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


class OwnersChoiceTest(BesideTest):
    def mode(self) -> str:
        return str(self.stored("PRAGMA journal_mode")[0][0])

    def test_the_tables_of_others_decide_no_journal_mode(self) -> None:
        self.plain().execute("CREATE TABLE theirs (id INTEGER PRIMARY KEY)")
        self.table().close()
        self.assertEqual(self.mode(), "wal")

    def test_c36_the_journal_mode_is_the_owners(self) -> None:
        self.table().close()
        self.assertEqual(self.mode(), "wal")
        self.stored("PRAGMA journal_mode = DELETE")
        with self.table() as table, self.sink() as sink:
            self.assertEqual(table.claim("r", "A", now=0, ttl=10), Lease("r", "A", 1, 10))
            self.assertEqual(sink.write("r", 1, "v"), "written")
            self.assertEqual(self.mode(), "delete")
            self.stored("PRAGMA journal_mode = WAL")  # and back, while it is open
            self.assertEqual(table.release(Lease("r", "A", 1, 10), now=0), True)
            self.assertEqual(sink.write("r", 2, "w"), "written")
        self.assertEqual(self.sunk(), [("r", 2, 2, 0, "w")])

    def test_the_first_table_of_ours_chooses_and_no_later_one(self) -> None:
        for first, second in ((self.table, self.sink), (self.sink, self.table)):
            first().close()
            self.stored("PRAGMA journal_mode = DELETE")
            second().close()
            self.assertEqual(self.mode(), "delete")
            self.path.unlink()

    def test_c37_foreign_keys_are_checked_on_request(self) -> None:
        with closing(self.plain()) as plain:
            plain.execute("CREATE TABLE parent (id PRIMARY KEY)")
            plain.execute("CREATE TABLE child (parent REFERENCES parent)")
        table, sink = self.table(foreign_keys=True), self.sink(foreign_keys=True)
        granted = table.claim("r", "A", now=0, ttl=10)
        for block in (sink.transaction("r", 1), table.guard(granted, now=0)):
            with self.assertRaises(sqlite3.IntegrityError), block as own:
                own.execute("INSERT INTO child VALUES (1)")
        for opens in (self.table, self.sink):
            self.assertRaises(TypeError, opens, foreign_keys=1)
        with self.sink().transaction("r", 1) as own:
            own.execute("INSERT INTO child VALUES (2)")
        self.assertEqual(self.stored("SELECT * FROM child"), [(2,)])

    def test_c35_a_backup_in_use_has_all_that_was_finished(self) -> None:
        table, sink = self.table(), self.sink()
        for number in range(50):
            granted = table.claim(f"{number}", "A", now=0, ttl=10)
            sink.write(f"{number}", 1, "done")
            self.assertTrue(table.complete(granted, "done", now=0))
        copies = self.folder / "copy.db", self.folder / "copied.db"
        self.do_as_the_manual_says()
        with closing(sqlite3.connect(copies[1])) as copied:
            self.plain().backup(copied)
        for self.path in copies:
            self.assertEqual(reconcile(self.table(), self.sink()), [])
            self.assertEqual({row[4] for row in self.stored()}, {"done"})
            self.assertEqual(len(self.stored()), 50)

    def do_as_the_manual_says(self) -> None:
        manual = HERE / "docs" / "operations" / "backup-and-restore.md"
        (self.folder / "jobs.db").symlink_to(self.path)
        self.addCleanup(os.chdir, Path.cwd())
        os.chdir(self.folder)
        (program,) = code_blocks(manual, "python")
        exec(program, {})


@POSIX
class CheckpointTest(BesideTest):
    """SQLite's own checkpoints run beside other commits, which some versions can't bear."""

    def setUp(self) -> None:
        super().setUp()
        patched = mock.patch.multiple(leases, COMMITS_PER_WAL_CHECK=1, MANUAL_CHECKPOINTS=True)
        patched.start()
        self.addCleanup(patched.stop)

    def length(self) -> int:
        return self.path.with_name("leases.db-wal").stat().st_size

    def fill(self, sink: FencedSink, first: int) -> None:
        for number in range(first, first + 12):
            sink.write(f"{number}", 1, "v" * 400_000)

    def copies(self, beside: Callable[[], object] = lambda: None) -> Any:
        """Count the connections that copy the log, and do something beside each."""
        connect = sqlite3.connect

        def connected(*path: Any, **options: Any) -> sqlite3.Connection:
            beside()
            opened: sqlite3.Connection = connect(*path, **options)
            return opened

        return mock.patch.object(sqlite3, "connect", side_effect=connected)

    def test_it_is_copied_so_wherever_sqlite_can_damage_the_file(self) -> None:
        can = {version: leases._has_wal_reset_bug(version) for version in (
            (3, 40, 1), (3, 44, 5), (3, 44, 6), (3, 44, 7), (3, 45, 6), (3, 50, 6), (3, 50, 7),
            (3, 51, 2), (3, 51, 3), (3, 51, 4), (3, 52, 0), (4, 0, 0),
        )}  # fmt: skip
        mended = {version for version in can if not can[version]}
        newer = {(3, 51, 3), (3, 51, 4), (3, 52, 0), (4, 0, 0)}
        self.assertEqual(mended, {(3, 44, 6), (3, 50, 7), *newer})

    def test_a_long_log_is_copied_while_nobody_else_writes(self) -> None:
        sink, writer = self.sink(), self.plain()

        def write() -> None:
            with self.assertRaisesRegex(sqlite3.OperationalError, "locked"):
                writer.execute("BEGIN IMMEDIATE")

        with self.copies(write) as copied:
            self.fill(sink, 0)
        self.assertEqual(copied.call_count, 1)
        self.assertEqual(self.stored("PRAGMA wal_autocheckpoint"), [(1000,)])  # a plain one's own
        self.assertEqual(sink._db.query("PRAGMA wal_autocheckpoint"), [(0,)])
        self.fill(sink, 12)
        self.assertLess(self.length(), 2 * 4096 * leases.CHECKPOINT_FRAMES)

    def test_a_failure_to_measure_the_wal_never_follows_the_commit(self):
        table = self.table()
        with mock.patch.object(os, "pread", side_effect=OSError(errno.EIO, "I/O error")):
            with self.assertRaisesRegex(sqlite3.OperationalError, "I/O error.*leases.db"):
                table.claim("a", "A", now=0, ttl=1)
        self.assertEqual(self.stored(), [])
        self.assert_usable(table)

    def test_a_reader_who_stays_keeps_nobody_waiting(self) -> None:
        sink, reader = self.sink(timeout=0), self.plain()
        reader.execute("BEGIN")
        reader.execute("SELECT * FROM sink").fetchall()
        with waiting(Time(partial(self.fail, "it waited"))), self.copies() as copied:
            self.fill(sink, 0)
            self.fill(sink, 12)
        self.assertEqual(copied.call_count, 2)  # past 4 MB, and past 8
        reader.execute("COMMIT")
        self.assertEqual(len(self.sunk()), 24)
