"""Test the examples in docs/guides/postgresql.md."""

import unittest

from tests.integration.support.backend import PostgresSchemaTestCase
from tests.integration.support.guides import check_example
from tests.project.documentation import blocks_by_heading
from tools import servers


class PostgresGuideTest(unittest.TestCase):
    def test_example_prints_the_documented_output(self) -> None:
        with servers.postgres() as server:
            check_example(self, "postgresql.md", server.environment)


class PrivilegesTest(PostgresSchemaTestCase):
    def test_migrate_creates_every_table_of_the_grant(self) -> None:
        self.assert_succeeds("migrate")
        grant = blocks_by_heading("docs/guides/postgresql.md", "sql")["Privileges"]
        self.execute(grant.replace("TO worker", "TO PUBLIC"))
        self.assertEqual(self.query("SELECT count(*) FROM leases_event"), [(0,)])
