"""The hooks for `sqlite3`, whose authorizer shows the writes and the end of a transaction.

An authorizer can deadlock two threads that share a connection. The callback waits for the GIL while
it holds the connection's mutex, and most methods of a connection wait for that mutex while they
hold the GIL. This module therefore calls no such method while another thread may be running a
statement.
"""

import sqlite3
import sys
import threading
from functools import partial
from typing import Final

from leasekit.records.events.logger import warn_once
from leasekit.sql.adapters.base import TransactionWatch
from leasekit.sql.endings import TransactionEnding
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
# Writes to these tables are not the user's. Even a query can compile an update of one of SQLite's
# own tables, for a function such as `json_each`.
OWN_PREFIXES: Final = FENCE_TABLE, "leases_operation", "sqlite_"
REPLACED_WARNING: Final = (
    "set_authorizer was called in a fenced transaction, so its loss would go unnoticed; "
    "call it outside such transactions"
)

_hooks: Final[dict[int, _Hooks]] = {}  # by the identity of each connection that has the callback


def watch(ending: TransactionEnding, connection: sqlite3.Connection) -> None:
    """Install hooks that report to `ending`. Holders that fence one transaction share the hooks."""
    if hooks := _hooks.get(id(connection)):
        hooks.authorizer.expire_statements(connection)
    else:
        hooks = _hooks[id(connection)] = _Hooks(connection)
    hooks.add(ending, connection)


def avoid_deadlock(
    watch: TransactionWatch, ending: TransactionEnding, connection: sqlite3.Connection
) -> TransactionWatch:
    """Return a watch that leaves the connection alone while another thread can be using it."""
    thread_id = threading.get_ident()

    def may_be_open() -> bool:
        if threading.get_ident() != thread_id:
            return ending.is_open
        # The hooks see a COMMIT before it runs, and it can still fail. So check the connection even
        # after a commit, provided that no other thread can be using it.
        return (ending.is_open or _is_private(connection)) and connection.in_transaction

    def is_same() -> bool:
        return (ending.is_open and id(connection) in _hooks) or watch.is_same()

    return TransactionWatch(may_be_open, is_same)


class _Hooks:
    """The authorizer of one connection. A job that ends can remove its ending from any thread."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        # `_hooks` keeps this object alive, so it refers to the connection only through these
        # entries. Any other reference would keep the connection from ever being freed.
        self._endings: dict[TransactionEnding, sqlite3.Connection] = {}
        self._identity = id(connection)
        # The thread that is in the callback for a transaction or savepoint statement, if any.
        self._ending_thread_id: int | None = None
        self._savepoints: set[str] = set()  # those created since the first `fence`
        # True after the RELEASE of any other savepoint, which commits if it began the transaction.
        self._may_have_ended = False
        self.authorizer = Authorizer(connection, self._note_action, self._note_release)

    def add(self, ending: TransactionEnding, connection: sqlite3.Connection) -> None:
        """Add an ending."""
        ending.hooks.callback(self._remove, ending, threading.get_ident())
        self._endings[ending] = connection

    def _remove(self, ending: TransactionEnding, fencing_thread_id: int) -> None:
        """Remove an ending and, after the last one, the authorizer.

        If another thread may be using the connection, removing the authorizer could deadlock. It
        then stays installed, and reports to no ending.
        """
        connection, thread_id = self._endings.pop(ending), threading.get_ident()
        if self._endings or _hooks.get(self._identity) is not self:
            return
        is_in_own_transaction = ending.is_open and thread_id == fencing_thread_id
        if is_in_own_transaction or thread_id == self._ending_thread_id or _is_private(connection):
            del _hooks[self._identity]
            self.authorizer.remove(connection)

    def _note_action(
        self, action: int, first: str | None, second: str | None, database: str | None
    ) -> None:
        if action in BOUNDARIES:
            try:
                self._ending_thread_id = threading.get_ident()
                self._note_boundary(first, savepoint=second and second.lower())
            finally:
                self._ending_thread_id = None
        elif action in WRITES and database != "temp":
            self._note_write(first)

    def _note_boundary(self, verb: str | None, savepoint: str | None) -> None:
        self._may_have_ended = verb == "RELEASE" and savepoint not in self._savepoints
        if savepoint and verb == "BEGIN":
            self._savepoints.add(savepoint)
        for ending, connection in self._endings.copy().items():
            # An error or a RELEASE can have ended the transaction unseen, so check the connection.
            is_needed = connection.in_transaction if ending.is_open else ending.suspect_step
            # With autocommit=False, `close` sends a ROLLBACK as `rollback` does. Keep watching to
            # tell them apart: `rollback` goes on to BEGIN, and `close` drops the callback.
            may_be_closing = ending.is_open and connection.autocommit is False
            if not is_needed or (verb == "ROLLBACK" and not savepoint and not may_be_closing):
                ending.stop()
            elif verb == "COMMIT":
                ending.note_commit()
                if ending.suspect_step:
                    self.authorizer.expire_statements(connection)

    def _note_write(self, table: str | None) -> None:
        """Report a write to each ending.

        Do not stop an ending here. That could remove the authorizer, which must stay until SQLite
        has compiled the statement.
        """
        for ending in self._endings.copy():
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
        for ending, connection in self._endings.copy().items():
            # This thread has just used the connection, so it is unusable only if it was closed.
            if not _can_use(connection):
                ending.note_close(error, partial(self._would_lose_writes, ending))
                continue
            if ending.is_open:
                warn_once(REPLACED_WARNING)
            ending.unwatch()

    def _would_lose_writes(self, ending: TransactionEnding) -> bool:
        return ending.has_writes and not self._may_have_ended


def _is_private(connection: sqlite3.Connection) -> bool:
    """Return whether only this thread can use the connection.

    No attribute shows `check_same_thread`, so try to use the connection from a new thread.
    """
    if not _can_use(connection):
        return False
    answers: list[bool] = []
    thread = threading.Thread(target=lambda: answers.append(_can_use(connection)))
    start_with_signals_blocked(thread)
    thread.join()
    return answers == [False]


def _can_use(connection: sqlite3.Connection) -> bool:
    try:
        _ = connection.autocommit  # raises if closed or on the wrong thread, and takes no mutex
    except sqlite3.ProgrammingError:
        return False
    return True
