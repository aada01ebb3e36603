"""Test claims on a server that is unavailable, full, unresponsive or rejects the login.

python3 -m unittest tests.integration.test_outage
"""

from __future__ import annotations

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
import serve

from leasekit import hold
from leasekit.backends.base import Query
from leasekit.backends.postgres import PostgresBackend
from leasekit.backends.retry import is_transient
from leasekit.backends.urls import locate
from leasekit.errors import ServerError
from leasekit.postgres.driver import connect
from leases import OutcomeUnknown
from tests.support.holds import LIMIT, SHORT, enter

ADDRESS = "postgresql:///postgres"
OURS = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'leases'"
FULL = """
CREATE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN RAISE disk_full USING MESSAGE = 'could not extend file: No space left on device'; END $$;
CREATE TRIGGER fill BEFORE INSERT OR UPDATE ON lease EXECUTE FUNCTION fill()
"""


class OutageTest(unittest.TestCase):
    """A server of our own, with the role `app`, which has a password."""

    server: ClassVar[serve.Postgres]
    folder: ClassVar[Path]

    @classmethod
    def setUpClass(cls) -> None:
        started = serve.postgres()
        cls.server = started.__enter__()
        cls.addClassCleanup(started.__exit__, None, None, None)
        named = mock.patch.dict(os.environ, cls.server.environment)
        named.start()
        cls.addClassCleanup(named.stop)
        cls.ask("CREATE ROLE app LOGIN PASSWORD 'right'; CREATE ROLE ghost LOGIN")
        cls.ask("GRANT pg_read_all_data, pg_write_all_data TO app")
        rules = Path(cls.ask("SHOW hba_file"))
        first = "host all app all scram-sha-256\nhost all ghost all reject\n"
        rules.write_text(first + rules.read_text())
        cls.ask("SELECT pg_reload_conf()")
        cls.folder = rules.parent.parent

    @classmethod
    def ask(cls, query: str) -> Any:
        """Ask through a plain connection, as the server's owner."""
        with psycopg.connect(user="leases", autocommit=True) as plain:
            asked = plain.execute(query.encode())
            return asked.fetchall()[0][0] if asked.description else None

    @contextmanager
    def waiting(self, **variables: str) -> Iterator[None]:
        """Let somebody wait for a name during the block, and get it afterwards."""
        with mock.patch.dict(os.environ, variables), ThreadPoolExecutor() as pool:
            waiting = pool.submit(enter, hold("job", db=ADDRESS, ttl=SHORT, wait=LIMIT))
            try:
                self.assertRaises(StillRunning, waiting.result, 4 * SHORT)
            finally:
                yield
            self.assertGreater(waiting.result(LIMIT).epoch, 0)
            self.assertEqual(self.ask(OURS), 0)

    def refused(self, **variables: str) -> Exception:
        """Return the error of who asks with these variables, and finds no patience."""
        with mock.patch.dict(os.environ, variables):
            with self.assertRaises(ServerError) as refused:
                locate(ADDRESS).exists()
        return refused.exception


class AwayTest(OutageTest):
    """What passes is waited for."""

    def test_a_server_that_is_down_is_waited_for_like_a_rival(self) -> None:
        self.server.kill()
        with self.waiting():
            self.server.start()

    def test_one_that_is_full_is_too_where_a_password_is_used(self) -> None:
        self.ask("ALTER ROLE app CONNECTION LIMIT 0")
        with self.waiting(PGUSER="app", PGPASSWORD="right"):
            self.ask("ALTER ROLE app CONNECTION LIMIT -1")

    def test_one_whose_disk_is_full_is_too(self) -> None:
        enter(hold("first", db=ADDRESS))
        self.ask(FULL)
        with self.waiting():
            self.ask("DROP FUNCTION fill CASCADE")

    def test_a_standby_is_asked_again_where_a_password_is_used(self) -> None:
        wanted = {"PGTARGETSESSIONATTRS": "standby", "PGUSER": "app", "PGPASSWORD": "right"}
        self.assertTrue(is_transient(self.refused(**wanted)))

    def test_a_server_that_hangs_is_left_alone_after_a_while(self) -> None:
        with closing(locate(ADDRESS).session(SHORT)) as session:
            leases = session.leases
            backend = leases._manager.connection.info.backend_pid  # type: ignore[attr-defined]
            os.kill(backend, signal.SIGSTOP)
            try:
                with self.assertRaisesRegex(ServerError, "no response.* hung") as hung:
                    leases.get("job")
            finally:
                os.kill(backend, signal.SIGCONT)
            self.assertTrue(is_transient(hung.exception))
            self.assertIsNone(leases.get("job"))

    def test_what_a_commit_that_hangs_has_changed_is_unknown(self) -> None:
        with closing(PostgresBackend(ADDRESS).session(LIMIT)) as session:
            leases = session.leases
            backend, commit = leases._manager.connection.info.backend_pid, leases._manager.commit

            def late() -> None:
                """Let the server hang first."""
                os.kill(backend, signal.SIGSTOP)
                leases._manager.connection.limit = 0.1
                commit()

            try:
                with (
                    mock.patch.object(leases._manager, "commit", late),
                    self.assertRaises(OutcomeUnknown),
                ):
                    leases.claim("hung", "A", now=0, ttl=9)
            finally:
                os.kill(backend, signal.SIGCONT)

    def test_a_question_that_takes_many_turns_to_send_is_answered(self) -> None:
        with closing(connect("", 9)) as connection:
            with socket.socket(fileno=os.dup(connection.fileno())) as line:
                line.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1)
            connection.limit = LIMIT / 5
            answer = connection.execute(f"SELECT length('{'x' * 10**6}')".encode()).fetchone()
            self.assertEqual(answer, (10**6,))

    def test_who_only_looks_has_one_limit_for_all_questions(self) -> None:
        slow: list[Query] = [("SELECT pg_sleep(0.9)", {})] * 5
        began = time.monotonic()
        with (
            mock.patch("leasekit.backends.postgres.backend.BUSY_TIMEOUT_SECONDS", SHORT),
            self.assertRaises(ServerError),
        ):
            locate(ADDRESS).read(*slow)
        self.assertLess(time.monotonic() - began, 4)


class RefusedTest(OutageTest):
    """What no time mends is told at once."""

    def test_a_wrong_password_is_sent_once(self) -> None:
        with mock.patch.dict(os.environ, PGUSER="app", PGPASSWORD="wrong"):
            with self.assertRaisesRegex(ServerError, "password authentication failed"):
                enter(hold("job", db=ADDRESS, wait=LIMIT))
        log = (self.folder / "log0").read_text()
        self.assertEqual(log.count("FATAL:  password authentication failed"), 1)

    def test_nor_is_anything_else_asked_again_that_was_refused(self) -> None:
        for variables, told in (
            ({"PGUSER": "app", "PGPASSFILE": os.devnull}, "no password supplied"),
            ({"PGUSER": "ghost"}, "pg_hba.conf rejects"),
            ({"PGUSER": "nobody"}, 'role "nobody" does not exist'),
            ({"PGOPTIONS": "-c nonsense=1"}, 'parameter "nonsense"'),
        ):
            refused = self.refused(**variables)
            self.assertFalse(is_transient(refused))
            self.assertIn(told, str(refused))


if __name__ == "__main__":
    unittest.main()
