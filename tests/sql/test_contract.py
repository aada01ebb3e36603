"""What every driver must do. `tests.integration.drivers` repeats it for the others."""

import asyncio
import sqlite3
from contextlib import ExitStack, contextmanager, suppress
from unittest import mock

from leasekit import Cancelled, Done, LeaseLost, add, cancel, coroutines, sql, status
from tests.sql.add_contract import AddContract
from tests.sql.support import Application, SqlTestCase


class ContractTest(AddContract, SqlTestCase):
    def connect_in_autocommit_mode(self):
        return Application(self.connect_sqlite(self.app_file, isolation_level=None))

    def test_holder_commits_and_its_predecessor_is_rejected(self):
        with self.losing_hold() as stale:
            self.app.write(stale, "first")
            self.expire_leases()
            with self.hold() as successor:
                with self.assertRaises(LeaseLost):
                    self.app.write(stale, "stale")
                self.app.write(successor, "second")
        self.assertEqual(self.items(), ["first", "second"])

    def test_job_that_does_not_get_its_lock_uses_no_attempt(self):
        def handler(held):
            runs.append(held)
            if len(runs) == 3:
                end_pause()
            if len(runs) == 1 or isinstance(self.app, ManualApplication):  # whose BEGIN would fail
                self.app.call("seal", held)
            self.app.write(held, len(runs))

        runs = []
        add("job")
        self.do_not_wait_for_locks(self.app)
        with self.paused_writer() as end_pause:
            self.assertEqual(self.work(handler, attempts=1, ttl=0.1), [])
        (job,) = status("job").jobs
        self.assertEqual((job.state, job.attempts, self.items()), ("done", 1, ["3"]))

    def test_rejection_discards_the_transaction_even_if_it_is_caught(self):
        with self.losing_hold() as held:
            cancel("job")
            caught = None
            with suppress(Exception), self.app.begin():  # a driver may refuse to commit
                self.app.insert("before the fence")
                try:
                    self.app.call("fence", held)
                except LeaseLost as error:
                    caught = error
        self.assertIsInstance(caught, Cancelled)
        self.assertEqual(self.items(), [])
        with self.hold() as held:
            self.app.write(held, "the connection still works")
        self.assertEqual(self.items(), ["the connection still works"])

    def test_hold_is_not_completed_inside_the_transaction_that_it_fenced(self):
        with self.assertRaisesRegex(RuntimeError, "transaction .* was still open"):
            with self.app.begin(), self.hold(once=True) as held:
                self.app.call("fence", held)
                self.app.call("record_once", held, "step")
                self.app.insert("rolled back")
        with self.hold(once=True) as held:
            self.assertIs(self.app.write_once(held, "step"), True)
        self.assertEqual(self.items(), ["step"])

    def test_hold_is_completed_inside_a_later_transaction(self):
        with ExitStack() as later:
            with self.hold(once=True) as held:
                self.app.write(held, "fenced")
                later.enter_context(self.app.begin())
                self.app.insert("later")
            self.assertRaises(Done, self.hold().__enter__)
        self.assertEqual(self.items(), ["fenced", "later"])

    def test_recurring_hold_can_end_before_its_transaction(self):
        with self.app.begin(), self.hold() as held:
            self.app.call("fence", held)
            self.app.insert("value")
        self.assertEqual(self.items(), ["value"])

    def test_holder_is_admitted_after_its_first_transaction_rolled_back(self):
        with self.hold() as held:
            self.app.write(held, "first")
        with self.failing_hold() as held:
            with suppress(ZeroDivisionError), self.app.begin():
                self.app.call("fence", held)
                self.assertIs(self.app.call("record_once", held, "second"), True)
                self.app.insert("discarded")
                raise ZeroDivisionError
            self.assertIs(self.app.write_once(held, "second"), True)
        self.assertEqual(self.items(), ["first", "second"])

    def test_autocommit_is_refused_and_records_nothing(self):
        other = self.connect_in_autocommit_mode()
        with self.failing_hold() as held:
            self.app.call("seal", held)
        with self.hold(once=True) as held:
            tokens = self.committed("SELECT * FROM leases_fence")
            with self.assertRaisesRegex(ValueError, "autocommit"):
                other.call("fence", held)
            self.assertRaises(ValueError, other.call, "record_once", held, "step")
            self.assertEqual(self.committed("SELECT * FROM leases_fence"), tokens)
            self.assertIs(self.app.write_once(held, "step"), True)

    def test_seal_commits(self):
        tokens = set()
        for _ in range(2):
            with self.hold() as held:
                self.app.call("seal", held)
                tokens.update(self.committed("SELECT token FROM leases_fence"))
        self.assertEqual(len(tokens), 2)

    def test_rejected_seal_leaves_no_transaction(self):
        with self.losing_hold() as held:
            cancel("job")
            self.assertRaises(Cancelled, self.app.call, "seal", held)
        with self.hold() as held:
            self.connect().call("seal", held)
            self.app.call("seal", held)

    def test_seal_refuses_an_open_transaction(self):
        with self.hold() as held, self.app.begin():
            self.app.insert("pending")
            self.assertRaises(ValueError, self.app.call, "seal", held)
            self.assertEqual(self.items(), [])

    def test_committed_step_is_skipped_by_later_attempts(self):
        with self.failing_hold() as held:
            results = [self.app.write_once(held, step) for step in "ab"]
        with self.failing_hold() as held:
            results += [self.app.write_once(held, step) for step in "abc"]
        self.assertEqual(results, [True, True, False, False, True])
        self.assertEqual(self.items(), ["a", "b", "c"])

    def test_step_cannot_write_in_a_fenced_transaction_that_it_does_not_commit(self):
        if self.app.functions is not sql:
            self.skipTest("a synchronous step cannot use this connection")
        with self.assertRaisesRegex(RuntimeError, "'charge' has written rows"):
            with self.hold(once=True) as held:
                held.effect("commits", lambda key: self.app.write(held, "own"))
                with self.app.begin():
                    self.app.call("fence", held)
                    self.app.insert("handler")
                    held.effect("reads", lambda key: self.app.execute("SELECT 1"))
                    held.effect("charge", lambda key: self.app.insert("receipt"))
        self.assertEqual((self.items(), status("job").jobs[0].state), (["own"], "unknown"))

    def test_step_of_an_earlier_transaction_is_refused_in_every_attempt(self):
        for _ in range(2):
            with self.failing_hold() as held:
                self.app.write_once(held, "a")
                self.app.write_once(held, "b")
                with self.assertRaisesRegex(ValueError, "already used in this attempt"):
                    self.app.write_once(held, "a")

    def test_work_can_start_again_after_any_fenced_transaction_has_rolled_back(self):
        with self.hold(once=True) as held:
            results = [self.app.write_once(held, "a")]
            with self.assertRaises(KeyError), self.app.begin():
                self.app.call("fence", held)
                raise KeyError  # before the transaction has a step
            results += [self.app.write_once(held, step) for step in "ab"]
        self.assertEqual((results, self.items()), ([True, False, True], ["a", "b"]))

    def assert_repeated_step_is_refused(self, held, between=lambda: None):
        with self.assertRaisesRegex(ValueError, "already used"), self.app.begin():
            self.app.call("fence", held)
            self.app.call("record_once", held, "step")
            self.app.insert("discarded")
            between()
            self.app.call("record_once", held, "step")
        self.assertNotIn("discarded", self.items())

    def test_step_cannot_be_used_twice_in_a_transaction(self):
        with self.failing_hold() as held:
            self.assert_repeated_step_is_refused(held)
            self.assert_repeated_step_is_refused(held, lambda: self.app.call("fence", held))
            self.assertIs(self.app.write_once(held, "step"), True)
            self.assert_repeated_step_is_refused(held)

    def test_step_can_be_repeated_after_a_rollback_to_a_savepoint(self):
        with self.hold(once=True) as held, self.app.begin():
            self.app.call("fence", held)
            self.app.execute("SAVEPOINT item")
            self.assertIs(self.app.call("record_once", held, "step"), True)
            self.app.execute("ROLLBACK TO item")
            self.assertIs(self.app.call("record_once", held, "step"), True)

    def test_record_once_requires_fence(self):
        with self.hold(once=True) as held:
            with self.assertRaisesRegex(ValueError, "fence"), self.app.begin():
                self.app.insert("discarded")
                self.app.call("record_once", held, "step")
        self.assertEqual(self.items(), [])

    def test_repeated_step_can_be_skipped(self):
        with self.hold(once=True) as held:
            results = []
            for page in "abb", "bc":
                with self.app.begin():
                    self.app.call("fence", held)
                    for step in page:
                        results.append(self.app.call("record_once", held, step, skip_repeats=True))
        self.assertEqual(results, [True, True, False, False, True])

    def test_seal_does_not_replace_fence(self):
        with self.hold(once=True) as held:
            self.app.call("seal", held)
            with self.assertRaisesRegex(ValueError, "fence"), self.app.begin():
                self.app.call("record_once", held, "step")
        self.assertEqual(self.committed("SELECT * FROM leases_operation"), [])

    def test_names_and_steps_stay_text(self):
        text = "é'\"; -- %s %(name)s :name {name} $1 ? \\"
        with self.hold(text, once=True) as held, self.app.begin():
            self.app.call("fence", held)
            self.app.call("record_once", held, text)
        self.assertEqual(self.committed("SELECT name, step FROM leases_operation"), [(text, text)])
        self.assertEqual(self.app.call("prune", before=0), 1)
        self.assertEqual(self.committed("SELECT * FROM leases_operation"), [])

    def test_create_tables_commits_and_keeps_existing_rows(self):
        with self.hold() as held:
            self.app.call("seal", held)
        with self.app.begin():
            self.app.execute("DROP TABLE leases_operation")
        self.app.call("create_tables")
        self.assertEqual(self.committed("SELECT name FROM leases_fence"), [("job",)])
        self.assertEqual(self.committed("SELECT * FROM leases_operation"), [])

    def test_create_tables_in_a_hold_leaves_no_transaction_open(self):
        with self.hold(once=True) as held:
            self.app.call("create_tables")
            self.app.call("seal", held)
        self.assertEqual(self.committed("SELECT name FROM leases_fence"), [("job",)])

    def test_create_tables_does_not_commit_the_callers_transaction(self):
        with suppress(ZeroDivisionError), self.app.begin():
            self.app.insert("discarded")
            self.app.call("create_tables")
            raise ZeroDivisionError
        self.assertEqual(self.items(), [])

    def test_fence_does_not_create_tables(self):
        with self.app.begin():
            self.app.execute("DROP TABLE leases_fence")
        with self.hold() as held, self.assertRaisesRegex(Exception, "leases_fence"):
            self.app.write(held, "discarded")
        self.assertEqual(self.items(), [])


class ManualApplication(Application):
    """Begins and ends its transactions with SQL."""

    @contextmanager
    def begin(self):
        self.execute("BEGIN IMMEDIATE")
        try:
            yield
            self.execute("COMMIT")
        finally:
            if self.connection.in_transaction:
                self.execute("ROLLBACK")


class ManualTransactionTest(ContractTest):
    def connect(self):
        return ManualApplication(self.connect_sqlite(self.app_file, isolation_level=None))


class AutocommitOnTest(ManualTransactionTest):
    def connect(self):
        return ManualApplication(self.connect_sqlite(self.app_file, autocommit=True))


class AutocommitOffTest(SqlTestCase):
    """The connection always has a transaction."""

    def connect(self):
        return super().connect(autocommit=False)

    def test_functions_commit_and_a_rejection_rolls_back(self):
        with self.losing_hold(once=True) as held:
            self.app.call("seal", held)
            self.assertEqual(self.committed("SELECT name FROM leases_fence"), [("job",)])
            self.assertIs(self.app.write_once(held, "step"), True)
            self.assertRaisesRegex(ValueError, "used", self.app.write_once, held, "step")
            cancel("job")
            self.app.insert("discarded")
            self.assertRaises(Cancelled, self.app.call, "fence", held)
            self.app.connection.commit()
        self.assertEqual(self.items(), ["step"])


class SQLiteTest(SqlTestCase):
    def test_connection_factories_are_bypassed_and_kept(self):
        connection = self.app.connection
        connection.row_factory = row_factory = lambda cursor, row: {"row": row}
        connection.text_factory = bytes
        with self.hold(once=True) as held:
            self.assertIs(self.app.write_once(held, "step"), True)
        self.assertEqual(self.app.call("prune", before=0), 1)
        self.assertEqual((connection.row_factory, connection.text_factory), (row_factory, bytes))

    def test_file_of_a_utf16_database_is_recognized(self):
        self.db = self.folder / "utf16.db"
        if bytes(self.db).decode(errors="replace") != str(self.db):
            self.skipTest("it requires a temporary directory whose path is UTF-8")
        app = Application(self.connect_sqlite(self.db))
        app.execute("PRAGMA encoding = 'UTF-16'")
        app.call("create_tables")
        with self.hold(db=self.db) as held, app.begin():
            app.call("fence", held)
            self.assertRaisesRegex(RuntimeError, "own fenced transaction", add, "job", db=self.db)

    def test_fenced_transaction_blocks_the_successor(self):
        impatient = self.connect(timeout=0)
        with self.losing_hold() as stale, self.app.begin():
            self.app.call("fence", stale)
            self.expire_leases()
            with self.hold() as successor:
                with self.assertRaisesRegex(sqlite3.OperationalError, "locked"):
                    impatient.call("seal", successor)
                self.app.insert("late")
                self.app.connection.commit()
                impatient.write(successor, "successor")
        self.assertEqual(self.items(), ["late", "successor"])

    def test_open_transaction_fails_its_job_and_is_not_committed_by_the_next(self):
        def handler(held):
            self.app.call("fence", held)
            self.app.insert(held.name)
            if held.name == "raises":
                raise ValueError("midway")
            if held.name == "commits":
                self.app.connection.commit()

        add("returns", "raises", "commits")
        self.assertEqual(self.work(handler, attempts=1), ["returns", "raises"])
        self.assertIn("was still open", self.jobs("reason")[0][0])
        self.assertEqual(self.items(), ["commits"])

    def test_asynchronous_hold_notices_an_open_transaction(self):
        connection = self.connect_sqlite(self.app_file, check_same_thread=True)

        async def main():
            async with coroutines.hold("job", once=True) as held:
                sql.fence(connection, held)

        self.assertRaisesRegex(RuntimeError, "was still open", asyncio.run, main())

    def test_holder_can_write_to_several_databases(self):
        locations = self.folder / "other.db", ":memory:", ":memory:"
        apps = [self.app, *(Application(self.connect_sqlite(each)) for each in locations)]
        for app in apps:  # each database gets a different token
            app.call("create_tables")
            with self.hold() as held:
                app.call("seal", held)
        with self.hold(once=True) as held:
            for app in apps:
                app.call("fence", held)
                self.assertIs(app.call("record_once", held, "step"), True)
            for app in apps:
                app.connection.commit()

    def test_old_sqlite_is_refused(self):
        with mock.patch.object(sqlite3, "sqlite_version_info", (3, 34, 1)):
            self.assertRaisesRegex(ValueError, "3.35", self.app.call, "create_tables")

    def test_fence_runs_at_most_two_statements(self):
        with self.hold() as held:
            for expected in ["INSERT", "UPDATE"], ["INSERT"]:
                statements = []
                with self.app.begin():
                    self.app.execute("BEGIN")
                    self.app.connection.set_trace_callback(statements.append)
                    self.app.call("fence", held)
                    self.app.connection.set_trace_callback(None)
                # SQLite reports the parts of a statement as comments.
                verbs = [text.split()[0] for text in statements if not text.startswith("--")]
                self.assertEqual(verbs, expected)
