"""Drop the PostgreSQL store's connection at each point where the outcome differs."""

from __future__ import annotations

import os
import threading
import unittest
from concurrent import futures
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any, ClassVar
from unittest import mock

import psycopg
import serve

from leasekit.postgres import FencedSink, LeaseTable
from leases import Lease, LeaseRow, OutcomeUnknown, SinkRow, heartbeat
from tests.integration.postgres_support import (
    BLOCKED,
    DOCUMENT,
    GONE,
    LIMIT,
    TERMINATE,
    Postgres,
    losing_the_reply_to_commit,
)


class Heartbeats(Postgres):
    """A renewal that waits for the lock on its lease's row; the clock stands until it is moved."""

    def setUp(self) -> None:
        super().setUp()
        self.table = self.enter(LeaseTable(self.lease))
        self.held: Any = self.table.claim("report", "A", now=0, ttl=9)
        self.ticks, self.opened, self.closed = [0], Future[int](), threading.Event()

    def beating(self) -> Any:
        def opens() -> LeaseTable:
            table = LeaseTable(self.lease, timeout=LIMIT)
            close = table.close

            def last() -> None:
                close()
                self.closed.set()

            table.close = last  # type: ignore[method-assign]  # the last that the thread does
            self.opened.set_result(table._manager.connection.info.backend_pid)
            return table

        return heartbeat(opens, self.held, ttl=9, clock=lambda: self.ticks[0], tick=1e-6)

    def wait_in_a_renewal(self) -> None:
        self.ticks[0] = 3
        self.until(BLOCKED, self.opened.result(LIMIT))

    def test_one_that_waits_for_its_own_completion_loses_nothing(self) -> None:
        with self.beating() as beat:
            with self.table.guard(self.held, now=1):
                self.table.complete(self.held, "done", now=1)
                self.wait_in_a_renewal()
            self.assertTrue(self.closed.wait(LIMIT))
            self.assertEqual((beat.held(), beat.lost.is_set()), (False, False))
        self.assertEqual(self.lease_rows(), [LeaseRow("report", "A", 1, 9, "done")])

    def test_one_that_waits_past_its_deadline_is_not_held(self) -> None:
        with self.beating() as beat:
            with self.table.guard(self.held, now=1):
                self.wait_in_a_renewal()
                self.ticks[0] = 12
                self.assertEqual((beat.held(), beat.lost.is_set()), (False, False))
            self.assertTrue(beat.lost.wait(LIMIT))
        self.assertEqual(self.lease_rows(), [LeaseRow("report", "A", 1, 12, None)])

    def test_one_whose_backend_is_ended_goes_on_with_another(self) -> None:
        with self.beating() as beat:
            with self.table.guard(self.held, now=1):
                self.wait_in_a_renewal()
                pid, self.opened = self.opened.result(), Future()
                self.ask(TERMINATE, pid)
                self.assertTrue(self.closed.wait(LIMIT))
                self.ticks[0] = 4
                self.until(BLOCKED, self.opened.result(LIMIT))
                self.assertEqual((beat.held(), beat.lost.is_set()), (True, False))
        self.assertEqual(self.lease_rows(), [LeaseRow("report", "A", 1, 13, None)])


class LostConnections(Postgres):
    """A backend that is ended, at each place where it makes a difference."""

    def setUp(self) -> None:
        super().setUp()
        self.store = self.enter(FencedSink(self.sink))
        self.store.write("report", 1, "v")

    def kill(self) -> None:
        pid = self.store._manager.connection.info.backend_pid
        self.ask(TERMINATE, pid)
        self.until(GONE, pid)

    def test_between_two_calls_it_is_made_anew(self) -> None:
        for call, answer in (
            (lambda: self.store.write("report", 1, "v"), "replay"),
            (lambda: self.store.get("report"), SinkRow("report", 1, 1, 0, "v")),
            (lambda: self.store.seal("report", 2), "sealed"),
            (lambda: [row.fence for row in self.store.rows()], [2]),
        ):
            self.kill()
            self.assertEqual(call(), answer)

    def test_between_two_pages_it_is_made_anew(self) -> None:
        for number in range(150):
            self.store.seal(f"{number:03}", 1)
        rows = self.store.rows()
        next(rows)
        self.kill()
        self.assertEqual(len(list(rows)), 150)

    def test_in_an_idle_block_nothing_of_it_stays(self) -> None:
        for raised, statements in ((psycopg.OperationalError, []), (psycopg.Error, ["SELECT 1"])):
            with self.assertRaises(raised):
                with self.store.transaction("report", 5) as connection:
                    connection.execute(DOCUMENT)
                    self.kill()
                    for statement in statements:
                        connection.execute(statement)
            self.assertEqual(self.store.get("report"), SinkRow("report", 1, 1, 0, "v"))
        self.assertEqual(self.store.write("report", 2, "w"), "written")

    def test_while_waiting_for_a_lock_nothing_has_changed(self) -> None:
        b = self.actor(FencedSink, self.sink)
        with self.store.transaction("report", 2):
            answer = b.call("write", "report", 3, "w")
            self.until(BLOCKED, b.pid)
            self.ask(TERMINATE, b.pid)
            self.assertRaises(psycopg.OperationalError, answer.result, LIMIT)
        self.assertEqual(b.call("write", "report", 2, "w").result(LIMIT), "written")

    def test_while_commit_waits_the_outcome_is_unknown(self) -> None:
        with self.store.transaction("report", 1) as connection:
            connection.execute("""
                CREATE FUNCTION stop() RETURNS trigger LANGUAGE plpgsql AS $$
                BEGIN PERFORM pg_advisory_xact_lock(7); RETURN NULL; END $$
            """)
            connection.execute("""
                CREATE CONSTRAINT TRIGGER stop AFTER UPDATE ON sink
                DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION stop()
            """)
        self.ask("SELECT pg_advisory_lock(7)")
        b = self.actor(FencedSink, self.sink)
        answer = b.call("write", "report", 2, "w")
        self.until(BLOCKED, b.pid)
        self.ask(TERMINATE, b.pid)
        self.assertRaises(OutcomeUnknown, answer.result, LIMIT)
        self.ask("SELECT pg_advisory_unlock(7)")
        self.assertEqual(self.store.get("report"), SinkRow("report", 1, 1, 0, "v"))
        self.assertEqual(b.call("write", "report", 2, "w").result(LIMIT), "written")

    def test_after_a_commit_that_took_effect_the_outcome_is_unknown_too(self) -> None:
        with losing_the_reply_to_commit(self.observer.info) as (variables, lose):
            with mock.patch.dict(os.environ, variables), FencedSink(self.sink) as sink:
                lose.set()
                self.assertRaises(OutcomeUnknown, sink.write, "report", 2, "w")
                self.assertEqual(self.store.get("report"), SinkRow("report", 2, 2, 0, "w"))
                self.assertEqual(sink.write("report", 2, "w"), "replay")
                lose.set()
                with self.assertRaises(OutcomeUnknown):
                    with sink.transaction("report", 3) as connection:
                        connection.execute(DOCUMENT)
                self.assertEqual(sink.seal("report", 3), "replay")
                self.assertEqual(lose.is_set(), False)


class Standbys(unittest.TestCase):
    """A server that writes, and a standby that follows it."""

    server: ClassVar[serve.Postgres]

    @classmethod
    def setUpClass(cls) -> None:
        stack = ExitStack()
        cls.addClassCleanup(stack.close)
        cls.server = stack.enter_context(serve.postgres(2))
        stack.enter_context(mock.patch.dict(os.environ, cls.server.environment))

    def test_an_object_leaves_a_standby_once_a_server_writes(self) -> None:
        for epoch, asked in enumerate(({}, {"PGTARGETSESSIONATTRS": "any"}), start=1):
            with mock.patch.dict(os.environ, asked), LeaseTable("public", timeout=1) as table:
                self.server.kill(0)
                for _ in range(2):
                    self.assertRaises(psycopg.Error, table.claim, "r", "A", now=0, ttl=9)
                self.server.start(0)
                lease = table.claim("r", "A", now=9 * epoch, ttl=9)
                self.assertEqual(lease, Lease("r", "A", epoch, 9 * epoch + 9))

    def test_an_answer_waits_for_a_standby_that_must_show_it(self) -> None:
        settings = {"synchronous_standby_names": "'*'", "synchronous_commit": "remote_apply"}
        for name, value in settings.items():
            self.server.ask(f"ALTER SYSTEM SET {name} = {value}")
            self.addCleanup(self.server.ask, "SELECT pg_reload_conf()")
            self.addCleanup(self.server.ask, f"ALTER SYSTEM RESET {name}")
        self.server.ask("SELECT pg_reload_conf()")
        self.server.ask("SELECT pg_wal_replay_pause()", 1)
        with ThreadPoolExecutor(1) as thread:
            answer = thread.submit(self.write_and_read, "public")
            with self.assertRaises(futures.TimeoutError):
                answer.result(2)  # longer than its timeout, which is no reason to answer
            self.server.ask("SELECT pg_wal_replay_resume()", 1)
            self.assertEqual(answer.result(LIMIT), ("written", ("v",)))

    def write_and_read(self, place: str) -> tuple[str, Any]:
        """Write to the server, and read from its standby as soon as that is answered."""
        with FencedSink(place, timeout=1) as sink:
            answer = sink.write("shown", 1, "v")
        with psycopg.connect(port=os.environ["PGPORT"].split(",")[1], host="127.0.0.1") as standby:
            query = "SELECT value FROM sink WHERE resource = 'shown'"
            return answer, standby.execute(query).fetchone()

    def test_a_session_that_the_user_asks_for_is_what_he_gets(self) -> None:
        with mock.patch.dict(os.environ, PGTARGETSESSIONATTRS="standby"):
            self.assertRaisesRegex(psycopg.Error, "during recovery", FencedSink, "public")

    def test_an_older_libpq_is_asked_in_its_own_words(self) -> None:
        ports = ",".join(reversed(os.environ["PGPORT"].split(",")))
        with mock.patch.object(psycopg.pq, "version", lambda: 130000):
            with mock.patch.dict(os.environ, PGPORT=ports), FencedSink("public") as sink:
                self.assertEqual(sink.seal("libpq", 1), "sealed")
