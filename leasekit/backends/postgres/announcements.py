"""Wake the waiting workers of a PostgreSQL database when a job is added.

NOTIFY holds a lock of the whole server until its commit has ended. It therefore gets a transaction
of its own, which needs no sync. A worker listens on its usual connection until its next commit. If
it did not read during a long job, its server process could block, and hold back VACUUM.
"""

import zlib
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import psycopg

from leasekit.backends.base import Wait
from leasekit.backends.postgres.connection import UNLISTEN, ConnectionManager

NOTIFY: Final = "BEGIN; SET LOCAL lock_timeout = '100ms'; NOTIFY {}; COMMIT"
# The same happens while the worker is suspended. This makes the server disconnect it then.
LIMIT_BLOCKING: Final = """
SELECT set_config('tcp_user_timeout', '30s', false) WHERE current_setting('tcp_user_timeout') = '0'
"""


def channel_of(schema: str, queue: str) -> str:
    """Return a name that needs no quotes. A collision only causes an extra poll."""
    return f"leases_{zlib.crc32(f'{schema}/{queue}'.encode()):08x}"


def send(manager: ConnectionManager, queue: str) -> None:
    """Implement `Session.announce`."""
    try:
        with suppress(psycopg.Error):
            manager.execute_alone(NOTIFY.format(channel_of(manager.schema, queue)))
    finally:
        manager.rollback()


def wait_for_job(manager: ConnectionManager, queues: Sequence[str], wait: Wait) -> bool:
    """Implement `Session.wait_for_job`. A pooler would pass the notifications to other clients."""
    with suppress(psycopg.Error):  # the next poll connects again
        if manager.is_connected() and manager.is_direct() and manager.connection.may_listen:
            connection = manager.connection
            if connection.is_listening:
                if not connection.notifications:
                    wait(connection.fileno())
                return connection.take_notifications()
            listens = [f"LISTEN {channel_of(manager.schema, queue)}" for queue in ("", *queues)]
            connection.may_listen = False  # so that an error is not repeated in each turn
            manager.execute_alone("; ".join([LIMIT_BLOCKING, *listens]))
            connection.is_listening = connection.may_listen = True
            return False
    wait(None)
    return False


def stop_listening(manager: ConnectionManager) -> None:
    """Stop before the next commit, because a hold may keep the connection open."""
    with suppress(psycopg.Error, RuntimeError):  # the second in a forked child
        if manager.is_connected() and manager.connection.is_listening:
            manager.execute_alone(UNLISTEN)
            manager.connection.is_listening = False
