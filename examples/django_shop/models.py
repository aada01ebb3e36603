"""Add a job with each order, and run it: one invoice and one email, however often it is retried."""

from django.core.mail import DNS_NAME, EmailMessage
from django.db import connection, models, transaction

from leasekit import Held, sql

from .mail import send


class Order(models.Model):
    """What a customer has bought."""

    email: models.EmailField[str, str] = models.EmailField()


class Invoice(models.Model):
    """The bill for an order."""

    order: models.ForeignKey[Order, Order] = models.ForeignKey(Order, models.PROTECT)


def place_order(email: str) -> None:
    """Call this from a view. The job exists if and only if the order does."""
    with transaction.atomic():
        order = Order.objects.create(email=email)
        sql.add(connection, f"confirm/{order.pk}", payload=order.pk)


def confirm(held: Held) -> None:
    """Run one job. Pass this function to `leasekit.work`."""
    with transaction.atomic():
        sql.fence(connection, held)
        order = Order.objects.get(pk=held.payload)
        if sql.record_once(connection, held, "invoice"):
            Invoice.objects.create(order=order)
    message = EmailMessage(f"Order {order.pk}", "Thanks!", to=[order.email])

    def send_confirmation(key: str) -> int:
        message.extra_headers["Message-ID"] = f"<{key}@{DNS_NAME}>"  # to find it in a server's log
        return send(message)

    held.effect("mail", send_confirmation)
