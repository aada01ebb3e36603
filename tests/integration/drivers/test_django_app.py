"""Run the tests in `django_site` as a project would."""

from tests.integration.support.django_project import CASES, NewDatabaseMixin, RunnerTestCase


class SQLiteTest(RunnerTestCase):
    def test_cases(self):
        self.assertRegex(self.manage("test", *CASES), r"Ran [1-9]\d tests")


class PostgresTest(NewDatabaseMixin, SQLiteTest):
    pass
