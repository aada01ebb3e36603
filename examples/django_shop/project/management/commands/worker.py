"""The command `worker`."""

from django.core.management.base import BaseCommand

from ....models import tasks


class Command(BaseCommand):
    """Confirm orders until the process gets SIGTERM."""

    def handle(self, *args: object, **options: object) -> None:
        """Run the worker."""
        tasks.work(forever=True, grace=60)
