"""Count the round trips of frequent calls, and test the writes that take only one.

python3 -m unittest tests.integration.postgres.test_round_trips
"""

import os
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial
from itertools import product
from unittest import mock

import psycopg

from leasekit import (
    JobConflict,
    LeaseLost,
    OutcomeUnknown,
    SchemaTooNew,
    ServerError,
    add,
    cancel,
    connect,
    forget,
    history,
    hold,
    retry,
    sql,
    status,
    work,
)
from leasekit.backends.postgres.bulk import EXCLUDE_CHANGES
from leasekit.backends.postgres.driver import Connection
from leasekit.backends.postgres.session import PostgresSession
from leasekit.backends.urls import locate
from leasekit.records.events.model import NewEvent
from leasekit.records.events.recorder import PRUNING_INTERVAL, record_separately
from leasekit.records.jobs.outcomes import JobResult
from leasekit.records.schema import VERSION
from leasekit.records.steps import store
from leasekit.records.steps.model import Call, Caller
from leasekit.sql import protocol
from leasekit.sql.adapters.for_psycopg import PsycopgAdapter
from leasekit.tasks import Tasks
from tests.holds.effects.support import EffectTestCase
from tests.integration.support.backend import (
    COUNT_LOCK_WAITERS,
    TERMINATE_CLIENTS,
    PostgresQueueTestCase,
)
from tests.integration.support.postgres import commit_reply_proxy, drop_unnoticed
from tests.support.holds import TIMEOUT_SECONDS

START_ATTEMPT = f"""
DELETE FROM leases_queue; DELETE FROM lease; DELETE FROM sink; DELETE FROM leases_effect;
DELETE FROM leases_event; UPDATE leases_schema SET version = {VERSION};
INSERT INTO lease VALUES ('job', 'A', 1, 9e12); INSERT INTO sink VALUES ('job', 1, 0, 0)
"""
ADD_JOB = """
INSERT INTO leases_queue (name, state, due, attempts, epoch, attempt_state, owner)
VALUES ('job', 'open', 0, 1, 1, 'counted', 'A') ON CONFLICT DO NOTHING
"""
ADD_INTENT = """
INSERT INTO leases_effect VALUES ('job', '{}', 'key', 'open', 1, 1, 0, 0, 0, 1, 'other')
ON CONFLICT DO NOTHING
"""
LOCK_JOB = "SELECT FROM leases_queue WHERE name = %s FOR UPDATE"
COUNT_EXECUTIONS = "SELECT sum(generic_plans + custom_plans) FROM pg_prepared_statements"
ENDINGS = (
    "UPDATE leases_queue SET state = 'given up'",
    "UPDATE sink SET fence = 2",
    "UPDATE lease SET deadline = 0",
)
CHANGES = (
    *ENDINGS,
    *(f"DELETE FROM {table}" for table in ("leases_queue", "lease", "sink", "leases_effect")),
    ADD_JOB,
    f"{ADD_JOB}; UPDATE leases_queue "
    "SET (state, attempt_state, owner) = ('cancelled', 'ended', NULL)",
    ADD_INTENT.format("mail"),
    ADD_INTENT.format("other"),
    "UPDATE leases_queue SET state = 'unknown'",
    "UPDATE leases_queue SET attempt_state = 'ended', owner = NULL",
    "UPDATE leases_queue SET attempt_state = 'uncounted', owner = NULL",
    "UPDATE leases_queue SET due = 9, attempts = 3, epoch = 2, place = 'p', reason = 'r'",
    "UPDATE lease SET owner = 'B'",
    "UPDATE lease SET result = 'done'",
    "UPDATE lease SET epoch = 2, deadline = 1",
    "UPDATE sink SET epoch = 1, seq = 1, value = 'v'",
    "UPDATE leases_effect SET state = 'done', result = '7'",
    "UPDATE leases_effect SET operation_id = 'next'",
    "UPDATE leases_effect SET was_reported = 1",
    """UPDATE leases_effect SET binding = '{"tick":7}'""",
    "UPDATE leases_effect SET attempt = 2, call_id = 'later'",
    "UPDATE leases_schema SET version = 99",
)
LIST_STORED = (
    "SELECT * FROM leases_effect ORDER BY step",
    "SELECT state, due, attempts, attempt_state, owner FROM leases_queue",
    "SELECT name, epoch, worker, kind, detail FROM leases_event ORDER BY number",
)


class RoundTripTestCase(PostgresQueueTestCase, EffectTestCase):
    def setUp(self):
        super().setUp()
        add()
        self.admin = psycopg.connect(self.url, autocommit=True)
        self.addCleanup(self.admin.close)

    def count_trips(self, function, *arguments, **options):
        wait = psycopg.Connection.wait
        with mock.patch.object(psycopg.Connection, "wait", autospec=True, side_effect=wait) as spy:
            function(*arguments, **options)
        return spy.call_count

    def call_behind(self, statement, function):
        """Commit a statement only when a call is waiting for it. Return the call's result."""
        with ThreadPoolExecutor(1) as thread, self.admin.transaction():
            self.admin.execute(statement)
            call = thread.submit(function)
            self.wait_until(lambda: call.done() or self.query(COUNT_LOCK_WAITERS) == [(1,)])
            self.assertFalse(call.done())
        return call.result()

    @contextmanager
    def through_proxy(self):
        """Yield an event that makes the next commit lose its reply."""
        with (
            commit_reply_proxy(self.admin.info) as (environment, lose_reply),
            mock.patch.dict(os.environ, environment),
        ):
            yield lose_reply


class AddTest(RoundTripTestCase):
    def setUp(self):
        super().setUp()
        handle = connect()
        self.addCleanup(handle.close)
        self.add = partial(add, db=handle)

    def test_new_job_takes_one_trip_and_a_duplicate_two(self):
        self.add()
        self.assertEqual(self.count_trips(self.add, "first"), 2)  # which is also announced
        self.assertEqual([self.count_trips(self.add, "job") for _ in range(2)], [1, 2])
        self.assertRaises(JobConflict, self.add, "job", payload=1)

    def test_waits_for_a_bulk_change(self):
        self.assertEqual(self.call_behind(EXCLUDE_CHANGES, partial(self.add, "job")), 1)

    def test_lost_reply_is_not_reported_as_a_duplicate(self):
        with self.through_proxy() as lose_reply:
            self.add()
            lose_reply.set()
            self.assertRaises(OutcomeUnknown, self.add, "job")
            self.assertEqual(self.add("job"), 0)

    def test_duplicate_after_the_server_closed_the_connection(self):
        self.add("job")
        self.query(TERMINATE_CLIENTS.replace("(pid)", "(pid, 5000)"))
        self.assertEqual(self.add("job"), 0)

    def test_connection_that_was_dropped_without_notice(self):
        self.add()
        with mock.patch.object(Connection, "has_input", drop_unnoticed):
            self.assertEqual(self.add("job"), 1)
        self.assertEqual(self.jobs(), [("job", "open", 0)])


class ManyNamesTest(RoundTripTestCase):
    def test_waiting_for_one_job_locks_no_other(self):
        def lock_others_once_blocked():
            self.wait_until(lambda: self.query(COUNT_LOCK_WAITERS) == [(1,)])
            # As a worker does that ends several attempts.
            self.admin.execute("SELECT FROM leases_queue FOR UPDATE NOWAIT")

        task = Tasks().task(name="task")(lambda: None)
        self.addCleanup(task._database.find().close)
        for function, state, is_task in product([retry, forget], ["cancelled", "done"], [0, 1]):
            if (function, state) == (retry, "done"):
                continue
            self.execute("DELETE FROM leases_queue")
            names = [task.add() if is_task else f"{function}{state}{n}" for n in range(3)]
            add(*[] if is_task else names)
            if state == "done":
                work(lambda held: None)
                self.execute("UPDATE leases_queue SET state = 'done'")
            for name in names if state == "cancelled" else ():
                cancel(name)
            with ThreadPoolExecutor(1) as thread:
                with self.admin.transaction():
                    self.admin.execute(LOCK_JOB, [names[1]])
                    call = thread.submit(function, *names)
                    lock_others_once_blocked()
                call.result()

    def test_names_before_a_locked_lease_are_forgotten(self):
        add("a", "b", "c")
        work(lambda held: None)
        with (
            self.admin.transaction(),
            mock.patch("leasekit.backends.retry.BUSY_TIMEOUT_SECONDS", 0.1),
        ):
            self.admin.execute("SELECT FROM lease WHERE resource = 'c' FOR UPDATE")
            self.assertRaises(ServerError, forget, "a", "b", "c")
        self.assertEqual(self.jobs("name"), [("c",)])

    def test_status_prepares_the_queries_of_many_names(self):
        names = [f"job/{number}" for number in range(30)]
        add(*names)
        with connect() as db:
            self.assertEqual(len(status(*names, db=db).jobs), len(names))
            ((executions,),) = db._pool.read((COUNT_EXECUTIONS, {})).results[0]
        self.assertGreaterEqual(executions, 8 * len(names))


class EffectTest(RoundTripTestCase):
    def open_session(self):
        """Return a session that is past its first event, with which it prunes the history."""
        session = locate().session(TIMEOUT_SECONDS)
        record_separately(session, [NewEvent("other", 1, "A", "started")])
        return closing(session)

    def start_attempt(self, *, is_job=True):
        self.admin.execute(f"{START_ATTEMPT}; {ADD_JOB if is_job else ''}")
        return Call(Caller("job", "A", 1, is_job), "mail", "key", "id", False)

    def test_effect_takes_two_trips_and_a_replay_one(self):
        def run_steps(held):
            counts.append([self.count_trips(held.effect, step, self.send) for step in "abc"])
            if len(counts) == 1:
                raise ValueError("try again")

        counts = []
        add("job")
        self.work(run_steps)
        # The first step also reads the scope and, in a retry, the steps that it must reach.
        self.assertEqual(counts, [[3, 2, 2], [3, 1, 1]])
        with self.hold("hold") as held:
            run_steps(held)
        self.assertEqual(counts[2][1:], [2, 2])

    def test_swap_stores_what_the_transition_of_the_stored_rows_would(self):
        def run(is_job, has_begun, change):
            call = self.start_attempt(is_job=is_job)
            operation = partial(store.begin, session, call)
            if has_begun:
                operation = partial(store.record, session, call, operation(), JobResult("1"))
            self.admin.execute(change)
            try:
                outcome = operation()
            except (LeaseLost, SchemaTooNew) as error:
                outcome = type(error)
            return outcome, [self.admin.execute(query).fetchall() for query in LIST_STORED]

        with self.open_session() as session:
            for case in product((False, True), (False, True), CHANGES):
                with mock.patch.object(PostgresSession, "try_write", return_value=False):
                    expected = run(*case)
                self.assertEqual(run(*case), expected, case)

    def test_intent_waits_for_the_end_of_its_attempt(self):
        def begin(call):
            with self.open_session() as session:
                store.begin(session, call)

        for ending in ENDINGS:
            with self.subTest(ending), self.assertRaises(LeaseLost):
                self.call_behind(ending, partial(begin, self.start_attempt()))

    def test_intent_that_arrives_after_its_caller_gave_up_is_not_stored(self):
        call = self.start_attempt()
        with self.open_session() as session:
            with mock.patch.object(psycopg.Cursor, "execute", side_effect=TimeoutError) as execute:
                self.assertRaises(TimeoutError, store.begin, session, call)
            time.sleep(1.2)
            store.withdraw(session, call)
            (message, _), _ = execute.call_args
            self.assertIn("INSERT INTO leases_effect", message)
            session._manager.connection.execute(message)
        self.assertEqual(self.query("SELECT state FROM leases_effect"), [])

    def test_lost_replies_repeat_neither_the_call_nor_its_events(self):
        def send(key):
            self.assertFalse(lose_reply.is_set())
            lose_reply.set()
            return self.send(key)

        with self.through_proxy() as lose_reply, self.hold() as held:
            held.effect("first", str)
            lose_reply.set()
            self.assertEqual(held.effect("mail", send), "receipt 1")
            self.assertFalse(lose_reply.is_set())
        kinds = [event.event for event in history() if "mail" in event.detail]
        self.assertEqual(kinds, ["effect_started", "effect_done"])

    def test_result_needs_no_retry_after_the_connection_was_dropped_during_the_call(self):
        call = self.start_attempt()
        with self.open_session() as session:
            intent = store.begin(session, call)
            with mock.patch.object(Connection, "has_input", drop_unnoticed):
                store.record(session, call, intent, JobResult("7"))
        self.assertEqual(self.query("SELECT result FROM leases_effect"), [("7",)])

    def test_intent_is_not_stored_without_its_event(self):
        self.admin.execute("ALTER TABLE leases_event ADD CHECK (kind <> 'effect_started')")
        with self.hold() as held:
            self.assertRaises(ServerError, held.effect, "mail", self.send)
        self.assertEqual((self.calls, self.query("SELECT 1 FROM leases_effect")), ([], []))

    def test_effects_alone_prune_the_history(self):
        self.admin.execute("INSERT INTO leases_retention VALUES (1, NULL, 10)")
        with self.hold() as held:
            for number in range(PRUNING_INTERVAL // 2 + 10):
                held.effect(str(number), str)
            self.assertLess(len(history()), 50)


class FenceTest(RoundTripTestCase):
    def test_each_fence_takes_two_trips_in_the_lease_database(self):
        sql.create_tables(self.admin)
        counts = []
        for _ in "a new row", "the row of another holder":
            with hold("recurring") as held:
                for _ in "first", "later":
                    with self.admin.transaction():
                        counts.append(self.count_trips(sql.fence, self.admin, held))
        self.assertEqual(counts, [2] * 4)

    def test_later_fence_takes_two_trips_in_another_database(self):
        self.admin.execute(f"CREATE DATABASE {self.schema}")
        self.addCleanup(self.admin.execute, f"DROP DATABASE {self.schema}")
        with self.hold() as held, psycopg.connect(dbname=self.schema, autocommit=True) as other:
            sql.create_tables(other)
            sql.seal(other, held)
            with other.transaction():
                self.assertEqual(self.count_trips(sql.fence, other, held), 2)

    def test_lease_that_is_claimed_again_during_the_lock_needs_no_second_connection(self):
        async def lock_slowly(adapter, gate, enclosing, lock=protocol.lock_fence):
            locked = await lock(adapter, gate, enclosing)
            self.expire_leases()
            gate.client.confirm()
            return locked

        sql.create_tables(self.admin)
        with self.hold() as held:
            confirm = mock.Mock()
            with mock.patch.multiple(protocol, lock_fence=lock_slowly, _confirm=confirm):
                sql.seal(self.admin, held)
        confirm.assert_not_called()

    def test_server_that_the_leases_leave_during_the_lock_does_not_confirm(self):
        async def execute_and_move(*arguments, execute=PsycopgAdapter.execute_all):
            backend = held._gate.session.backend
            backend.location = backend.location._replace(database="the new primary")
            return await execute(*arguments)

        sql.create_tables(self.admin)
        with (
            self.hold() as held,
            mock.patch.object(PsycopgAdapter, "execute_all", execute_and_move),
            mock.patch.object(protocol, "_confirm") as ask_lease_database,
        ):
            sql.seal(self.admin, held)
        ask_lease_database.assert_called_once()


class IdleWorkerTest(RoundTripTestCase):
    def run_worker(self, on_sleep, **options):
        """Serve 50 queues on a fake clock, and return the time of each round trip."""
        now, times = 0.0, []

        def sleep(seconds):
            nonlocal now
            now += seconds + 1e-6
            self.assertLessEqual(seconds, 0.05)  # or it would notice a stop signal late
            on_sleep(now)

        def wait(*arguments, wait=Connection.wait):
            times.append(now)
            return wait(*arguments)

        with (
            mock.patch.object(self.clock, "sleep", sleep),
            mock.patch("leasekit.queue.worker.polling.time", monotonic=lambda: now),
            mock.patch("leasekit.queue.worker.data_loss.CHECK_SECONDS", 600),
            mock.patch.object(Connection, "wait", wait),
            self.assertRaises(InterruptedError),
        ):
            work({f"queue {number}": str for number in range(50)}, **options)
        return times

    def test_one_statement_polls_all_queues_and_less_often_until_the_next_job(self):
        def on_sleep(now):
            if now > 12.5 and names:
                add(names.pop(), queue="queue 49")
            if now > 14.5:
                raise InterruptedError

        add("delayed", queue="queue 7", delay=3600)
        for forever in False, True:
            names = [str(forever)]
            seconds = list(map(int, self.run_worker(on_sleep, forever=forever)))
            self.assertEqual([seconds.count(second) for second in (9, 11, 13)], [25, 5, 25])
            self.assertEqual(self.jobs()[-1], (str(forever), "done", 1))
