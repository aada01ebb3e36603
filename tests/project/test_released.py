"""Check compatibility with the databases, workers and documented programs of earlier releases."""

from __future__ import annotations

import os
import sqlite3
import subprocess
import sys
import unittest
from contextlib import ExitStack, closing
from itertools import product
from pathlib import Path
from typing import Any

from leases import FencedSink, Lease, LeaseTable, reconcile
from tests.project.documentation import ExampleTest, code_blocks, requires_leasekit_sql
from tests.support.core import PROJECT_ROOT, DatabaseTest
from tests.support.releases import RELEASES, extract_release
from tests.support.slow import slow
from tests.support.spawned import TIMEOUT_SECONDS

# This release corrupts SQLite files under contention, so it must never race against another.
UNSAFE_RELEASE = "0.7.0"

# A worker that runs on every release and competes with others for 60 jobs. It opens two
# connections to the database, and exercises renewal, release and guarded transactions.
WORKER = """
import sys
from functools import partial
from leases import FencedSink, LeaseTable, heartbeat, take_over
path, owner = sys.argv[1:]
open_leases = partial(LeaseTable, path, timeout=60)
with open_leases() as leases, FencedSink(path, timeout=60) as sink:
    print("ready", flush=True)
    sys.stdin.readline()
    for number in range(60):
        name = f"job {number}"
        lease = take_over(leases, sink, name, owner, now=1, ttl=10)
        if lease is None:
            continue
        if number % 3 == 0:
            leases.release(lease, now=1)
            lease = take_over(leases, sink, name, owner, now=1, ttl=10)
            if lease is None:
                continue
        with heartbeat(open_leases, lease, ttl=10, clock=lambda: 1) as beat:
            assert leases.renew(lease, now=2, ttl=20).deadline == 22
            assert sink.write(name, lease.epoch, owner) == "written", name
            with leases.guard(lease, now=2) as connection:
                connection.execute("INSERT INTO done VALUES (?, ?)", (name, owner))
                assert leases.complete(lease, owner, now=2)
"""

RUN_COROUTINES = """
import asyncio
from leasekit import add
async def summary(): return "All is well."
async def write(held): held.output.write_text(await summary())
asyncio.run(report(summary))
add("report/sunday")
asyncio.run(reports(write))
"""

# The exact schema of the first release, which refuses to open tables with other columns.
RELEASED_SCHEMA = """
CREATE TABLE lease (
    resource TEXT NOT NULL PRIMARY KEY,
    owner TEXT NOT NULL,
    epoch INTEGER NOT NULL CHECK (typeof(epoch) = 'integer' AND epoch >= 1),
    deadline INTEGER NOT NULL CHECK (typeof(deadline) = 'integer' AND deadline >= 0),
    result TEXT
) WITHOUT ROWID;
CREATE TABLE sink (
    resource TEXT NOT NULL PRIMARY KEY,
    fence INTEGER NOT NULL CHECK (typeof(fence) = 'integer' AND fence >= 1),
    epoch INTEGER NOT NULL CHECK (typeof(epoch) = 'integer' AND epoch BETWEEN 0 AND fence),
    seq INTEGER NOT NULL CHECK (typeof(seq) = 'integer' AND seq >= 0),
    value TEXT CHECK ((value IS NULL) = (epoch = 0))
);
"""
SAMPLE_ROWS = """
INSERT INTO lease VALUES ('done', 'A', 2, 20, 'new'), ('open', 'A', 7, 10, NULL);
INSERT INTO sink VALUES ('done', 2, 2, 0, 'new'), ('open', 7, 0, 0, NULL);
"""


def schema(path: Path) -> list[str]:
    with closing(sqlite3.connect(path)) as connection:
        statements = connection.execute("SELECT sql FROM sqlite_master WHERE sql > '' ORDER BY 1")
        return [sql.rstrip() for (sql,) in statements]


class ReleasedFormatTest(DatabaseTest):
    def test_released_database_keeps_its_data_and_schema(self) -> None:
        for mode in ("wal", "delete"):
            self.path = self.folder / f"{mode}.db"
            with closing(sqlite3.connect(self.path)) as connection:
                connection.execute(f"PRAGMA journal_mode = {mode}")
                connection.executescript(RELEASED_SCHEMA + SAMPLE_ROWS)
            before = schema(self.path)
            with self.table() as table, self.sink() as sink:
                self.assertIsNone(table.claim("done", "B", now=99, ttl=10))
                self.assertEqual(
                    table.claim("open", "B", now=10, ttl=10), Lease("open", "B", 8, 20)
                )
                self.assertEqual(sink.write("open", 8, "v"), "written")
                self.assertEqual(sink.write("done", 1, "old"), "stale")
                self.assertEqual(reconcile(table, sink), [])
            self.assertEqual(self.stored()[0], ("done", "A", 2, 20, "new"))
            self.assertEqual(self.stored_sink_rows()[0], ("done", 2, 2, 0, "new"))
            self.assertEqual(schema(self.path), before)

    def test_new_database_has_the_released_schema(self) -> None:
        self.table().close()
        self.sink().close()
        released = self.folder / "released.db"
        with closing(sqlite3.connect(released)) as connection:
            connection.executescript(RELEASED_SCHEMA)
        self.assertEqual(schema(self.path), schema(released))


@slow
class MixedReleasesTest(DatabaseTest):
    """Workers of different releases share a database, as they do during a rolling upgrade."""

    def start(self, library: Path, owner: str) -> subprocess.Popen[str]:
        """Start a worker that imports leases.py from `library` and waits for a line on stdin."""
        command = [sys.executable, "-c", WORKER, str(self.path), owner]
        environment = {**os.environ, "PYTHONPATH": str(library)}
        return subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            env=environment,
            cwd=library,
        )

    def test_workers_of_all_releases_do_each_job_once(self) -> None:
        libraries = [
            *(
                extract_release(version)
                for version in RELEASES
                if version not in ("first", UNSAFE_RELEASE)
            ),
            PROJECT_ROOT,
            PROJECT_ROOT,
        ]
        with self.table(), self.sink():
            self.connect().execute("CREATE TABLE done (name PRIMARY KEY, owner)")
        with ExitStack() as stack:
            workers = [
                self.start(library, f"worker {number}") for number, library in enumerate(libraries)
            ]
            for worker in workers:
                stack.enter_context(worker)
                self.assertEqual(worker.stdout.readline(), "ready\n")
            for worker in workers:
                print(file=worker.stdin, flush=True)
            for worker in workers:
                self.assertEqual(worker.communicate(timeout=TIMEOUT_SECONDS), ("", ""))
        done = dict(self.stored("SELECT name, owner FROM done"))
        self.assertEqual(len(done), 60)
        self.assertEqual(dict(self.stored("SELECT resource, result FROM lease")), done)
        self.assertEqual(dict(self.stored("SELECT resource, value FROM sink")), done)
        self.assertEqual(
            self.stored("SELECT epoch FROM lease ORDER BY resource"),
            self.stored("SELECT fence FROM sink ORDER BY resource"),
        )
        self.assertEqual(self.stored("PRAGMA integrity_check"), [("ok",)])

    def test_the_unsafe_release_and_this_one_can_use_a_file_in_turn(self):
        old = extract_release(UNSAFE_RELEASE)
        for name, libraries in ("upgrade", (old, PROJECT_ROOT)), ("downgrade", (PROJECT_ROOT, old)):
            self.path = self.folder / f"{name}.db"
            self.stored("CREATE TABLE done (name PRIMARY KEY, owner)")
            for library, owner in zip(libraries, "AB", strict=True):
                with self.start(library, owner) as worker:
                    self.assertEqual(worker.communicate("\n", TIMEOUT_SECONDS), ("ready\n", ""))
            self.assertEqual(self.stored("SELECT result FROM lease"), [("A",)] * 60)
            self.assertEqual(self.stored("PRAGMA integrity_check"), [("ok",)])


class ReleasedProgramsTest(DatabaseTest):
    """The functions in the second release's README work with the current library."""

    def test_first_readme_functions_return_the_same_results(self) -> None:
        manual = extract_release("second") / "README.md"
        blocks = code_blocks(manual, "python")
        self.addCleanup(os.chdir, Path.cwd())
        os.chdir(self.folder)
        self.path = self.folder / "jobs.db"
        namespace: dict[str, Any] = {}
        for block in blocks:
            exec(block, namespace)
        self.assertEqual(namespace["run_once"]("a", "A", lambda lease: "whole"), "done")
        self.assertEqual(namespace["run_once"]("a", "B", lambda lease: "whole"), "taken or done")
        steps = [lambda: "half", lambda: "whole"]
        self.assertEqual(namespace["work_long"]("b", "A", steps), "done")
        with LeaseTable("jobs.db") as leases, FencedSink("jobs.db") as sink:
            self.connect().execute("CREATE TABLE delivery (id, amount)")
            lease = leases.claim("c", "A", now=namespace["now"](), ttl=30_000)
            namespace["finish"](leases, lease, [(1, 100)])
            namespace["pay"](sink, lease, "operation", 7)
            self.assertEqual(namespace["publish"](sink, lease, self.folder, "text"), "written")
        self.assertEqual(
            {result for (result,) in self.stored("SELECT result FROM lease")},
            {"whole", "delivered"},
        )
        self.assertEqual(self.stored("SELECT * FROM delivery"), [(1, 100)])
        self.assertEqual(self.stored("SELECT * FROM payment"), [("operation", 7)])


@slow
class ReleasedManualTest(ExampleTest):
    """The examples in the released manuals still work."""

    def manuals(self):
        for version in "third", UNSAFE_RELEASE:
            self.setUp()  # each manual starts with an empty directory and database
            yield extract_release(version)

    @unittest.skipUnless(os.name == "posix", "it requires a POSIX shell")
    def test_shell_examples(self):
        for root in self.manuals():
            _install, script = code_blocks("README.md", "bash", root)[0].split("\n", 1)
            self.assertEqual(self.shell(script), "")
            self.assertRegex((self.folder / "report.md").read_text(), r"\d\d:\d\d:\d\d")
            for session in code_blocks("docs/work.md", "console", root):
                actual, documented = self.run_session(session)
                # One column heading of `leases status` has been reworded.
                self.assertEqual(actual, documented.replace("   yet", "time left"))

    def test_python_examples(self):
        for root in self.manuals():
            coroutines, queue = code_blocks("docs/work.md", "python", root)
            self.check_program(coroutines + RUN_COROUTINES)
            self.check_program(queue)
            for name in "report.md", "report/sunday.md", "report/friday.md":
                self.assertTrue((self.folder / name).read_text().startswith("All is well"), name)

    @requires_leasekit_sql
    def test_python_examples_of_the_latest_releases(self):
        guides = "docs/guides/python.md", "docs/guides/queue.md"
        recent = list(RELEASES)[list(RELEASES).index("0.21.0") :]
        # An example in the README of 0.20.0 kills its own process.
        pages = (
            ("0.15.0", "README.md"),
            *product(("0.15.0", "0.20.0"), guides),
            *product(recent, ("docs/guides/hold.md", "docs/guides/queue.md")),
        )
        for version, page in pages:
            root = extract_release(version)
            self.setUp()
            self.check_program("".join(code_blocks(page, "python", root)))
            if page == "README.md":  # its last example uses leasekit.sql
                self.db = self.folder / "shop.db"
                self.assertEqual(self.query("SELECT * FROM payment"), [("A-1", 100)])
