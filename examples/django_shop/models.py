"""Add a job with each order, and run it: one invoice and one email, however often it is retried."""

from django.core.mail import DNS_NAME, EmailMessage
from django.db import connection, models, transaction

from leasekit import Held, sql
from leasekit.tasks import Tasks

from .database import queue_url
from .mail import send

tasks = Tasks(db=queue_url)


class Order(models.Model):
    """What a customer has bought."""

    email: models.EmailField[str, str] = models.EmailField()


class Invoice(models.Model):
    """The bill for an order."""

    order: models.ForeignKey[Order, Order] = models.ForeignKey(Order, models.PROTECT)


def place_order(email: str) -> None:
    """Call this from a view. The job exists if and only if the order does."""
    with transaction.atomic():
        confirm.using(connection=connection).add(Order.objects.create(email=email).pk)


@tasks.task(limit=120)
def confirm(held: Held, order_id: int) -> None:
    """Write the order's invoice, and send its email."""
    with transaction.atomic():
        sql.fence(connection, held)
        order = Order.objects.get(pk=order_id)
        if sql.record_once(connection, held, "invoice"):
            Invoice.objects.create(order=order)
    message = EmailMessage(f"Order {order.pk}", "Thanks!", to=[order.email])

    def send_confirmation(key: str) -> int:
        message.extra_headers["Message-ID"] = f"<{key}@{DNS_NAME}>"  # to find it in a server's log
        return send(message)

    held.effect("mail", send_confirmation)
