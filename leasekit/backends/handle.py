"""The public handle of a database. `leasekit.backends.pool` provides its connections."""

import os
from abc import ABC, abstractmethod

from leasekit.backends.base import Backend
lazy from leasekit.backends.connection_pool import ConnectionPool


class Database(ABC):
    """A database and the connections that are kept open to it, as `connect` returns them.

    Every function accepts it as `db`. It is also a context manager, which calls `close` when its
    block ends.
    """

    _backend: Backend  # for holds and workers
    _pool: Backend  # for short calls
    _connections: ConnectionPool  # those of `_pool`

    @abstractmethod
    def close(self) -> None:
        """Wait for the calls in progress, and close the connections. A later call connects again.

        Holds and workers keep theirs.
        """

    def __enter__(self) -> Database:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<leasekit.Database {self._backend.address!r}>"


type DatabaseArgument = str | os.PathLike[str] | Database | None
