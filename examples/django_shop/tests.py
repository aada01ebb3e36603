"""Test the view and the task."""

from django.core import mail
from django.test import TestCase

from leasekit.django.testing import run_jobs
from leasekit.testing import check_replay

from .models import Invoice, Order
from .tasks import confirm


class ConfirmTest(TestCase):
    """Each test's rollback also removes its jobs."""

    def test_order_is_confirmed(self) -> None:
        """Run the job that the view has added."""
        self.client.post("/orders", {"email": "ada@example.com"})
        run_jobs()
        self.assertEqual((Invoice.objects.count(), len(mail.outbox)), (1, 1))

    def test_retry_repeats_nothing(self) -> None:
        """Run the task twice for one job."""
        order = Order.objects.create(email="ada@example.com")
        check_replay(confirm, payload={"order_id": order.pk})
        self.assertEqual((Invoice.objects.count(), len(mail.outbox)), (1, 1))
