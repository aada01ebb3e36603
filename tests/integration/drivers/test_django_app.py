"""Run the tests in `django_site` as a project would. They must leave its real queue alone."""

from leasekit import status
from tests.integration.support.django_project import SITE, NewDatabaseMixin, SiteTestCase

CASES = f"{SITE}.cases_of_app", f"{SITE}.cases_of_backend"
ADD_JOB = f"from {SITE}.tasks import note; note.using(name='real').add('text')"


class RunnerTestCase(SiteTestCase):
    def setUp(self):
        super().setUp()
        self.manage("migrate", "--run-syncdb")
        self.shell(ADD_JOB)

    def tearDown(self):
        jobs = status(done=True, db=self.queue).jobs
        self.assertEqual([(job.name, job.state) for job in jobs], [("real", "waiting")])


class SQLiteTest(RunnerTestCase):
    def test_cases(self):
        self.assertRegex(self.manage("test", *CASES), r"Ran [1-9]\d tests")


class PostgresTest(NewDatabaseMixin, SQLiteTest):
    pass
