"""Fixtures for tests of `explore`: a base class, a fake mail service and a table of payments."""

import os
import unittest
import warnings
from pathlib import Path

from leasekit import sql
from leasekit.testing import Violation, explore
from tests.support.slow import slow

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
