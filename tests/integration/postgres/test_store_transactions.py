"""Test what the PostgreSQL store's transaction blocks allow, and which misuse they detect."""

import os
import signal
import threading
import unittest
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import product
from typing import Any
from unittest import mock

import psycopg

from leasekit.postgres import FencedSink, LeaseTable
from leases import Fenced, OutcomeUnknown, SinkRow
from tests.integration.support.postgres import (
    BLOCKED,
    CREATE_DOCUMENT,
    GONE,
    INSERT_DOCUMENT,
    TERMINATE,
    TIMEOUT_SECONDS,
    PostgresTestCase,
    commit_reply_proxy,
)
from tests.support.interrupts import time_out_at_each_point


class SinkTransactionTest(PostgresTestCase):
    """Use and misuse of the connection inside `FencedSink.transaction`."""

    def setUp(self) -> None:
        super().setUp()
        self.store = self.enter_context(FencedSink(self.sink_schema))
        with self.store.transaction("report", 1) as connection:
            connection.execute(CREATE_DOCUMENT)

    def run_block(self, epoch: int, *statements: str) -> None:
        with self.store.transaction("report", epoch) as connection:
            for statement in statements:
                connection.execute(statement)

    def test_ending_the_transaction_in_sql_commits_nothing(self) -> None:
        for verb, rest in product(("COMMIT", "END", "ROLLBACK"), ("", "; BEGIN", " AND CHAIN")):
            with self.subTest(verb + rest):
                with self.assertRaisesRegex(psycopg.ProgrammingError, "^a guard.*own transaction"):
                    self.run_block(2, INSERT_DOCUMENT, verb + rest, "SELECT 1")
                self.assertEqual(self.documents(self.sink_schema), [])
                self.assertEqual(self.store.get("report"), SinkRow("report", 1, 0, 0, None))

    def test_connection_is_refused_after_its_block(self) -> None:
        with self.store.transaction("report", 1) as connection:
            pass
        for _ in range(2):
            with self.assertRaisesRegex(psycopg.ProgrammingError, "block has ended"):
                connection.execute(INSERT_DOCUMENT)
            self.assertEqual(self.store.seal("report", 1), "replay")

    def test_rejections_are_false(self) -> None:
        self.store.seal("report", 2)
        self.assertFalse(self.store.seal("report", 1) or self.store.write("report", 1, "old"))

    def test_script_is_refused_after_the_transaction_has_ended(self) -> None:
        insert = INSERT_DOCUMENT.replace("document", f'"{self.sink_schema}".document')
        for ending in "COMMIT", "ROLLBACK":
            with self.assertRaises(psycopg.ProgrammingError):
                with self.store.transaction("report", 2) as connection:
                    with suppress(psycopg.ProgrammingError):
                        connection.execute(ending)
                    connection.execute(f"{insert}; COMMIT")
            self.assertEqual(self.documents(self.sink_schema), [])

    def test_connection_is_refused_while_its_block_is_suspended(self) -> None:
        def open_and_yield():
            with self.store.transaction("report", 2) as connection:
                with ThreadPoolExecutor(1) as pool:
                    pool.submit(connection.execute, INSERT_DOCUMENT).result()
                yield connection

        for connection in open_and_yield():
            self.assertRaisesRegex(RuntimeError, "suspended", connection.execute, INSERT_DOCUMENT)
        self.assertEqual(self.documents(self.sink_schema), ["a"])

    def test_timeout_at_any_point_ends_the_block(self) -> None:
        with FencedSink(self.sink_schema, timeout=0.5) as rival:
            for place in time_out_at_each_point(lambda: self.run_block(1, "SELECT 1")):
                self.assertEqual(rival.seal("report", 1), "replay", place)
                self.assertEqual(self.store.seal("report", 1), "replay", place)

    def test_commit_and_rollback_methods_abort_the_block(self) -> None:
        for method in ("commit", "rollback"):
            with self.assertRaises(psycopg.ProgrammingError):
                with self.store.transaction("report", 2) as connection:
                    connection.execute(INSERT_DOCUMENT)
                    self.assertRaises(psycopg.ProgrammingError, getattr(connection, method))
                    connection.execute(INSERT_DOCUMENT)
            self.assertEqual(self.documents(self.sink_schema), [])
            self.assertEqual(self.store.get("report"), SinkRow("report", 1, 0, 0, None))

    def test_connection_settings_changed_after_a_rollback_do_not_persist(self) -> None:
        with self.assertRaises(psycopg.ProgrammingError):
            with self.store.transaction("report", 2) as connection:
                connection.execute("ROLLBACK")
                with suppress(psycopg.ProgrammingError):
                    connection.isolation_level = psycopg.IsolationLevel.SERIALIZABLE
                    connection.autocommit = True
        with self.store.transaction("report", 2) as connection:
            isolation = connection.execute("SHOW transaction_isolation").fetchone()
        self.assertEqual(isolation, ("read committed",))
        self.run_block(3, INSERT_DOCUMENT)
        with self.assertRaises(ZeroDivisionError):
            with self.store.transaction("report", 4) as connection:
                connection.execute(INSERT_DOCUMENT)
                raise ZeroDivisionError
        self.assertEqual(self.documents(self.sink_schema), ["a"])
        self.assertEqual(self.store.get("report"), SinkRow("report", 3, 0, 0, None))

    def test_swallowed_error_fails_the_block_unless_in_a_savepoint(self) -> None:
        with self.assertRaises(psycopg.errors.InFailedSqlTransaction):
            with self.store.transaction("report", 2) as connection:
                connection.execute(INSERT_DOCUMENT)
                self.assertRaises(psycopg.Error, connection.execute, "SELECT 1 / 0")
        self.assertEqual(self.documents(self.sink_schema), [])
        with self.store.transaction("report", 2) as connection:
            connection.execute(INSERT_DOCUMENT)
            with self.assertRaises(psycopg.Error), connection.transaction():
                connection.execute("SELECT 1 / 0")
        self.assertEqual(self.documents(self.sink_schema), ["a"])

    def test_constraint_that_fails_at_commit_changes_nothing(self) -> None:
        self.run_block(
            1,
            "CREATE TABLE parent (id int PRIMARY KEY)",
            "CREATE TABLE child (id int REFERENCES parent DEFERRABLE INITIALLY DEFERRED)",
        )
        with self.assertRaises(psycopg.errors.ForeignKeyViolation):
            self.run_block(2, "INSERT INTO child VALUES (1)")
        self.assertEqual(self.store.write("report", 1, "v"), "written")

    def test_fenced_block_does_not_run(self) -> None:
        self.store.seal("report", 5)
        with self.assertRaises(Fenced):
            self.run_block(4, INSERT_DOCUMENT)
        self.assertEqual(self.documents(self.sink_schema), [])

    def test_nested_calls_are_rejected_without_aborting_the_block(self) -> None:
        rows = self.store.rows()
        next(rows)
        with self.store.transaction("report", 2) as connection:
            connection.execute(INSERT_DOCUMENT)
            for call in (
                lambda: self.store.get("report"),
                lambda: self.store.write("report", 3, "v"),
                lambda: next(rows),
                lambda: list(self.store.rows()),
                self.store.close,
                lambda: self.store.transaction("report", 9).__enter__(),
            ):
                self.assertRaises(RuntimeError, call)
        self.assertEqual(self.documents(self.sink_schema), ["a"])

    def test_another_thread_is_refused(self) -> None:
        with ThreadPoolExecutor(1) as thread:
            call = thread.submit(self.store.get, "report")
            self.assertRaises(RuntimeError, call.result, TIMEOUT_SECONDS)

    @unittest.skipUnless(hasattr(os, "fork"), "needs fork")
    def test_use_after_fork_is_rejected_without_affecting_the_parent(self) -> None:
        def run_in_child(work: Callable[[], object]) -> int:
            child = os.fork()
            if child == 0:
                status = 1
                try:
                    work()
                except RuntimeError:
                    status = 7
                finally:
                    os._exit(status)
            return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])

        def block() -> None:
            with self.store.transaction("report", 2) as connection:
                connection.execute(INSERT_DOCUMENT)
                if (child := os.fork()) == 0:
                    return
                self.assertEqual(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), 7)

        parent_pid = os.getpid()
        self.assertEqual(run_in_child(lambda: self.store.get("report")), 7)
        self.assertEqual(run_in_child(self.store.close), 1)
        try:
            block()
        except RuntimeError:
            if os.getpid() != parent_pid:
                os._exit(7)
            raise
        self.assertEqual(self.documents(self.sink_schema), ["a"])
        self.assertEqual(self.store.get("report"), SinkRow("report", 2, 0, 0, None))

    def test_use_after_close_raises(self) -> None:
        self.store.close()
        self.store.close()
        self.assertRaisesRegex(psycopg.Error, "closed", self.store.get, "report")

    def test_interrupt_during_a_lock_wait_changes_nothing(self) -> None:
        waiting = self.enter_context(FencedSink(self.sink_schema, timeout=TIMEOUT_SECONDS))
        pid = waiting._manager.connection.info.backend_pid

        def interrupt() -> None:
            self.wait_for_query(BLOCKED, pid)
            signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)

        with ThreadPoolExecutor(1) as thread, self.store.transaction("report", 2):
            interrupted = thread.submit(interrupt)
            self.assertRaises(KeyboardInterrupt, waiting.write, "report", 3, "v")
            interrupted.result(TIMEOUT_SECONDS)
        self.assertEqual(waiting.write("report", 2, "v"), "written")


class CompleteInGuardTest(PostgresTestCase):
    """Calling `complete` inside a `guard` block."""

    def setUp(self) -> None:
        super().setUp()
        self.table = self.enter_context(LeaseTable(self.lease_schema))
        with psycopg.connect(autocommit=True) as connection:
            connection.execute("SELECT set_config('search_path', %s, false)", (self.lease_schema,))
            connection.execute(CREATE_DOCUMENT)
        self.held: Any = self.table.claim("report", "A", now=0, ttl=10)

    def committed_state(self) -> tuple[list[str | None], list[Any]]:
        """Read the result and the documents through other connections."""
        return [row.result for row in self.lease_rows()], self.documents(self.lease_schema)

    def complete(self) -> bool:
        return self.table.complete(self.held, "done", now=9)

    def test_complete_fails_after_the_transaction_has_ended(self) -> None:
        for ending in ("COMMIT", "COMMIT; BEGIN", "ROLLBACK", "ROLLBACK AND CHAIN"):
            with self.subTest(ending):
                with self.assertRaisesRegex(psycopg.ProgrammingError, "end its own transaction"):
                    with self.table.guard(self.held, now=0) as connection:
                        with suppress(psycopg.ProgrammingError):
                            connection.execute(ending)
                        self.assertRaises(psycopg.ProgrammingError, self.complete)
                        connection.execute(ending)  # a COMMIT would persist any stray write
                self.assertEqual(self.committed_state(), ([None], []))

    def test_complete_fails_after_a_call_to_commit(self) -> None:
        with self.assertRaises(psycopg.ProgrammingError):
            with self.table.guard(self.held, now=0) as connection:
                self.assertRaises(psycopg.ProgrammingError, connection.commit)
                self.assertRaises(psycopg.ProgrammingError, self.complete)
                connection.execute("COMMIT")
        self.assertEqual(self.committed_state(), ([None], []))

    def test_changed_search_path_does_not_shadow_the_lease_table(self) -> None:
        with self.table.guard(self.held, now=0) as connection:
            connection.execute("CREATE TEMPORARY TABLE lease AS SELECT * FROM lease")
            connection.execute("SET search_path TO pg_temp")
            self.assertEqual([self.complete(), self.complete()], [True, True])
        self.assertEqual(self.committed_state(), (["done"], []))

    def test_savepoint_rollback_undoes_the_completion(self) -> None:
        with self.table.guard(self.held, now=0) as connection:
            connection.execute(INSERT_DOCUMENT)
            with self.assertRaises(KeyError), connection.transaction():
                self.complete()
                raise KeyError
        self.assertEqual(self.committed_state(), ([None], ["a"]))

    def test_lost_connection_rolls_back_the_write_and_the_completion(self) -> None:
        with self.assertRaises(psycopg.OperationalError):
            with self.table.guard(self.held, now=0) as connection:
                connection.execute(INSERT_DOCUMENT)
                self.complete()
                pid = connection.info.backend_pid
                self.query_value(TERMINATE, pid)
                self.wait_for_query(GONE, pid)
                self.complete()
        self.assertEqual(self.committed_state(), ([None], []))

    def test_complete_can_be_retried_after_a_lost_commit_reply(self) -> None:
        with commit_reply_proxy(self.observer.info) as (variables, lose_reply):
            with mock.patch.dict(os.environ, variables), LeaseTable(self.lease_schema) as table:
                with self.assertRaises(OutcomeUnknown):
                    with table.guard(self.held, now=0) as connection:
                        connection.execute(INSERT_DOCUMENT)
                        table.complete(self.held, "done", now=0)
                        lose_reply.set()
                self.assertEqual(self.committed_state(), (["done"], ["a"]))
                self.assertIs(table.complete(self.held, "done", now=99), True)

    def test_complete_from_another_thread_is_rejected(self) -> None:
        with ThreadPoolExecutor(1) as thread, self.table.guard(self.held, now=0):
            self.assertRaises(RuntimeError, thread.submit(self.complete).result, TIMEOUT_SECONDS)
        self.assertEqual(self.committed_state(), ([None], []))

    def run_as_role(self, name: str, *statements: str) -> None:
        """Run a guard block as a role that can only insert documents, unless `name` is empty."""
        schema = f'"{self.lease_schema}"'
        with self.table.guard(self.held, now=0) as connection:
            if name:
                connection.execute(f"CREATE ROLE {name}")
                connection.execute(f"GRANT USAGE ON SCHEMA {schema} TO {name}")
                connection.execute(f"GRANT INSERT ON document TO {name}")
                connection.execute(f"SET LOCAL ROLE {name}")
            for statement in (INSERT_DOCUMENT, *statements):
                connection.execute(statement)
            if name:
                connection.execute("RESET ROLE")
                connection.execute(f"DROP OWNED BY {name}; DROP ROLE {name}")
            self.complete()

    def test_restricted_role_cannot_delete_the_lease(self) -> None:
        name = f"{self.lease_schema}_block"  # created and dropped inside the transaction
        for statement in ("DELETE FROM lease", "DROP TABLE lease", "TRUNCATE lease"):
            with self.assertRaises(psycopg.errors.InsufficientPrivilege):
                self.run_as_role(name, statement)
            self.assertEqual(self.committed_state(), ([None], []))
        self.run_as_role(name)
        self.assertEqual(self.committed_state(), (["done"], ["a"]))

    def test_unrestricted_role_can_delete_the_lease(self) -> None:
        self.run_as_role("", "DELETE FROM lease")
        self.assertEqual(self.committed_state(), ([], ["a"]))
