"""Model-check effects. `tests.records.steps.model` describes the model and what it leaves out."""

import unittest
from contextlib import closing
from typing import Final

from leasekit.backends.urls import locate
from leasekit.records import schema
from leasekit.records.jobs.adding import add_jobs
from leasekit.records.jobs.new_jobs import JobOptions
from leasekit.records.jobs.store import JobStore
from leasekit.records.leases import statements
from leasekit.records.steps.store import read_step, update_step
from test_leases import TIMEOUT_SECONDS, temporary_databases
from tests.records.steps import model_database
from tests.records.steps import model_mutants as mutants
from tests.records.steps.model import EffectBounds, explore
from tests.records.steps.model import EffectViolation as Violation
from tests.records.steps.model import EffectWitness as Witness
from tests.records.steps.model_database import NAME, STEPS, Database
from tests.support.slow import slow

TAKEOVERS: Final = EffectBounds(intents=3, has_check=True, can_resolve=True)
ONE_ATTEMPT: Final = EffectBounds(max_attempts=1, can_resolve=True, can_retry=True, cancels=1)
SPARE_ATTEMPTS: Final = EffectBounds(workers=3, max_attempts=3, intents=1, has_check=True)
PAUSES: Final = EffectBounds(reclaims=1, loses_replies=True)
ORPHANS: Final = EffectBounds(max_attempts=1, intents=1, has_child=True, cancels=1, forgets=1)
GENERATIONS: Final = EffectBounds(can_resolve=True, forgets=1, shares_owner=True)
REPEAT: Final = EffectBounds(repeat=(True,), has_check=True)
MIXED_REPEAT: Final = EffectBounds(repeat=(False, True), intents=3)
TWO_STEPS: Final = EffectBounds(steps=2, intents=1, max_attempts=1, can_resolve=True)
HOLD: Final = EffectBounds(is_job=False, has_check=True, can_resolve=True, reclaims=1)
HOLD_ORPHANS: Final = ORPHANS._replace(is_job=False, shares_owner=True)

BASIC_WITNESSES: Final = {
    Witness.DONE,
    Witness.REPLAYED,
    Witness.STALE_REFUSED,
    Witness.LAST_WORKER_DELIVERS,
}
PAUSE_WITNESSES: Final = {Witness.ADMITTED_AFTER_EXPIRY, Witness.ADMITTED_AFTER_RECLAIM}
CHECK_WITNESSES: Final = {Witness.CONFIRMED, Witness.NOT_FOUND_IN_FLIGHT}
ORPHAN_WITNESSES: Final = {
    Witness.CHILD_REFUSED_RELEASED,
    Witness.CHILD_REFUSED_DONE,
    Witness.CHILD_REFUSED_FORGOTTEN,
}


@slow
class EffectModelTest(unittest.TestCase):
    maxDiff = None

    def check(self, bounds, *witnesses):
        """Search all states. There must be no violation, and all the witnesses must occur."""
        result = explore(bounds)
        self.assertEqual(result.violations, {})
        self.assertEqual({*BASIC_WITNESSES, *witnesses} - set(result.witnesses), set())

    def test_takeovers_with_check_and_resolve(self):
        self.check(
            TAKEOVERS,
            *CHECK_WITNESSES,
            Witness.EFFECT_UNKNOWN,
            Witness.WITHDRAWN,
            Witness.SECOND_INTENT,
            Witness.RETURNED_WITH_INTENT,
            Witness.REPLAYED_AGAIN_REFUSED,
            Witness.LATE_RESULT_IGNORED,
        )

    def test_one_attempt_with_resolve_retry_and_cancel(self):
        self.check(
            ONE_ATTEMPT,
            Witness.UNKNOWN_AFTER_DEATH,
            Witness.UNKNOWN_AFTER_LAST_ATTEMPT,
            Witness.RECEIPT_REQUEUES,
            Witness.RESOLVE_REQUEUES,
            Witness.RETRY_REFUSED,
            Witness.SETTLED_WHILE_CANCELLED,
        )

    def test_job_with_attempts_left_runs_again_before_it_becomes_unknown(self):
        self.check(SPARE_ATTEMPTS, Witness.UNKNOWN_WITH_ATTEMPTS_LEFT, Witness.CONFIRMED)

    def test_pauses_and_lost_replies(self):
        self.check(PAUSES, *PAUSE_WITNESSES, Witness.ADMITTED_AFTER_LOST_REPLY)

    def test_child_that_outlives_its_attempt(self):
        self.check(
            ORPHANS, *ORPHAN_WITNESSES, Witness.CHILD_REFUSED_GIVEN_UP, Witness.FORGET_REFUSED
        )

    def test_forgotten_job_is_added_again_in_the_same_process(self):
        self.check(GENERATIONS, Witness.NEW_GENERATION_DELIVERS)

    def test_repeat_intents_never_hold_up_the_job(self):
        self.check(
            REPEAT,
            Witness.REPEATED,
            Witness.LATE_RESULT_IGNORED,
            Witness.DONE_WITH_REPEAT_INTENT,
            Witness.GIVEN_UP_WITH_REPEAT_INTENT,
        )

    def test_calls_of_one_step_with_and_without_repeat(self):
        self.check(MIXED_REPEAT, Witness.REPEATED, Witness.EFFECT_UNKNOWN, Witness.WITHDRAWN)

    def test_two_steps(self):
        self.check(TWO_STEPS, Witness.STILL_UNKNOWN, Witness.RESOLVE_REQUEUES)

    def test_hold(self):
        self.check(HOLD, *CHECK_WITNESSES, *PAUSE_WITNESSES, Witness.RETURNED_WITH_INTENT)

    def test_child_that_outlives_its_hold(self):
        self.check(HOLD_ORPHANS, *ORPHAN_WITNESSES, Witness.NEW_GENERATION_DELIVERS)

    def test_retry_during_a_pause(self):
        self.assertEqual(explore(EffectBounds(reclaims=1, can_retry=True)).violations, {})


class EffectModelControlTest(unittest.TestCase):
    """Each control removes one rule, and finds a violation that `EffectModelTest` excludes."""

    def find(self, bounds, mutant, violation=Violation.DUPLICATE):
        """Return a shortest trace that leads to the violation."""
        violations = explore(bounds, mutant, until=violation).violations
        self.assertIn(violation, violations)
        return violations[violation]

    @slow
    def test_without_the_fence_a_stale_attempt_repeats_a_forgotten_step(self):
        for bounds in ORPHANS, HOLD_ORPHANS:
            with self.subTest(is_job=bounds.is_job):
                self.assertIn("B claims epoch 2", self.find(bounds, mutants.no_fence))

    def test_without_the_fence_a_superseded_worker_commits_an_intent(self):
        self.find(TAKEOVERS, mutants.no_fence, Violation.STALE_ADMITTED)

    @slow
    def test_with_only_the_fence_a_stale_attempt_repeats_a_forgotten_step(self):
        for bounds in ORPHANS, HOLD_ORPHANS:
            with self.subTest(is_job=bounds.is_job):
                self.assertIn("forget", self.find(bounds, mutants.fence_only))

    def test_requiring_an_unexpired_lease_refuses_a_paused_worker(self):
        self.find(PAUSES, mutants.requires_unexpired_lease, Violation.CURRENT_REFUSED)

    @slow
    def test_new_intent_for_an_open_or_done_step_causes_a_duplicate(self):
        for state in "open", "done":
            with self.subTest(state):
                self.find(TAKEOVERS, mutants.ignores_state(state))

    @slow
    def test_second_receipt_must_not_replace_the_first(self):
        self.find(REPEAT, mutants.last_result_stands, Violation.RESULT_CHANGED)

    @slow
    def test_clearing_after_any_exception_causes_a_duplicate(self):
        self.find(TAKEOVERS, mutants.any_exception_clears)

    @slow
    def test_clearing_the_intent_of_another_attempt_causes_a_duplicate(self):
        self.find(TAKEOVERS, mutants.clears_intent_of_other_call)

    @slow
    def test_clearing_while_another_call_is_open_causes_a_duplicate(self):
        self.find(MIXED_REPEAT, mutants.clears_while_other_call_is_open)

    @slow
    def test_calling_after_check_finds_nothing_causes_a_duplicate(self):
        trace = self.find(TAKEOVERS, mutants.not_found_permits_call)
        self.assertIn("B checks and finds nothing", trace)

    @slow
    def test_resolve_without_an_attempt_number_causes_a_duplicate(self):
        trace = self.find(TAKEOVERS, mutants.resolves_any_attempt)
        self.assertIn("resolve mail --attempt 1 --again is replayed", trace)

    def test_success_that_ignores_an_intent_has_a_shortest_trace(self):
        trace = self.find(TAKEOVERS, mutants.success_ignores_intent, Violation.FINISHED_WITH_INTENT)
        expected = [
            "A claims epoch 1",
            "A runs find for mail#0",
            "A runs begin for mail#0",
            "B claims epoch 2",
            "B returns",
        ]
        self.assertEqual(trace, expected)

    def test_other_rules_of_the_state_unknown_are_each_necessary(self):
        for bounds, mutant, violation in (
            (ONE_ATTEMPT, mutants.claim_ignores_intent, Violation.FINISHED_WITH_INTENT),
            (ONE_ATTEMPT, mutants.retry_ignores_intent, Violation.UNKNOWN_CLEARED),
            (ONE_ATTEMPT, mutants.resume_grants_no_attempt, Violation.NOT_REQUEUED),
            (ONE_ATTEMPT, mutants.withdrawal_leaves_job_unknown, Violation.UNKNOWN_WITHOUT_INTENT),
            (TAKEOVERS, mutants.unknown_at_first_failure, Violation.UNKNOWN_TOO_EARLY),
        ):
            with self.subTest(violation.name):
                self.find(bounds, mutant, violation)


class ModelledSqlTest(unittest.TestCase):
    """The model restates some SQL in Python. Compare the two on states that it reaches."""

    @slow
    def test_reading_a_step_and_forget_agree_with_sqlite(self):
        searches = (
            EffectBounds(steps=2, intents=1, workers=1, max_attempts=1, cancels=1),
            EffectBounds(repeat=(False, True), intents=1),
            EffectBounds(repeat=(False, True), intents=1, is_job=False, can_resolve=True),
        )
        examples = {shape(each): each for bounds in searches for each in explore(bounds).databases}
        with temporary_databases() as (path, _):
            with closing(JobStore(locate(path).session(TIMEOUT_SECONDS))) as store:
                for key, database in examples.items():
                    with self.subTest(key):
                        load(store, database)
                        self.assert_stored(store, database)
                        store.forget([NAME])
                        self.assert_stored(store, model_database.forget(database))

    def assert_stored(self, store, database):
        for step in STEPS:
            stored = read_step(store.session, NAME, step)
            stored = stored._replace(job=stored.job and stored.job._replace(ready_at=0))
            self.assertEqual(stored, database.read_step(step))


def shape(database):
    """Return the values on which the SQL's conditions depend."""
    effects = tuple(
        effect and (effect.state, effect.may_repeat, effect.was_reported, effect.was_resolved)
        for effect in database.effects
    )
    return database.job_state(), database.lease.result, effects, database.is_bypassed()


def load(store, database):
    """Replace the contents of a real database with those of a modelled one."""
    session = store.session
    with session.transaction() as transaction:
        for table in "lease", "sink", "leases_queue", schema.EFFECT_TABLE:
            transaction.execute(f"DELETE FROM {table}", {})
    for step, effect in zip(STEPS, database.effects, strict=True):
        update_step(
            session, NAME, step, lambda old, now, row=effect: old._replace(effect=row), None
        )
    if job := database.read_job():
        add_jobs([NAME], JobOptions(schema.DEFAULT_QUEUE, 0, 0, None), (), session)
        store.update(NAME, lambda old, now: job)
    elif database.lease.epoch:
        with session.transaction() as transaction:
            empty = Database(None)
            statements.save(
                transaction, [(empty.lease, database.lease)], [(empty.sink, database.sink)]
            )
