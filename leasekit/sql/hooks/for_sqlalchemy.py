"""The hooks for SQLAlchemy 2: event listeners, and wrappers for what the events do not show.

With asyncio, the hooks run in a greenlet, which sees neither the caller's frames nor the exception
that the caller is handling. `_find_awaiting_frame` and `_find_awaiting_exception` recover them.
"""

import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from types import FrameType
from typing import Any, Final
lazy import asyncio

from sqlalchemy import Connection, Transaction, event
from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.orm import Session

from leasekit.records.events.exceptions import walk_exceptions
from leasekit.sql.endings import TransactionEnding, list_frames
from leasekit.sql.hooks.base import has_failed, has_row, watch_writes, wrap

INNER_MODULES: Final = "sqlalchemy", "leasekit.sql.hooks"


class SQLAlchemyHooks:
    """Watches a connection, and the session that uses it, if there is one.

    Args:
        ending: Receives the reports.
        listeners: Removes the event listeners later, because SQLAlchemy cannot remove a listener
            while it is calling it.
        target: The synchronous session or connection that was fenced.
        connection: The connection that `target` uses.
    """

    def __init__(
        self,
        ending: TransactionEnding,
        listeners: ExitStack,
        target: Connection | Session,
        connection: Connection,
    ) -> None:
        self._ending, self._listeners, self._connection = ending, listeners, connection
        self._session = target if isinstance(target, Session) else None
        self._transaction = transaction = self._session and self._session.get_transaction()
        self._dbapi: Any = connection.connection.dbapi_connection
        self._driver = connection.connection.driver_connection
        self._is_async = connection.dialect.is_async
        self._would_lose_writes = watch_writes(ending, self._dbapi, self._driver)
        self._has_unflushed = self._has_rolled_back = False
        self._listen(connection, "commit", self._note_commit)
        self._listen(connection, "rollback", self._note_rollback)
        if not self._session:
            wrap(ending, connection, "close", self._close_connection)
        else:
            wrap(ending, self._session, "close", self._close_session)
            wrap(ending, self._session, "rollback", self._roll_back_session)
            wrap(ending, transaction, "commit", self._commit_session)
            wrap(ending, transaction, "rollback", self._roll_back_session)
            wrap(ending, transaction, "close", self._close_transaction)
        ending.note_failure = self._note_failure
        ending.check_at_end = self._check_at_end

    def _listen(self, source: object, name: str, listener: Callable[..., None]) -> None:
        event.listen(source, name, listener)
        self._listeners.callback(_remove_listener, source, name, listener)

    # ---- The connection

    def _note_commit(self, _: Connection) -> None:
        ending = self._ending
        if not ending.is_open:
            return
        # asyncpg does not report whether the transaction has failed, so try a query.
        is_asyncpg = self._connection.dialect.driver == "asyncpg"
        if has_failed(self._driver) or (is_asyncpg and not has_row(self._dbapi, "SELECT 1")):
            ending.note_failed_commit()
            return
        if _is_called_by(Transaction.__exit__):  # the exit of a connection's or a session's block
            ending.stop()
            return
        ending.note_commit(_find_awaiting_frame() if self._is_async else None)
        if ending.suspect_step:
            self._watch_statements(self._connection)
        if ending.suspect_step and self._session:
            self._listen(self._session, "after_begin", self._note_next_connection)

    def _note_rollback(self, _: Connection) -> None:
        ending = self._ending
        if ending.is_open and _is_called_by(Transaction.close):
            error = self._find_exception()
            ending.note_close(error, lambda: self._has_unflushed or self._would_lose_writes())
        elif ending.is_open and ending.is_new(sys.exception()) and self._is_in_session():
            # A failed flush rolls back like this. Whether that is a loss depends on whether the
            # caller catches the error, so `_note_failed_flush` decides later.
            self._has_rolled_back = True
        else:
            self._check_refusal()
            ending.stop()

    @contextmanager
    def _close_connection(self) -> Iterator[None]:
        yield
        self._check_refusal()
        self._stop()

    def _stop(self) -> None:
        self._ending.stop()
        self._listeners.close()

    # ---- The session

    @contextmanager
    def _close_session(self) -> Iterator[None]:
        """Note the pending changes first, because `close` discards them before it rolls back."""
        self._note_unflushed()
        self._check_refusal()
        yield
        # The transaction stays open if the session had only joined that of its connection.
        if not self._ending.is_open:
            self._stop()

    @contextmanager
    def _roll_back_session(self, *_: object) -> Iterator[None]:
        self._note_unflushed()
        self._check_refusal()
        self._ending.stop()
        yield

    def _note_unflushed(self) -> None:
        if (session := self._session) and (
            session.new or session.deleted or any(map(session.is_modified, session.dirty))
        ):
            self._has_unflushed = True
            self._ending.note_later_write()

    @contextmanager
    def _commit_session(self, *_: object) -> Iterator[None]:
        try:
            yield
        except BaseException:
            self._ending.stop()  # the caller knows that it has failed
            raise

    @contextmanager
    def _close_transaction(self, *_: object) -> Iterator[None]:
        if self._has_rolled_back:
            self._note_failed_flush(self._find_exception())
        yield

    def _is_in_session(self) -> bool:
        return self._session is not None and self._session.get_transaction() is self._transaction

    def _note_failed_flush(self, error: BaseException | None) -> None:
        """Report a loss if the program has caught the error of a flush, and has not rolled back."""
        if self._session and not self._session.is_active:
            self._ending.note_failed_commit(error)
        self._ending.stop()

    def _check_at_end(self) -> None:
        if self._has_rolled_back:
            self._note_failed_flush(None)
        elif self._ending.suspect_step:
            self._note_unflushed()

    # ---- After a step was committed early

    def _note_next_connection(self, _: Session, __: object, connection: Connection) -> None:
        is_new = connection.engine is self._connection.engine and connection is not self._connection
        if self._ending.suspect_step and is_new:
            self._watch_statements(connection)

    def _watch_statements(self, connection: Connection) -> None:
        def note(_: Connection, __: object, statement: str, *___: object) -> None:
            if self._ending.suspect_step:
                self._ending.note_statement(statement)

        self._listen(connection, "before_cursor_execute", note)

    def _check_refusal(self) -> None:
        if self._ending.suspect_step:
            self._note_failure(self._find_exception())

    def _note_failure(self, error: BaseException | None) -> None:
        """Give the work up if `error` is SQLAlchemy's refusal of a statement after an early commit.

        A `begin` block refuses every statement that follows a commit inside it, so no listener sees
        the rest of the step:

            with session.begin():
                ...  # `fence`, `record_once` and the step's first writes
                session.commit()
                session.execute(...)  # raises InvalidRequestError
        """
        if self._ending.suspect_step and InvalidRequestError in map(type, walk_exceptions(error)):
            self._ending.note_split()

    def _find_exception(self) -> BaseException | None:
        if not self._is_async:
            return sys.exception()
        error: BaseException | None = self._dbapi.run_async(_find_awaiting_exception)
        return sys.exception() or error


def _is_called_by(method: Callable[..., object]) -> bool:
    """Return whether SQLAlchemy has sent the current event from inside `method`."""
    for frame in list_frames():
        if not frame.f_globals.get("__name__", "").startswith(INNER_MODULES):
            break
        if frame.f_code is method.__code__:
            return True
    return False


def _remove_listener(source: object, name: str, listener: Callable[..., None]) -> None:
    if not (isinstance(source, Connection) and source.closed):  # a closed one sends no events
        event.remove(source, name, listener)


def _find_awaiting_frame() -> FrameType | None:
    """Return the frame that has switched to this greenlet, and so leads to the caller's frames."""
    from greenlet import getcurrent  # type: ignore[import-untyped, unused-ignore]

    frame: FrameType | None = getcurrent().parent.gr_frame
    return frame


async def _find_awaiting_exception(_: object) -> BaseException | None:
    """Return the exception that the asynchronous caller is handling, or None.

    `async with` closes a session or a connection in a separate task, where `sys.exception()` is
    None. The exception is then an argument of the `__aexit__` that is waiting for that task.
    """
    graph = asyncio.capture_call_graph()
    frames = (
        [entry.frame for each in graph.awaited_by for entry in each.call_stack] if graph else []
    )
    exits = (frame for frame in frames if frame.f_code.co_name == "__aexit__")
    values = (value for frame in exits for value in frame.f_locals.values())
    errors = (value for value in values if isinstance(value, BaseException))
    return sys.exception() or next(errors, None)
