"""Compare the real calls of seeded trees with the steps that PostgreSQL stores.

python3 -m unittest tests.integration.postgres.test_call_trees
"""

from tests.holds import test_call_trees
from tests.integration.support.backend import PostgresQueueTestCase


class CallTreeTest(PostgresQueueTestCase, test_call_trees.CallTreeTest):
    pass
