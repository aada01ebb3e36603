"""Create the queue whenever Django migrates a database, including a test's."""

from django.apps import AppConfig
from django.db.models.signals import post_migrate

from leasekit import add

from .database import queue_url


def create_queue(using: str, **_: object) -> None:
    """Create the queue's tables, or upgrade them. A call of `add` without names adds no job."""
    if using == "default":
        add(db=queue_url())


class ShopConfig(AppConfig):
    """The shop's application."""

    name = __name__.removesuffix(".apps")

    def ready(self) -> None:
        """Register `create_queue`."""
        post_migrate.connect(create_queue, sender=self)
