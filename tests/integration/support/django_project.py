"""Run Django projects in other processes, on a database of their own."""

import os
import sys
import unittest
import uuid
from unittest import mock

import psycopg

from leasekit import status
from tests.integration.support.postgres import server
from tests.support.commands import CommandTest

SITE = "tests.integration.support.django_site"
CASES = f"{SITE}.cases_of_app", f"{SITE}.cases_of_backend"
ADD_JOB = f"from {SITE}.tasks import note; note.using(name='real').add('text')"
DJANGO_ADMIN = sys.executable, "-m", "django"


class NewDatabaseMixin(unittest.TestCase):
    """Creates an empty PostgreSQL database for each test, whose name is `self.database`."""

    def setUp(self):
        self.enterContext(mock.patch.dict(os.environ, server().environment))
        self.database = f"shop_{uuid.uuid4().hex}"
        with psycopg.connect(autocommit=True) as connection:
            connection.execute(f"CREATE DATABASE {self.database}")
        self.url = f"postgresql:///{self.database}"
        super().setUp()
        self.environment["PGDATABASE"] = self.database


class ProjectTestCase(CommandTest):
    """Runs the commands of `program`. $LEASES_DB names a file that none of them may create."""

    program = DJANGO_ADMIN

    def manage(self, *arguments, status=0, **options):
        """Run one of Django's commands, and return its output."""
        exit_status, stdout, stderr = self.leases(*arguments, program=self.program, **options)
        self.assertEqual(exit_status, status, stdout + stderr)
        self.assertFalse(self.db.exists())
        return stdout + stderr

    def shell(self, source, **options):
        return self.manage("shell", "-v", "0", "-c", source, **options)


class SiteTestCase(ProjectTestCase):
    """Runs the project in `django_site`: on SQLite, or with `NewDatabaseMixin` on PostgreSQL."""

    database = None

    def setUp(self):
        super().setUp()
        self.environment["DJANGO_SETTINGS_MODULE"] = "settings"
        self.queue = self.url if self.database else self.folder / "site.sqlite3"
        self.settings = self.folder / "settings.py"
        self.settings.write_text(f"from {SITE}.settings import *\n", "utf-8")
        if self.database:
            self.add_settings(f"""DATABASES["default"] = {{
                "ENGINE": "django.db.backends.postgresql", "NAME": "{self.database}"}}""")

    def add_settings(self, text):
        self.settings.write_text(f"{self.settings.read_text('utf-8')}{text}\n", "utf-8")


class RunnerTestCase(SiteTestCase):
    """Checks that the tests which it runs leave a job in the real queue alone."""

    def setUp(self):
        super().setUp()
        self.manage("migrate", "--run-syncdb")
        self.shell(ADD_JOB)

    def tearDown(self):
        jobs = status(done=True, db=self.queue).jobs
        self.assertEqual([(job.name, job.state) for job in jobs], [("real", "waiting")])
