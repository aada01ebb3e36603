"""Run examples/django_shop on PostgreSQL.

python3 -m unittest tests.integration.drivers.test_django_example
"""

import re
import sys

import psycopg

from leasekit import result, status
from tests.integration.support.backend import PostgresMixin
from tests.integration.support.django_project import DjangoProjectMixin
from tests.integration.support.mail import OUTCOMES
from tests.support.commands import ROOT, TIMEOUT_SECONDS, CommandTest

PROJECT = sys.executable, "-B", str(ROOT / "examples/django_shop/manage.py")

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
# Another project, which installs the shop as it could in 0.24.0.
OTHER_PROJECT = """
import django, leasekit, leasekit.sql
from django.conf import settings
from django.core.management import call_command, get_commands
from django.db import connection

settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres"}},
    DEFAULT_AUTO_FIELD="django.db.models.BigAutoField",
    INSTALLED_APPS=["examples.django_shop"],
)
django.setup()
call_command("migrate", "django_shop", run_syncdb=True, verbosity=0)
print("worker" in get_commands(), *connection.introspection.table_names())
leasekit.sql.create_tables(connection)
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

    def test_other_project_gets_only_the_models_and_the_program_keeps_its_tables(self):
        _, stdout, stderr = self.leases("-c", OTHER_PROJECT, program=(sys.executable, "-B"))
        self.assertEqual(stdout, "False django_shop_invoice django_shop_order\n", stderr)
        self.assertEqual(self.run_shop("-m", "examples.django_shop"), 1)


class DjangoProjectTest(DjangoProjectMixin, CommandTest):
    def setUp(self):
        super().setUp()
        self.environment["PGDATABASE"] = self.database

    def test_project(self):
        self.assertIn("Ran 2 tests", self.manage(PROJECT, "test", "django_shop"))
        self.manage(PROJECT, "makemigrations", "--check", "--dry-run")
        self.manage(PROJECT, "migrate")
        self.check_email_outcomes(PROJECT, "django_shop.models")
        self.check_url(PROJECT, "django_shop")
        self.manage(PROJECT, "migrate", "django_shop", "zero")
        with psycopg.connect(self.url) as connection:
            steps = connection.execute("SELECT count(*) FROM leases_operation").fetchone()
        self.assertEqual(steps, (len(OUTCOMES),))  # the reversal has kept them

    def test_worker_confirms_an_order_and_stops_on_sigterm(self):
        self.manage(PROJECT, "migrate")
        order = "from django_shop.models import place_order; place_order('ada@example.com')"
        self.manage(PROJECT, "shell", "-c", order)
        (job,) = status(db=self.url).jobs
        worker = self.start("worker", program=PROJECT)
        result(job.name, wait=TIMEOUT_SECONDS, db=self.url)
        worker.terminate()
        self.assertIn("To: ada@example.com", worker.communicate(timeout=TIMEOUT_SECONDS)[0])
        self.assertEqual(worker.returncode, 0)
