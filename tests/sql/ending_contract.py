"""How a fenced transaction must end, with any driver that begins transactions by itself."""

from contextlib import contextmanager, suppress
from itertools import count

from leasekit import add
from tests.sql.support import SqlTestCase

CLOSED = "closed without a commit"
CAUGHT = "an error was caught inside it"
SPLIT = "a retry would skip the step, so finish it by hand"


class EndingTestCase(SqlTestCase):
    def setUp(self):
        super().setUp()
        self.names = (f"job{number}" for number in count())

    def assert_fails(self, message, program):
        """Run a program on a new connection, in a hold that must fail."""
        with self.subTest(program.__name__), self.assertRaisesRegex(RuntimeError, message):
            self.run_program(program)

    def run_program(self, program):
        app = self.connect()
        try:
            with self.hold(next(self.names), once=True) as held:
                program(app, held)
        finally:
            app.end("close")

    def assert_succeed(self, *programs):
        for program in programs:
            with self.subTest(program.__name__):
                self.run_program(program)


def begin_step(app, held, step="step"):
    app.call("fence", held)
    app.call("record_once", held, step)
    app.insert(step)


def fail_a_statement(app):
    with suppress(Exception):
        app.execute("SELECT 1 FROM missing")


class EndingContract:
    """The tests for a subclass of `EndingTestCase`."""

    def test_writes_that_are_closed_without_a_commit_fail_the_work(self):
        def step(app, held):
            app.call("fence", held)
            app.call("record_once", held, "step")
            app.end("close")

        def plain_write(app, held):
            app.call("fence", held)
            app.insert("lost")
            app.end("close")

        def inside_except(app, held):
            try:
                raise KeyError
            except KeyError:
                plain_write(app, held)

        for program in step, plain_write, inside_except:
            self.assert_fails(CLOSED, program)
        self.assertEqual(self.items(), [])

    def test_close_that_loses_nothing_or_has_a_cause_is_accepted(self):
        def reads(app, held):
            for _ in range(2):
                app.call("fence", held)
                app.execute("SELECT * FROM item")
            app.end("close")

        def rolls_back(app, held):
            begin_step(app, held)
            app.end("rollback")
            app.end("close")

        def raises(app, held):
            with suppress(KeyError):
                try:
                    begin_step(app, held)
                    raise KeyError
                finally:
                    app.end("close")

        self.assert_succeed(reads, rolls_back, raises)

    def test_unfenced_write_after_an_early_commit_gives_the_job_up(self):
        def handler(held):
            begin_step(self.app, held)
            self.app.end("commit")
            self.app.insert("second half")
            self.app.end("rollback")
            raise ConnectionError

        add("job")
        self.work(handler)
        ((state, attempts, reason),) = self.jobs("state, attempts, reason")
        self.assertEqual((state, attempts), ("given up", 1))
        self.assertIn(SPLIT, reason)

    def test_other_sequels_of_a_commit_are_accepted(self):
        def logs_after_its_block(app, held):
            with app.begin():
                begin_step(app, held)
            with app.begin():
                app.insert("log")

        def logs_after_its_own_context_manager(app, held):
            @contextmanager
            def transaction():
                yield
                app.end("commit")

            with transaction():
                begin_step(app, held)
            with transaction():
                app.insert("log")

        def reads_and_fences_again(app, held):
            for step in "ab":
                begin_step(app, held, step)
                app.end("commit")
                app.execute("SELECT * FROM item")
            app.end("close")

        def logs_after_a_block_that_records_its_step(app, held):
            @contextmanager
            def step():
                begin_step(app, held)
                yield
                app.end("commit")

            with step():
                pass
            with app.begin():
                app.insert("log")

        def makes_a_temporary_table(app, held):
            begin_step(app, held)
            app.end("commit")
            app.execute("CREATE TEMP TABLE report AS SELECT * FROM item")
            app.execute("ANALYZE item")
            app.end("commit")

        def has_no_step(app, held):
            app.call("fence", held)
            app.end("commit")
            app.insert("log")
            app.end("commit")

        self.assert_succeed(
            logs_after_its_block,
            logs_after_its_own_context_manager,
            reads_and_fences_again,
            logs_after_a_block_that_records_its_step,
            makes_a_temporary_table,
            has_no_step,
        )

    def test_record_once_is_refused_in_a_later_transaction(self):
        with self.hold(once=True) as held:
            self.app.call("fence", held)
            self.app.end("commit")
            self.app.insert("begins a transaction")
            with self.assertRaisesRegex(ValueError, "must follow a call of fence"):
                self.app.call("record_once", held, "step")
        self.assertEqual(self.committed("SELECT * FROM leases_operation"), [])
