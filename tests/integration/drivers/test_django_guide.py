"""Build the project of docs/guides/django.md as a reader does, and run it."""

import re
import sys

import psycopg

from leasekit import status
from leasekit.tasks import Tasks
from tests.integration.support.django_project import DjangoProjectMixin
from tests.project.documentation import ExampleTest, requires_leasekit_sql
from tests.support.commands import ROOT
from tools.servers.network import free_ports

MAIN_PART, SQLITE_PART = (ROOT / "docs/guides/django.md").read_text("utf-8").split("## Use SQLite")
STEPS = re.findall(r"(?s)(.*?)```(\w+)\n(.*?)```", MAIN_PART)

PYTEST_TESTS = """
import pytest
from django.core import mail
from shop.jobs import tasks

@pytest.mark.parametrize("run", range(2))
def test_order(client, queue, run):
    client.post("/orders", {"email": "ada@example.com"})
    assert (tasks.work(), len(mail.outbox)) == ([], 1)

@pytest.mark.django_db(databases=[])
def test_real_database(queue):
    pass
"""
EXISTING_TEST = """
from django.core import mail
from django.test import TestCase
from shop.jobs import confirm, tasks
from shop.models import Order
from shop.testing import running_jobs

@tasks.task
def confirm_later(held, order_id):
    confirm.add(order_id=order_id)

class OrderTest(TestCase):
    def test_email(self):
        with running_jobs():
            self.client.post("/orders", {"email": "ada@example.com"})
            confirm_later.add(Order.objects.create(email="bob@example.com").pk)
        self.assertEqual([each.to[0][:3] for each in mail.outbox], ["ada", "bob"])
"""
PYTEST = "-m", "pytest", "--ds", "mysite.settings", "--no-migrations"
OTHER_DATABASES = """
DATABASES["same file"] = DATABASES["default"].copy()
DATABASES["other file"] = DATABASES["default"] | {"NAME": "other.sqlite3"}
"""
PRINT_CHECKPOINTS = """
from django.db import connections
for each in connections.all():
    print(*each.cursor().execute("PRAGMA wal_autocheckpoint").fetchone())
"""


class GuideTestCase(ExampleTest):
    def setUp(self):
        super().setUp()
        self.add_command("python3", f'"{sys.executable}"')
        self.add_command("django-admin", f'"{sys.executable}" -m django')
        self.environment["PYTHONUNBUFFERED"] = "1"

    def follow_guide(self, save):
        """Run the guide's commands, call `save` for each file, and check their output."""
        bait = Tasks(self.db).task(name="confirm")(lambda held, order_id: None)
        bait.add(1)  # in LEASES_DB, which the project must not use
        (port,) = free_ports(1)
        output = ""
        for prose, language, block in STEPS:
            if language == "bash":
                commands = block.replace(":8000", f":{port}")
                output += self.shell(f"trap 'kill $(jobs -p)' ERR\n{commands}wait")
            elif language == "python":
                (name,) = re.findall(r"(?:as|lines to) `([\w/]+\.py)`", prose)
                save(self.folder / name, block)
        self.assertEqual(re.findall(r"(?m)^To: (.*)", output), ["ada@example.com"], output)
        self.assertRegex(output, r"state +done, 1 attempt")
        self.assertRegex(output, r"Ran 2 tests in \S+\n\nOK")
        self.assertEqual(status(db=self.db).jobs[0].attempts, 0)

    def check_test_recipes(self, db):
        """Run the recipes for pytest and `TestCase`, and check that they spare the real queue."""
        (self.folder / "test_shop.py").write_text(PYTEST_TESTS, "utf-8")
        (self.folder / "test_existing.py").write_text(EXISTING_TEST, "utf-8")
        self.assertIn("3 passed", self.python(*PYTEST, "-k", "test_order or test_email"))
        self.assertIn("1 error", self.python(*PYTEST, "-k", "test_real_database"))
        self.assertEqual([job.state for job in status(done=True, db=db).jobs][:1], ["done"])

    def python(self, *arguments):
        _, stdout, stderr = self.leases(*arguments, program=(sys.executable,))
        return stdout + stderr

    def append(self, path, text):
        path.write_text(path.read_text("utf-8") + text, "utf-8")


class PostgresTest(DjangoProjectMixin, GuideTestCase):
    def save(self, path, block):
        if path.name == "settings.py":
            self.append(path, block.replace('"NAME": "shop"', f'"NAME": "{self.database}"'))
        else:
            path.write_text(block, "utf-8")

    def test_project(self):
        self.follow_guide(self.save)
        project = (sys.executable, "manage.py")
        self.check_email_outcomes(project, "shop.jobs")
        self.check_url(project, "shop")
        self.check_test_recipes(self.url)

    def test_search_path_with_several_schemas(self):
        (remedy,) = re.findall(r'`(query\["options"\] .*?)`', MAIN_PART)
        with psycopg.connect(self.url) as connection:
            connection.execute("CREATE SCHEMA shop")

        def save(path, block):
            options = '"OPTIONS": {"options": "-c search_path=shop,public"}, "ENGINE"'
            block = block.replace('"ENGINE"', options)
            self.save(path, block.replace('    return "post', f'    {remedy}\n    return "post'))

        self.follow_guide(save)


@requires_leasekit_sql
class SQLiteTest(GuideTestCase):
    def save(self, path, block):
        settings, database = re.findall(r"(?s)```python\n(.*?)```", SQLITE_PART)
        if path.name == "settings.py":
            self.append(path, re.sub(r"(?ms)^DATABASES.*?^}\n", settings, block))
        elif path.name == "database.py":
            path.write_text(database, "utf-8")
        else:
            path.write_text(block, "utf-8")

    def test_project(self):
        self.follow_guide(self.save)
        self.check_test_recipes(self.folder / "db.sqlite3")
        self.append(self.folder / "mysite/settings.py", OTHER_DATABASES)
        shell = "manage.py", "shell", "-v", "0", "-c"
        self.assertEqual(self.python(*shell, PRINT_CHECKPOINTS).split(), ["0", "0", "1000"])
