"""Compare the audited statements with the contract's oracle on PostgreSQL.

python3 -m unittest tests.integration.postgres.test_statements
"""

from tests.integration.support.backend import PostgresQueueTestCase
from tests.lease import test_statements


class OracleTest(test_statements.OracleTest, PostgresQueueTestCase):
    pass
