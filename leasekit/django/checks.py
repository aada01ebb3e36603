"""The app's system checks."""

from collections.abc import Iterator
from importlib.util import find_spec
from typing import Final

from django.apps import apps
from django.core import checks
from django.core.management import get_commands
from django.db import connections, router

from leasekit.django.database import queue_alias
from leasekit.sql import TABLES
from leasekit.sql.adapters.base import ENGINES

OTHER_DATABASE: Final = (
    "Add a PostgreSQL or SQLite database to DATABASES, set LEASES_DATABASE to its alias, and run "
    "`manage.py migrate --database ALIAS`."
)


def check_setup(**_: object) -> list[checks.CheckMessage]:
    """Return what keeps the app from working."""
    if queue_alias() not in connections:
        message = f"LEASES_DATABASE is {queue_alias()!r}, which is not in DATABASES."
        return [checks.Error(message, OTHER_DATABASE, id="leasekit.E001")]
    return list(_list_problems())


def _list_problems() -> Iterator[checks.CheckMessage]:
    connection = connections[queue_alias()]
    if connection.vendor not in ENGINES:
        message = (
            f"The queue cannot be in {connection.alias!r}, a {connection.display_name} database."
        )
        yield checks.Error(message, OTHER_DATABASE, id="leasekit.E002")
    elif connection.vendor == "postgresql" and not find_spec("psycopg"):
        hint = "Run `pip install 'psycopg[binary]'`."
        yield checks.Error("The queue requires psycopg 3.", hint, id="leasekit.E003")
    for model in apps.get_models():
        is_beside = model._meta.managed and router.allow_migrate_model(connection.alias, model)
        if is_beside and model._meta.db_table in TABLES:
            message = f"The queue needs the table name {model._meta.db_table!r}."
            hint = "Rename the model's table with Meta.db_table, before you install the app."
            yield checks.Error(message, hint, obj=model, id="leasekit.E004")
    if (other := get_commands()["flush"]) != "leasekit.django":
        message = f"The `flush` command of {other!r} keeps the jobs, although it restarts your IDs."
        hint = f"List 'leasekit.django' before {other!r} in INSTALLED_APPS."
        yield checks.Warning(message, hint, id="leasekit.W001")
