"""Adapters for PostgreSQL advisory locks and row locks, through psycopg 3."""

from pathlib import Path

import psycopg

from . import Lock

KEY = "hashtextextended(%s, 0)"  # the server's hash of a name; an advisory lock has a number
PUT = """
    INSERT INTO documents VALUES (%s, %s) ON CONFLICT (name) DO UPDATE SET value = excluded.value
"""


class Session(Lock):
    """`pg_try_advisory_lock` and `pg_advisory_unlock` on a dedicated autocommit connection.

    The ownership check queries `pg_locks`. The protected resource is a file outside the database.
    """

    title = "PostgreSQL, session advisory lock"
    package = "psycopg"
    server = "postgres"
    expires = False
    limit = 4.0
    promise = (
        "The lock is exclusive. It is held until it is unlocked or the session ends, and is then "
        "cleaned up."
    )
    page = "https://www.postgresql.org/docs/current/explicit-locking.html"
    promises = frozenset({"holder", "two at once"})

    autocommit = True
    timeout = ""  # the setting that ends an idle session, if it is set

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        self.connection: psycopg.Connection[tuple[object, ...]] | None = None

    def connect(self) -> psycopg.Connection[tuple[object, ...]]:
        """Start a session."""
        options = f"-c {self.timeout}={round(self.ttl * 1000)}" if self.timeout else ""
        return psycopg.connect(autocommit=self.autocommit, options=options)

    @property
    def ours(self) -> psycopg.Connection[tuple[object, ...]]:
        """Name the session that took it last."""
        if self.connection is None:
            raise RuntimeError(f"lock {self.name!r} has not been acquired")
        return self.connection

    def take(self) -> bool:
        connection = self.connect()
        if not self.locked(connection):
            connection.close()
            return False
        self.close()
        self.connection = connection
        return True

    def locked(self, connection: psycopg.Connection[tuple[object, ...]]) -> bool:
        """Try once to lock it in this session."""
        row = connection.execute(f"SELECT pg_try_advisory_lock({KEY})", [self.name]).fetchone()
        return row == (True,)

    def release(self) -> bool:
        row = self.ours.execute(f"SELECT pg_advisory_unlock({KEY})", [self.name]).fetchone()
        return row == (True,)

    def held(self) -> bool:
        row = self.ours.execute(
            "SELECT FROM pg_locks"
            " WHERE locktype = 'advisory' AND pid = pg_backend_pid() AND granted"
        ).fetchone()
        return row is not None

    def close(self) -> None:
        if self.connection is not None:
            self.connection.close()


class SessionTimeout(Session):
    """`Session` with `idle_session_timeout` set to the TTL."""

    title = "PostgreSQL, session advisory lock, idle_session_timeout"
    expires = True
    limit = 8.0
    promise = (
        "The server terminates a session that is idle for longer than the timeout, which releases"
        " its locks."
    )
    page = "https://www.postgresql.org/docs/current/runtime-config-client.html"
    timeout = "idle_session_timeout"


class Transaction(Session):
    """`pg_try_advisory_xact_lock`, released by a rollback.

    A write updates a table and commits, which also releases the lock.
    """

    title = "PostgreSQL, transaction advisory lock"
    promise = "The lock is exclusive. It is released at the end of the transaction, and not before."
    autocommit = False

    @classmethod
    def prepare(cls, place: Path, name: str, count: int) -> None:
        with psycopg.connect() as connection:
            connection.execute(
                "CREATE TABLE IF NOT EXISTS documents (name text PRIMARY KEY, value text)"
            )

    def locked(self, connection: psycopg.Connection[tuple[object, ...]]) -> bool:
        row = connection.execute(f"SELECT pg_try_advisory_xact_lock({KEY})", [self.name]).fetchone()
        return row == (True,)

    def release(self) -> bool:
        self.ours.rollback()
        return True

    def write(self, value: str) -> bool:
        self.ours.execute(PUT, [self.name, value])
        self.ours.commit()
        return True

    def read(self) -> str:
        with psycopg.connect() as connection:
            row = connection.execute(
                "SELECT value FROM documents WHERE name = %s", [self.name]
            ).fetchone()
        return str(row[0]) if row else ""


class TransactionTimeout(Transaction):
    """`Transaction` with `idle_in_transaction_session_timeout` set to the TTL."""

    title = "PostgreSQL, transaction advisory lock, idle_in_transaction_session_timeout"
    expires = True
    limit = 8.0
    promise = (
        "The server terminates a session that is idle in a transaction for longer than the timeout."
    )
    page = "https://www.postgresql.org/docs/current/runtime-config-client.html"
    timeout = "idle_in_transaction_session_timeout"


class SkipLocked(Transaction):
    """`SELECT ... FOR UPDATE SKIP LOCKED` on a job table, in a transaction that spans the work.

    A write updates a table, deletes the job and commits. A release rolls back.
    """

    title = "PostgreSQL, SELECT FOR UPDATE SKIP LOCKED"
    promise = "Locked rows are skipped. A row stays locked until the transaction ends."
    page = "https://www.postgresql.org/docs/current/sql-select.html"
    promises = frozenset({"two at once"})

    @classmethod
    def prepare(cls, place: Path, name: str, count: int) -> None:
        super().prepare(place, name, count)
        with psycopg.connect() as connection:
            connection.execute(
                "CREATE TABLE IF NOT EXISTS jobs"
                " (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, name text NOT NULL)"
            )
            for _ in range(count):
                connection.execute("INSERT INTO jobs (name) VALUES (%s)", [name])

    def locked(self, connection: psycopg.Connection[tuple[object, ...]]) -> bool:
        row = connection.execute(
            "SELECT id FROM jobs WHERE name = %s ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED",
            [self.name],
        ).fetchone()
        if row is None:
            return False
        self.taken = str(row[0])
        return True

    def held(self) -> bool:
        return self.ours.execute("SELECT").rowcount == 1  # no lock outlives its transaction

    def write(self, value: str) -> bool:
        self.ours.execute(PUT, [self.name, value])
        return self.finish()

    def finish(self) -> bool:
        gone = self.ours.execute("DELETE FROM jobs WHERE id = %s", [int(self.taken)]).rowcount
        self.ours.commit()
        return gone == 1


class SkipLockedTimeout(SkipLocked):
    """`SkipLocked` with `idle_in_transaction_session_timeout` set to the TTL."""

    title = "PostgreSQL, SELECT FOR UPDATE SKIP LOCKED, idle_in_transaction_session_timeout"
    expires = True
    limit = 8.0
    promise = (
        "The server terminates a session that is idle in a transaction for longer than the timeout."
    )
    page = "https://www.postgresql.org/docs/current/runtime-config-client.html"
    timeout = "idle_in_transaction_session_timeout"
