"""Keep work from completing while a transaction that it fenced is open, and could roll back."""

from __future__ import annotations

import threading
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from leasekit.concurrency.synchronous import run_synchronously
from leasekit.gate.write_gate import WriteGate
from leasekit.jobs.lock_waits import fenced_files
from leasekit.sql.adapters.base import Adapter, TransactionWatch
from leases import raise_if_interrupt, suppress_errors


class _Watched(NamedTuple):
    adapter: Adapter
    watch: TransactionWatch
    thread_id: int  # of the caller of `fence`
    file: str  # empty unless the database is a SQLite file


class OpenTransactions:
    """The latest fenced transaction of each of one holder's connections, while it may be open."""

    def __init__(self) -> None:
        self._by_connection: dict[int, _Watched] = {}
        self._is_checked = False

    def add(
        self, gate: WriteGate, identity: int, adapter: Adapter, watch: TransactionWatch, file: str
    ) -> None:
        """Fail the work if this transaction is still open when it ends."""
        for key, watched in self._by_connection.copy().items():
            # Do not keep connections alive. Another thread may be about to replace its own entry.
            is_own = watched.thread_id == threading.get_ident()
            if is_own and not _is_true(watched.watch.may_be_open):
                self._by_connection.pop(key, None)
        self._by_connection[identity] = _Watched(adapter, watch, threading.get_ident(), file)
        if not self._is_checked:
            self._is_checked = True
            gate.end_checks[self] = partial(self._check, gate)
            fenced_files.add(self._list_files)

    def list_connections(self) -> list[int]:
        """Return the identity of each connection whose transaction may be open."""
        watched = self._by_connection.copy().items()
        return [identity for identity, each in watched if _is_true(each.watch.may_be_open)]

    def _list_files(self) -> list[str]:
        watched = self._by_connection.copy().values()
        return [each.file for each in watched if each.file and _is_true(each.watch.may_be_open)]

    def _check(self, gate: WriteGate) -> RuntimeError | None:
        fenced_files.discard(self._list_files)
        error = None
        while self._by_connection:
            _, (adapter, watch, thread_id, _) = self._by_connection.popitem()
            if _is_true(watch.may_be_open) and _is_true(watch.is_same):
                if gate.kind == "job" and thread_id == threading.get_ident():
                    _roll_back(gate, adapter)
                error = RuntimeError(
                    f"{gate.client.lease.resource!r} ended while a transaction that it had fenced "
                    "was still open; commit before the block or the handler ends"
                )
        return error


def _roll_back(gate: WriteGate, adapter: Adapter) -> None:
    """Keep the next job that uses the connection from committing this one's writes."""
    if adapter.is_async:
        gate.rollbacks.append(adapter.abort)
        return
    with suppress_errors(Exception):  # the connection is broken, or `abort` fails on purpose
        run_synchronously(adapter.abort())


def _is_true(condition: Callable[[], bool]) -> bool:
    """Return False after an error: the connection is closed, or belongs to another thread."""
    try:
        return condition()
    except Exception as error:
        raise_if_interrupt(error)
        return False
