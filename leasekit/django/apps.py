"""Set the app up: SQLite's options, the system checks and the receiver that creates the tables."""

from django.apps import AppConfig
from django.core.checks import register
from django.db import connections
from django.db.models.signals import pre_migrate

from leasekit.django.checks import check_setup
from leasekit.django.database import Connection, queue_alias, queue_connection
from leasekit.django.tables import create_tables
from leases import MANUAL_CHECKPOINTS

NO_CHECKPOINTS = "PRAGMA wal_autocheckpoint = 0"  # see docs/operations/sqlite.md#sqlite-versions


class LeasesConfig(AppConfig):
    """The configuration that Django finds for `"leasekit.django"`."""

    name = "leasekit.django"
    label = "leasekit"
    verbose_name = "Leases"

    def ready(self) -> None:
        """Register the app's parts. This opens no connection."""
        register(check_setup)
        pre_migrate.connect(create_tables, sender=self)
        if queue_alias() in connections and queue_connection().vendor == "sqlite":
            file = str(queue_connection().settings_dict["NAME"])
            for alias, database in connections.settings.items():
                if str(database["NAME"]) == file:
                    _set_sqlite_options(connections[alias])


def _set_sqlite_options(connection: Connection) -> None:
    """Change the options of every thread's connection, which share one dictionary of settings."""
    given = connection.settings_dict["OPTIONS"]
    # Otherwise, a transaction that reads and then writes fails at once if a worker has written.
    options = {"transaction_mode": "IMMEDIATE", **given}
    if MANUAL_CHECKPOINTS and NO_CHECKPOINTS not in (command := given.get("init_command", "")):
        options["init_command"] = f"{command};{NO_CHECKPOINTS}"
    if options != given:
        connection.settings_dict["OPTIONS"] = options
        connection.close()  # in case an earlier app has made a query
