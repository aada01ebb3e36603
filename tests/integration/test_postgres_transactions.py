"""Test what the PostgreSQL store's transaction blocks allow, and which misuse they detect."""

from __future__ import annotations

import os
import signal
import threading
import unittest
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

import psycopg

from leasekit.postgres import FencedSink, LeaseTable
from leases import Fenced, OutcomeUnknown, SinkRow
from tests.integration.postgres_support import (
    BLOCKED,
    DOCUMENT,
    GONE,
    INSERT,
    LIMIT,
    TERMINATE,
    Postgres,
    losing_the_reply_to_commit,
)


class Blocks(Postgres):
    """What a block may do to its own transaction, and what is found out."""

    def setUp(self) -> None:
        super().setUp()
        self.store = self.enter(FencedSink(self.sink))
        with self.store.transaction("report", 1) as connection:
            connection.execute(DOCUMENT)

    def run_block(self, epoch: int, *statements: str) -> None:
        with self.store.transaction("report", epoch) as connection:
            for statement in statements:
                connection.execute(statement)

    def test_the_end_of_the_transaction_is_found_out(self) -> None:
        for epoch, (ending, kept, fence) in enumerate(
            [
                ("COMMIT", 1, 2),
                ("COMMIT; BEGIN", 1, 3),
                ("COMMIT AND CHAIN", 1, 4),
                ("ROLLBACK", 0, 4),
                ("ROLLBACK; BEGIN", 0, 4),
                ("ROLLBACK AND CHAIN", 0, 4),
            ],
            start=2,
        ):
            with self.subTest(ending):
                before = len(self.documents(self.sink))
                with self.assertRaisesRegex(psycopg.ProgrammingError, "end its own transaction"):
                    self.run_block(epoch, INSERT, ending, "SELECT 1")
                self.assertEqual(len(self.documents(self.sink)), before + kept)
                self.assertEqual(self.store.get("report"), SinkRow("report", fence, 0, 0, None))

    def test_what_follows_a_commit_is_not_kept(self) -> None:
        insert = INSERT.replace("document", f'"{self.sink}".document')
        with self.assertRaises(psycopg.ProgrammingError):
            self.run_block(2, insert, "COMMIT", insert, insert)
        self.assertEqual(self.documents(self.sink), ["a"])

    def test_commit_and_rollback_are_refused_and_nothing_is_kept(self) -> None:
        for method in ("commit", "rollback"):
            with self.assertRaises(psycopg.ProgrammingError):
                with self.store.transaction("report", 2) as connection:
                    connection.execute(INSERT)
                    self.assertRaises(psycopg.ProgrammingError, getattr(connection, method))
                    connection.execute(INSERT)
            self.assertEqual(self.documents(self.sink), [])
            self.assertEqual(self.store.get("report"), SinkRow("report", 1, 0, 0, None))

    def test_what_is_set_behind_a_rollback_does_not_last(self) -> None:
        with self.assertRaises(KeyError):
            with self.store.transaction("report", 2) as connection:
                connection.execute("ROLLBACK")
                connection.isolation_level = psycopg.IsolationLevel.SERIALIZABLE
                connection.autocommit = True
                raise KeyError
        with self.store.transaction("report", 2) as connection:
            shown = connection.execute("SHOW transaction_isolation").fetchone()
        self.assertEqual(shown, ("read committed",))
        self.run_block(3, INSERT)
        with self.assertRaises(ZeroDivisionError):
            with self.store.transaction("report", 4) as connection:
                connection.execute(INSERT)
                raise ZeroDivisionError
        self.assertEqual(self.documents(self.sink), ["a"])
        self.assertEqual(self.store.get("report"), SinkRow("report", 3, 0, 0, None))

    def test_a_swallowed_error_fails_the_block_unless_in_a_savepoint(self) -> None:
        with self.assertRaises(psycopg.errors.InFailedSqlTransaction):
            with self.store.transaction("report", 2) as connection:
                connection.execute(INSERT)
                self.assertRaises(psycopg.Error, connection.execute, "SELECT 1 / 0")
        self.assertEqual(self.documents(self.sink), [])
        with self.store.transaction("report", 2) as connection:
            connection.execute(INSERT)
            with self.assertRaises(psycopg.Error), connection.transaction():
                connection.execute("SELECT 1 / 0")
        self.assertEqual(self.documents(self.sink), ["a"])

    def test_a_constraint_that_fails_at_commit_changes_nothing(self) -> None:
        self.run_block(
            1,
            "CREATE TABLE parent (id int PRIMARY KEY)",
            "CREATE TABLE child (id int REFERENCES parent DEFERRABLE INITIALLY DEFERRED)",
        )
        with self.assertRaises(psycopg.errors.ForeignKeyViolation):
            self.run_block(2, "INSERT INTO child VALUES (1)")
        self.assertEqual(self.store.write("report", 1, "v"), "written")

    def test_a_block_that_is_fenced_does_not_run(self) -> None:
        self.store.seal("report", 5)
        with self.assertRaises(Fenced):
            self.run_block(4, INSERT)
        self.assertEqual(self.documents(self.sink), [])

    def test_other_calls_inside_a_block_are_refused_and_do_it_no_harm(self) -> None:
        rows = self.store.rows()
        next(rows)
        with self.store.transaction("report", 2) as connection:
            connection.execute(INSERT)
            for call in (
                lambda: self.store.get("report"),
                lambda: self.store.write("report", 3, "v"),
                lambda: next(rows),
                lambda: list(self.store.rows()),
                self.store.close,
                lambda: self.store.transaction("report", 9).__enter__(),
            ):
                self.assertRaises(RuntimeError, call)
        self.assertEqual(self.documents(self.sink), ["a"])

    def test_another_thread_is_refused(self) -> None:
        with ThreadPoolExecutor(1) as thread:
            call = thread.submit(self.store.get, "report")
            self.assertRaises(RuntimeError, call.result, LIMIT)

    @unittest.skipUnless(hasattr(os, "fork"), "needs fork")
    def test_a_forked_process_is_refused_and_does_no_harm(self) -> None:
        def in_a_child(work: Callable[[], object]) -> int:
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
                connection.execute(INSERT)
                if (child := os.fork()) == 0:
                    return
                self.assertEqual(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), 7)

        here = os.getpid()
        self.assertEqual(in_a_child(lambda: self.store.get("report")), 7)
        self.assertEqual(in_a_child(self.store.close), 1)
        try:
            block()
        except RuntimeError:
            if os.getpid() != here:
                os._exit(7)
            raise
        self.assertEqual(self.documents(self.sink), ["a"])
        self.assertEqual(self.store.get("report"), SinkRow("report", 2, 0, 0, None))

    def test_a_closed_object_says_so(self) -> None:
        self.store.close()
        self.store.close()
        self.assertRaisesRegex(psycopg.Error, "closed", self.store.get, "report")

    def test_an_interrupt_while_a_lock_is_awaited_changes_nothing(self) -> None:
        waiting = self.enter(FencedSink(self.sink, timeout=LIMIT))
        pid = waiting._manager.connection.info.backend_pid

        def interrupt() -> None:
            self.until(BLOCKED, pid)
            signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)

        with ThreadPoolExecutor(1) as thread, self.store.transaction("report", 2):
            interrupted = thread.submit(interrupt)
            self.assertRaises(KeyboardInterrupt, waiting.write, "report", 3, "v")
            interrupted.result(LIMIT)
        self.assertEqual(waiting.write("report", 2, "v"), "written")


class CompletingBlocks(Postgres):
    """A guard's block that records the result itself, and what it may do around that."""

    def setUp(self) -> None:
        super().setUp()
        self.table = self.enter(LeaseTable(self.lease))
        with psycopg.connect(autocommit=True) as connection:
            connection.execute("SELECT set_config('search_path', %s, false)", (self.lease,))
            connection.execute(DOCUMENT)
        self.held: Any = self.table.claim("report", "A", now=0, ttl=10)

    def kept(self) -> tuple[list[str | None], list[Any]]:
        """Read the result and the documents through other connections."""
        return [row.result for row in self.lease_rows()], self.documents(self.lease)

    def complete(self) -> bool:
        return self.table.complete(self.held, "done", now=9)

    def test_behind_the_end_of_its_transaction_nothing_is_completed(self) -> None:
        for ending in ("COMMIT", "COMMIT; BEGIN", "ROLLBACK", "ROLLBACK AND CHAIN"):
            with self.subTest(ending):
                with self.assertRaisesRegex(psycopg.ProgrammingError, "end its own transaction"):
                    with self.table.guard(self.held, now=0) as connection:
                        connection.execute(ending)
                        self.assertRaises(psycopg.ProgrammingError, self.complete)
                        connection.execute(ending)  # it keeps whatever stands there by now
                self.assertEqual(self.kept(), ([None], []))

    def test_behind_its_commit_method_nothing_is_completed(self) -> None:
        with self.assertRaises(psycopg.ProgrammingError):
            with self.table.guard(self.held, now=0) as connection:
                self.assertRaises(psycopg.ProgrammingError, connection.commit)
                self.assertRaises(psycopg.ProgrammingError, self.complete)
                connection.execute("COMMIT")
        self.assertEqual(self.kept(), ([None], []))

    def test_a_blocks_own_search_path_hides_no_lease(self) -> None:
        with self.table.guard(self.held, now=0) as connection:
            connection.execute("CREATE TEMPORARY TABLE lease AS SELECT * FROM lease")
            connection.execute("SET search_path TO pg_temp")
            self.assertEqual([self.complete(), self.complete()], [True, True])
        self.assertEqual(self.kept(), (["done"], []))

    def test_a_savepoint_takes_its_completion_back_with_it(self) -> None:
        with self.table.guard(self.held, now=0) as connection:
            connection.execute(INSERT)
            with self.assertRaises(KeyError), connection.transaction():
                self.complete()
                raise KeyError
        self.assertEqual(self.kept(), ([None], ["a"]))

    def test_a_block_that_loses_its_connection_keeps_neither(self) -> None:
        with self.assertRaises(psycopg.OperationalError):
            with self.table.guard(self.held, now=0) as connection:
                connection.execute(INSERT)
                self.complete()
                pid = connection.info.backend_pid
                self.ask(TERMINATE, pid)
                self.until(GONE, pid)
                self.complete()
        self.assertEqual(self.kept(), ([None], []))

    def test_a_lost_reply_leaves_both_unknown_until_asked(self) -> None:
        with losing_the_reply_to_commit(self.observer.info) as (variables, lose):
            with mock.patch.dict(os.environ, variables), LeaseTable(self.lease) as table:
                with self.assertRaises(OutcomeUnknown):
                    with table.guard(self.held, now=0) as connection:
                        connection.execute(INSERT)
                        table.complete(self.held, "done", now=0)
                        lose.set()
                self.assertEqual(self.kept(), (["done"], ["a"]))
                self.assertIs(table.complete(self.held, "done", now=99), True)

    def test_another_thread_completes_nothing_in_the_block(self) -> None:
        with ThreadPoolExecutor(1) as thread, self.table.guard(self.held, now=0):
            self.assertRaises(RuntimeError, thread.submit(self.complete).result, LIMIT)
        self.assertEqual(self.kept(), ([None], []))

    def in_a_role(self, name: str, *statements: str) -> None:
        """Run a block, as a role that may only write documents, or as ourselves."""
        schema = f'"{self.lease}"'
        with self.table.guard(self.held, now=0) as connection:
            if name:
                connection.execute(f"CREATE ROLE {name}")
                connection.execute(f"GRANT USAGE ON SCHEMA {schema} TO {name}")
                connection.execute(f"GRANT INSERT ON document TO {name}")
                connection.execute(f"SET LOCAL ROLE {name}")
            for statement in (INSERT, *statements):
                connection.execute(statement)
            if name:
                connection.execute("RESET ROLE")
                connection.execute(f"DROP OWNED BY {name}; DROP ROLE {name}")
            self.complete()

    def test_a_role_without_the_privilege_leaves_the_lease_alone(self) -> None:
        name = f"{self.lease}_block"  # made and dropped in the block, so that none stays behind
        for statement in ("DELETE FROM lease", "DROP TABLE lease", "TRUNCATE lease"):
            with self.assertRaises(psycopg.errors.InsufficientPrivilege):
                self.in_a_role(name, statement)
            self.assertEqual(self.kept(), ([None], []))
        self.in_a_role(name)
        self.assertEqual(self.kept(), (["done"], ["a"]))

    def test_without_such_a_role_the_lease_can_be_deleted(self) -> None:
        self.in_a_role("", "DELETE FROM lease")
        self.assertEqual(self.kept(), ([], ["a"]))
