"""Create the queue whenever Django migrates a database, including a test's."""

from django.apps import AppConfig, apps
from django.db import connection
from django.db.models.signals import post_migrate

from leasekit import add, sql

from ..database import queue_url


def create_queue(using: str, **_: object) -> None:
    """Create or upgrade the queue's tables, and create those of `fence` and `record_once`."""
    if using == "default":
        add(db=queue_url())  # without a name, it adds no job
        sql.create_tables(connection)  # for test runners that skip the migrations


class ProjectConfig(AppConfig):
    """The project is an application too, so that Django finds its command."""

    name = __name__.removesuffix(".apps")

    def ready(self) -> None:
        """Register `create_queue`."""
        post_migrate.connect(create_queue, sender=apps.get_app_config("django_shop"))
