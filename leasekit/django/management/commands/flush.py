"""Django's `flush`, extended to the queue, whose jobs would otherwise meet new rows by old IDs."""

from typing import Any

from django.core.management.commands import flush
from django.db import transaction

from leasekit.django.database import queue_alias, queue_connection
from leasekit.django.tables import empty_tables


class Command(flush.Command):
    """Empties the queue in the transaction that empties the models' tables."""

    def handle(self, **options: Any) -> None:
        """Extend the one call that Django makes only after its question has been confirmed.

        The signal `post_migrate` would not do, because `migrate` sends it too.
        """
        if options["database"] != queue_alias():
            return super().handle(**options)
        connection = queue_connection()
        flush_models = connection.ops.execute_sql_flush

        def flush_all(statements: list[str]) -> None:
            with transaction.atomic(connection.alias):
                flush_models(statements)
                empty_tables(connection)

        connection.ops.execute_sql_flush = flush_all
        try:
            return super().handle(**options)
        finally:
            connection.ops.execute_sql_flush = flush_models
