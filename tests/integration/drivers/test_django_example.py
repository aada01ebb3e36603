"""Run examples/django_shop on PostgreSQL.

python3 -m unittest tests.integration.drivers.test_django_example
"""

import re
import sys

from leasekit import status
from tests.integration.support.backend import PostgresMixin
from tests.integration.support.django_project import NewDatabaseMixin, ProjectTestCase
from tests.support.commands import ROOT, CommandTest

# The task fails once after each of its steps.
FAILING_SHOP = """
import contextlib, functools, runpy
from unittest import mock
from leasekit.tasks import Tasks

@contextlib.contextmanager
def unreliable(held):
    if held.attempt == 1:
        held.effect = mock.Mock(side_effect=OSError("before the email"))
    yield
    if held.attempt == 2:
        raise OSError("after the email")

mock.patch("leasekit.records.jobs.transitions.MAX_BACKOFF_MS", 10).start()
Tasks.work = functools.partialmethod(Tasks.work, around=unreliable)
runpy.run_module("examples.django_shop", run_name="__main__")
"""


class DjangoExampleTest(PostgresMixin, CommandTest):
    def setUp(self):
        super().setUp()
        self.environment["PGOPTIONS"] = f"-csearch_path={self.schema}"

    def run_shop(self, *arguments):
        """Check that only the committed order is confirmed, and return its job's attempts."""
        exit_status, stdout, stderr = self.leases(*arguments, program=(sys.executable, "-B"))
        self.assertEqual(exit_status, 0, stderr)
        self.assertEqual(re.findall(r"(?m)^To: (.*)", stdout), ["kept@example.com"])
        self.assertEqual(stdout.splitlines()[-1], "invoices: 1")
        (job,) = status(done=True).jobs
        self.assertEqual(job.state, "done")
        return job.attempts

    def test_committed_order_gets_one_invoice_and_one_email(self):
        self.assertEqual(self.run_shop("-m", "examples.django_shop"), 1)

    def test_retries_repeat_neither_the_invoice_nor_the_email(self):
        self.assertEqual(self.run_shop("-c", FAILING_SHOP), 3)


class DjangoProjectTest(NewDatabaseMixin, ProjectTestCase):
    program = sys.executable, "-B", str(ROOT / "examples/django_shop/manage.py")

    def test_project(self):
        self.assertIn("Ran 2 tests", self.manage("test", "django_shop"))
        self.manage("makemigrations", "--check", "--dry-run")
