"""The hooks for `sqlite3`, which has only one: a callback that gets each statement.

That callback is a regular expression's `sub`, which calls Python code only for a match. `sqlite3`
ignores a callback's exception, so Python code for each row of `executemany` would lose a Ctrl-C.

The callback waits for the GIL while it has the connection's mutex, and most methods of a connection
wait for that mutex while they have the GIL. This module therefore calls none while another thread
can be running a statement.
"""

import re
import sqlite3
import sys
import threading
import weakref
from contextlib import suppress
from functools import partial
from typing import Any, Final

from leasekit.records.events.logger import warn_once
from leasekit.sql.adapters.base import TransactionWatch
from leasekit.sql.endings import COMMENTS, FENCE, WRITE_VERB, Ending
from leasekit.util.threads import start_with_signals_blocked

_BOUNDARY: Final = r"""(?P<verb>BEGIN|COMMIT|END|ROLLBACK(?!\s+(?:TRANSACTION\s+)?TO\b)
    |SAVEPOINT|RELEASE)\b\s*(?:SAVEPOINT\s+)?["'`\[]?(?P<savepoint>\w*)"""
# What matters in a transaction that has written, and what matters in any other.
BOUNDARY: Final = re.compile(rf"(?isx)\A(?![IUD]){COMMENTS}{_BOUNDARY}")
BOUNDARY_OR_WRITE: Final = re.compile(
    rf"(?is)\A{COMMENTS}(?:(?x:{_BOUNDARY})|{WRITE_VERB}|{FENCE.pattern})"
)
REPLACED_WARNING: Final = (
    "set_trace_callback was called in a fenced transaction, so its loss would go unnoticed; "
    "call it outside such transactions"
)

_traces: Final[dict[int, _Trace]] = {}  # by the identity of each connection that has the callback


def watch(ending: Ending, connection: sqlite3.Connection) -> None:
    """Report to `ending`. Several holders can fence one transaction, and then share the trace."""
    trace = _traces.get(id(connection)) or _traces.setdefault(id(connection), _Trace())
    ending.hooks.callback(trace.remove, ending)
    ending.note_call = trace.update
    trace.add(ending, connection)


def avoid_deadlock(
    watch: TransactionWatch, ending: Ending, connection: sqlite3.Connection
) -> TransactionWatch:
    """Return a watch that leaves the connection alone while another thread can be using it."""
    identity, thread_id = id(connection), threading.get_ident()

    def may_be_open() -> bool:
        if identity not in _traces:
            return connection.in_transaction
        return ending.is_open and (threading.get_ident() != thread_id or connection.in_transaction)

    def is_same() -> bool:
        if ending.is_open:
            return identity in _traces or watch.is_same()
        return not _can_be_shared(connection) and watch.is_same()  # its commit can have failed

    return TransactionWatch(may_be_open, is_same)


class _Trace:
    """The callback of one connection, for as long as any ending needs it."""

    def __init__(self) -> None:
        self._endings: list[Ending] = []
        self._connection: Any = None  # only while there are endings, or it would never be freed
        self._identity = self._thread_id = 0  # of that connection, and of its latest `fence`
        self._pattern: re.Pattern[str] | None = None
        self._callback: weakref.ref[object] | None = None  # only the connection keeps it alive
        self._calling_thread_id: int | None = None  # during the callback
        self._savepoints: set[str] = set()  # of the transaction, since the first `fence`
        self._may_have_ended = False  # at the last match

    def add(self, ending: Ending, connection: sqlite3.Connection) -> None:
        """Add an ending, and with the first one the callback."""
        self._endings.append(ending)
        self._connection, self._identity = connection, id(connection)
        self._thread_id = threading.get_ident()
        self.update()

    def update(self) -> None:
        """Install the callback that the endings need now."""
        has_written = all(each.is_open and each.has_writes for each in self._endings)
        pattern = BOUNDARY if has_written else BOUNDARY_OR_WRITE
        if self._endings and pattern is not self._pattern:
            callback = partial(pattern.sub, self._note_match)
            self._pattern, self._callback = pattern, weakref.ref(callback, self._note_release)
            self._connection.set_trace_callback(callback)

    def remove(self, ending: Ending) -> None:
        """Remove an ending, and with the last one the callback, or else leave it idle."""
        self._endings.remove(ending)
        if self._endings:
            return
        connection, self._connection, thread_id = self._connection, None, threading.get_ident()
        if self._callback and (
            thread_id == self._calling_thread_id
            or (thread_id == self._thread_id and (ending.is_open or not _can_be_shared(connection)))
        ):
            self._forget()
            connection.set_trace_callback(None)

    def _forget(self) -> None:
        self._callback = None
        _traces.pop(self._identity, None)

    def _note_match(self, match: re.Match[str]) -> str:
        """Note a statement that is about to run."""
        if self._endings:
            try:
                self._calling_thread_id = threading.get_ident()
                self._note_statement(match)
                self.update()
            finally:
                self._calling_thread_id = None
        return ""

    def _note_statement(self, match: re.Match[str]) -> None:
        verb, savepoint = (match["verb"] or "").upper(), (match["savepoint"] or "").lower()
        # An error or a RELEASE can have ended the transaction.
        has_ended = not self._connection.in_transaction
        # With autocommit=False, `rollback` then begins another transaction, and `close` does not.
        may_be_closing = self._connection.autocommit is False
        self._may_have_ended = verb == "RELEASE" and savepoint not in self._savepoints
        if verb == "SAVEPOINT":
            self._savepoints.add(savepoint)
        for ending in self._endings.copy():
            if ending.is_open and has_ended:
                ending.stop()
            elif verb in ("COMMIT", "END"):
                ending.note_commit()
            elif verb == "ROLLBACK" and not (ending.is_open and may_be_closing):
                ending.stop()
            elif not (verb or ending.is_open):
                ending.note_statement(match.string)
            elif not (verb or FENCE.match(match.string)):
                ending.has_writes = True

    def _note_release(self, _: object) -> None:
        """Note that the connection has dropped the callback, as it does when it is closed."""
        self._forget()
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
