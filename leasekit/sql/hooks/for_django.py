"""The hooks for Django, which wrap the connection's methods that end a transaction.

An `atomic` block can roll back without raising an exception:

    with transaction.atomic():
        fence(connection, held)
        with suppress(IntegrityError):
            order.save()  # the error marks the whole block for rollback
"""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper

from leasekit.sql.endings import TransactionEnding
from leasekit.sql.hooks.base import has_failed, watch_writes, wrap


class DjangoHooks:
    """Watches the connection of the current thread."""

    def __init__(self, ending: TransactionEnding, connection: BaseDatabaseWrapper) -> None:
        self._ending = ending
        if not isinstance(connection, BaseDatabaseWrapper):  # it is `django.db.connection`
            connection = connections[connection.alias]
        self._connection = connection
        self._is_atomic = connection.in_atomic_block and connection.commit_on_exit
        self._is_requested = False  # whether `set_rollback` has asked for the next rollback
        # The savepoints that enclose the latest `fence` or step. A rollback to one would undo it.
        self._savepoints: list[str | None] = []
        self._would_lose_writes = watch_writes(ending, connection.connection, connection.connection)
        self._note_call()
        ending.note_call = self._note_call
        wrap(ending, connection, "set_rollback", self._set_rollback)
        wrap(ending, connection, "savepoint_rollback", self._roll_back_savepoint)
        wrap(ending, connection, "rollback", self._roll_back)
        wrap(ending, connection, "commit", self._commit)
        wrap(ending, connection, "close", self._close)

    def _note_call(self) -> None:
        self._savepoints = [*self._connection.savepoint_ids]

    @contextmanager
    def _set_rollback(self, *_: object) -> Iterator[None]:
        yield
        self._is_requested = self._connection.needs_rollback

    @contextmanager
    def _roll_back_savepoint(self, savepoint: str = "") -> Iterator[None]:
        """Report a loss if Django silently rolls back a savepoint around `fence` or a step."""
        is_silent = not (self._is_requested or self._ending.is_new(sys.exception()))
        self._is_requested = False
        if is_silent and savepoint in self._savepoints:
            self._ending.note_failed_commit()
        yield

    @contextmanager
    def _roll_back(self) -> Iterator[None]:
        """Report a loss if the exit of the outermost `atomic` block rolls back in silence."""
        if self._is_atomic and not (self._is_requested or self._connection.in_atomic_block):
            self._ending.note_failed_commit(sys.exception())
        yield
        self._ending.stop()

    @contextmanager
    def _commit(self) -> Iterator[None]:
        """Report a commit. After an early commit of a step, also watch the later statements."""
        ending, connection = self._ending, self._connection
        if not connection.in_atomic_block and has_failed(connection.connection):
            ending.note_failed_commit()
        yield
        if self._is_atomic:
            ending.stop()
            return
        was_open = ending.is_open
        ending.note_commit()
        if was_open and ending.suspect_step:
            # Insert at the front, because a user's `execute_wrapper` block pops the last item.
            connection.execute_wrappers.insert(0, self._execute)
            ending.hooks.callback(connection.execute_wrappers.remove, self._execute)

    def _execute(self, execute: Callable[..., Any], statement: object, *others: object) -> Any:
        self._ending.note_statement(str(statement))
        return execute(statement, *others)

    @contextmanager
    def _close(self) -> Iterator[None]:
        self._ending.note_close(sys.exception(), self._would_lose_writes)
        yield
