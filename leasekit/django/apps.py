"""Set the app up: SQLite's options, the system checks and the receiver that creates the tables."""

from django.apps import AppConfig
from django.core.checks import register
from django.db import connections
from django.db.models.signals import pre_migrate

from leasekit.django.checks import check_setup
from leasekit.django.database import original_names, queue_alias
from leasekit.django.sqlite import share_file
from leasekit.django.tables import create_tables


class LeasesConfig(AppConfig):
    """The configuration that Django finds for `"leasekit.django"`."""

    name = "leasekit.django"
    label = "leasekit"
    verbose_name = "Leases"

    def ready(self) -> None:
        """Register the app's parts. This opens no connection."""
        for alias, database in connections.settings.items():
            original_names.setdefault(alias, database["NAME"])
        register(check_setup)
        pre_migrate.connect(create_tables, sender=self)
        if queue_alias() in connections and connections[queue_alias()].vendor == "sqlite":
            share_file(connections[queue_alias()].settings_dict["NAME"])
