"""The hooks for psycopg 3, which has no events to listen to.

A `transaction` block has begun before `fence` is called, so it is too late to wrap its `__exit__`.
However, that exit calls the connection's `wait` method, as every other command does. The hooks
therefore wrap `wait`, and find out from the stack which command has called it.
"""

import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any, Final, Literal

import psycopg
from psycopg.pq import ExecStatus, TransactionStatus

from leasekit.sql.endings import COMMENTS, TransactionEnding, list_frames
from leasekit.sql.hooks.base import FIND_FENCED_WRITES, FIND_UNFENCED_WRITES, wrap

COMMAND: Final = re.compile(rf"(?is){COMMENTS}(?:(COMMIT|END)|ROLLBACK|ABORT)\b(?!.*\bTO\b)")

Command = Literal["commit", "rollback", "exit", ""]  # "exit" leaves a `transaction` block


class PsycopgHooks:
    """Watches a synchronous or an asynchronous connection."""

    def __init__(self, ending: TransactionEnding, connection: psycopg.BaseConnection[Any]) -> None:
        self._ending, self._pgconn = ending, connection.pgconn
        is_async = isinstance(connection, psycopg.AsyncConnection)
        wrap(ending, connection, "wait", self._wait, is_async=is_async)
        wrap(ending, connection, "rollback", self._roll_back, is_async=is_async)
        wrap(ending, connection, "close", self._close, is_async=is_async)
        ending.check_at_end = self._check_later_transaction

    @contextmanager
    def _wait(self, *_: object) -> Iterator[None]:
        ending = self._ending
        had_failed = self._pgconn.transaction_status == TransactionStatus.INERROR
        if ending.suspect_step:
            self._note_later_command(_find_command())
        try:
            yield
        except BaseException:
            if self._pgconn.transaction_status == TransactionStatus.IDLE:
                ending.stop()  # the caller knows that its commit has failed
            raise
        if ending.is_open and self._pgconn.transaction_status == TransactionStatus.IDLE:
            self._note_end(_find_command(), had_failed=had_failed)

    def _note_end(self, command: Command, *, had_failed: bool) -> None:
        """Report the command that has ended the fenced transaction.

        If the transaction had failed, the server answers COMMIT with a rollback and no error:

            with connection.transaction():
                fence(connection, held)
                with suppress(UniqueViolation):
                    connection.execute("INSERT ...")
        """
        if had_failed and command in ("commit", "exit"):
            self._ending.note_failed_commit(sys.exception() if command == "exit" else None)
        elif command == "commit":
            self._ending.note_commit()
        else:
            self._ending.stop()

    def _note_later_command(self, command: Command) -> None:
        """Check a command that follows the early commit of a step, before the command runs."""
        if not self._ending.is_own_call():  # a pool has lent the connection again
            self._ending.stop()
        elif command:
            self._check_later_transaction()
            if command == "commit":
                self._ending.note_commit()
            else:
                self._ending.stop()

    @contextmanager
    def _roll_back(self) -> Iterator[None]:
        """Treat a pool's rollback as a close, because the program has not asked for it.

        A pool rolls back any connection that is returned to it with an open transaction.
        """
        if (frame := _find_method()) and frame.f_globals["__name__"].startswith("psycopg_pool"):
            self._note_close()
        yield

    @contextmanager
    def _close(self) -> Iterator[None]:
        self._note_close()
        yield

    def _note_close(self) -> None:
        self._check_later_transaction()
        self._ending.note_close(
            sys.exception(),
            lambda: self._ending.has_writes or self._has_row(FIND_FENCED_WRITES) is not False,
        )

    def _check_later_transaction(self) -> None:
        """Give the work up if the transaction after an early commit has written without a fence.

        This queries the server, because the hooks do not examine each statement for writes.
        """
        ending = self._ending
        if ending.suspect_step and ending.is_own_call() and self._has_row(FIND_UNFENCED_WRITES):
            ending.note_split()

    def _has_row(self, query: str) -> bool | None:
        """Return whether a query in the open transaction finds a row, or None if it cannot run."""
        pgconn = self._pgconn
        if pgconn.transaction_status != TransactionStatus.INTRANS or pgconn.pipeline_status:
            return None
        # Use a savepoint, because the query fails if a hosted server denies access to the locks.
        pgconn.exec_(b"SAVEPOINT leases_check")
        result = pgconn.exec_(query.encode())
        pgconn.exec_(b"ROLLBACK TO leases_check; RELEASE leases_check")
        return bool(result.ntuples) if result.status == ExecStatus.TUPLES_OK else None


def _find_method() -> FrameType | None:
    """Return the innermost frame in psycopg or psycopg_pool: the caller of the wrapped method."""
    for frame in list_frames():
        if frame.f_globals.get("__name__", "").startswith("psycopg"):
            return frame
    return None


def _find_command() -> Command:
    """Return how the psycopg method that called `wait` ends a transaction, or "" if it does not."""
    if (frame := _find_method()) is None:
        return ""
    name, arguments = frame.f_code.co_name, frame.f_locals
    if name in ("commit", "tpc_commit"):
        return "commit"
    if name in ("__exit__", "__aexit__") and hasattr(arguments["self"], "force_rollback"):
        return "rollback" if arguments["self"].force_rollback else "exit"
    query = arguments.get("query")
    if isinstance(query, str) and (match := COMMAND.match(query)):
        return "commit" if match[1] else "rollback"
    return "rollback" if name in ("rollback", "tpc_rollback") else ""
