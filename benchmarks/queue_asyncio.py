"""One interface to the asyncio producers and workers of leasekit and pgqueuer."""

from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, Final

from benchmarks.queue_routes import Route, require_rows
from leasekit import Database, connect, coroutines

if TYPE_CHECKING:
    from pgqueuer import Queries

SLOTS: Final = 20
QUEUES: Final = "first", "second", "third"  # only the first receives jobs

Handler = Callable[[object], Coroutine[Any, Any, None]]


class Leasekit:
    """A queue whose producer uses a handle."""

    def __init__(self, url: str, handle: Database) -> None:
        self.url = url
        self._handle = handle
        self._count = 0

    async def add(self, count: int) -> None:
        """Add jobs in one call."""
        jobs = {f"job/{self._count + number}": 1 for number in range(count)}
        self._count += count
        await coroutines.add_many(jobs, queue=QUEUES[0], db=self._handle)

    async def work(self, handler: Handler, queues: Sequence[str], *, forever: bool) -> None:
        """Run a worker with its own connection."""
        handlers = dict.fromkeys(queues, handler)
        await coroutines.work(handlers, concurrency=SLOTS, forever=forever, db=self.url)

    def verify(self) -> None:
        """Exit unless every job is stored as done."""
        require_rows(self.url, "leases_queue WHERE state = 'done'", self._count)


class Pgqueuer:
    """The same on asyncpg, with an entrypoint for each queue."""

    def __init__(self, url: str, queries: Queries) -> None:
        self.url = url
        self._queries = queries
        self._count = 0

    async def add(self, count: int) -> None:
        """Add jobs in one call."""
        self._count += count
        await self._queries.enqueue([QUEUES[0]] * count, [b"1"] * count, [0] * count)

    async def work(self, handler: Handler, queues: Sequence[str], *, forever: bool) -> None:
        """Run a worker with its own connection."""
        from pgqueuer import QueueManager  # optional
        from pgqueuer.types import QueueExecutionMode

        async with _connect_pgqueuer(self.url) as queries:
            manager = QueueManager(queries)
            for queue in queues:
                manager.entrypoint(queue)(handler)
            mode = QueueExecutionMode.continuous if forever else QueueExecutionMode.drain
            await manager.run(mode=mode, max_concurrent_tasks=SLOTS)

    def verify(self) -> None:
        """Exit unless every job is stored as done."""
        require_rows(self.url, "pgqueuer_log WHERE status = 'successful'", self._count)


AsyncQueue = Leasekit | Pgqueuer


@asynccontextmanager
async def open_queues(route: Route) -> AsyncIterator[dict[str, AsyncQueue]]:
    """Yield both queues, each in a new database. Verify their jobs when the block ends."""
    url, peer_url = route.new_url(), route.new_url(is_for_peer=True)
    async with _connect_pgqueuer(peer_url) as queries:
        await queries.install()
        with connect(url) as handle:
            await coroutines.add(db=handle)
            ours, peer = Leasekit(url, handle), Pgqueuer(peer_url, queries)
            yield {"leasekit": ours, "pgqueuer": peer}
    ours.verify()
    peer.verify()


@asynccontextmanager
async def _connect_pgqueuer(url: str) -> AsyncIterator[Queries]:
    import asyncpg  # type: ignore[import-untyped]  # optional
    from pgqueuer import AsyncpgDriver, Queries

    connection = await asyncpg.connect(url)
    try:
        yield Queries(AsyncpgDriver(connection))
    finally:
        await connection.close()
