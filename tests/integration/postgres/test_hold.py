"""Test that `hold` and `leases run` behave the same on PostgreSQL as on SQLite.

python3 -m unittest tests.integration.postgres.test_hold
"""

import asyncio
import os
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, closing
from threading import Event, current_thread, main_thread
from unittest import mock
from urllib.parse import quote

import psycopg
from psycopg import errors

from leasekit import Done, Taken, coroutines, hold
from leasekit.backends.postgres.backend import PostgresBackend
from leasekit.backends.postgres.connection import ConnectionManager
from leasekit.backends.postgres.driver import Connection, connect
from leasekit.backends.postgres.errors import to_server_error
from leasekit.backends.postgres.schema_choice import choose_schema
from leasekit.backends.retry import is_transient
from leasekit.backends.urls import locate
from leasekit.errors import ServerError
from leases import LeaseLost, reconcile
from tests.cli import test_run
from tests.holds import test_other_thread
from tests.integration.support.backend import CONNECTIONS, SECRET, PostgresMixin
from tests.integration.support.postgres import TIMEOUT_SECONDS
from tests.support.commands import ROOT, CommandTest
from tests.support.holds import HoldTestCase, clock_ahead, run_empty_block, write_output

# (message, is transient) for errors from servers in several locales and from a pooler.
CONNECTION_ERRORS = (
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
    (
        "FATAL:  remaining connection slots are reserved for roles with privileges of the "
        '"pg_use_reserved_connections" role',
        True,
    ),
    ("FATAL:  no more connections allowed (max_client_conn)", True),
    ("Connection refused\n\tIs the server running on that host?", True),
    ("server is in hot standby mode", True),
)
# The server is unavailable, read-only, busy, full or failing.
TRANSIENT_ERRORS = (
    errors.ConnectionFailure,
    errors.ReadOnlySqlTransaction,
    errors.IdleInTransactionSessionTimeout,
    errors.DeadlockDetected,
    errors.TooManyConnections,
    errors.LockNotAvailable,
    errors.AdminShutdown,
    errors.IoError,
)
PERMANENT_ERRORS = errors.InvalidPassword, errors.InsufficientPrivilege, errors.UndefinedTable
# Ways to set search_path that the backend must parse exactly as the server does.
SEARCH_PATH_OPTIONS = (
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


class InvocationTest(PostgresMixin, test_run.InvocationTest):
    pass


class OutcomeTest(PostgresMixin, test_run.OutcomeTest):
    pass


class ContentionTest(PostgresMixin, test_run.ContentionTest):
    pass


class ConnectionErrorTest(CommandTest):
    """Invalid URLs and failed connections. These tests need no server."""

    def setUp(self) -> None:
        super().setUp()
        reserved = socket.socket()
        self.addCleanup(reserved.close)
        reserved.bind(("127.0.0.1", 0))  # not listening, so connections are refused
        self.port = reserved.getsockname()[1]

    def test_password_on_the_command_line_is_refused_and_never_shown(self) -> None:
        host = f"127.0.0.1:{self.port}"
        for url in (
            f"postgresql://me:{SECRET}@{host}/jobs",
            f"postgres://me:{SECRET}@{host}/jobs",
            f"postgresql://me@{host}/jobs?password={SECRET}",
            f"postgresql://{host}/jobs?sslpassword={SECRET}",
        ):
            status, stdout, stderr = self.leases("run", "a", "--db", url, "true")
            self.assertEqual((status, stdout, stderr.count("\n")), (2, "", 1), stderr)
            self.assertIn("PGPASSWORD", stderr)
            self.assertNotIn(SECRET, stderr)

    def test_malformed_url_is_refused_and_its_password_never_shown(self) -> None:
        host = f"127.0.0.1:{self.port}"
        for url in (
            f"postgresql://127.0.0.1:{SECRET}/x@{host}/jobs",  # libpq parses it as a port
            f"postgresql://{host}/{SECRET}@{host}/jobs",
            f"postgresql://me:{SECRET}@[::1/jobs",  # libpq's error would quote it
            f"postgresql:/me:{SECRET}@{host}/jobs",
        ):
            for args, env_url in ((("--db", url), ""), ((), url)):
                self.environment["LEASES_DB"] = env_url
                status, stdout, stderr = self.leases("run", "a", *args, "true")
                self.assertEqual((status, stdout, stderr.count("\n")), (2, "", 1), stderr)
                self.assertRegex(stderr, "PGPASSWORD|libpq can read")
                self.assertNotIn(SECRET, stderr)

    def test_unreachable_server_is_reported_in_one_line(self) -> None:
        url = f"postgresql://me@127.0.0.1:{self.port}/jobs"
        status, _, stderr = self.leases("run", "a", "--db", url, "true")
        self.assertEqual((status, stderr.count("\n")), (125, 1), stderr)
        self.assertIn(f"host 127.0.0.1, port {self.port}, database jobs", stderr)

    def test_backend_makes_one_connection_attempt_with_its_default_timeout(self) -> None:
        backend = locate(f"postgresql://127.0.0.1:{self.port}/jobs")
        with mock.patch(
            "leasekit.backends.postgres.connection.connect", side_effect=TRANSIENT_ERRORS[0]
        ) as mock_connect:
            self.assertRaises(ServerError, backend.exists)
            self.assertRaises(ServerError, backend.session, 0.1)
            self.assertRaises(ServerError, locate("postgresql://127.0.0.1,127.0.0.1").exists)
        self.assertEqual([call.args[1] for call in mock_connect.mock_calls], [15, 15, 5])

    def test_errors_are_classified_by_sqlstate(self) -> None:
        transient = {
            error_type
            for error_type in TRANSIENT_ERRORS + PERMANENT_ERRORS
            if is_transient(to_server_error(error_type("")))
        }
        self.assertEqual(transient, {*TRANSIENT_ERRORS})

    def connection_error(self, message: str) -> Exception:
        """Return the ServerError raised when libpq fails to connect with `message`."""
        text = f'connection failed: connection to server at "::1", port 5432 failed: {message}'
        with mock.patch.object(Connection, "connect", side_effect=psycopg.OperationalError(text)):
            with self.assertRaises(ServerError) as caught:
                locate(f"postgresql://127.0.0.1:{self.port}/jobs").exists()
        return caught.exception

    def test_connection_errors_are_classified_in_any_locale(self) -> None:
        for message, transient in CONNECTION_ERRORS:
            self.assertEqual(is_transient(self.connection_error(message)), transient, message)

    def test_pooler_errors_include_a_hint(self) -> None:
        for message, hint in (
            ("FATAL:  unsupported startup parameter: options", "ignore_startup_parameters"),
            ("FATAL:  query_wait_timeout", "default_pool_size"),
        ):
            self.assertIn(hint, str(self.connection_error(message)))

    def test_missing_driver_is_reported_in_one_line(self) -> None:
        setup = "import sys; sys.modules['psycopg'] = None; import leasekit.__main__ as m; "
        script = f"{setup} sys.exit(m.main(['run', 'a', '--db', 'postgresql://h/d', 'true']))"
        result = subprocess.run(
            [sys.executable, "-c", script],
            capture_output=True,
            text=True,
            cwd=ROOT,
            timeout=TIMEOUT_SECONDS,
        )
        self.assertEqual((result.returncode, result.stderr.count("\n")), (125, 1), result.stderr)
        self.assertIn("pip install 'psycopg", result.stderr)

    def test_search_path_must_name_a_schema(self) -> None:
        for options in ("-csearch_path%3Da,", "-csearch_path%3D"):
            with self.assertRaisesRegex(ValueError, "must name a schema"):
                locate(f"postgresql://h/d?options={options}")


class PostgresHoldTest(PostgresMixin, HoldTestCase):
    """Server-specific behaviour of `hold`: host names, clock skew and connection use."""

    def run_sql(self, sql: str) -> None:
        """Execute a statement as the superuser."""
        with psycopg.connect(user="leases") as connection:
            connection.execute(sql.encode())

    def wait_for_connections(self, count: int) -> None:
        self.wait_until(lambda: self.query(CONNECTIONS) == [(count,)])

    def wait_for_renewal(self) -> None:
        latest = "SELECT max(deadline) FROM lease"
        before = self.query(latest)
        self.wait_until(lambda: self.query(latest) > before)

    def test_file_resource_includes_the_host_name(self) -> None:
        for machine in ("one", "two"):
            with mock.patch("socket.gethostname", return_value=machine):
                with hold(f"job on {machine}", output=self.file) as held:
                    write_output(held, machine)
        names = self.query("SELECT resource FROM lease WHERE resource LIKE 'file%' ORDER BY 1")
        self.assertEqual(names, [(f"file://{each}{self.file}",) for each in ("one", "two")])

    def test_clock_skew_does_not_allow_a_takeover(self) -> None:
        with hold("job", ttl=60):
            with clock_ahead(hours=0), self.assertRaises(Taken) as accurate:
                run_empty_block(hold("job"))
            for hours in (-1, 1):
                with clock_ahead(hours=hours), self.assertRaises(Taken) as skewed:
                    run_empty_block(hold("job"))
                skew = skewed.exception.until - accurate.exception.until  # `until` is local time
                self.assertAlmostEqual(skew.total_seconds(), 3600 * hours, delta=TIMEOUT_SECONDS)
        self.assertEqual(self.query("SELECT epoch, deadline FROM lease"), [(1, 0)])

    def test_lease_is_renewed_and_completed_despite_clock_skew(self) -> None:
        for hours in (-1, 1):
            # The lease must outlast a stall of the test machine, or the epoch rises.
            with (
                clock_ahead(hours=hours, all_threads=True),
                hold(f"run {hours}", ttl=6, once=True) as held,
            ):
                self.wait_for_renewal()
                self.assertRaises(Taken, run_empty_block, hold(held.name))
                self.assertFalse(held.lost.is_set())
            self.assertRaises(Done, run_empty_block, hold(held.name, once=True))
        self.assertEqual(self.query("SELECT epoch, result FROM lease"), [(1, "done")] * 2)
        with closing(locate().session(1)) as session:
            self.assertEqual(reconcile(session.leases, session.sink), [])

    def test_holds_use_one_connection_per_thread(self) -> None:
        with hold("job", output=self.file, ttl=0.3) as held:
            self.wait_for_connections(2)  # this thread's and the renewal thread's
            run_empty_block(hold("another"))
            self.wait_for_connections(2)
            write_output(held, "new")
        self.wait_for_connections(0)

    def test_many_coroutines_share_few_connections(self) -> None:
        started = []
        finish = asyncio.Event()

        async def work(number: int) -> None:
            async with coroutines.hold(f"job {number}"):
                started.append(number)
                await finish.wait()

        async def main() -> None:
            working = asyncio.gather(*map(work, range(20)))
            while len(started) < 20:
                await asyncio.wait([working], timeout=0.05)
            self.wait_for_connections(coroutines.HOLD_THREADS)  # no renewal is due yet
            finish.set()
            await working

        asyncio.run(main())
        self.assertEqual(self.query("SELECT DISTINCT epoch, deadline FROM lease"), [(1, 0)])
        self.wait_for_connections(0)

    def test_superseded_hold_raises_lease_lost(self) -> None:
        with self.assertRaises(LeaseLost), hold("job", ttl=0.5) as held:
            with closing(locate().session(1)) as session:
                session.leases.advance("job", 9)
            self.assertTrue(held.lost.wait(TIMEOUT_SECONDS))

    def test_hold_waits_for_a_restarting_server(self) -> None:
        errors = [psycopg.OperationalError("starting up")] * 2

        def connect_later(server: str, seconds: int) -> Connection:
            if errors:
                raise errors.pop()
            return connect(server, seconds)

        with mock.patch("leasekit.backends.postgres.connection.connect", connect_later):
            run_empty_block(hold("job"))
        self.assertEqual(errors, [])
        self.assertEqual(self.query("SELECT epoch, deadline FROM lease"), [(1, 0)])

    def test_search_path_is_parsed_as_the_server_parses_it(self) -> None:
        for schema in ("jobs", '"Jobs"', "other", '"a ""b"""', '"Über"'):
            self.run_sql(f"CREATE SCHEMA {schema} AUTHORIZATION {os.environ['PGUSER']}")
            self.addCleanup(self.run_sql, f"DROP SCHEMA {schema}")
        for options in SEARCH_PATH_OPTIONS:
            url = f"postgresql:///postgres?options={quote(options)}"
            with psycopg.connect(url) as connection:
                expected = connection.execute("SELECT current_schema()").fetchone()
            results = locate(url).read(("SELECT current_schema()", {})).results
            self.assertEqual(results, [[expected]], options)

    def test_search_path_is_not_sent_as_a_startup_option(self) -> None:
        url = f"{self.url}%20-cwork_mem%3D1MB"
        for db, expected in ((self.url, ""), (url, "-cwork_mem=1MB")):
            with closing(locate(db).session(1)) as session:
                options = session.leases._manager.connection.info.options  # type: ignore[attr-defined]
                self.assertEqual(options, expected)
        self.assertEqual(self.query("SELECT * FROM lease"), [])

    def test_permission_errors_suggest_the_missing_grant(self) -> None:
        role = f"{self.schema}_app"
        self.run_sql(f"CREATE ROLE {role} LOGIN")
        self.addCleanup(self.run_sql, f"DROP OWNED BY {role}; DROP ROLE {role}")
        with mock.patch.dict(os.environ, PGUSER=role):
            with self.assertRaisesRegex(ServerError, "GRANT USAGE, CREATE ON SCHEMA"):
                run_empty_block(hold("job"))
            self.run_sql(f"GRANT USAGE, CREATE ON SCHEMA {self.schema} TO {role}")
            run_empty_block(hold("job"))
            self.run_sql(f"REVOKE UPDATE ON {self.schema}.lease FROM {role}")
            with self.assertRaisesRegex(ServerError, "GRANT SELECT, INSERT, UPDATE, DELETE"):
                run_empty_block(hold("job"))

    def test_name_too_long_for_the_index_raises_value_error(self) -> None:
        run_empty_block(hold(os.urandom(1346).hex()))  # 2,692 bytes, the documented limit
        for size in 1347, 4000, 5000:  # above 8,191 bytes, the server's message differs
            with self.assertRaisesRegex(ValueError, "the name is too long"):
                run_empty_block(hold(os.urandom(size).hex()))

    def test_client_timeout_is_one_second_longer_than_the_statement_timeout(self) -> None:
        query = "SELECT extract(epoch FROM current_setting('statement_timeout')::interval)::int"
        for timeout, limit in (0.1, 2), (3, 4):
            with closing(PostgresBackend(self.url).session(timeout)) as session:
                with session.transaction((query, {})) as transaction:
                    self.assertEqual(transaction.results, [[(limit - 1,)]])
                self.assertEqual(session.leases._manager.connection.limit, limit)

    def test_server_error_is_reported_in_one_line(self) -> None:
        url = "postgresql:///postgres?options=-csearch_path%3Dmissing"
        with self.assertRaisesRegex(ServerError, '^schema "missing" does not exist$'):
            run_empty_block(hold("job", db=url))
        self.wait_for_connections(0)


class OtherThreadTest(PostgresMixin, test_other_thread.OtherThreadTest):
    """The first thread's later work shares the connection that leaving the hold closes."""

    def test_session_that_opens_while_the_hold_is_left_keeps_its_connection(self):
        def query_slowly():
            with closing(backend.session(5)) as session, session.transaction() as transaction:
                transaction.execute("SELECT 1", {})
                has_left.wait(5)
                transaction.execute("SELECT 1", {})

        def disconnect_slowly(manager, disconnect=ConnectionManager.disconnect):
            if current_thread() is main_thread() and manager is shared:
                queries.append(self.thread.submit(query_slowly))
                wait(queries, timeout=0.3)
            disconnect(manager)

        queries, has_left = [], Event()
        with mock.patch.object(ConnectionManager, "disconnect", disconnect_slowly):
            with ExitStack() as stack:
                held = self.enter_on_other_thread(stack)
                write_output(held, "new")
                backend = held._gate.session.backend
                shared = held._gate.session.owner_session._manager
        has_left.set()
        self.assertEqual([query.exception() for query in queries], [None])

    def test_choice_of_a_schema_keeps_the_connection_of_a_hold_that_is_left(self):
        def leave_and_choose(manager, *arguments):
            with ThreadPoolExecutor(1) as other:
                other.submit(stack.close).result()
            were_connected.append(manager.is_connected())
            return choose_schema(manager, *arguments)

        were_connected = []
        url, options = self.url.partition("?")[0], f"-csearch_path={self.schema}"
        with mock.patch.dict(os.environ, PGOPTIONS=options), ExitStack() as stack:
            write_output(self.enter_on_other_thread(stack, db=url), "new")
            with mock.patch("leasekit.backends.postgres.backend.choose_schema", leave_and_choose):
                self.thread.submit(lambda: locate(url).exists()).result()
        self.assertEqual(were_connected, [True])
