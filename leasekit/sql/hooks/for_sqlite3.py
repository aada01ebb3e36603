"""The hooks for `sqlite3`, which has only one: a callback that gets each statement.

That callback is a regular expression's `sub`, which calls Python code only for a match. `sqlite3`
ignores a callback's exception, so Python code for each row of `executemany` would lose a Ctrl-C.
"""

import re
import sqlite3
import sys
import weakref
from functools import partial
from typing import Final

from leasekit.records.events.logger import warn_once
from leasekit.sql.endings import COMMENTS, FENCE, WRITE_VERB, Ending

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

_traces: Final[dict[int, _Trace]] = {}  # by the identity of the connection


def watch(ending: Ending, connection: sqlite3.Connection) -> None:
    """Report to `ending`. Several holders can fence one transaction, and then share the trace."""
    trace = _traces.get(id(connection)) or _traces.setdefault(id(connection), _Trace(connection))
    trace.endings.append(ending)
    ending.hooks.callback(trace.remove, ending)
    ending.note_call = trace.update
    trace.update()


class _Trace:
    """The callback of one connection, for as long as any ending needs it."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self.endings: list[Ending] = []
        self._connection = connection
        self._pattern: re.Pattern[str] | None = None
        self._callback: weakref.ref[object] | None = None  # only the connection keeps it alive
        self._savepoints: set[str] = set()  # of the transaction, since the first `fence`
        self._may_have_ended = False  # at the last match

    def update(self) -> None:
        """Install the callback that the endings need now."""
        has_written = all(each.is_open and each.has_writes for each in self.endings)
        pattern = BOUNDARY if has_written else BOUNDARY_OR_WRITE
        if self.endings and pattern is not self._pattern:
            callback = partial(pattern.sub, self._note_match)
            self._pattern, self._callback = pattern, weakref.ref(callback, self._note_release)
            self._connection.set_trace_callback(callback)

    def remove(self, ending: Ending) -> None:
        """Remove an ending, and with the last one the callback."""
        self.endings.remove(ending)
        if not self.endings:
            _traces.pop(id(self._connection), None)
            if self._callback:
                self._callback = None
                self._connection.set_trace_callback(None)

    def _note_match(self, match: re.Match[str]) -> str:
        """Note a statement that is about to run."""
        if not self.endings:
            self._connection.set_trace_callback(None)  # which the work's own thread could not do
        verb, savepoint = (match["verb"] or "").upper(), (match["savepoint"] or "").lower()
        # An error or a RELEASE can have ended the transaction.
        has_ended = not self._connection.in_transaction
        # With autocommit=False, `rollback` then begins another transaction, and `close` does not.
        may_be_closing = self._connection.autocommit is False
        self._may_have_ended = verb == "RELEASE" and savepoint not in self._savepoints
        if verb == "SAVEPOINT":
            self._savepoints.add(savepoint)
        for ending in self.endings.copy():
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
        self.update()
        return ""

    def _note_release(self, _: object) -> None:
        """Note that the connection has dropped the callback, as it does when it is closed."""
        self._callback, error = None, sys.exception()
        is_closed = _is_closed(self._connection)
        for ending in self.endings.copy():
            if is_closed:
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
