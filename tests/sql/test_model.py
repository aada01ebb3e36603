"""Model-check `fence`, `seal` and `record_once` with three holders of one name."""

import unittest
from typing import Final

from tests.sql.model import ModelSettings, Violation, Witness, explore
from tests.sql.model_holder import Defect, HolderProgram
from tests.support.slow import slow

ONLY_TAKEOVERS: Final = ModelSettings()
READ_COMMITTED: Final = ModelSettings(expiries=1, cancels=1)
REPEATABLE_READ: Final = ModelSettings(expiries=1, is_repeatable_read=True)
ONE_DATABASE: Final = ModelSettings(HolderProgram(has_one_database=True), expiries=1, cancels=1)
ONE_SNAPSHOT: Final = ONE_DATABASE._replace(expiries=0, cancels=0, is_repeatable_read=True)
RESTORED: Final = ModelSettings(HolderProgram(seals=True), can_restore=True)
RECREATED: Final = ModelSettings(HolderProgram(transactions=1, seals=True), can_recreate=True)

BASIC_WITNESSES: Final = {
    Witness.ALL_COMMIT,
    Witness.LAST_PERFORMS_STEP,
    Witness.STEP_SKIPPED,
    Witness.REJECTED,
    Witness.BLOCKED,
    Witness.COMMIT_AFTER_LOSS,
}
RECOVERY_WITNESSES: Final = {Witness.ADMITTED_AFTER_RECLAIM, Witness.ADMITTED_AFTER_ROLLBACK}
# If the lease database confirms a stale holder, only the token can reject it. That requires another
# holder's commit after the stale holder's first call.
REVIVED_HOLDER: Final = {Violation.STALE_ADMITTED, Violation.OUT_OF_ORDER}


@slow
class FenceModelTest(unittest.TestCase):
    def check(self, settings, *, witnesses=frozenset(), limits=frozenset()):
        """Search all states. The violations in `limits` must occur, and no others."""
        result = explore(settings)
        self.assertEqual(set(result.violations), limits, result.violations)
        self.assertEqual((BASIC_WITNESSES | witnesses) - set(result.witnesses), set())
        return result

    def test_read_committed(self):
        self.check(READ_COMMITTED, witnesses=RECOVERY_WITNESSES)

    def test_repeatable_read(self):
        self.check(REPEATABLE_READ, witnesses=RECOVERY_WITNESSES | {Witness.SERIALIZATION_FAILURE})

    def test_one_database_at_read_committed(self):
        self.check(ONE_DATABASE, witnesses=RECOVERY_WITNESSES | {Witness.CONFIRMED_INSIDE})

    def test_one_database_at_repeatable_read(self):
        self.check(
            ONE_SNAPSHOT, witnesses={Witness.CONFIRMED_INSIDE, Witness.SERIALIZATION_FAILURE}
        )

    def test_takeover_between_the_read_and_the_claim_of_an_expired_lease(self):
        result = self.check(ModelSettings(expiries=2), witnesses={Witness.RECLAIM_DEFEATED})
        self.assertNotIn(Witness.SUCCESSOR_DISPLACED, result.witnesses)

    def test_restore_neither_interleaves_holders_nor_repeats_the_step(self):
        self.check(RESTORED, limits=REVIVED_HOLDER)

    def test_recreated_lease_database_keeps_the_order_but_repeats_the_step(self):
        self.check(RECREATED, limits={Violation.STEP_REPEATED})  # the operation ID has changed

    def test_holders_with_the_same_owner_and_epoch_are_not_interleaved(self):
        # The lease database cannot tell them apart, so the one that seals last wins.
        limits = REVIVED_HOLDER | {Violation.STEP_REPEATED, Violation.RIGHTFUL_REJECTED}
        self.check(RECREATED._replace(shares_owner=True), limits=limits)


class FenceModelControlTest(unittest.TestCase):
    """Each control adds one defect, and finds a violation that `FenceModelTest` excludes."""

    def check(self, settings, defect, violation):
        settings = settings._replace(program=settings.program._replace(defect=defect))
        self.assertIn(violation, explore(settings, until=violation).violations)

    @slow
    def test_without_the_lock_a_stale_holder_commits_last(self):
        self.check(ONLY_TAKEOVERS, Defect.NO_LOCK, Violation.OUT_OF_ORDER)

    def test_without_the_confirmation_a_stale_holder_commits_last(self):
        self.check(ONLY_TAKEOVERS, Defect.NO_CONFIRMATION, Violation.OUT_OF_ORDER)

    @slow
    def test_with_the_confirmation_before_the_lock_a_stale_holder_commits_last(self):
        self.check(ONLY_TAKEOVERS, Defect.EARLY_CONFIRMATION, Violation.OUT_OF_ORDER)

    @slow
    def test_without_the_token_check_a_restore_interleaves_holders(self):
        self.check(RESTORED, Defect.NO_TOKEN_CHECK, Violation.INTERLEAVED)

    @slow
    def test_advisory_lock_admits_an_old_snapshot(self):
        self.check(REPEATABLE_READ, Defect.ADVISORY_LOCK, Violation.STALE_SNAPSHOT)

    @slow
    def test_confirmation_from_an_old_snapshot_admits_a_stale_holder(self):
        self.check(ONE_SNAPSHOT, Defect.TRUSTED_SNAPSHOT, Violation.STALE_ADMITTED)
