"""Know when a fenced transaction of this process has the write lock of a lease database.

Nobody can take a lease over meanwhile, so that lock is no reason to stop any work. The code inside
the transaction must not write on another connection, because it would wait for itself.
"""

import os
import threading
from collections.abc import Callable
from contextvars import ContextVar
from typing import Final

from leasekit.backends.base import Backend
from leasekit.errors import mark_final
from leasekit.util.context import current_task, new_variable

WOULD_WAIT: Final = (
    "this call would wait for its caller's own fenced transaction, which has the write lock of "
    "{!r}; make an effect or any other call before or after that transaction, and add a job with "
    "leasekit.sql.add(connection, ...) or using(connection=...)"
)
BLOCKS_LOOP: Final = (
    "this synchronous call would block the event loop, on which another task has a fenced "
    "transaction with the write lock of {!r}; await the call's asynchronous form"
)


class OwnLock:
    """One fenced transaction, which the current thread or task has begun.

    Attributes:
        holder: The work that has fenced it.
    """

    def __init__(self, backend: Backend, holder: object, is_open: Callable[[], bool]) -> None:
        self.holder = holder
        self._path = os.path.realpath(backend.address)
        self._is_open = is_open
        self._token = object()  # for the context, which must not keep the work alive
        self._pid, self._thread_id, self._task = os.getpid(), threading.get_ident(), current_task()

    def add(self) -> None:
        """Make the lock known."""
        _latest.set(self._token)
        own_locks.add(self)

    def remove(self) -> None:
        """Undo `add`."""
        own_locks.discard(self)

    def is_on(self, path: str) -> bool:
        """Return whether the transaction still has the lock of a database, given its real path."""
        return path == self._path and self._pid == os.getpid() and self._is_open()

    def is_callers(self, *, is_async: bool) -> bool:
        """Return whether the transaction cannot end before the current call has."""
        is_on_its_thread = self._thread_id == threading.get_ident()
        return self.encloses_caller() or (is_on_its_thread and not is_async)

    def encloses_caller(self) -> bool:
        """Return whether the current code was called or started inside the transaction."""
        caller = threading.get_ident(), current_task()
        return _latest.get() is self._token or caller == (self._thread_id, self._task)


own_locks: Final = set[OwnLock]()
# Each takes a real path, and says whether a framework's transaction has that lock without a fence.
framework_locks: Final = set[Callable[[str], bool]]()
_latest: Final[ContextVar[object]] = new_variable("own_lock", None)


def find_own_lock(backend: Backend) -> OwnLock | None:
    """Return the fenced transaction of this process that has the lock of a database."""
    if not own_locks or backend.is_server:
        return None
    path = os.path.realpath(backend.address)
    return next((each for each in own_locks.copy() if each.is_on(path)), None)


def is_locked_by_process(backend: Backend) -> bool:
    """Return whether any known transaction of this process has the lock of a database."""
    if find_own_lock(backend):
        return True
    checks = () if backend.is_server else framework_locks.copy()
    return any(has_lock(os.path.realpath(backend.address)) for has_lock in checks)


def has_own_lock(backend: Backend, *, is_async: bool = False) -> bool:
    """Return whether the caller is inside such a transaction."""
    lock = find_own_lock(backend)
    return lock is not None and lock.is_callers(is_async=is_async)


def refuse_own_lock(backend: Backend, *, is_async: bool = False) -> None:
    """Raise RuntimeError if the caller is inside such a transaction."""
    if (lock := find_own_lock(backend)) and lock.is_callers(is_async=is_async):
        if lock.encloses_caller():
            raise would_wait_error(backend)
        raise RuntimeError(BLOCKS_LOOP.format(backend.address))


def would_wait_error(backend: Backend) -> RuntimeError:
    """Return the error for a call that its own work's transaction blocks."""
    return mark_final(RuntimeError(WOULD_WAIT.format(backend.address)))
