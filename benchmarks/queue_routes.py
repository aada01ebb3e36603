"""Reach a temporary PostgreSQL server directly, through PgBouncer, or over a slow network."""

import itertools
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Final

from benchmarks.queue_databases import PostgresDatabase, durable_postgres
from benchmarks.queue_rounds import MissingRequirement
from benchmarks.queue_runs import python_process
from tools import servers

DELAY_MS: Final = 2  # per round trip
DIRECT: Final = "direct"
POOLED: Final = "through PgBouncer"
DELAYED: Final = f"with {DELAY_MS} ms of delay"
POOL_SIZE: Final = 40  # enough for a session of each idle worker


class Route:
    """Creates databases that are all reached in the same way.

    Attributes:
        name: `DIRECT`, `POOLED` or `DELAYED`.
        admin: A direct way to the server, whose transactions count for none of those databases.
    """

    def __init__(self, name: str, stack: ExitStack) -> None:
        self.name = name
        self._stack = stack
        self._server, self.admin = stack.enter_context(durable_postgres())
        self._numbers = itertools.count()

    def new_url(self, *, is_for_peer: bool = False) -> str:
        """Create a database. The peers use LISTEN, so their pooler keeps each client's session."""
        database = f"route_{next(self._numbers)}"
        self.admin.execute(f"CREATE DATABASE {database}")
        environment = self._server.environment
        port = environment["PGPORT"]
        if self.name == POOLED:
            port = self._start_pooler(database, "session" if is_for_peer else "transaction")
        elif self.name == DELAYED:
            proxy = python_process("-m", "benchmarks.slow_link", port, str(DELAY_MS))
            port = next(iter(self._stack.enter_context(proxy).stdout or ())).strip()
        return f"postgresql://{environment['PGUSER']}@{servers.LOOPBACK}:{port}/{database}"

    def _start_pooler(self, database: str, mode: str) -> str:
        pooler = servers.pgbouncer(
            self._server, database, pool_mode=mode, default_pool_size=POOL_SIZE
        )
        try:
            return self._stack.enter_context(pooler).environment["PGPORT"]
        except servers.ServerError as error:
            raise MissingRequirement(str(error)) from error


@contextmanager
def open_route(name: str) -> Iterator[Route]:
    """Start a server, and stop it with its poolers and proxies when the block ends."""
    with ExitStack() as stack:
        yield Route(name, stack)


def require_rows(url: str, rows: str, expected: int) -> None:
    """Exit unless a table, which a condition can follow, has that many rows."""
    ((count,),) = PostgresDatabase(url).execute(f"SELECT count(*) FROM {rows}")
    if count != expected:
        raise SystemExit(f"expected {expected} rows in {rows}, got {count}")
