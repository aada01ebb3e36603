"""Clean up Django's connections between jobs, as Django does between requests, and check commits.

`django.db.close_old_connections` is not enough. It hands the next job a connection that the server
has dropped, and it closes connections that the caller of `work` is using, as in a `TestCase`.

This module does not import Django. A program that has not imported it has no such connections.
"""

import os
import re
import sys
from collections.abc import Callable
from importlib import import_module
from typing import Any, Final
lazy import asyncio
lazy from asyncio import Task

from leasekit.backends.base import LIBPQ_IN_ERROR, Backend
from leasekit.holds.calls import enclosing_calls
from leasekit.holds.participants import Participant, Role
from leasekit.records.jobs.lock_waits import is_locked_file
from leases import suppress_errors

MAX_CHECK_SECONDS: Final = 0.01
NOT_WRITES: Final = "SELECT", "SET", "SAVEPOINT", "RELEASE", "ROLLBACK"
CHANGES_ROWS: Final = r"(?i)(^|[();]|\*/)\s*(INSERT|UPDATE|DELETE|MERGE|TRUNCATE)\b"
CANNOT_COMMIT: Final = (
    "Django cannot commit the handler's writes, because the handler closed the connection "
    "or caught an error outside a nested atomic block"
)
OWN_LOCK_ADVICE: Final = (
    "the caller's own atomic block can have the lock, so add the job in that transaction, with "
    "using(connection=connection) or leasekit.sql.add(connection, ...)"
)


def _is_in_use() -> bool:
    """Return whether the program has imported and configured Django's database layer."""
    if "django.db" not in sys.modules:
        return False
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    return settings is not None and bool(settings.configured)


class DjangoConnections:
    """Cleans up the connections of each thread that runs handlers. Create it before any job."""

    def __init__(self) -> None:
        # The caller's may have session state, such as a lock or a cursor, so they stay open.
        self._callers = [each.connection for each in list_wrappers() if each.connection]

    def prepare(self) -> None:
        """Close the calling thread's connections that are too old, or no longer work."""
        if _is_in_use():
            self.release()
            _close_broken()

    def release(self) -> None:
        """Close those that the settings do not keep, or return them to Django's pool."""
        _for_each_open(self._release)

    def _release(self, wrapper: Any) -> None:
        # Without autocommit, as in an `atomic` block, it can have writes that commit later.
        if wrapper.autocommit and wrapper.connection not in self._callers:
            wrapper.close_if_unusable_or_obsolete()


class SharedDjangoConnections:
    """Cleans up on the one thread that runs the queries of all coroutines.

    Concurrent jobs share that thread's connections, so working ones must stay open.
    """

    def __init__(self) -> None:
        self._check: Task[None] | None = None

    async def prepare(self) -> None:
        """Close the broken connections before any query that the caller makes later."""
        if not _is_in_use():
            return
        if self._check is None or self._check.done():
            # The thread takes calls in order, so a job need not wait for it while it is busy.
            self._check = asyncio.create_task(self._close_broken())
            await asyncio.wait([self._check], timeout=MAX_CHECK_SECONDS)
        else:
            await asyncio.sleep(0)  # that task may have yet to pass its call to the thread

    async def _close_broken(self) -> None:
        with suppress_errors(RuntimeError):  # the thread has ended
            await import_module("asgiref.sync").sync_to_async(_close_broken)()


def is_for_test(block: object) -> bool:
    """Return whether an `atomic` block is one of those in which `TestCase` runs a test."""
    return getattr(block, "_from_testcase", False)


class AtomicBlock(Participant):
    """Checks whether an open `atomic` block will discard the writes that the handler makes in it.

    Django does that in silence after an error, and sets the same flag for `set_rollback`.
    An effect or a tool that writes in the block fails, unless the block belongs to a `TestCase`.
    """

    role = Role.BROKEN_ATOMIC_BLOCK

    def __init__(self, wrapper: Any) -> None:
        self._wrapper = wrapper
        self._depth = len(wrapper.savepoint_ids)
        self._has_writes = False
        self._outer_calls = enclosing_calls.get()  # which run the worker itself
        self._is_test = all(map(is_for_test, wrapper.atomic_blocks))
        wrapper.execute_wrappers.append(self._execute)
        wrapper.set_rollback = self._set_rollback

    def _execute(self, call: Callable[..., object], statement: object, *args: object) -> object:
        result = call(statement, *args)
        if not str(statement).lstrip("( \t\r\n").upper().startswith(NOT_WRITES):
            self._has_writes = True
            if not self._is_test and re.search(CHANGES_ROWS, str(statement)):
                for each in {*enclosing_calls.get()} - {*self._outer_calls}:
                    each.refuse_uncommitted_writes()
        return result

    def _set_rollback(self, rollback: bool) -> None:
        wrapper = self._wrapper
        nested = wrapper.savepoint_ids[self._depth :]  # after an error, a block gets no savepoint
        if rollback and not any(savepoint or wrapper.needs_rollback for savepoint in nested):
            self._has_writes = False
        type(wrapper).set_rollback(wrapper, rollback)

    def check_end(self) -> Exception | None:
        """Stop watching, and return an error if the block has writes that it cannot commit."""
        wrapper = self._wrapper
        wrapper.execute_wrappers.remove(self._execute)
        del wrapper.set_rollback
        status = getattr(getattr(wrapper.connection, "info", None), "transaction_status", None)
        has_failed = wrapper.needs_rollback or status == LIBPQ_IN_ERROR
        return RuntimeError(CANNOT_COMMIT) if self._has_writes and has_failed else None


def explain_own_lock(error: Exception, backend: Backend) -> None:
    """Extend the message if `add` has found a file locked inside an `atomic` block on it."""
    for wrapper in list_wrappers() if is_locked_file(error) else ():
        path = os.path.realpath(wrapper.settings_dict["NAME"] or "")
        if wrapper.in_atomic_block and path == os.path.realpath(backend.address):
            error.args = (f"{error}; {OWN_LOCK_ADVICE}",)
            return


def _close_broken() -> None:
    """Close the calling thread's connections that no longer work."""

    def close_if_broken(wrapper: Any) -> None:
        # Without autocommit, the test would begin a transaction.
        if (wrapper.autocommit or wrapper.errors_occurred) and not wrapper.is_usable():
            wrapper.close()

    _for_each_open(close_if_broken)


def close_all() -> None:
    """Close the calling thread's connections, because the thread is ending."""
    _for_each_open(lambda wrapper: wrapper.close())


def _for_each_open(action: Callable[[Any], object]) -> None:
    for wrapper in list_wrappers():
        with suppress_errors(Exception):  # closing a broken connection can fail, but still drops it
            if wrapper.connection:
                action(wrapper)


def list_wrappers() -> list[Any]:
    """Return the connections that the calling thread has used, whether they are open or not."""
    if _is_in_use():
        with suppress_errors(Exception):  # Django is still being imported, or is older than 4.1
            return list(sys.modules["django.db"].connections.all(initialized_only=True))
    return []
