"""The option --tasks: import an application's tasks."""

import os
import re
import sys
from importlib import import_module

from leasekit.backends.urls import DB_VARIABLE, locate
from leasekit.cli.exits import CommandError, ExitStatus, usage_errors
from leasekit.queue.tasks.registry import Tasks


def import_tasks(reference: str, db: str | None) -> Tasks:
    """Return the object that MODULE:NAME refers to. `db` becomes its default database."""
    module, _, attribute = reference.partition(":")
    if not re.fullmatch(r"\w+(\.\w+)*:\w+(\.\w+)*", reference):
        raise _usage_error(f"expected MODULE:NAME, as in app:tasks, not {reference!r}")
    if db is not None:
        with usage_errors():
            backend = locate(db)
        os.environ[DB_VARIABLE] = db if backend.is_server else backend.address
    sys.path.insert(0, os.getcwd())
    try:
        imported: object = import_module(module)
    except ModuleNotFoundError as error:
        if not f"{module}.".startswith(f"{error.name}."):  # the application imports it
            raise
        raise _usage_error(str(error)) from None
    for name in attribute.split("."):
        imported = getattr(imported, name, None)
    if not isinstance(imported, Tasks):
        raise _usage_error(f"module {module!r} has no Tasks object named {attribute!r}")
    if db is not None and (own := locate(imported._database.find()).address) != backend.address:
        raise _usage_error(f"{reference} uses {own!r}, and --db names another database")
    return imported


def _usage_error(message: str) -> CommandError:
    return CommandError(ExitStatus.USAGE, f"--tasks: {message}")
