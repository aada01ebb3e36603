"""Compare the audited statements with the contract's oracle on PostgreSQL.

python3 -m unittest tests.integration.postgres.test_statements
"""

import psycopg

from leasekit import hold
from tests.integration.support.backend import PostgresQueueTestCase
from tests.records import test_statements


class OracleTest(test_statements.OracleTest, PostgresQueueTestCase):
    def test_release_does_not_wait_for_the_sink(self):
        with psycopg.connect(self.url) as other:
            with hold("name", ttl=2):
                other.execute("LOCK TABLE sink")
            self.assertEqual(self.query("SELECT deadline FROM lease"), [(0,)])
