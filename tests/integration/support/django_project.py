"""Checks that the project of the Django guide and the finished example must both pass."""

import os
import unittest
import uuid
from unittest import mock

import psycopg
from psycopg.conninfo import conninfo_to_dict

from leasekit import status
from tests.integration.support.mail import OUTCOMES, MailServer
from tests.integration.support.postgres import server

SEND_EMAILS = """
from django.conf import settings
from django.test import override_settings
from {module} import Order, confirm, tasks

task = tasks.task(name="once", attempts=1)(confirm.__wrapped__)
order = Order.objects.create(email="ada@example.com")
for name in {names}:
    task.using(name=name).add(order.pk)
backend = "django.core.mail.backends.smtp.EmailBackend"
if hasattr(settings, "MAILERS"):  # a new project has it from Django 6.1
    options = dict(host="{mail.host}", port={mail.port})
    smtp = dict(MAILERS=dict(default=dict(BACKEND=backend, OPTIONS=options)))
else:
    smtp = dict(EMAIL_BACKEND=backend, EMAIL_HOST="{mail.host}", EMAIL_PORT={mail.port})
with override_settings(**smtp):
    tasks.work()
"""
PRINT_URL = """
from django.db import connection
from {package}.database import queue_url

connection.settings_dict.update({settings})
print(queue_url())
"""
PASSWORD = "p@ss/ w+rd&=?#%ü"


class DjangoProjectMixin(unittest.TestCase):
    """Creates an empty database for each test, whose name is `self.database`."""

    def setUp(self):
        environment = mock.patch.dict(os.environ, server().environment)
        environment.start()
        self.addCleanup(environment.stop)
        self.database = f"shop_{uuid.uuid4().hex}"
        with psycopg.connect(autocommit=True) as connection:
            connection.execute(f"CREATE DATABASE {self.database}")
        self.url = f"postgresql:///{self.database}"
        super().setUp()

    def manage(self, project, *arguments):
        """Run one of Django's commands, and return its output."""
        exit_status, stdout, stderr = self.leases(*arguments, program=project)
        self.assertEqual(exit_status, 0, stderr)
        return stdout + stderr

    def check_email_outcomes(self, project, module):
        """Assert that a job is unknown only if its email may have gone out."""
        mail = MailServer(self)
        mail.start(*(replies for replies, _ in OUTCOMES.values()))
        source = SEND_EMAILS.format(module=module, names=[*OUTCOMES], mail=mail)
        self.manage(project, "shell", "-c", source)
        states = {job.name: job.state for job in status(*OUTCOMES, db=self.url).jobs}
        self.assertEqual(states, {name: state for name, (_, state) in OUTCOMES.items()})
        (effect,) = status("last reply lost", db=self.url).jobs[0].effects
        self.assertIn(f"Message-ID: <{effect.key}@".encode(), b"".join(mail.messages))

    def check_url(self, project, package):
        """Assert that libpq reads the connection's settings from the queue's URL."""
        options = {"sslmode": "require", "options": "-c search_path=shop"}
        settings = {
            "NAME": "my shop",
            "USER": "a@b",
            "PASSWORD": PASSWORD,
            "HOST": "/run/a socket",
            "PORT": 6432,
            "OPTIONS": options | {"prepare_threshold": 5, "server_side_binding": True},
        }
        source = PRINT_URL.format(package=package, settings=ascii(settings))
        url = self.manage(project, "shell", "-v", "0", "-c", source).strip()
        expected = {"dbname": "my shop", "user": "a@b", "password": PASSWORD, "port": "6432"}
        expected |= {"host": "/run/a socket", "client_encoding": "UTF8", **options}
        self.assertEqual(conninfo_to_dict(url), expected)
