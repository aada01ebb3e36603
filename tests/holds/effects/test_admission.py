"""Only the current attempt can commit an intent, and database errors cause no needless unknown."""

import asyncio
import sqlite3
from contextlib import contextmanager
from unittest import mock

from leasekit import (
    Cancelled,
    Done,
    EffectUnknown,
    LeaseLost,
    OutcomeUnknown,
    add,
    cancel,
    forget,
    resolve,
    result,
    retry,
)
from leasekit.backends.base import worker_id
from leasekit.holds.effects import protocol
from leasekit.records.jobs.store import JobStore
from leasekit.records.steps import intents, store
from leasekit.records.steps.model import Call, Caller
from leases import reconcile
from tests.holds.effects.support import EffectTestCase
from tests.support.slow import slow


class AdmissionTest(EffectTestCase):
    def assert_refused(self, held, *, is_job=False):
        """Try to begin as another process would, which cannot know that the attempt has ended."""
        call = Call(Caller(held.name, worker_id(), held.epoch, is_job), "late", "key", "id", False)
        self.assertRaises(LeaseLost, store.begin, self.session(), call)

    def assert_job_is_refused_after(self, change):
        def handler(held):
            if not self.calls:
                self.send("first attempt")
                change()
                self.assertRaises(LeaseLost, held.effect, "mail", self.send)
                self.assertTrue(held.lost.is_set())

        add("job")
        self.work(handler, attempts=1)
        self.assertEqual(self.calls, ["first attempt"])

    def give_up(self):
        self.assertEqual(self.work_as_rival(self.fail, attempts=1), ["job"])

    def test_pause_with_no_rival_is_harmless(self):
        def handler(held):
            self.expire_leases()
            held.effect("expired", self.send)
            held._gate.client.confirm()
            return held.effect("reclaimed", self.send)

        with self.hold("hold") as held:
            handler(held)
        add("job")
        self.work(handler, attempts=1)
        self.assertEqual((self.job("hold").state, result("job")), ("done", "receipt 4"))

    def test_takeover_by_the_same_process(self):
        with self.assertRaises(LeaseLost), self.hold() as held:
            self.expire_leases()
            with self.hold() as successor:
                self.assertRaises(LeaseLost, held.effect, "mail", self.send)
                self.assertEqual(successor.effect("mail", self.send), "receipt 1")

    def test_takeover_between_the_read_and_the_intent(self):
        def find_and_stall(session, call, find=store.find):
            effect = find(session, call)
            cancel("job")
            return effect

        with self.assertRaises(Cancelled), self.hold() as held:
            with mock.patch.object(store, "find", find_and_stall):
                held.effect("mail", self.send, check=self.fail)  # with which it reads first
        self.assertEqual(self.calls, [])

    def test_result_between_the_read_and_the_intent_is_replayed(self):
        def resolve_meanwhile(key):
            resolve("job", "mail", attempt=1, done="late")

        self.leave_intent()
        with self.hold() as held:
            value = held.effect("mail", self.send, check=resolve_meanwhile, repeat=True)
        self.assertEqual((value, len(self.calls)), ("late", 1))

    def test_stale_holder_gets_no_result_of_a_later_job(self):
        with self.assertRaises(LeaseLost), self.hold() as held:
            self.expire_leases()
            with self.hold() as successor:
                successor.effect("mail", self.send)
            self.assertRaises(LeaseLost, held.effect, "mail", self.send)

    def test_reconcile(self):
        def reconcile_tables():
            with self.tables() as (table, sink):
                reconcile(table, sink)

        self.assert_job_is_refused_after(reconcile_tables)

    def test_given_up_job(self):
        self.assert_job_is_refused_after(self.give_up)

    def test_given_up_and_retried_job(self):
        self.assert_job_is_refused_after(lambda: (self.give_up(), retry("job")))

    def test_forgotten_job(self):
        self.assert_job_is_refused_after(lambda: (self.give_up(), forget("job")))

    def test_forgotten_job_that_was_added_again(self):
        self.assert_job_is_refused_after(lambda: (self.give_up(), forget("job"), add("job")))

    def test_hold_on_a_job_that_was_given_up_meanwhile(self):
        add("job")
        self.claim_and_die()
        with self.failing_hold() as held:
            self.give_up()
            self.assertRaises(LeaseLost, held.effect, "mail", self.send)

    def test_released_completed_and_forgotten_holds(self):
        add("other")
        with self.failing_hold() as held:
            pass
        self.assert_refused(held)
        with self.hold() as held:
            pass
        self.assert_refused(held)
        forget("job")
        self.assert_refused(held)
        with self.tables() as (table, _):  # the next holder has not sealed the sink yet
            self.assertTrue(table.claim("job", "next", now=1, ttl=10**13))
        self.assert_refused(held)

    def test_thread_that_outlives_its_handler(self):
        add("job")
        helds = []

        def complete(job_store, successes, request, complete=JobStore.complete_and_claim):
            if successes:
                self.assertRaises(LeaseLost, helds[0].effect, "mail", self.send)
            return complete(job_store, successes, request)

        with mock.patch.object(JobStore, "complete_and_claim", complete):
            self.work(helds.append)
        self.assert_refused(helds[0], is_job=True)
        self.assert_job("done", 1)

    def test_hold_whose_lease_changes_just_before_its_completion(self):
        add("other")

        @contextmanager
        def before_completion(change):
            changes = [change]

            def complete(*arguments, complete=intents.complete_hold, **options):
                while changes:
                    changes.pop()()
                return complete(*arguments, **options)

            with mock.patch.object(intents, "complete_hold", complete):
                yield

        with before_completion(lambda: cancel("job")), self.assertRaises(Cancelled), self.hold():
            pass

        def take_over():
            self.execute("UPDATE lease SET owner = 'rival', epoch = epoch + 1")

        with before_completion(take_over), self.assertRaises(LeaseLost), self.hold("taken"):
            pass
        self.assertEqual(self.job("taken").state, "held")
        with before_completion(self.expire_leases), self.hold() as held:
            pass
        with self.tables() as (table, _):
            self.assertEqual(table.get("job").epoch, held.epoch + 1)


class DatabaseErrorTest(EffectTestCase):
    def setUp(self):
        super().setUp()
        patch = mock.patch("leasekit.backends.retry.POLL_SECONDS", 0)
        patch.start()
        self.addCleanup(patch.stop)

    def fail_once(self, module, name, error, *, after_commit, meanwhile=lambda: None):
        """Make the next call of a function raise `error`."""
        function = getattr(module, name)
        errors = [error]

        def call(*arguments, **options):
            if errors and after_commit:
                function(*arguments, **options)
                meanwhile()
            if errors:
                raise errors.pop()
            return function(*arguments, **options)

        return mock.patch.object(module, name, call)

    def test_failed_commit_or_lost_reply_is_retried(self):
        for name in "begin", "record":
            for after_commit in False, True:
                self.calls.clear()
                with self.fail_once(store, name, OutcomeUnknown(), after_commit=after_commit):
                    with self.hold(f"{name} {after_commit}") as held:
                        self.assertEqual(held.effect("mail", self.send), "receipt 1")

    def test_intent_with_a_lost_reply_is_used_even_after_a_takeover(self):
        options = {"after_commit": True, "meanwhile": lambda: cancel("job")}
        with self.fail_once(store, "begin", OutcomeUnknown(), **options):
            with self.failing_hold() as held:
                self.assertEqual(held.effect("mail", self.send), "receipt 1")

    def test_intent_with_a_lost_reply_is_not_used_once_it_was_resolved(self):
        options = {"meanwhile": lambda: resolve("job", "mail", attempt=1, again=True)}
        with self.fail_once(store, "begin", OutcomeUnknown(), after_commit=True, **options):
            with self.failing_hold() as held:
                self.assertRaises(TimeoutError, held.effect, "mail", self.send_and_time_out)
        self.assertEqual(self.job().effects, (("mail", *self.calls, 2),))

    @slow
    def test_lost_reply_to_the_completion_of_a_hold(self):
        options = {"after_commit": True, "meanwhile": self.expire_leases}
        with self.fail_once(intents, "complete_hold", OutcomeUnknown(), **options):
            with self.hold() as held:
                held.effect("mail", self.send)
        with self.assertRaises(Done), self.hold():
            pass

    def test_interrupt_before_the_call_leaves_no_intent(self):
        with self.hold() as held:
            with self.fail_once(store, "begin", KeyboardInterrupt(), after_commit=True):
                self.assertRaises(KeyboardInterrupt, held.effect, "mail", self.send)
            self.assertEqual(held.effect("mail", self.send), "receipt 1")

    def test_interrupt_after_the_call_keeps_its_outcome(self):
        with self.hold() as held:
            for name, function in ("record", self.send), ("withdraw", self.refuse):
                with self.fail_once(store, name, KeyboardInterrupt(), after_commit=False):
                    self.assertRaises(KeyboardInterrupt, held.effect, name, function)
            self.assertEqual(held.effect("record", self.send), "receipt 1")

    def test_permanent_error_after_the_call_leaves_the_outcome_unknown(self):
        with self.assertRaises(EffectUnknown), self.hold() as held:
            with self.fail_once(store, "record", sqlite3.DatabaseError(), after_commit=False):
                self.assertRaises(sqlite3.DatabaseError, held.effect, "mail", self.send)

    def test_outage_is_waited_out_until_the_work_must_stop(self):
        def begin(session, call):
            self.calls.append("try")
            if len(self.calls) == 3:
                held.lost.set()
            raise OutcomeUnknown

        with self.hold() as held, mock.patch.object(store, "begin", begin):
            with mock.patch.object(protocol, "BUSY_TIMEOUT_SECONDS", 0):
                self.assertRaises(OutcomeUnknown, held.effect, "mail", self.send)
        self.assertEqual(self.calls, ["try"] * 3)

    def test_coroutine_waits_out_an_outage_without_blocking_the_event_loop(self):
        def begin(session, call, rule=None, begin=store.begin):
            if not self.calls:
                self.calls.append("outage")
                raise OutcomeUnknown
            return begin(session, call, rule)

        async def send(key):
            self.calls.append("sent")

        with (
            self.hold() as held,
            mock.patch.object(store, "begin", begin),
            mock.patch("leasekit.holds.effects.step_call.time") as blocking_time,
        ):
            asyncio.run(held.effect("mail", send))
        self.assertEqual((self.calls, blocking_time.mock_calls), (["outage", "sent"], []))
