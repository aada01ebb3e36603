"""Wrap a connection's methods, and find out whether its transaction has written anything."""

from collections.abc import Callable
from contextlib import AbstractContextManager, closing, nullcontext
from typing import Any, Final

from leasekit.backends.base import LIBPQ_IN_ERROR
from leasekit.sql.endings import TransactionEnding
from leases import raise_if_interrupt

# The table locks that this backend has taken in order to write. They show whether the open
# transaction has written. PostgreSQL's row counters cannot, because they include earlier
# transactions.
_LOCKS: Final = """
SELECT FROM pg_catalog.pg_lock_status() AS locks LEFT JOIN pg_catalog.pg_class ON oid = relation
WHERE pid = pg_backend_pid() AND locktype = 'relation'
AND mode NOT IN ('AccessShareLock', 'RowShareLock', 'ShareUpdateExclusiveLock')
"""
_HAS_WRITES: Final = f"""EXISTS ({_LOCKS} AND coalesce(
    relkind NOT IN ('i', 'I', 'S', 't') AND relpersistence <> 't'
    AND relnamespace <> CAST('pg_catalog' AS regnamespace)
    AND relname NOT IN ('leases_fence', 'leases_operation'), true
))"""
_IS_FENCED: Final = f"EXISTS ({_LOCKS} AND relname = 'leases_fence')"
# Each returns a row if its condition holds for the open transaction.
FIND_FENCED_WRITES: Final = f"SELECT 1 WHERE {_IS_FENCED} AND {_HAS_WRITES}"
FIND_UNFENCED_WRITES: Final = f"""
SELECT 1 WHERE txid_current_if_assigned() IS NOT NULL AND NOT {_IS_FENCED} AND {_HAS_WRITES}
"""
FIND_FENCE: Final = f"SELECT 1 WHERE {_IS_FENCED}"
MISSING_HOOK: Final = (
    "cannot fence this connection, because {0.__module__}.{0.__qualname__} has no hook {1!r} that "
    "shows how a transaction ends; upgrade leases, or use an earlier release of the driver"
)
_NOTHING: Final = nullcontext()

# Receives the positional arguments of a method, and returns the context in which the method runs.
Around = Callable[..., AbstractContextManager[None]]


class _Wrapper:
    """Replaces a method of one object, and calls that method inside the context of `around`."""

    def __init__(self, method: Callable[..., Any], around: Around, *, is_own: bool) -> None:
        self.method = method
        self.around = around
        self.is_own = is_own  # the method was an attribute of the object, and not of its class
        self.is_removed = False

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        with _NOTHING if self.is_removed else self.around(*args):
            return self.method(*args, **kwargs)


class _AsyncWrapper(_Wrapper):
    async def __call__(self, *args: Any, **kwargs: Any) -> Any:
        with _NOTHING if self.is_removed else self.around(*args):
            return await self.method(*args, **kwargs)


def wrap(
    ending: TransactionEnding, target: Any, name: str, around: Around, *, is_async: bool = False
) -> None:
    """Enter a context around each call of one object's method, until the hooks are removed."""
    if not (hasattr(target, name) and hasattr(target, "__dict__")):
        raise TypeError(MISSING_HOOK.format(type(target), name))
    kind = _AsyncWrapper if is_async else _Wrapper
    wrapper = kind(getattr(target, name), around, is_own=name in vars(target))
    ending.hooks.callback(_unwrap, target, name, wrapper)
    setattr(target, name, wrapper)


def _unwrap(target: Any, name: str, wrapper: _Wrapper) -> None:
    """Disable a wrapper, and unlink all disabled wrappers from the method.

    Several transactions can have wrapped the same method, and can finish in any order.
    """
    wrapper.is_removed = True
    while isinstance(outermost := vars(target).get(name), _Wrapper) and outermost.is_removed:
        if outermost.is_own:
            setattr(target, name, outermost.method)
        else:
            delattr(target, name)
    # Also unlink those below an active wrapper. In a loop of transactions, each can add its wrapper
    # before the previous one is removed, so the chain would keep growing.
    outer = outermost
    while isinstance(outer, _Wrapper) and isinstance(inner := outer.method, _Wrapper):
        if inner.is_removed:
            outer.is_own, outer.method = inner.is_own, inner.method
        else:
            outer = inner


def has_failed(driver: object) -> bool:
    """Return whether libpq knows that the open transaction can only roll back."""
    return getattr(getattr(driver, "info", None), "transaction_status", 0) == LIBPQ_IN_ERROR


def has_row(connection: Any, query: str) -> bool | None:
    """Return whether a query on a DB-API connection returns a row, or None if it fails."""
    try:
        with closing(connection.cursor()) as cursor:
            cursor.execute(query)
            return cursor.fetchone() is not None
    except Exception as error:
        raise_if_interrupt(error)
        return None


def watch_writes(ending: TransactionEnding, connection: Any, driver: Any) -> Callable[[], bool]:
    """Return a function that says whether a rollback of the fenced transaction would lose writes.

    The function also checks that the transaction is still open, because SQL that no hook sees can
    have committed it. `connection` is the DB-API connection, and `driver` is the driver's own. They
    differ only if SQLAlchemy has wrapped an asynchronous driver.
    """
    if not hasattr(driver, "total_changes"):
        return lambda: (
            has_row(connection, FIND_FENCE if ending.has_writes else FIND_FENCED_WRITES)
            is not False
        )
    changes = driver.total_changes

    def would_lose_writes() -> bool:
        has_changes = driver.total_changes > changes + ending.later_fence_count
        return bool(driver.in_transaction and (ending.has_writes or has_changes))

    return would_lose_writes
