"""Keep a job's `leases add` from reaching $LEASES_DB by accident, if its worker has another --db.

$LEASE_WORKER has a digest of the worker's $LEASES_DB, a comma, and the worker's database. A command
that sets $LEASES_DB itself has chosen a database, so its value has another digest.
"""

import os
from typing import Final

from leasekit.backends.base import Backend
from leasekit.backends.handle import Database
from leasekit.backends.urls import DB_VARIABLE, locate
from leasekit.holds.default_database import is_same_database
from leasekit.records.steps.stored_format import digest
from leasekit.util.shell import quote

WORKER_VARIABLE: Final = "LEASE_WORKER"


def describe_worker(backend: Backend, db: str | None) -> str:
    """Return the value of $LEASE_WORKER. `db` is the worker's --db, which has no password."""
    if db is None or not (default := os.environ.get(DB_VARIABLE)):
        return ""
    return f"{digest(default)},{db if backend.is_server else backend.address}"


def check_target(handle: Database | None = None) -> None:
    """Raise ValueError if $LEASES_DB is inherited from a worker that uses another database.

    `handle` is the database of an application's tasks, which need not be that of $LEASES_DB.
    """
    inherited, _, db = os.environ.get(WORKER_VARIABLE, "").partition(",")
    if not db or inherited != digest(os.environ.get(DB_VARIABLE, "")):
        return
    default = locate()
    if locate(handle).address != default.address:
        return
    if not is_same_database(locate(db), default, os.environ.get("LEASE_NAME", "")):
        raise ValueError(
            f"{DB_VARIABLE} names {default.address!r}, but this job's worker uses another "
            f"database; choose one with --db, such as the worker's: --db {quote(db)}"
        )
