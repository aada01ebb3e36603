"""Keep work from counting as complete before its fenced transactions are durable.

On PostgreSQL, the statement that locks the fence also makes the commit synchronous. SQLite cannot
change its setting inside a transaction, so the holder makes any sync that the commit leaves out.
"""

import errno
import os
import weakref
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

from leasekit.backends.postgres.replication import WAIT_CANCELLED, WAIT_FUNCTION
from leasekit.holds.calls import ActiveCall, Check, enclosing_calls
from leasekit.holds.files.durability import syncing
from leasekit.holds.gate import WriteGate
from leasekit.holds.participants import CheckList, Role
from leasekit.records.events.logger import warn_once
from leases import OutcomeUnknown, raise_if_interrupt

OFF: Final = 0  # values of PRAGMA synchronous
FULL: Final = 2
EXTRA: Final = 3
UNSUPPORTED_SYNC: Final = errno.EACCES, errno.EPERM, errno.EINVAL, errno.ENOTSUP
WARNING: Final = (
    "fenced transactions in %r are not durable with %s: after a power failure, work can be "
    "recorded as done although its rows are lost"
)


class _Commits(CheckList):
    role = Role.UNDURABLE_COMMIT


def _add_check(gate: WriteGate, calls: Sequence[ActiveCall], database: str, check: Check) -> None:
    """Run a database's check before the work succeeds, and before any of `calls` has a result."""
    gate.participants.find_or_add(_Commits).checks[database] = check
    for call in calls:
        call.result_checks[database] = check


def protect_file(gate: WriteGate, file: str, settings: Sequence[Any]) -> None:
    """Make a SQLite transaction durable, given the last columns of LOCK_FENCE."""
    synchronous, journal_mode = settings[0], settings[1]
    if synchronous == OFF:
        warn_once(WARNING, file, "PRAGMA synchronous = OFF")
    elif journal_mode in ("off", "memory"):
        warn_once(WARNING, file, f"PRAGMA journal_mode = {journal_mode.upper()}")
    elif journal_mode == "delete" and synchronous < EXTRA:  # deleting the journal is the commit
        _add_check(gate, enclosing_calls.get(), file, partial(_sync, os.path.dirname(file)))
    elif synchronous < FULL:
        # Closing the database file would drop SQLite's locks on it, but these two files have none.
        suffix = "-wal" if journal_mode == "wal" else "-journal"
        _add_check(gate, enclosing_calls.get(), file, partial(_sync, file + suffix))


def _sync(path: str) -> OSError | None:
    """Sync a file or a directory. Return the error if that fails."""
    try:
        # A missing WAL needs no sync, because SQLite syncs the database before it deletes one.
        with suppress(FileNotFoundError), syncing(path):
            pass
    except OSError as error:
        raise_if_interrupt(error)
        if error.errno not in UNSUPPORTED_SYNC:
            return error
        warn_once(WARNING, path, f"a file system that refuses the sync ({error.strerror})")
    return None


def protect_server(gate: WriteGate, driver: Any, settings: Sequence[Any]) -> None:
    """Watch a PostgreSQL transaction, given the last columns of LOCK_FENCE."""
    database, has_fsync, has_standbys, *_ = settings
    if not has_fsync:
        warn_once(WARNING, database, "fsync = off")
    if has_standbys:
        if driver not in _listeners:
            _listeners[driver] = _WarningListener(driver)
        listener = _listeners[driver]
        listener.gate = weakref.ref(gate)
        listener.calls = enclosing_calls.get()


class _WarningListener:
    """Fails the work that last fenced a connection, if a commit has not reached the standbys.

    If the wait for a synchronous standby is cancelled, PostgreSQL reports success, with a warning.
    """

    gate: weakref.ref[WriteGate]
    calls: Sequence[ActiveCall]  # that enclosed `fence`; asyncpg calls back in another context

    def __init__(self, driver: Any) -> None:
        if hasattr(driver, "add_notice_handler"):  # psycopg; psycopg2 has no callback
            driver.add_notice_handler(lambda notice: self._hear(notice.source_function))
        elif hasattr(driver, "add_log_listener"):  # asyncpg
            driver.add_log_listener(lambda _, notice: self._hear(notice.server_source_function))

    def _hear(self, source_function: str | None) -> None:
        gate = self.gate()
        if source_function == WAIT_FUNCTION and gate:
            message = f"a failover can lose a fenced transaction: {WAIT_CANCELLED}"
            _add_check(gate, self.calls, "server", partial(OutcomeUnknown, message))


_listeners: Final[weakref.WeakKeyDictionary[object, _WarningListener]] = weakref.WeakKeyDictionary()
