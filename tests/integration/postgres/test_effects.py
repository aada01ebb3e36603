"""Test that effects behave the same on PostgreSQL as on SQLite, and test its row locks.

python3 -m unittest tests.integration.postgres.test_effects
"""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial
from unittest import mock

import psycopg

from leasekit import EffectUnknown, LeaseLost, add
from leasekit.backends.base import worker_id
from leasekit.backends.postgres.session import PostgresTransaction
from leasekit.backends.urls import locate
from leasekit.records.jobs import sql
from leasekit.records.steps import intents, store
from leasekit.records.steps.model import Call, Caller
from tests.agents import test_tool_values, test_tools
from tests.holds import test_calls_in_flight, test_nested_calls
from tests.holds.effects import (
    test_admission,
    test_jobs,
    test_owed_steps,
    test_provisional_steps,
    test_repair,
    test_steps,
)
from tests.holds.effects.support import EffectTestCase
from tests.integration.support.backend import (
    COUNT_LOCK_WAITERS,
    PostgresQueueTestCase,
)
from tests.queue.worker import test_retry_and_give_up
from tests.support.holds import TIMEOUT_SECONDS


class PostgresJobTestCase(PostgresQueueTestCase):
    def setUp(self):
        super().setUp()
        add("job")  # the shared fixture adds it before the server is selected


class ReplayTest(PostgresQueueTestCase, test_steps.ReplayTest):
    pass


class OpenIntentTest(PostgresQueueTestCase, test_steps.OpenIntentTest):
    pass


class FunctionWithoutKeyTest(PostgresQueueTestCase, test_steps.FunctionWithoutKeyTest):
    pass


class ConcurrencyTest(PostgresQueueTestCase, test_steps.ConcurrencyTest):
    pass


class UnknownStateTest(PostgresJobTestCase, test_jobs.UnknownStateTest):
    pass


class EarlierIntentTest(PostgresJobTestCase, test_jobs.EarlierIntentTest):
    pass


class CallsInFlightTest(PostgresJobTestCase, test_calls_in_flight.CallsInFlightTest):
    pass


class OwedStepTest(PostgresJobTestCase, test_owed_steps.OwedStepTest):
    pass


class ProvisionalStepTest(PostgresQueueTestCase, test_provisional_steps.ProvisionalStepTest):
    pass


class NestedCallTest(PostgresQueueTestCase, test_nested_calls.NestedCallTest):
    pass


class ToolReleaseTest(PostgresQueueTestCase, test_tool_values.ReleaseTest):
    pass


class ToolRenamedStepTest(PostgresQueueTestCase, test_tool_values.RenamedStepTest):
    pass


class ToolResultTest(PostgresQueueTestCase, test_tool_values.ResultTest):
    pass


class ToolReplayTest(PostgresQueueTestCase, test_tools.ReplayTest):
    pass


class ToolConflictTest(PostgresQueueTestCase, test_tools.ConflictTest):
    pass


class ToolRefusalTest(PostgresQueueTestCase, test_tools.RefusalTest):
    pass


class ToolDecisionTest(PostgresQueueTestCase, test_tools.DecisionTest):
    pass


class WakeTest(PostgresJobTestCase, test_retry_and_give_up.WakeTest):
    pass


class RetryTest(PostgresJobTestCase, test_retry_and_give_up.RetryTest):
    pass


class GiveUpTest(PostgresJobTestCase, test_retry_and_give_up.GiveUpTest):
    pass


class ResolveTest(PostgresJobTestCase, test_jobs.ResolveTest):
    pass


class CorrectionTest(PostgresJobTestCase, test_repair.CorrectionTest):
    pass


class MissingResultTest(PostgresJobTestCase, test_repair.MissingResultTest):
    pass


class CallErrorTest(PostgresJobTestCase, test_repair.CallErrorTest):
    pass


class LateReplyTest(PostgresJobTestCase, test_jobs.LateReplyTest):
    pass


class AdmissionTest(PostgresQueueTestCase, test_admission.AdmissionTest):
    pass


class DatabaseErrorTest(PostgresQueueTestCase, test_admission.DatabaseErrorTest):
    pass


class RaceTest(PostgresQueueTestCase, EffectTestCase):
    """At READ COMMITTED, only row locks order an intent and the end of its attempt."""

    def setUp(self):
        super().setUp()
        self.pool = ThreadPoolExecutor(1)
        self.addCleanup(self.pool.shutdown)

    def in_thread(self, operation, *arguments):
        def run():
            with closing(locate().session(TIMEOUT_SECONDS)) as session:
                return operation(session, *arguments)

        return self.pool.submit(run)

    def wait_until_blocked(self, future):
        self.wait_until(lambda: future.done() or self.query(COUNT_LOCK_WAITERS) == [(1,)])

    def call_of(self, held):
        return Call(Caller(held.name, worker_id(), held.epoch, False), "mail", "key", "id", False)

    def test_intent_waits_for_a_change_of_the_job_the_fence_or_the_lease(self):
        changes = {
            "job": "UPDATE leases_queue SET state = 'given up' WHERE name = 'job'",
            "fence": "UPDATE sink SET fence = fence + 1 WHERE resource = 'fence'",
            "lease": "UPDATE lease SET deadline = 0 WHERE resource = 'lease'",
        }
        add("job")
        for name, change in changes.items():
            with self.failing_hold(name) as held:
                with psycopg.connect(options=f"-csearch_path={self.schema}") as connection:
                    connection.execute(change)
                    intent = self.in_thread(store.begin, self.call_of(held))
                    self.wait_until_blocked(intent)
                self.assertIsInstance(intent.exception(), LeaseLost, name)

    def test_completion_of_a_hold_waits_for_an_intent(self):
        add("other")
        completions = []

        def commit_late(transaction, commit=PostgresTransaction.commit):
            if not completions:
                completions.append(None)
                client = held._gate.client
                complete = partial(intents.complete_hold, event=client.new_event("succeeded", ""))
                completions[0] = self.in_thread(complete, client.lease, client.initial_epoch)
                self.wait_until_blocked(completions[0])
            commit(transaction)

        with self.failing_hold() as held:
            with mock.patch.object(PostgresTransaction, "commit", commit_late):
                store.begin(self.session(), self.call_of(held))
            self.assertIsInstance(completions[0].exception(), EffectUnknown)

    @contextmanager
    def first_search_misses_intents(self):
        """Give the search the result that it has if its snapshot precedes an intent's commit."""
        session_class = type(self.session())
        searches = []

        @contextmanager
        def transaction(session, *queries, begin=session_class.transaction):
            with begin(session, *queries) as opened:
                if queries[0][0] == sql.LOCK_NEXT_JOBS and not searches:
                    searches.append(opened.results[0])
                    opened.results[0] = [(*row[:-1], 0) for row in opened.results[0]]
                yield opened

        with mock.patch.object(session_class, "transaction", transaction):
            yield

    def test_job_is_not_given_up_on_a_snapshot_that_lacks_its_intent(self):
        for names in ["a"], ["b", "c"]:
            add(*names)
            for name in names:
                self.leave_intent(name=name)
            self.execute("UPDATE leases_queue SET attempts = 1")
            with self.first_search_misses_intents():
                self.assertCountEqual(self.work(self.fail, attempts=1, concurrency=2), names)
            for name in names:
                self.assert_job("unknown", 1, name)
