"""Test the view and the handler."""

from django.core import mail
from django.test import TransactionTestCase

from leasekit import work
from leasekit.testing import check_replay, reset

from ..models import Invoice, Order, confirm
from .database import queue_url


class ConfirmTest(TransactionTestCase):
    """The queue has its own connection, so a test must commit the jobs that it adds."""

    def setUp(self) -> None:
        """Empty the queue after each test, because Django empties only its own tables."""
        self.addCleanup(reset, queue_url())

    def test_order_is_confirmed(self) -> None:
        """Run the job that the view has added."""
        self.client.post("/orders", {"email": "ada@example.com"})
        self.assertEqual(work(confirm, db=queue_url(), attempts=1), [])
        self.assertEqual((Invoice.objects.count(), len(mail.outbox)), (1, 1))

    def test_retry_repeats_nothing(self) -> None:
        """Run the handler twice for one job."""
        check_replay(confirm, payload=Order.objects.create(email="ada@example.com").pk)
        self.assertEqual((Invoice.objects.count(), len(mail.outbox)), (1, 1))
