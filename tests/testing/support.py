"""Fixtures for tests of `explore`: base classes, a fake mail service and a table of payments."""

import os
import sys
import unittest
import warnings
from pathlib import Path

from leasekit import sql
from leasekit.testing import Violation, explore
from tests.project.documentation import blocks_by_heading
from tests.support.commands import CommandTest
from tests.support.slow import slow

GUIDE = "docs/guides/testing-handlers.md"
OUTBOX = Path("outbox")

requires_fork = unittest.skipUnless(os.name == "posix", "`explore` requires POSIX")


def send_email(key="an email"):
    with OUTBOX.open("a", encoding="utf-8") as outbox:
        outbox.write(f"{key}\n")
    return "sent"


def find_email(key):
    return OUTBOX.exists() and key in OUTBOX.read_text(encoding="utf-8") and "sent"


@slow
@requires_fork
class ExploreTestCase(unittest.TestCase):
    def assert_passes(self, handler, **options):
        """Assert that `explore` neither finds a violation nor warns, and return its summary."""
        with warnings.catch_warnings():
            warnings.simplefilter("error", UserWarning)
            summary = explore(handler, **options)
        self.assertGreater(summary.schedules, 0)
        return summary

    def assert_reports(self, heading, handler, **options):
        """Assert that `explore` finds this kind of violation, and return its message."""
        with self.assertRaisesRegex(Violation, rf"\A{heading}") as caught:
            explore(handler, **options)
        return str(caught.exception)


@slow
@requires_fork
class GuideTestCase(CommandTest):
    def save(self, heading, name):
        (self.folder / name).write_text(blocks_by_heading(GUIDE, "python")[heading])

    def run_tests(self, heading, *command):
        """Assert that the tests of a section pass, and return the runner's output."""
        self.save("A handler to test", "shop.py")
        self.save(heading, "test_shop.py")
        process = self.start("-m", *command, program=(sys.executable,))
        output = "".join(process.communicate(timeout=300))
        self.assertEqual(process.returncode, 0, output)
        return output


class PaymentsMixin:
    """Creates and reads the shop's payments, in the database that `self.connect()` opens."""

    def create_shop(self):
        with self.connect() as shop:
            shop.execute("DROP TABLE IF EXISTS payment")
            shop.execute("CREATE TABLE payment (amount integer)")
            sql.create_tables(shop)
            shop.commit()

    def read_payments(self):
        with self.connect() as shop:
            return shop.execute("SELECT amount FROM payment").fetchall()
