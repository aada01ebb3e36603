"""Wait for the lock on the fence, and find out who has it if that takes too long.

A worker that is paused in a fenced transaction keeps its lock. SQLite ends the wait after the
connection's timeout. PostgreSQL waits indefinitely by default, so this module sets a timeout for
the one statement, inside a savepoint that keeps the caller's transaction usable.
"""

from __future__ import annotations

import math
import os
import sqlite3
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from leasekit.backends.base import Parameters, Row
from leasekit.backends.lock_holder import describe_lock_holder
from leasekit.events.logger import get_logger
from leasekit.lease.calls import enclosing_calls
from leasekit.lease.lock_waits import Blockage, find_blockage
from leasekit.lease.write_gate import WriteGate
from leasekit.sql import statements
from leasekit.sql.adapters.base import Adapter
from leasekit.sql.state import FencedTransaction, state_of

LOCK_TIMEOUT: Final = "55P03"  # SQLSTATEs
QUERY_CANCELLED: Final = "57014"
NO_TRANSACTION: Final = "25P01"
ENCLOSED_WAIT_SECONDS: Final = 2.0  # for a transaction that has started a graph in the background
MIN_LATER_WAIT_SECONDS: Final = 5.0  # the server looks for a deadlock only after a second
MAX_TIMEOUT_MS: Final = 2**31 - 1
TRANSACTION_IDS: Final = 2**32  # pg_locks shows the lower half of an ID
MAX_LISTED_BACKENDS: Final = 3
AUTOCOMMIT_MESSAGE: Final = "fence requires a transaction, but the connection is in autocommit mode"
SERVER_REMEDY: Final = (
    "resume or kill that worker, or end its session with pg_terminate_backend(); "
    "set idle_in_transaction_session_timeout to let the server do so"
)


class _Backend(NamedTuple):
    """A row of LIST_BLOCKERS. The server hides the state and the address from other roles."""

    pid: int | None  # None for a prepared transaction
    transaction_id: int
    state: str | None
    application: str | None
    address: str | None

    def __str__(self) -> str:
        details = [os.fsdecode(each) for each in (self.state, self.address) if each]
        if self.application:
            details.append(repr(os.fsdecode(self.application)))
        name = f"backend {self.pid}" if self.pid else "a prepared transaction"
        return f"{name} ({', '.join(details)})" if details else name


class ServerLock:
    """One wait for the lock on PostgreSQL. A job stops waiting for another holder after one `ttl`.

    Args:
        adapter: The connection that takes the lock.
        gate: The holder.
        enclosing: The transactions that would wait for this one, if they are still open.
    """

    def __init__(
        self, adapter: Adapter, gate: WriteGate, enclosing: Sequence[FencedTransaction]
    ) -> None:
        self._adapter = adapter
        self._gate = gate
        self._enclosing_ids = [transaction.id for transaction in enclosing if transaction.id]
        # A requeue would leave the outcome of an enclosing effect unknown.
        self._may_stop = gate.kind == "job" and not enclosing_calls.get()
        self._ttl_seconds = gate.client.ttl_ms / 1000
        self._timeout_seconds = self._ttl_seconds  # of the next try
        if self._enclosing_ids:
            self._timeout_seconds = min(self._ttl_seconds, ENCLOSED_WAIT_SECONDS)
        self._started = time.monotonic()
        self._has_warned = False
        self._had_no_blocker = False

    async def acquire(self, template: str, parameters: Parameters) -> Row:
        """Run a form of LOCK_FENCE until it returns its row."""
        decision = self._gate.calls.decision
        if self._may_stop and decision and find_blockage(decision):
            raise decision  # the handler has caught it, and must not wait again
        await self._set_savepoint()
        while True:
            timeout = f"{min(math.ceil(self._timeout_seconds * 1000), MAX_TIMEOUT_MS)}ms"
            try:
                (row,) = await self._adapter.execute(template, {**parameters, "timeout": timeout})
            except Exception as error:
                is_timeout = _sqlstate_of(error) in (LOCK_TIMEOUT, QUERY_CANCELLED)
                if not (is_timeout and await self._should_try_again(error)):
                    raise
            else:
                await self._adapter.execute(statements.KEEP_LOCK, {})
                return row
            self._gate.check_is_running()

    async def _set_savepoint(self) -> None:
        try:
            await self._adapter.execute(statements.BEGIN_LOCK, {})
        except Exception as error:
            if _sqlstate_of(error) == NO_TRANSACTION:
                raise ValueError(AUTOCOMMIT_MESSAGE) from None
            raise

    async def _should_try_again(self, error: Exception) -> bool:
        waited = time.monotonic() - self._started
        await self._adapter.execute(statements.ROLL_BACK_LOCK, {})
        ((callers_timeout,),) = await self._adapter.execute(statements.GET_TIMEOUT_SECONDS, {})
        remaining = (callers_timeout or math.inf) - waited
        backends = await self._list_blockers(min(waited, self._timeout_seconds))
        if _has_any(backends, self._enclosing_ids):
            raise _enclosed_error(self._gate) from error
        is_own = _has_any(backends, state_of(self._gate).lock_ids.copy().values())
        blockage = _describe_backends(backends, is_own=is_own)
        if not is_own:
            blockage.attach_to(error)
        if remaining <= 0 or _sqlstate_of(error) == QUERY_CANCELLED:
            return False
        # If no backend is found once, it has probably just committed.
        if waited >= self._ttl_seconds and (backends or self._had_no_blocker):
            if self._may_stop and not is_own:
                self._gate.calls.decide(error)  # a handler that caught it would skip its writes
                return False
            self._report(blockage, is_own=is_own)
        self._had_no_blocker = not backends
        self._timeout_seconds = min(max(self._ttl_seconds, MIN_LATER_WAIT_SECONDS), remaining)
        return True

    async def _list_blockers(self, seconds: float) -> list[_Backend]:
        parameters = {"name": self._gate.client.lease.resource, "waited": f"{seconds:.3f}s"}
        try:
            rows = await self._adapter.execute(statements.LIST_BLOCKERS, parameters)
        except Exception:  # a hosting service can withhold the views
            await self._adapter.execute(statements.ROLL_BACK_LOCK, {})
            return []
        return [_Backend(*row) for row in rows]

    def _report(self, blockage: Blockage, *, is_own: bool) -> None:
        if not is_own:
            self._gate.lock_waits.report(blockage)
        if not self._has_warned:
            self._has_warned = True
            name = self._gate.client.lease.resource
            get_logger().warning("%r is waiting for its fence: %s", name, blockage.detail)


def _has_any(backends: Sequence[_Backend], transaction_ids: Iterable[int]) -> bool:
    found = {backend.transaction_id for backend in backends}
    return any(each % TRANSACTION_IDS in found for each in transaction_ids)


def _describe_backends(backends: Sequence[_Backend], *, is_own: bool) -> Blockage:
    holder = " or ".join(map(str, backends[:MAX_LISTED_BACKENDS])) or "an unidentified backend"
    if len(backends) > MAX_LISTED_BACKENDS:
        holder += " or another"
    if is_own:
        return Blockage(f"{holder} has another fenced transaction of the same work open", True)
    detail = f"{holder} has a fenced transaction of another worker open; {SERVER_REMEDY}"
    return Blockage(detail, may_be_own=not backends)


def is_locked_file(error: Exception) -> bool:
    """Return whether SQLite has failed to get a lock that another connection has."""
    return any(
        isinstance(each, sqlite3.OperationalError) and "database is locked" in str(each)
        for each in (error, error.__cause__)
    )


async def explain_locked_file(
    adapter: Adapter, gate: WriteGate, error: Exception, enclosing: Sequence[FencedTransaction]
) -> None:
    """Mark such an error, unless the holder is known to have that lock itself."""
    if gate.has_raised(error):  # it comes from the lease database
        return
    file, others = "", []
    with suppress(Exception):
        file = os.fsdecode((await adapter.execute(statements.LIST_FILES, {}))[0][2])
        others = state_of(gate).list_open(besides=(await adapter.describe_connection()).identity)
    own = [transaction for transaction in others if transaction.file == file]
    if any(transaction in enclosing for transaction in own):
        raise _enclosed_error(gate) from error
    if not own:
        holder = describe_lock_holder(file) or "if a worker is paused, resume or kill it"
        Blockage(f"database is locked ({file}); {holder}", may_be_own=True).attach_to(error)


def _enclosed_error(gate: WriteGate) -> RuntimeError:
    return RuntimeError(
        f"a checkpoint of {gate.client.lease.resource!r} cannot be written, because its graph runs "
        "inside a fenced transaction on the same database; commit before you run the graph, and "
        "call fence inside its nodes"
    )


def _sqlstate_of(error: Exception) -> str | None:
    """Django and SQLAlchemy wrap the driver's exception, and psycopg2 calls the code `pgcode`."""
    for each in error, error.__cause__:
        if code := getattr(each, "sqlstate", None) or getattr(each, "pgcode", None):
            return str(code)
    return None
