"""A Django app that keeps the queue in Django's database. It requires Django 5.2 or later.

    INSTALLED_APPS += ["leasekit.django"]  # then: manage.py migrate

    from leasekit.django import tasks

    @tasks.task(attempts=3)
    def confirm(order_id: int) -> None: ...

    confirm.add(order.pk)  # then: manage.py leases work --forever

The setting `LEASES_DATABASE` names the alias of that database, and defaults to `"default"`. See
docs/guides/django.md.
"""

from typing import Final

from leasekit.django.adding import DjangoTasks
from leasekit.django.database import queue_url
from leasekit.tasks import Tasks

__all__ = ["queue_url", "tasks"]

tasks: Final[Tasks] = DjangoTasks(db=queue_url)
"""The project's `Tasks`.

The `add` of such a task joins the current `atomic` block, and otherwise commits by itself.
"""
