"""All that this package assumes about the internals of LangGraph's savers.

A saver reaches its database only through its attribute `conn`, under its attribute `lock`. A copy
with other values for those two therefore writes in a transaction of our choice.
"""

import asyncio
import copy
import inspect
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from typing import Any, Final, NamedTuple

from leasekit.sql.adapters import adapt
from leasekit.sql.adapters.base import Adapter
from leasekit.sql.adapters.for_aiosqlite import AiosqliteAdapter
from leasekit.util.tasks import run_on_private_loop
from leasekit.util.threads import are_threads_greenlets


class _Kind(NamedTuple):
    is_sqlite: bool
    is_async: bool
    attributes: tuple[str, ...]  # besides `conn` and `lock`


KINDS: Final = {
    "langgraph.checkpoint.sqlite.SqliteSaver": _Kind(True, False, ("cursor", "is_setup")),
    "langgraph.checkpoint.sqlite.aio.AsyncSqliteSaver": _Kind(True, True, ("loop", "is_setup")),
    "langgraph.checkpoint.postgres.PostgresSaver": _Kind(False, False, ("_cursor", "pipe")),
    "langgraph.checkpoint.postgres.aio.AsyncPostgresSaver": _Kind(
        False, True, ("_cursor", "pipe", "loop")
    ),
}
POOL_PACKAGE: Final = "psycopg_pool"
DRIVER_PACKAGES: Final = frozenset(("sqlite3", "aiosqlite", "psycopg", POOL_PACKAGE))


class KnownSaver:
    """A saver whose internals are verified. The coroutines suspend only if `is_async`."""

    def __init__(self, saver: Any) -> None:
        name = f"{type(saver).__module__}.{type(saver).__qualname__}"
        if name not in KINDS:
            supported = ", ".join(each.rpartition(".")[2] for each in KINDS)
            raise TypeError(f"cannot fence a {name}; the saver must be one of {supported}")
        self.original = saver
        self.is_sqlite, self.is_async, attributes = KINDS[name]
        _check_internals(saver, ("conn", "lock", *attributes))
        self._has_pool = POOL_PACKAGE in _list_packages(saver.conn)
        if not (self.is_sqlite or self._has_pool or saver.conn.autocommit):
            raise ValueError("cannot fence a saver unless its connection has autocommit=True")
        # With a pool, a job that waits for its fence need not hold up the others.
        self._lock = self._new_lock() if self._has_pool else saver.lock

    async def set_up(self) -> None:
        """Let a SQLite saver create its tables now. Later, that would commit our transaction."""
        if self.is_sqlite and self.is_async:
            await self.original.setup()
        elif self.is_sqlite:
            with self._lock:
                self.original.setup()

    async def call[Result](self, operation: Callable[[Adapter, Any], Awaitable[Result]]) -> Result:
        """Call `operation` with a reserved connection, and a copy of the saver that uses only it.

        An asynchronous one runs on another event loop. A node can block the caller's, even to wait
        for the lock that `operation` has.
        """
        # Greenlets share one thread, which cannot run a second loop.
        uses_private_loop = self.is_async and not are_threads_greenlets()
        async with AsyncExitStack() as stack:
            await self._enter(stack, self._lock)
            connection = self.original.conn
            if self._has_pool:
                connection = await self._enter(stack, connection.connection())
            if uses_private_loop and not self.is_sqlite:
                await stack.enter_async_context(_reserve(connection))
            saver = copy.copy(self.original)
            saver.lock = self._new_lock()
            saver.conn = _UncommittedConnection(connection) if self.is_sqlite else connection
            if self.is_sqlite and self.is_async:
                adapter: Adapter = AiosqliteAdapter(connection)
            else:
                adapter = adapt(connection, is_async=self.is_async)
            if adapter.has_transaction():
                raise ValueError("a checkpoint commits on its own; first end the open transaction")
            call = partial(operation, adapter, saver)
            return await (run_on_private_loop(call) if uses_private_loop else call())

    async def _enter(self, stack: AsyncExitStack, manager: Any) -> Any:
        if self.is_async:
            return await stack.enter_async_context(manager)
        return stack.enter_context(manager)

    def _new_lock(self) -> Any:
        return asyncio.Lock() if self.is_async else threading.Lock()


@asynccontextmanager
async def _reserve(connection: Any) -> AsyncIterator[None]:
    """Make the current loop's other tasks wait for a psycopg connection, but not another loop."""
    if isinstance(lock := connection.lock, _LentLock):  # by another saver
        lock = lock.original
    async with lock:
        connection.lock = _LentLock(lock)
        try:
            yield
        finally:
            connection.lock = lock


class _LentLock:
    """Replaces the lock of a reserved connection, which only its own event loop can wait for."""

    def __init__(self, original: Any) -> None:
        self.original = original
        self.locked = original.locked
        self._loop = asyncio.get_running_loop()

    async def __aenter__(self) -> None:
        if asyncio.get_running_loop() is self._loop:
            await self.original.acquire()

    async def __aexit__(self, *_: object) -> None:
        if asyncio.get_running_loop() is self._loop:
            self.original.release()


class _UncommittedConnection:
    """Keeps a SQLite saver from ending our transaction. psycopg forbids that by itself."""

    def __init__(self, connection: Any) -> None:
        self.cursor = connection.cursor
        self.execute = connection.execute
        self.executemany = connection.executemany
        self._is_async = inspect.iscoroutinefunction(connection.commit)

    def commit(self) -> object:
        return asyncio.sleep(0) if self._is_async else None

    def __getattr__(self, name: str) -> object:
        raise _changed_error(f"it uses {name!r} of its connection")


def _check_internals(saver: Any, attributes: tuple[str, ...]) -> None:
    for name in attributes:
        if not hasattr(saver, name):
            raise _changed_error(f"it has no attribute {name!r}")
    if getattr(saver, "pipe", None):
        raise ValueError("cannot fence a saver in pipeline mode; create it without pipeline=True")
    for name, value in vars(saver).items():
        is_connection = bool(DRIVER_PACKAGES & _list_packages(value))
        # A copy would share a second connection, or a method that is bound to the original.
        if is_connection != (name == "conn") or inspect.isroutine(value):
            raise _changed_error(f"its attribute {name!r} is a {type(value).__name__}")


def _list_packages(value: object) -> set[str]:
    return {kind.__module__.partition(".")[0] for kind in type(value).__mro__}


def _changed_error(reason: str) -> TypeError:
    return TypeError(
        f"cannot fence this saver, because its internals have changed: {reason}; "
        "upgrade leases, or use an earlier release of the saver"
    )
