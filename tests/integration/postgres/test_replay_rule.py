"""Test that the replay rule behaves the same on PostgreSQL as on SQLite.

python3 -m unittest tests.integration.postgres.test_replay_rule
"""

from tests.holds.effects import test_passed_refusals, test_replay_rule, test_replay_workers
from tests.integration.support.backend import PostgresQueueTestCase, PostgresSchemaTestCase


class PathTest(PostgresQueueTestCase, test_replay_rule.PathTest):
    pass


class PassedRefusalTest(PostgresQueueTestCase, test_passed_refusals.PassedRefusalTest):
    pass


class WaitTest(PostgresQueueTestCase, test_replay_rule.WaitTest):
    pass


class KilledWorkerTest(PostgresSchemaTestCase, test_replay_workers.KilledWorkerTest):
    pass


class RepairTest(PostgresQueueTestCase, test_replay_rule.RepairTest):
    pass


class UnmarkedStepTest(PostgresQueueTestCase, test_replay_rule.UnmarkedStepTest):
    pass
