"""Build the project of docs/guides/django.md as a reader does, and run it."""

import re
import sys
import textwrap

import psycopg

from leasekit import add, status
from tests.integration.support.django_project import DjangoProjectMixin
from tests.integration.support.mail import OUTCOMES
from tests.project.documentation import ExampleTest, requires_leasekit_sql
from tests.support.commands import ROOT
from tools.servers.network import free_ports

MAIN_PART, SQLITE_PART = (ROOT / "docs/guides/django.md").read_text("utf-8").split("## Use SQLite")
STEPS = re.findall(r"(?s)(.*?)```(\w+)\n(.*?)```", MAIN_PART)


class GuideTestCase(ExampleTest):
    def setUp(self):
        super().setUp()
        self.add_command("python3", f'"{sys.executable}"')
        self.add_command("django-admin", f'"{sys.executable}" -m django')
        self.environment["PYTHONUNBUFFERED"] = "1"

    def follow_guide(self, save):
        """Run the guide's commands, call `save` for each file, and check their output."""
        add("confirm/1", payload=1, db=self.db)  # in LEASES_DB, which the project must not use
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
        self.check_email_outcomes(project, "shop", "shop.jobs")
        self.check_url(project, "shop")
        self.manage(project, "migrate", "shop", "zero")
        with psycopg.connect(self.url) as connection:
            steps = connection.execute("SELECT count(*) FROM leases_operation").fetchone()
        self.assertEqual(steps, (1 + len(OUTCOMES),))  # the reversal has kept them


@requires_leasekit_sql
class SQLiteTest(GuideTestCase):
    def save(self, path, block):
        settings, database, field, write = re.findall(r"(?s)```python\n(.*?)```", SQLITE_PART)
        if path.name == "settings.py":
            self.append(path, re.sub(r"(?ms)^DATABASES.*?^}\n", settings, block))
        elif path.name == "database.py":
            path.write_text(database, "utf-8")
        elif path.name == "models.py":
            path.write_text(re.sub(r"order = .*\n", field, block), "utf-8")
        elif path.name == "jobs.py":
            atomic_block = r"    with transaction.atomic\(\):\n(        .*\n)+"
            path.write_text(re.sub(atomic_block, textwrap.indent(write, "    "), block), "utf-8")
        elif path.parent.name != "migrations":
            path.write_text(block, "utf-8")

    def test_project(self):
        self.follow_guide(self.save)
