"""Build the project of docs/guides/django.md as a reader does, and run it."""

import re
import sys

from leasekit import status
from leasekit.tasks import Tasks
from tests.integration.support.django_project import NewDatabaseMixin
from tests.project.documentation import ExampleTest, requires_leasekit_sql
from tests.support.commands import ROOT
from tools.servers.network import free_ports

GUIDE = (ROOT / "docs/guides/django.md").read_text("utf-8")
STEPS = re.findall(r"(?s)(.*?)```(\w+)\n(.*?)```", GUIDE)


@requires_leasekit_sql
class SQLiteTest(ExampleTest):
    database = None

    def save(self, prose, block):
        (name,) = re.findall(r"(?:as|lines to) `([\w/]+\.py)`", prose)
        is_settings = name.endswith("settings.py")
        if is_settings and self.database:
            server = {"ENGINE": "django.db.backends.postgresql", "NAME": self.database}
            block += f"DATABASES['default'] = {server}\n"
        with open(self.folder / name, "a" if is_settings else "w", encoding="utf-8") as file:
            file.write(block)

    def test_project(self):
        self.add_command("python3", f'"{sys.executable}"')
        self.add_command("django-admin", f'"{sys.executable}" -m django')
        self.environment["PYTHONUNBUFFERED"] = "1"
        bait = Tasks(self.db).task(name="confirm")(lambda held, order_id: None)
        bait.add(1)  # in LEASES_DB, which the project must not use
        (port,) = free_ports(1)
        output = ""
        for prose, language, block in STEPS:
            if language == "bash":
                commands = block.replace(":8000", f":{port}")
                output += self.shell(f"trap 'kill $(jobs -p)' ERR\n{commands}wait")
            else:
                self.save(prose, block)
        output += self.shell("python3 manage.py test")
        self.assertEqual(re.findall(r"(?m)^To: (.*)", output), ["ada@example.com"], output)
        self.assertRegex(output, r"state +done, 1 attempt")
        self.assertRegex(output, r"Ran 1 test in \S+\n\nOK")
        self.assertEqual(status(db=self.db).jobs[0].attempts, 0)


class PostgresTest(NewDatabaseMixin, SQLiteTest):
    pass
