"""Test that `hold` and `leases run` behave the same on PostgreSQL as on SQLite.

python3 -m unittest tests.integration.test_server_hold
"""

from __future__ import annotations

import asyncio
import inspect
import os
import re
import socket
import subprocess
import sys
import unittest
from contextlib import ExitStack, closing
from typing import Any
from unittest import mock
from urllib.parse import quote

import psycopg
from psycopg import errors

from leasekit import Done, Taken, coroutines, hold
from leasekit.backends.postgres import PostgresBackend
from leasekit.backends.postgres.errors import to_server_error
from leasekit.backends.retry import is_transient
from leasekit.backends.urls import locate
from leasekit.errors import ServerError
from leasekit.postgres import fresh
from leasekit.postgres.driver import Connection, connect
from leases import LeaseLost, reconcile
from tests.cli import test_run
from tests.integration.postgres_support import LIMIT, server
from tests.support.commands import ROOT, CommandTest
from tests.support.holds import HoldTest, enter, later, write

SECRET = "s3cret"
# What servers say, in the languages that they speak, and a pooler; at the end, whether it passes.
FATAL = (
    ('FATAL:  password authentication failed for user "app"', False),
    ("FATAL:  Passwort-Authentifizierung für Benutzer »app« fehlgeschlagen", False),
    ("FATAL:  la base de données « jobs » n'existe pas", False),
    ('致命错误:  用户 "app" Password 认证失败', False),
    ("FATAL:  SASL authentication failed", False),
    ("FATAL:  no such database: jobs", False),
    ("FATAL:  unsupported startup parameter: options", False),
    ("FATAL:  sorry, too many clients already", True),
    ("FATAL:  das Datenbanksystem startet", True),
    ('FATAL:  too many connections for role "app"', True),
    ('FATAL:  ... with privileges of the "pg_use_reserved_connections" role', True),
    ("FATAL:  no more connections allowed (max_client_conn)", True),
    ("Connection refused\n\tIs the server running on that host?", True),
    ("server is in hot standby mode", True),
)
# Errors of a server that is away, a standby, in use, full or ill; and of one that stays as it is.
PASSING = (
    errors.ConnectionFailure,
    errors.FeatureNotSupported,
    errors.ReadOnlySqlTransaction,
    errors.IdleInTransactionSessionTimeout,
    errors.DeadlockDetected,
    errors.TooManyConnections,
    errors.LockNotAvailable,
    errors.AdminShutdown,
    errors.IoError,
)
LASTING = errors.InvalidPassword, errors.InsufficientPrivilege, errors.UndefinedTable
# Spellings of a schema that the server reads in its own way.
SPELLED = (
    "-csearch_path=jobs",
    "-c search_path=JOBS",
    "--search_path=jobs",
    "--search-path=Jobs",
    '-c search_path="Jobs"',
    "-c search_path=other -c Search_Path=jobs -c application_name=a--search_path=b",
    "-c search_path=jobs --search-path=other",
    "--search_path=jobs -c search_path=other -c work_mem=1MB",
    r'-c search_path="a\ ""b"""',
    "-c search_path=Über",
)
FILE = re.compile(r"LEASES_DB|self\.db\b")  # what a test names that needs one
CONNECTIONS = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'leases'"


class Addressed(unittest.TestCase):
    """A test with $LEASES_DB, which names a schema of its own; libpq's variables say the rest."""

    def setUp(self) -> None:
        if FILE.search(inspect.getsource(getattr(self, self._testMethodName))):
            self.skipTest("applies only to SQLite")
        stack = ExitStack()
        self.addCleanup(stack.close)
        stack.enter_context(mock.patch.dict(os.environ, server().environment))
        self.schema, _ = stack.enter_context(fresh())
        self.address = f"postgresql:///postgres?options=-csearch_path%3D{self.schema}"
        super().setUp()
        stack.enter_context(mock.patch.dict(os.environ, LEASES_DB=self.address))
        self.environment = {**os.environ, "PYTHONPATH": str(ROOT)}

    def stored(self, sql: str) -> list[tuple[Any, ...]]:
        """Ask through a plain connection."""
        with psycopg.connect(options=f"-csearch_path={self.schema}") as plain:
            return plain.execute(sql.encode()).fetchall()


class GivenTest(Addressed, test_run.GivenTest):
    """What COMMAND is given."""


class EndTest(Addressed, test_run.EndTest):
    """What becomes of the file, and the exit status."""


class RivalTest(Addressed, test_run.RivalTest):
    """Two who want the same."""


class AddressTest(CommandTest):
    """Addresses, without any server: at each port that is named here, nobody but us could be."""

    def setUp(self) -> None:
        super().setUp()
        silent = socket.socket()
        self.addCleanup(silent.close)
        silent.bind(("127.0.0.1", 0))  # and doesn't listen
        self.port = silent.getsockname()[1]

    def test_a_password_on_the_command_line_is_refused_and_never_shown(self) -> None:
        host = f"127.0.0.1:{self.port}"
        for address in (
            f"postgresql://me:{SECRET}@{host}/jobs",
            f"postgres://me:{SECRET}@{host}/jobs",
            f"postgresql://me@{host}/jobs?password={SECRET}",
            f"postgresql://{host}/jobs?sslpassword={SECRET}",
        ):
            status, stdout, stderr = self.leases("run", "a", "--db", address, "true")
            self.assertEqual((status, stdout, stderr.count("\n")), (2, "", 1), stderr)
            self.assertIn("PGPASSWORD", stderr)
            self.assertNotIn(SECRET, stderr)

    def test_a_malformed_url_is_refused_and_its_password_never_shown(self) -> None:
        host = f"127.0.0.1:{self.port}"
        for address in (
            f"postgresql://127.0.0.1:{SECRET}/x@{host}/jobs",  # which libpq reads as a host's port
            f"postgresql://{host}/{SECRET}@{host}/jobs",
            f"postgresql://me:{SECRET}@[::1/jobs",  # which libpq would repeat as it is
            f"postgresql:/me:{SECRET}@{host}/jobs",
        ):
            for words, named in ((("--db", address), ""), ((), address)):
                self.environment["LEASES_DB"] = named
                status, told, complained = self.leases("run", "a", *words, "true")
                self.assertEqual((status, told, complained.count("\n")), (2, "", 1), complained)
                self.assertRegex(complained, "PGPASSWORD|libpq can read")
                self.assertNotIn(SECRET, complained)

    def test_a_server_that_is_not_there_is_named_in_one_line(self) -> None:
        address = f"postgresql://me@127.0.0.1:{self.port}/jobs"
        status, _, complained = self.leases("run", "a", "--db", address, "true")
        self.assertEqual((status, complained.count("\n")), (125, 1), complained)
        self.assertIn(f"host 127.0.0.1, port {self.port}, database jobs", complained)

    def test_backend_makes_one_connection_attempt_with_the_call_timeout(self) -> None:
        backend = locate(f"postgresql://127.0.0.1:{self.port}/jobs")
        with mock.patch("leasekit.postgres.connection.connect", side_effect=PASSING[0]) as connects:
            self.assertRaises(ServerError, backend.exists)
            self.assertRaises(ServerError, backend.session, 3.5)
            self.assertRaises(ServerError, backend.session, 0.1)
        self.assertEqual([call.args[1] for call in connects.mock_calls], [5, 4, 2])

    def test_an_error_passes_by_its_code(self) -> None:
        passes = {kind for kind in PASSING + LASTING if is_transient(to_server_error(kind("")))}
        self.assertEqual(passes, {*PASSING})

    def told(self, fails: str) -> Exception:
        """Return our error for a connection that fails with one of libpq's."""
        text = f'connection failed: connection to server at "::1", port 5432 failed: {fails}'
        with mock.patch.object(Connection, "connect", side_effect=psycopg.OperationalError(text)):
            with self.assertRaises(ServerError) as told:
                locate("postgresql://h/d").exists()
        return told.exception

    def test_what_is_refused_for_good_is_known_in_any_language(self) -> None:
        for fails, passes in FATAL:
            self.assertEqual(is_transient(self.told(fails)), passes, fails)

    def test_a_pooler_is_told_with_what_mends_it(self) -> None:
        for fails, mends in (
            ("FATAL:  unsupported startup parameter: options", "ignore_startup_parameters"),
            ("FATAL:  query_wait_timeout", "default_pool_size"),
        ):
            self.assertIn(mends, str(self.told(fails)))

    def test_a_missing_driver_is_named_in_one_line(self) -> None:
        hidden = "import sys; sys.modules['psycopg'] = None; import leasekit.__main__ as m; "
        script = f"{hidden} sys.exit(m.main(['run', 'a', '--db', 'postgresql://h/d', 'true']))"
        ended = subprocess.run(
            [sys.executable, "-c", script], capture_output=True, text=True, cwd=ROOT, timeout=LIMIT
        )
        self.assertEqual((ended.returncode, ended.stderr.count("\n")), (125, 1), ended.stderr)
        self.assertIn("pip install 'psycopg", ended.stderr)

    def test_the_address_names_one_schema_or_none(self) -> None:
        for options in ("-csearch_path%3Da,b", "-csearch_path%3D"):
            with self.assertRaisesRegex(ValueError, "one schema"):
                locate(f"postgresql://h/d?options={options}")


class ServedTest(Addressed, HoldTest):
    """What a server adds to a hold: machines, their clocks, and connections that are few."""

    def run_sql(self, sql: str) -> None:
        """Change something through a plain connection of the server's owner."""
        with psycopg.connect(user="leases") as plain:
            plain.execute(sql.encode())

    def wait_for_connections(self, count: int) -> None:
        self.wait_until(lambda: self.stored(CONNECTIONS) == [(count,)])

    def wait_for_renewal(self) -> None:
        latest = "SELECT max(deadline) FROM lease"
        begun = self.stored(latest)
        self.wait_until(lambda: self.stored(latest) > begun)

    def test_a_file_is_that_of_its_machine(self) -> None:
        for machine in ("one", "two"):
            with mock.patch("socket.gethostname", return_value=machine):
                with hold(f"job on {machine}", output=self.file) as held:
                    write(held, machine)
        names = self.stored("SELECT resource FROM lease WHERE resource LIKE 'file%' ORDER BY 1")
        self.assertEqual(names, [(f"file://{each}{self.file}",) for each in ("one", "two")])

    def test_a_machine_whose_clock_is_wrong_takes_nothing_over(self) -> None:
        with hold("job", ttl=60):
            with later(hours=0), self.assertRaises(Taken) as right:
                enter(hold("job"))
            for hours in (-1, 1):
                with later(hours=hours), self.assertRaises(Taken) as wrong:
                    enter(hold("job"))
                away = wrong.exception.until - right.exception.until  # by its own clock
                self.assertAlmostEqual(away.total_seconds(), 3600 * hours, delta=LIMIT)
        self.assertEqual(self.stored("SELECT epoch, deadline FROM lease"), [(1, 0)])

    def test_a_machine_whose_clock_is_wrong_holds_and_finishes(self) -> None:
        for hours in (-1, 1):
            # The lease must outlast a stall of the test machine, or the epoch rises.
            with later(hours=hours, for_all=True), hold(f"run {hours}", ttl=6, once=True) as held:
                self.wait_for_renewal()
                self.assertRaises(Taken, enter, hold(held.name))
                self.assertFalse(held.lost.is_set())
            self.assertRaises(Done, enter, hold(held.name, once=True))
        self.assertEqual(self.stored("SELECT epoch, result FROM lease"), [(1, "done")] * 2)
        with closing(locate().session(1)) as session:
            self.assertEqual(reconcile(session.leases, session.sink), [])

    def test_a_hold_has_one_connection_a_thread(self) -> None:
        with hold("job", output=self.file, ttl=0.3) as held:
            self.wait_for_connections(2)  # this thread's and the renewal thread's
            enter(hold("another"))
            self.wait_for_connections(2)
            write(held, "new")
        self.wait_for_connections(0)

    def test_many_coroutines_share_few_connections(self) -> None:
        begun, free = [], asyncio.Event()

        async def work(number: int) -> None:
            async with coroutines.hold(f"job {number}"):
                begun.append(number)
                await free.wait()

        async def main() -> None:
            working = asyncio.gather(*map(work, range(20)))
            while len(begun) < 20:
                await asyncio.wait([working], timeout=0.05)
            self.wait_for_connections(coroutines.HOLD_THREADS)  # the heartbeats have not begun
            free.set()
            await working

        asyncio.run(main())
        self.assertEqual(self.stored("SELECT DISTINCT epoch, deadline FROM lease"), [(1, 0)])
        self.wait_for_connections(0)

    def test_a_loss_is_told(self) -> None:
        with self.assertRaises(LeaseLost), hold("job", ttl=0.5) as held:
            with closing(locate().session(1)) as session:
                session.leases.advance("job", 9)
            self.assertTrue(held.lost.wait(LIMIT))

    def test_a_server_that_restarts_is_waited_for(self) -> None:
        errors = [psycopg.OperationalError("starting up")] * 2

        def connect_later(server: str, seconds: int) -> Connection:
            if errors:
                raise errors.pop()
            return connect(server, seconds)

        with mock.patch("leasekit.postgres.connection.connect", connect_later):
            enter(hold("job"))
        self.assertEqual(errors, [])
        self.assertEqual(self.stored("SELECT epoch, deadline FROM lease"), [(1, 0)])

    def test_the_schema_is_the_one_that_a_plain_connection_takes(self) -> None:
        for schema in ("jobs", '"Jobs"', "other", '"a ""b"""', '"Über"'):
            self.run_sql(f"CREATE SCHEMA {schema}")
            self.addCleanup(self.run_sql, f"DROP SCHEMA {schema}")
        for options in SPELLED:
            address = f"postgresql:///postgres?options={quote(options)}"
            with psycopg.connect(address) as plain:
                taken = plain.execute("SELECT current_schema()").fetchone()
            asked = locate(address).read(("SELECT current_schema()", {})).results
            self.assertEqual(asked, [[taken]], options)

    def test_the_schema_is_no_option_which_a_pooler_would_refuse(self) -> None:
        address = f"{self.address}%20-cwork_mem%3D1MB"
        for db, left in ((self.address, ""), (address, "-cwork_mem=1MB")):
            with closing(locate(db).session(1)) as session:
                told = session.leases._manager.connection.info.options  # type: ignore[attr-defined]
                self.assertEqual(told, left)
        self.assertEqual(self.stored("SELECT * FROM lease"), [])

    def test_a_driver_of_version_3_1_is_enough(self) -> None:
        quotes = psycopg.sql.Identifier.as_bytes

        def as_then(name: psycopg.sql.Identifier, context: Any = None) -> bytes:
            """Need a connection."""
            return quotes(name, context or self.fail("a connection is necessary"))

        with mock.patch.object(psycopg.sql.Identifier, "as_bytes", as_then):
            enter(hold("job"))

    def test_who_may_make_no_table_is_told_what_to_grant(self) -> None:
        role = f"{self.schema}_app"
        self.run_sql(f"CREATE ROLE {role} LOGIN")
        self.addCleanup(self.run_sql, f"DROP OWNED BY {role}; DROP ROLE {role}")
        with mock.patch.dict(os.environ, PGUSER=role):
            with self.assertRaisesRegex(ServerError, "GRANT USAGE, CREATE ON SCHEMA"):
                enter(hold("job"))
            self.run_sql(f"GRANT USAGE, CREATE ON SCHEMA {self.schema} TO {role}")
            enter(hold("job"))
            self.run_sql(f"REVOKE UPDATE ON {self.schema}.lease FROM {role}")
            with self.assertRaisesRegex(ServerError, "GRANT SELECT, INSERT, UPDATE, DELETE"):
                enter(hold("job"))

    def test_a_name_that_no_index_takes_is_a_wrong_one(self) -> None:
        enter(hold(os.urandom(1346).hex()))  # 2,692 bytes, the documented limit
        for size in 1347, 4000, 5000:  # above 8,191 bytes, the server's message differs
            with self.assertRaisesRegex(ValueError, "the name is too long"):
                enter(hold(os.urandom(size).hex()))

    def test_the_server_has_a_second_to_say_that_time_is_up(self) -> None:
        own = "SELECT extract(epoch FROM current_setting('statement_timeout')::interval)::int"
        for timeout, limit in (0.1, 2), (3, 4):
            with closing(PostgresBackend(self.address).session(timeout)) as session:
                self.assertEqual(session.read((own, {})).results, [[(limit - 1,)]])
                self.assertEqual(session.leases._manager.connection.limit, limit)

    def test_a_refusal_of_the_server_is_one_line(self) -> None:
        address = "postgresql:///postgres?options=-csearch_path%3Dmissing"
        with self.assertRaisesRegex(ServerError, '^schema "missing" does not exist$'):
            enter(hold("job", db=address))
        self.wait_for_connections(0)
