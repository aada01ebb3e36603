"""The command `worker`."""

from django.core.management.base import BaseCommand

from leasekit import work

from ....models import confirm
from ...database import queue_url


class Command(BaseCommand):
    """Confirm orders until the process gets SIGTERM."""

    def handle(self, *args: object, **options: object) -> None:
        """Run the worker."""
        work(confirm, db=queue_url(), forever=True, grace=60, limit=120)
