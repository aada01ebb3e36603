"""Let Django's connections share a SQLite file with the workers."""

import os
from typing import Final
from weakref import WeakSet

from django.db import connections
from django.db.backends.signals import connection_created

from leasekit.backends.sqlite.own_lock import framework_locks
from leasekit.django.database import Connection, to_address
from leases import MANUAL_CHECKPOINTS

NO_CHECKPOINTS: Final = "PRAGMA wal_autocheckpoint = 0"  # see docs/operations/sqlite.md

_locking: Final = WeakSet[Connection]()  # whose `atomic` blocks begin with the write lock


def share_file(name: object) -> None:
    """Prepare each alias whose NAME is that of the queue's."""
    for alias, database in connections.settings.items():
        if str(database["NAME"]) == str(name):
            _set_options(connections[alias])
    connection_created.connect(_note_connection)
    framework_locks.add(_has_lock)


def _set_options(connection: Connection) -> None:
    """Change the options of every thread's connection, which share one dictionary of settings."""
    given = connection.settings_dict["OPTIONS"]
    # Otherwise, a transaction that reads and then writes fails at once if a worker has written.
    options = {"transaction_mode": "IMMEDIATE", **given}
    if MANUAL_CHECKPOINTS and NO_CHECKPOINTS not in (command := given.get("init_command", "")):
        options["init_command"] = f"{command};{NO_CHECKPOINTS}"
    if options != given:
        connection.settings_dict["OPTIONS"] = options
    if connection.connection and not connection.in_atomic_block:
        connection.close()  # which an earlier app has opened with the given options


def _note_connection(connection: Connection, **_: object) -> None:
    if connection.vendor == "sqlite" and connection.transaction_mode in ("IMMEDIATE", "EXCLUSIVE"):
        _locking.add(connection)


def _has_lock(path: str) -> bool:
    """Return whether a block of this process has a file's lock, so that no job is taken over."""
    blocks = (each for each in _locking.copy() if each.in_atomic_block)
    return any(os.path.realpath(to_address(each)) == path for each in blocks)
