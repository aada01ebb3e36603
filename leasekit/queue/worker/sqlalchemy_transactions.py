"""Roll back what a failed attempt has left open in SQLAlchemy, or the next job would commit it.

SQLAlchemy's events show which sessions and connections an attempt uses. A transaction is left alone
if it had writes before that, or if another thread or a running task has used it since.

This module does not import SQLAlchemy. It adds the listeners once the program does, which can be
during a job.
"""

import sys
import threading
from contextlib import closing
from contextvars import ContextVar
from types import ModuleType
from typing import Any, Final
from weakref import WeakKeyDictionary, WeakSet

from leasekit.util.context import current_task
from leasekit.util.import_hooks import ImportHooks
from leases import suppress_errors


class _Transaction:
    """What is known about the open transaction of a session or a connection."""

    def __init__(self, *, is_standalone: bool = False, has_writes: bool | None = None) -> None:
        self.is_standalone = is_standalone  # a job began it, and not as a part of a session
        self.has_writes = has_writes  # None if only the database can tell
        self.connections: WeakSet[Any] = WeakSet()  # of a session
        self.user: Transactions | None = None
        self.tasks: set[Any] = set()  # in which `user` has used it
        self.is_shared = False  # so a rollback could undo other work than that of `user`


class Transactions:
    """The sessions and connections that the attempt in the creator's context has used."""

    targets: WeakSet[Any] | None = None  # until it uses any

    def __init__(self) -> None:
        self.thread_id: int | None = threading.get_ident()  # None once the attempt has ended
        _hooks.activate()
        _current.set(self)

    def end(self, *, has_failed: bool) -> None:
        """Roll back after a failure."""
        for target in list(self.targets) if has_failed and self.targets else ():
            with suppress_errors(Exception):  # its connection is broken
                if target.in_transaction() and self._may_roll_back(target):
                    target.rollback()
        self.thread_id = None

    async def end_async(self, *, has_failed: bool) -> None:
        """Like `end`. The rollback of an asynchronous driver can suspend."""
        session_class = getattr(sys.modules.get("sqlalchemy.ext.asyncio"), "AsyncSession", None)
        if has_failed and self.targets and session_class:
            await session_class().run_sync(lambda _: self.end(has_failed=True))
        else:
            self.end(has_failed=has_failed)

    def _may_roll_back(self, target: Any) -> bool:
        if not self._has_alone(target):
            return False
        transaction = _transactions[target]
        if _is_connection(target):
            return transaction.is_standalone
        if _is_connection(target.bind):  # a test can mean to roll that back much later
            return self._may_roll_back(target.bind)
        if not transaction.is_standalone and target.get_transaction().origin.name != "AUTOBEGIN":
            return False  # the caller's `begin` block would refuse all later statements
        if not target.is_active:
            return True
        has_missed_connection = transaction.has_writes is None
        connections = [target.connection()] if has_missed_connection else transaction.connections
        return all(map(self._has_alone, connections))

    def _has_alone(self, target: Any) -> bool:
        transaction = _note_use(target)
        are_done = all(task.done() for task in transaction.tasks - {None, current_task()})
        return transaction.user is self and not transaction.is_shared and are_done


_current: Final[ContextVar[Transactions | None]] = ContextVar("transactions", default=None)
_transactions: Final[WeakKeyDictionary[Any, _Transaction]] = WeakKeyDictionary()


def _find_user() -> Transactions | None:
    user = _current.get()
    return user if user and user.thread_id == threading.get_ident() else None


def _note_use(target: Any) -> _Transaction:
    transaction = _transactions.get(target) or _transactions.setdefault(target, _Transaction())
    user = _find_user()
    if user and not (transaction.user and transaction.user.thread_id):
        transaction.user, transaction.tasks = user, set()
        transaction.is_shared = _has_writes(target, transaction)
        user.targets = user.targets or WeakSet()
        user.targets.add(target)
    if user and user is transaction.user:
        transaction.tasks.add(current_task())
    else:
        transaction.is_shared = True
    return transaction


def _has_writes(target: Any, transaction: _Transaction) -> bool:
    if not _is_connection(target):
        return bool(target.new or target.dirty or target.deleted)
    if transaction.has_writes is None:
        transaction.has_writes = True  # unless the database denies it
        with suppress_errors(Exception), closing(target.connection.cursor()) as cursor:
            if target.dialect.name == "sqlite":
                transaction.has_writes = target.connection.driver_connection.in_transaction
            elif target.dialect.name == "postgresql":
                cursor.execute("SELECT txid_current_if_assigned()")
                transaction.has_writes = cursor.fetchone()[0] is not None
    return bool(transaction.has_writes)


def _on_begin(target: Any) -> None:
    _transactions[target] = _Transaction(is_standalone=bool(_find_user()), has_writes=False)
    _note_use(target)


def _listen_to_engines(sqlalchemy: ModuleType) -> None:
    def on_statement(connection: Any, _: object, statement: object, *__: object) -> None:
        transaction = _note_use(connection)
        if not str(statement).lstrip()[:6].upper().startswith(("SELECT", "BEGIN")):
            transaction.has_writes = None

    if _has_events():
        listen, engine = sqlalchemy.event.listen, sqlalchemy.engine.Engine
        listen(engine, "begin", _on_begin)
        listen(engine, "before_cursor_execute", on_statement)


def _listen_to_sessions(orm: ModuleType) -> None:
    def on_session_begin(session: Any, transaction: Any) -> None:
        if transaction.parent is None:
            _on_begin(session)

    def on_session_connect(session: Any, _: object, connection: Any) -> None:
        _note_use(session).connections.add(connection)
        _note_use(connection).is_standalone &= connection is session.bind

    def on_session_use(session: Any, *_: object) -> None:
        _note_use(session)

    if _has_events():
        listen, session = sys.modules["sqlalchemy.event"].listen, orm.Session
        listen(session, "after_transaction_create", on_session_begin)
        listen(session, "after_begin", on_session_connect)
        listen(session, "before_attach", on_session_use)
        listen(session, "before_flush", on_session_use)
        listen(session, "do_orm_execute", lambda state: on_session_use(state.session))


def _has_events() -> bool:
    return bool(sys.modules["sqlalchemy"].__version__ >= "1.4")


def _is_connection(target: object) -> bool:
    return isinstance(target, sys.modules["sqlalchemy.engine"].Connection)


_hooks: Final = ImportHooks(
    {"sqlalchemy": _listen_to_engines, "sqlalchemy.orm": _listen_to_sessions}
)
