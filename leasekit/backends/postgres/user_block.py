"""Hand a transaction to the user's SQL, and keep that SQL from ending it."""

import threading
import weakref
from collections.abc import Callable
from typing import Final

import psycopg
from psycopg.pq import TransactionStatus

from leasekit.backends.postgres.connection import ConnectionManager
from leasekit.backends.postgres.driver import ENDED
from leasekit.backends.postgres.timeouts import to_milliseconds
from leases import BLOCK_HAS_ENDED, BlockOpener

# The user's SQL gets the full timeout for each lock, and no other limit. A COMMIT evaluates the
# held cursor, which fails with ENDED in its message and rolls back, unless `finish` has closed it.
ENTER_BLOCK: Final = f"""
SELECT pg_current_xact_id()::text, current_setting('synchronous_commit');
DECLARE leases_block CURSOR WITH HOLD FOR SELECT current_setting('{ENDED}');
SET LOCAL lock_timeout = {{lock_ms}};
SET LOCAL statement_timeout TO DEFAULT;
SET LOCAL idle_in_transaction_session_timeout TO DEFAULT
"""
# The user's SQL may have lowered synchronous_commit, and only its value at COMMIT matters.
VERIFY_BLOCK: Final = """
SELECT pg_current_xact_id()::text,
       set_config('synchronous_commit', CASE current_setting('synchronous_commit')
                  WHEN 'remote_apply' THEN 'remote_apply' ELSE %s END, true)
"""
ALLOW_COMMIT: Final = "; CLOSE leases_block"


class UserBlock:
    """An open `guard` or `transaction` block, whose lease or fence has been checked."""

    def __init__(
        self, manager: ConnectionManager, timeout_seconds: float, opener: BlockOpener
    ) -> None:
        self._opener = weakref.proxy(opener)  # whose frames would keep an abandoned block open
        self._thread_id = threading.get_ident()
        self._manager = manager
        self._is_joined = False
        manager.clear_lock_deadline()
        (row,) = manager.execute(ENTER_BLOCK.format(lock_ms=to_milliseconds(timeout_seconds)))
        self._transaction_id, self._synchronous_commit = row

    def check_may_send(self) -> None:
        """Refuse SQL while the block is suspended, or after its transaction has ended."""
        if threading.get_ident() == self._thread_id:  # the block can hand SQL to another thread
            self._opener.check_is_running()
        connection = self._manager.connection
        if connection.pgconn.transaction_status == TransactionStatus.IDLE:
            raise psycopg.ProgrammingError(ENDED)

    def join(self, operation: Callable[[], bool]) -> bool:
        """Run `operation` in this block."""
        self._opener.check_is_running()
        if self._is_joined:  # a signal handler's call would hang, or overwrite the other's result
            raise RuntimeError("cannot call complete() during another call of it in a block")
        try:
            self._is_joined = True
            self._verify()
            return operation()
        finally:
            self._is_joined = False

    def finish(self) -> None:
        """Verify the block, and allow its commit."""
        try:
            self._verify(ALLOW_COMMIT)
        except psycopg.errors.InvalidCursorName:
            raise psycopg.ProgrammingError(ENDED) from None

    def _verify(self, then: str = "") -> None:
        """Restore durability. Raise ProgrammingError if the block tried to end its transaction.

        A transaction that it has begun afterwards is not protected by the lease or the fence.
        """
        if self._manager.connection.ended:
            raise psycopg.ProgrammingError(ENDED)
        statement = self._manager.bind(VERIFY_BLOCK, (self._synchronous_commit,))
        ((transaction_id, _),) = self._manager.execute(statement + then)
        if transaction_id != self._transaction_id:
            raise psycopg.ProgrammingError(ENDED)


def refuse_outside_calls(reference: weakref.ref[ConnectionManager]) -> None:
    """Refuse the SQL of a caller that has kept a block's connection. It would never commit."""
    if not ((manager := reference()) and manager.is_busy):
        raise psycopg.ProgrammingError(BLOCK_HAS_ENDED)
