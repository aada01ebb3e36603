"""The interface that database backends implement, their errors, and the millisecond clock."""

from __future__ import annotations

import sqlite3
import time
from collections.abc import Iterable, Mapping
from contextlib import AbstractContextManager
from typing import Any, Final, NamedTuple, Protocol

from leasekit.errors import ServerBusy
from leases import LeaseRow, Leases, OutcomeUnknown, Sink, SinkRow

PASSING: Final = "is locked", "is full", "disk I/O error"  # of a full disk, too
BUSY_TIMEOUT_SECONDS: Final = 5.0  # seconds, at most, that a call waits for a busy database
FILE_SCHEME: Final = "file://"  # begins the resource of a file, and no name

Value = str | int | None
NOTHING: Final = dict[str, Value]()
# A statement, and its values. In braces stand their names, and what each database says in its own
# words: {integer}, {text} and {serial} are types, {now} is the time, {tables} lists what is there,
# {locked} and {skipping} keep the rows from others until the transaction ends, or skip theirs,
# {indexed} tells SQLite which index to use, and {each} of many names is {added} or is {one}.
Query = tuple[str, dict[str, Value]]

HAS_QUEUE: Final = "SELECT 1 FROM {tables} WHERE name = 'leases_job'"


class Dialect(dict[str, str]):
    """What a database is told for the words in braces; all others are values, each with a mark."""

    def __init__(self, mark: str, **words: str) -> None:
        super().__init__(words)
        self._mark = mark

    def __missing__(self, name: str) -> str:
        return self._mark.format(name)


class Snapshot(NamedTuple):
    """What is in a database at one moment: the time, and the rows that each question finds."""

    now: int
    results: list[list[tuple[Any, ...]]]


class Transaction(Protocol):
    """A transaction: what it has found `locked` stays so until it has ended, and been changed.

    Each row is changed only if it is as the caller knows it. Otherwise TransactionConflict is
    raised, at once or at the end, and nothing of the transaction is kept.
    """

    now: int
    results: list[list[tuple[Any, ...]]]

    def tell(self, statement: str, values: Mapping[str, Any] = NOTHING) -> None:
        """Make one of the kit's own tables or, given values, change a row of one."""

    def lease(self, before: LeaseRow, after: LeaseRow) -> None:
        """Change a row of the lease table, if it is as it was found."""

    def fence(self, before: SinkRow, after: SinkRow) -> None:
        """Change a row of the sink, likewise."""


class Session(Protocol):
    """A thread's connection to a database: both tables, and transactions over all that is there.

    The tables are given this machine's ticks, and answer with them.
    """

    @property
    def database(self) -> Backend:
        """What it was opened on."""

    @property
    def leases(self) -> Leases:
        """The lease table."""

    @property
    def sink(self) -> Sink:
        """The sink."""

    def transaction(self, *questions: Query) -> AbstractContextManager[Transaction]:
        """Ask, decide in the block, and have all that it changes on disk at its end, or nothing."""

    def read(self, *questions: Query) -> Snapshot:
        """Ask without keeping anybody waiting."""

    def change(self, names: Iterable[str], *statements: str) -> list[int]:
        """Run statements for {each} of many names, in one transaction.

        Return how many rows each has changed. It may change the library's tables, too.
        """

    def is_usable(self) -> bool:
        """Tell whether it belongs to this thread, and to the database that is there now."""

    def close(self) -> None:
        """Close it; a second time does nothing."""


class Backend(Protocol):
    """An address, and what can be opened there."""

    address: str  # an absolute path, or a URL with its passwords redacted
    machine: str  # whose files are leased, if others share the lease table; or ""

    def exists(self) -> bool:
        """Tell whether it was ever used, and make none."""

    def leases(self, timeout: float) -> Leases:
        """Open the lease table alone, which waits up to `timeout` seconds where it is busy."""

    def session(self, timeout: float) -> Session:
        """Open a session."""

    def read(self, *questions: Query) -> Snapshot:
        """Ask without writing anything, not even a file beside the database."""


def clock() -> int:
    """Return the time in milliseconds, as all processes of a machine read it."""
    return time.time_ns() // 1_000_000


def is_transient(error: Exception) -> bool:
    """Tell whether a database only has to be asked again."""
    if isinstance(error, sqlite3.OperationalError):
        return any(words in str(error) for words in PASSING)
    return isinstance(error, (ServerBusy, OutcomeUnknown))
