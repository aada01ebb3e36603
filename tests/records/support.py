"""Fixtures for tests of databases that an earlier release wrote."""

import hashlib
import json
import os
import sqlite3
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, Final
from unittest import mock

import leasekit
from leasekit.records import migrations
from tests.records import old_programs
from tests.support.commands import TIMEOUT_SECONDS, CommandTest

DUMPS: Final = Path(__file__).with_name("dumps")
WRITTEN_AT: Final = "-- Written at "  # and a Unix time in milliseconds, on a dump's first line
TIMES: Final = {
    "lease": ["deadline"],
    "leases_job": ["due"],
    "leases_queue": ["due", "ready_at"],
    "leases_schedule": ["last_time"],
    "leases_worker": ["started_at", "seen_at"],
    "leases_event": ["recorded_at"],
}
HOUR_MS: Final = 3_600_000
QUEUE_COMMANDS: Final = (
    "add new",
    "work --queue empty true",
    "result done",
    "status",
    "cancel backoff",
    "retry cancelled",
    "forget done",
    "run --once other true",
)


def hash_path(path: Path) -> str:
    """Return the name of the directory in which `leases edit --begin` keeps a file's content."""
    return hashlib.sha256(bytes(path)).hexdigest()[:8]


class SchemaTestCase(CommandTest):
    """Base class for tests that load the dump of a release."""

    release = "9fd2f36"  # a folder in `DUMPS`

    @property
    def address(self) -> str:
        return self.environment["LEASES_DB"]

    def execute(self, script: str) -> None:
        """Run and commit SQL statements."""
        with closing(sqlite3.connect(self.db, timeout=TIMEOUT_SECONDS)) as connection:
            connection.executescript(script)

    def tables(self) -> list[str]:
        rows = self.query("SELECT name FROM sqlite_master WHERE type = 'table' ORDER BY name")
        return [name for (name,) in rows]

    def columns(self, table: str) -> list[str]:
        return [name for (name,) in self.query(f"SELECT name FROM pragma_table_info('{table}')")]

    def indexes(self) -> list[str]:
        query = "SELECT name FROM sqlite_master WHERE type = 'index' AND tbl_name = 'leases_queue'"
        return [name for (name,) in self.query(query)]

    def dump(self) -> dict[str, list[tuple[Any, ...]]]:
        """Return the rows of every table."""
        return {name: self.query(f"SELECT * FROM {name} ORDER BY 1") for name in self.tables()}

    def load_dump(self) -> None:
        """Load the release's databases, as if it had just written them."""
        first_line = self.restore(DUMPS / self.release).partition("\n")[0]
        self.pass_time(int(first_line.removeprefix(WRITTEN_AT)) - time.time_ns() // 10**6)

    def restore(self, dumps: Path) -> str:
        """Load the dumps in a folder unchanged, and return that of the lease database."""
        for path in dumps.glob("*.db.sql"):
            with closing(sqlite3.connect(self.folder / path.stem)) as connection:
                connection.execute("PRAGMA journal_mode = WAL")
                connection.executescript(path.read_text("utf-8"))
        return (dumps / "jobs.db.sql").read_text("utf-8")

    def load_stopped_dump(self) -> None:
        """Load the release's databases, after their leases have expired."""
        self.load_dump()
        self.pass_time()

    def pass_time(self, milliseconds: int = HOUR_MS) -> None:
        """Move every stored time into the past."""
        tables = {*self.tables()}
        if "leases_queue" in tables:
            tables.remove("leases_job")
        updates = (
            f"UPDATE {table} SET {column} = {column} - ({milliseconds}) WHERE {column} > 0"
            for table in tables & TIMES.keys()
            for column in TIMES[table]
        )
        self.execute(";".join(updates))
        if "leases_schedule" in tables:
            for task, versions in self.query("SELECT task, versions FROM leases_schedule"):
                moved = {key: start - milliseconds for key, start in json.loads(versions).items()}
                self.execute(
                    f"UPDATE leases_schedule SET versions = '{json.dumps(moved)}' "
                    f"WHERE task = '{task}'"
                )

    def write_new_queue(self) -> None:
        leasekit.add("done", payload={"in": "é"}, db=self.address)
        leasekit.work(lambda held: {"out": held.payload["in"]}, db=self.address)
        leasekit.add("cancelled", "waiting", payload=[1], db=self.address)
        leasekit.cancel("cancelled", db=self.address)

    def migrate(self) -> None:
        leasekit.add(db=self.address)

    def assert_succeeds(self, *argv: str) -> str:
        status, stdout, stderr = self.run_in_process(*argv)
        self.assertEqual(status, 0, (argv, stdout, stderr))
        return stdout

    def assert_fails_in_one_line(self, *argv: str, expected: str) -> None:
        status, stdout, stderr = self.run_in_process(*argv)
        self.assertEqual((status, stdout, stderr.count("\n")), (125, "", 1), (argv, stderr))
        self.assertIn(expected, stderr)

    @contextmanager
    def after_version_check(self, action: Callable[[], object]) -> Iterator[None]:
        """Run `action` on another connection, just after the block first reads the version."""
        read_version = migrations.read_version
        actions = [action]

        def read_then_act(reader) -> int:
            version = read_version(reader)
            if actions:
                with ThreadPoolExecutor(1) as pool:
                    pool.submit(actions.pop()).result()
            return version

        with mock.patch.object(migrations, "read_version", read_then_act):
            yield
        self.assertEqual(actions, [], "the version was never read")


class DumpTestCase(SchemaTestCase):
    """Loads and migrates each of several dumps, and finishes their jobs."""

    def each_dump(self, *releases):
        for number, self.release in enumerate(releases):
            if number:
                self.doCleanups()
                self.setUp()
            self.addCleanup(os.chdir, os.getcwd())
            os.chdir(self.folder)
            patch = mock.patch.dict(os.environ, LEASES_DB=self.address)
            patch.start()
            self.addCleanup(patch.stop)
            old_programs.calls.clear()
            self.load_stopped_dump()
            self.migrate()
            yield self.subTest(self.release)

    def finish(self, handler, queue):
        """Retry and run a queue's jobs, and return what has acted."""
        leasekit.retry(all=True, queue=queue)
        self.assertEqual(leasekit.work(handler, queue=queue), [])
        self.assert_succeeds("check")
        return old_programs.calls

    def list_states(self, queue):
        return {job.name: (job.state, job.attempts) for job in leasekit.status(queue=queue).jobs}
