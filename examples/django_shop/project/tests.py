"""Test the view and the task."""

from django.core import mail
from django.test import TransactionTestCase

from leasekit.testing import check_replay, reset

from ..database import queue_url
from ..models import Invoice, Order, confirm, tasks


class ConfirmTest(TransactionTestCase):
    """The queue has its own connection, so a test must commit the jobs that it adds."""

    def setUp(self) -> None:
        """Empty the queue after each test, because Django empties only its own tables."""
        self.addCleanup(reset, queue_url())

    def test_order_is_confirmed(self) -> None:
        """Run the job that the view has added."""
        self.client.post("/orders", {"email": "ada@example.com"})
        self.assertEqual(tasks.work(), [])
        self.assertEqual((Invoice.objects.count(), len(mail.outbox)), (1, 1))

    def test_retry_repeats_nothing(self) -> None:
        """Run the task twice for one job."""
        order = Order.objects.create(email="ada@example.com")
        check_replay(confirm, payload={"order_id": order.pk})
        self.assertEqual((Invoice.objects.count(), len(mail.outbox)), (1, 1))
