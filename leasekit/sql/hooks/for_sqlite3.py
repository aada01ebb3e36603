"""The hooks for `sqlite3`, whose authorizer shows the writes and the end of a transaction.

A callback waits for the GIL while it has the connection's mutex, and most methods of a connection
wait for that mutex while they have the GIL. This module therefore calls none while another thread
can be running a statement.
"""

import sqlite3
import sys
import threading
from contextlib import suppress
from functools import partial
from typing import Any, Final

from leasekit.records.events.logger import warn_once
from leasekit.sql.adapters.base import TransactionWatch
from leasekit.sql.endings import Ending
from leasekit.sql.hooks.authorizer import Authorizer
from leasekit.util.threads import start_with_signals_blocked

WRITES: Final = frozenset(
    (
        sqlite3.SQLITE_INSERT,
        sqlite3.SQLITE_UPDATE,
        sqlite3.SQLITE_DELETE,
        sqlite3.SQLITE_CREATE_TABLE,
        sqlite3.SQLITE_ALTER_TABLE,
    )
)
BOUNDARIES: Final = frozenset((sqlite3.SQLITE_TRANSACTION, sqlite3.SQLITE_SAVEPOINT))
FENCE_TABLE: Final = "leases_fence"
# Even a query can compile an update of SQLite's own table, for a function such as `json_each`.
OWN_PREFIXES: Final = FENCE_TABLE, "leases_operation", "sqlite_"
REPLACED_WARNING: Final = (
    "set_authorizer was called in a fenced transaction, so its loss would go unnoticed; "
    "call it outside such transactions"
)

_hooks: Final[dict[int, _Hooks]] = {}  # by the identity of each connection that has the callback


def watch(ending: Ending, connection: sqlite3.Connection) -> None:
    """Report to `ending`. Several holders can fence one transaction, and then share the hooks."""
    if hooks := _hooks.get(id(connection)):
        hooks.authorizer.expire_statements(connection)
    else:
        hooks = _hooks[id(connection)] = _Hooks(connection)
    hooks.add(ending, connection)


def avoid_deadlock(
    watch: TransactionWatch, ending: Ending, connection: sqlite3.Connection
) -> TransactionWatch:
    """Return a watch that leaves the connection alone while another thread can be using it."""
    identity, thread_id = id(connection), threading.get_ident()

    def may_be_open() -> bool:
        if identity not in _hooks:
            return connection.in_transaction
        return ending.is_open and (threading.get_ident() != thread_id or connection.in_transaction)

    def is_same() -> bool:
        if ending.is_open:
            return identity in _hooks or watch.is_same()
        return not _can_be_shared(connection) and watch.is_same()  # its commit can have failed

    return TransactionWatch(may_be_open, is_same)


class _Hooks:
    """The authorizer of one connection, for as long as any ending needs it."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._endings: list[Ending] = []
        self._connection: Any = None  # only while there are endings, or it would never be freed
        self._identity = id(connection)
        self._thread_id = 0  # of the latest `fence`
        self._ending_thread_id: int | None = None  # while it compiles the end of a transaction
        self._savepoints: set[str] = set()  # of the transaction, since the first `fence`
        self._may_have_ended = False  # at the last action
        self.authorizer = Authorizer(connection, self._note_action, self._note_release)

    def add(self, ending: Ending, connection: sqlite3.Connection) -> None:
        """Add an ending."""
        ending.hooks.callback(self._remove, ending)
        self._endings.append(ending)
        self._connection, self._thread_id = connection, threading.get_ident()

    def _remove(self, ending: Ending) -> None:
        """Remove an ending, and with the last one the authorizer, or else leave that idle."""
        self._endings.remove(ending)
        if self._endings:
            return
        connection, self._connection, thread_id = self._connection, None, threading.get_ident()
        if _hooks.get(self._identity) is self and (
            thread_id == self._ending_thread_id
            or (thread_id == self._thread_id and (ending.is_open or not _can_be_shared(connection)))
        ):
            del _hooks[self._identity]
            self.authorizer.remove(connection)

    def _note_action(
        self, action: int, first: str | None, second: str | None, database: str | None
    ) -> None:
        if not self._endings:
            return
        if action in BOUNDARIES:
            try:
                self._ending_thread_id = threading.get_ident()
                self._note_boundary(first, savepoint=second and second.lower())
            finally:
                self._ending_thread_id = None
        elif action in WRITES and database != "temp":
            self._note_write(first)

    def _note_boundary(self, verb: str | None, savepoint: str | None) -> None:
        connection = self._connection
        has_ended = not connection.in_transaction  # as it has after some errors, or a RELEASE
        # With autocommit=False, `rollback` then begins another transaction, and `close` does not.
        may_be_closing = connection.autocommit is False
        self._may_have_ended = verb == "RELEASE" and savepoint not in self._savepoints
        if savepoint and verb == "BEGIN":
            self._savepoints.add(savepoint)
        for ending in self._endings.copy():
            if (ending.is_open and has_ended) or not (ending.is_open or ending.suspect_step):
                ending.stop()
            elif verb == "COMMIT":
                ending.note_commit()
            elif verb == "ROLLBACK" and not savepoint and not (ending.is_open and may_be_closing):
                ending.stop()
        if verb == "COMMIT" and self._endings:
            self.authorizer.expire_statements(connection)

    def _note_write(self, table: str | None) -> None:
        """The authorizer must stay until SQLite has compiled the statement, so remove no ending."""
        for ending in self._endings:
            if table and table.startswith(OWN_PREFIXES):
                if table == FENCE_TABLE:
                    ending.suspect_step = ""
            elif ending.is_open:
                ending.has_writes, self._may_have_ended = True, False
            else:
                ending.note_later_write()

    def _note_release(self) -> None:
        """Note that the connection has dropped the callback, as it does when it is closed."""
        _hooks.pop(self._identity, None)
        error = sys.exception()
        for ending in self._endings.copy():
            if _is_closed(self._connection):
                ending.note_close(error, partial(self._would_lose_writes, ending))
                continue
            if ending.is_open:
                warn_once(REPLACED_WARNING)
            ending.unwatch()

    def _would_lose_writes(self, ending: Ending) -> bool:
        return ending.has_writes and not self._may_have_ended


def _is_closed(connection: sqlite3.Connection) -> bool:
    try:
        _ = connection.in_transaction
    except sqlite3.ProgrammingError:
        return True
    return False


def _can_be_shared(connection: sqlite3.Connection) -> bool:
    """Return whether it has check_same_thread=False, which only another thread can tell."""
    cursors = []

    def try_to_use() -> None:
        with suppress(sqlite3.ProgrammingError):
            cursors.append(connection.cursor())  # which takes no mutex

    thread = threading.Thread(target=try_to_use, name="leasekit-probe")
    start_with_signals_blocked(thread)
    thread.join()
    return bool(cursors)
