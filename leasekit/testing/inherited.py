"""Keep a forked worker from using the connections of the test process.

Two workers on one connection would share its transaction, and could corrupt it for later tests.
This module imports no framework. A program that has not imported one has no connections of it.
"""

import os
import socket
import stat
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any, Final, NoReturn

from leasekit.queue.worker import django_connections

FIRST_DESCRIPTOR: Final = 3  # after the standard streams
OWNER_KEY: Final = "leasekit.testing.pid"

_inherited: Final[list[object]] = []  # keeps replaced connections from being finalized


def close_before_fork() -> None:
    """Close Django's connections and pools in the test process. Django reopens them on demand."""
    for wrapper in django_connections.list_wrappers():
        if not wrapper.in_atomic_block:
            with suppress(Exception):  # the worker cannot use it either way
                wrapper.close()  # which keeps an in-memory database
                if getattr(wrapper, "pool", None):
                    wrapper.close_pool()


def drop_in_worker() -> None:
    """Make frameworks open new connections, and make any use of an inherited one fail."""
    _disconnect_sockets()
    for wrapper in django_connections.list_wrappers():
        _guard_django_connection(wrapper)
    if signals := sys.modules.get("django.db.backends.signals"):
        signals.connection_created.connect(_guard_django_connection)
    if asgiref := sys.modules.get("asgiref.sync"):  # the thread of Django's async queries is gone
        asgiref.SyncToAsync.single_thread_executor = ThreadPoolExecutor(1)
    if sqlalchemy := sys.modules.get("sqlalchemy"):
        sqlalchemy.event.listen(sqlalchemy.pool.Pool, "connect", _mark_as_own)
        sqlalchemy.event.listen(sqlalchemy.pool.Pool, "checkout", _replace_unless_own)


def _disconnect_sockets() -> None:
    """Replace each connected socket with one whose peer has gone. The test process keeps its own.

    The two ends of a socket pair, such as a `multiprocessing.Pipe`, are meant to be inherited.
    """
    descriptors = [int(name) for name in os.listdir("/dev/fd")]
    disconnected, peer = socket.socketpair()
    peer.close()
    with disconnected:
        disconnected.setblocking(False)
        for descriptor in descriptors:
            with suppress(OSError):  # it is closed, or not connected
                if descriptor >= FIRST_DESCRIPTOR and _has_named_peer(descriptor):
                    os.dup2(disconnected.fileno(), descriptor, inheritable=False)


def _has_named_peer(descriptor: int) -> bool:
    if not stat.S_ISSOCK(os.fstat(descriptor).st_mode):
        return False
    timeout = socket.getdefaulttimeout()
    socket.setdefaulttimeout(None)  # with a timeout, the test's socket would become non-blocking
    try:
        with socket.socket(fileno=os.dup(descriptor)) as duplicate:
            return bool(duplicate.getpeername())
    finally:
        socket.setdefaulttimeout(timeout)


def _guard_django_connection(connection: Any, **_: object) -> None:
    """Refuse queries whose writes only this worker would see."""
    if connection.vendor == "sqlite" and connection.is_in_memory_db():
        connection.execute_wrappers.append(_refuse_memory_database)
    elif connection.in_atomic_block:
        connection.execute_wrappers.append(_refuse_test_transaction)


def _refuse_test_transaction(*_: object) -> NoReturn:
    raise RuntimeError(
        "workers cannot share the test's transaction: use Django's TransactionTestCase, "
        "or django_db(transaction=True) with pytest"
    )


def _refuse_memory_database(*_: object) -> NoReturn:
    raise RuntimeError(
        "workers cannot share an in-memory database: set NAME, in the TEST entry of Django's "
        "DATABASES setting, to an absolute path"
    )


def _mark_as_own(connection: object, record: Any) -> None:
    record.info[OWNER_KEY] = os.getpid()


def _replace_unless_own(connection: object, record: Any, proxy: Any) -> None:
    if record.info.get(OWNER_KEY) != os.getpid():
        _inherited.append(connection)
        record.dbapi_connection = proxy.dbapi_connection = None  # so that it is not closed
        raise sys.modules["sqlalchemy"].exc.DisconnectionError
