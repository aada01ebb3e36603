"""Test claims on a server that is unavailable, full, unresponsive or rejects the login.

python3 -m unittest tests.integration.postgres.test_outage
"""

import os
import signal
import socket
import time
import unittest
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from concurrent.futures import TimeoutError as StillRunning
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, ClassVar
from unittest import mock

import psycopg

from leasekit import hold
from leasekit.backends.base import Query
from leasekit.backends.postgres.backend import PostgresBackend
from leasekit.backends.postgres.driver import connect
from leasekit.backends.retry import is_transient
from leasekit.backends.urls import locate
from leasekit.errors import ServerError
from leases import OutcomeUnknown
from tests.support.holds import SHORT_TTL_SECONDS, TIMEOUT_SECONDS, run_empty_block
from tests.support.supervisor import wait_until
from tools import servers

URL = "postgresql:///postgres"
COUNT_CONNECTIONS = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'leases'"
SIMULATE_FULL_DISK = """
CREATE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN RAISE disk_full USING MESSAGE = 'could not extend file: No space left on device'; END $$;
CREATE TRIGGER fill BEFORE INSERT OR UPDATE ON lease EXECUTE FUNCTION fill()
"""


class ServerTestCase(unittest.TestCase):
    """Provides a dedicated server with the password-protected role `app`."""

    server: ClassVar[servers.Postgres]
    folder: ClassVar[Path]

    @classmethod
    def setUpClass(cls) -> None:
        context = servers.postgres()
        cls.server = context.__enter__()
        cls.addClassCleanup(context.__exit__, None, None, None)
        patch = mock.patch.dict(os.environ, cls.server.environment)
        patch.start()
        cls.addClassCleanup(patch.stop)
        cls.admin_query("CREATE ROLE app LOGIN PASSWORD 'right'; CREATE ROLE ghost LOGIN")
        cls.admin_query("GRANT pg_read_all_data, pg_write_all_data TO app")
        rules = Path(cls.admin_query("SHOW hba_file"))
        extra_rules = "host all app all scram-sha-256\nhost all ghost all reject\n"
        rules.write_text(extra_rules + rules.read_text())
        cls.admin_query("SELECT pg_reload_conf()")
        cls.folder = rules.parent.parent

    @classmethod
    def admin_query(cls, query: str) -> Any:
        """Run a query as the superuser and return its first value, if any."""
        with psycopg.connect(user="leases", autocommit=True) as connection:
            cursor = connection.execute(query.encode())
            return cursor.fetchall()[0][0] if cursor.description else None

    @contextmanager
    def pending_claim(self, **variables: str) -> Iterator[None]:
        """Assert that a claim keeps waiting until the block has repaired the server."""
        with mock.patch.dict(os.environ, variables), ThreadPoolExecutor() as pool:
            future = pool.submit(
                run_empty_block, hold("job", db=URL, ttl=SHORT_TTL_SECONDS, wait=TIMEOUT_SECONDS)
            )
            try:
                self.assertRaises(StillRunning, future.result, 4 * SHORT_TTL_SECONDS)
            finally:
                yield
            self.assertGreater(future.result(TIMEOUT_SECONDS).epoch, 0)
            # The server lists a closed connection until its process has exited.
            wait_until(lambda: self.admin_query(COUNT_CONNECTIONS) == 0, "no connection remains")

    def connection_error(self, **variables: str) -> Exception:
        """Connect once with these environment variables and return the error."""
        with mock.patch.dict(os.environ, variables):
            with self.assertRaises(ServerError) as caught:
                locate(URL).exists()
        return caught.exception


class TransientErrorTest(ServerTestCase):
    """Errors that a retry can resolve."""

    def test_claim_waits_for_a_stopped_server(self) -> None:
        self.server.kill()
        with self.pending_claim():
            self.server.start()

    def test_claim_with_a_password_waits_for_a_free_connection_slot(self) -> None:
        self.admin_query("ALTER ROLE app CONNECTION LIMIT 0")
        with self.pending_claim(PGUSER="app", PGPASSWORD="right"):
            self.admin_query("ALTER ROLE app CONNECTION LIMIT -1")

    def test_claim_waits_for_disk_space(self) -> None:
        run_empty_block(hold("first", db=URL))
        self.admin_query(SIMULATE_FULL_DISK)
        with self.pending_claim():
            self.admin_query("DROP FUNCTION fill CASCADE")

    def test_claim_waits_for_the_end_of_maintenance(self) -> None:
        with psycopg.connect(user="leases", dbname="template1", autocommit=True) as connection:
            connection.execute("ALTER DATABASE postgres ALLOW_CONNECTIONS false")
            with self.pending_claim():
                connection.execute("ALTER DATABASE postgres ALLOW_CONNECTIONS true")

    def test_missing_socket_is_transient_whatever_its_path(self) -> None:
        self.assertTrue(is_transient(self.connection_error(PGHOST=f"{self.folder}/certificate")))

    def test_session_type_mismatch_with_a_password_is_transient(self) -> None:
        variables = {"PGTARGETSESSIONATTRS": "standby", "PGUSER": "app", "PGPASSWORD": "right"}
        self.assertTrue(is_transient(self.connection_error(**variables)))

    def test_call_to_a_hung_server_times_out(self) -> None:
        with closing(locate(URL).session(SHORT_TTL_SECONDS)) as session:
            leases = session.leases
            pid = leases._manager.connection.info.backend_pid  # type: ignore[attr-defined]
            os.kill(pid, signal.SIGSTOP)
            try:
                with self.assertRaisesRegex(ServerError, "no response.* hung") as caught:
                    leases.get("job")
            finally:
                os.kill(pid, signal.SIGCONT)
            self.assertTrue(is_transient(caught.exception))
            self.assertIsNone(leases.get("job"))

    def test_hung_commit_raises_outcome_unknown(self) -> None:
        with closing(PostgresBackend(URL).session(TIMEOUT_SECONDS)) as session:
            leases = session.leases
            pid, commit = leases._manager.connection.info.backend_pid, leases._manager.commit

            def commit_on_hung_server() -> None:
                os.kill(pid, signal.SIGSTOP)
                leases._manager.connection.limit = 0.1
                commit()

            try:
                with (
                    mock.patch.object(leases._manager, "commit", commit_on_hung_server),
                    self.assertRaises(OutcomeUnknown),
                ):
                    leases.claim("hung", "A", now=0, ttl=9)
            finally:
                os.kill(pid, signal.SIGCONT)

    def test_query_larger_than_the_send_buffer_succeeds(self) -> None:
        with closing(connect("", 9)) as connection:
            with socket.socket(fileno=os.dup(connection.fileno())) as sock:
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1)
            connection.limit = TIMEOUT_SECONDS / 5
            row = connection.execute(f"SELECT length('{'x' * 10**6}')".encode()).fetchone()
            self.assertEqual(row, (10**6,))

    def test_read_has_one_timeout_for_all_queries(self) -> None:
        slow: list[Query] = [("SELECT pg_sleep(0.9)", {})] * 5
        began = time.monotonic()
        with (
            mock.patch(
                "leasekit.backends.postgres.backend.BUSY_TIMEOUT_SECONDS", SHORT_TTL_SECONDS
            ),
            self.assertRaises(ServerError),
        ):
            locate(URL).read(*slow)
        self.assertLess(time.monotonic() - began, 4)


class PermanentErrorTest(ServerTestCase):
    """Errors that are reported without retrying."""

    def test_wrong_password_is_sent_once(self) -> None:
        with mock.patch.dict(os.environ, PGUSER="app", PGPASSWORD="wrong"):
            with self.assertRaisesRegex(ServerError, "password authentication failed"):
                run_empty_block(hold("job", db=URL, wait=TIMEOUT_SECONDS))
        log = (self.folder / "log0").read_text()
        self.assertEqual(log.count("FATAL:  password authentication failed"), 1)

    def test_other_login_failures_are_not_transient(self) -> None:
        for variables, message in (
            ({"PGUSER": "app", "PGPASSFILE": os.devnull}, "no password supplied"),
            ({"PGUSER": "ghost"}, "pg_hba.conf rejects"),
            ({"PGUSER": "nobody"}, 'role "nobody" does not exist'),
            ({"PGUSER": "reserved"}, 'role "reserved" does not exist'),
            ({"PGOPTIONS": "-c nonsense=1"}, 'parameter "nonsense"'),
            ({"PGOPTIONS": "nonsense"}, "invalid command-line argument"),
            ({"PGOPTIONS": "-c max_connections=1"}, "cannot be changed"),
            ({"PGSSLMODE": "nonsense"}, "invalid sslmode"),
            ({"PGPORT": "99999"}, "invalid port number"),
            ({"PGSERVICE": "nonsense"}, "service"),
            ({"PGCHANNELBINDING": "require"}, "channel binding"),
        ):
            error = self.connection_error(**variables)
            self.assertFalse(is_transient(error), error)
            self.assertIn(message, str(error))

    def test_unverified_certificate_is_not_transient(self) -> None:
        with servers.postgres(tls=True) as first, servers.postgres(tls=True) as second:
            for certificate in second.environment["PGSSLROOTCERT"], str(self.folder / "missing"):
                error = self.connection_error(**first.environment | {"PGSSLROOTCERT": certificate})
                self.assertFalse(is_transient(error), error)

    def test_failed_statements_are_not_transient(self) -> None:
        for query in (
            "SELECT count(*) FROM pg_class FOR UPDATE",  # 0A000, which a standby also reports
            "SELECT lastval()",  # 55000, which a database in maintenance also reports
        ):
            with self.assertRaises(ServerError) as caught:
                locate(URL).read((query, {}))
            self.assertFalse(is_transient(caught.exception), caught.exception)


class TranslatedErrorTest(ServerTestCase):
    """The server reports its errors in German."""

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.admin_query("ALTER SYSTEM SET lc_messages = 'C.UTF-8'")
        cls.admin_query("CREATE DATABASE closed ALLOW_CONNECTIONS false")
        cls.admin_query("ALTER ROLE app CONNECTION LIMIT 0")
        with mock.patch.dict(os.environ, LANGUAGE="de"):
            cls.server.end()
            cls.server.start()

    def test_sqlstate_decides(self) -> None:
        if "existiert nicht" not in str(self.connection_error(PGUSER="nobody")):
            self.skipTest("the server has no translations")
        for url, is_expected in (
            ("postgresql:///closed", True),
            ("postgresql://app:right@/postgres", True),  # too many connections
            ("postgresql://app:wrong@/postgres", False),
            ("postgresql:///missing", False),
            ("postgresql:///postgres?options=nonsense", False),
        ):
            with self.assertRaises(ServerError) as caught:
                locate(url).exists()
            self.assertEqual(is_transient(caught.exception), is_expected, caught.exception)


class StandbyTest(unittest.TestCase):
    def test_write_to_a_standby_is_transient(self) -> None:
        with servers.postgres(2) as cluster, mock.patch.dict(os.environ, cluster.environment):
            with self.assertRaisesRegex(ServerError, "during recovery") as caught:
                locate(f"{URL}?target_session_attrs=standby").session(1)
        self.assertTrue(is_transient(caught.exception))


if __name__ == "__main__":
    unittest.main()
