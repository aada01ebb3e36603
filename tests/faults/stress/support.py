"""Fixtures for the tests that run a stress round or its verifier."""

import random
import sys
import tempfile
import unittest

from tests.faults.stress.config import SERVICE_ROLES, RoundConfig
from tests.faults.stress.rounds import StressFailure, run_rounds
from tests.faults.stress.tally import Tally


def temporary_config(test):
    directory = tempfile.TemporaryDirectory()
    test.addCleanup(directory.cleanup)
    return RoundConfig(directory.name, "wal", seed="0", copy_in_block=True, copy_in_thread=False)


@unittest.skipUnless(sys.platform == "linux", "it requires Linux")
class ServiceTestCase(unittest.TestCase):
    """Runs a service round of the stress test, whose rules are in `service_verifier`."""

    def assert_round_passes(self, *, server=None):
        config = RoundConfig(
            directory=tempfile.gettempdir(),
            journal_mode="wal",
            seed=str(random.randrange(2**32)),
            copy_in_block=False,
            copy_in_thread=False,
        )
        try:
            run_rounds(
                config, Tally(), seconds=1, operations=0, only_roles=SERVICE_ROLES, server=server
            )
        except StressFailure as failure:
            report = [*failure.violations[:20], f"evidence kept in {failure.directory}"]
            raise self.failureException("\n".join(report)) from None
