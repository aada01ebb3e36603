"""Add a job with each order, and run it: one invoice and one email, however often it is retried."""

from django.core.mail import DNS_NAME, EmailMessage
from django.db import connection, transaction

from leasekit import Held, sql
from leasekit.django import tasks

from .models import Invoice, Order


def place_order(email: str) -> None:
    """Call this from a view. The job exists if and only if the order does."""
    with transaction.atomic():
        confirm.add(Order.objects.create(email=email).pk)


@tasks.task(limit=120)
def confirm(held: Held, order_id: int) -> None:
    """Write the order's invoice, and send its email."""
    with transaction.atomic():
        sql.fence(connection, held)
        order = Order.objects.get(pk=order_id)
        if sql.record_once(connection, held, "invoice"):
            Invoice.objects.create(order=order)
    message = EmailMessage(f"Order {order.pk}", "Thanks!", to=[order.email])

    def send(key: str) -> int:
        """Any exception makes the job unknown; see docs/guides/applications.md for refusals."""
        message.extra_headers["Message-ID"] = f"<{key}@{DNS_NAME}>"  # to find it in a server's log
        return message.send()

    held.effect("mail", send)
