"""Model-check how attempts end. `tests.records.steps.model_attempts` describes the model."""

import unittest

from tests.records.steps import model_mutants as mutants
from tests.records.steps.model import EffectBounds, EffectViolation
from tests.records.steps.model_attempts import AttemptViolation as Violation
from tests.records.steps.model_attempts import AttemptWitness, explore_attempts
from tests.support.slow import slow

OPERATORS = EffectBounds(intents=1, can_retry=True, can_resolve=True, cancels=1, forgets=1)
THREE_WORKERS = OPERATORS._replace(steps=0, workers=3, forgets=0)
LOST_RECLAIMS = OPERATORS._replace(steps=0, reclaims=1, loses_replies=True, shares_owner=True)
LATE_CALLS = EffectBounds(intents=1, max_attempts=1, can_resolve=True, has_child=True)


@slow
class AttemptModelTest(unittest.TestCase):
    maxDiff = None

    def check(self, bounds):
        _, found = explore_attempts(bounds)
        kinds = Violation, EffectViolation
        self.assertEqual({key: found[key] for key in found if isinstance(key, kinds)}, {})
        self.assertEqual(set(AttemptWitness) - set(found), set())

    def test_two_workers_with_an_effect_and_every_command(self):
        self.check(OPERATORS)

    def test_three_workers(self):
        self.check(THREE_WORKERS)

    def test_lost_reply_to_a_reclaim_in_a_shared_process(self):
        self.check(LOST_RECLAIMS)

    def test_one_attempt_with_a_call_that_outlives_it(self):
        self.check(LATE_CALLS)

    def test_each_fault_is_found(self):
        for mutant, violation in (
            ("superseded_attempt_uncounts_itself", Violation.FINAL_UNDONE),
            ("superseded_attempt_uncounts_itself", Violation.STALE_CHANGE),
            ("superseded_attempt_uncounts_itself", Violation.COUNT_TOO_LOW),
            ("superseded_attempt_uncounts_itself", Violation.NOT_IDEMPOTENT),
            ("claim_ignores_early_uncount", Violation.FALSE_REASON),
            ("cancel_ignores_early_uncount", Violation.COUNT_TOO_LOW),
            ("retry_ignores_early_uncount", Violation.COUNT_TOO_HIGH),
            ("resume_ignores_early_uncount", Violation.COUNT_TOO_HIGH),
            ("claim_blames_a_death_for_any_failure", Violation.FALSE_REASON),
            ("cancel_revokes_again", Violation.NOT_IDEMPOTENT),
            ("lost_output_is_requeued_at_once", Violation.TIGHT_LOOP),
            ("uncounts_twice", Violation.NOT_IDEMPOTENT),
            ("timeout_in_outage_never_counts", Violation.CANNOT_END),
        ):
            with self.subTest(mutant, violation=violation.name):
                _, found = explore_attempts(OPERATORS, getattr(mutants, mutant), until=violation)
                self.assertIn(violation, found)
