"""Read the history, without modifying the database."""

import heapq
import os
import time
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple

from leasekit.backends.base import Backend, Parameters, Query, Row, Snapshot
from leasekit.backends.handle import DatabaseArgument
from leasekit.backends.postgres.row_security import check_policies, list_secured
from leasekit.backends.retry import retry_briefly
from leasekit.backends.urls import locate_existing
from leasekit.records.events import sql
from leasekit.records.events.model import TRACEBACK_SEPARATOR
from leasekit.util.times import MILLISECOND, UNIX_EPOCH, from_unix_ms
from leases import check_name, raise_if_interrupt, to_seconds

# On PostgreSQL, an event can become visible after one with a higher number. A follower keeps
# looking for the missing numbers for this long. Those of a rollback never appear.
GAP_TIMEOUT_SECONDS: Final = 60.0

Since = float | timedelta | datetime | None


class _EventFields(NamedTuple):
    number: int
    time: datetime
    name: str
    epoch: int
    worker: str
    event: str
    detail: str


class Event(_EventFields):
    """One entry of the list that `history` returns. A named tuple.

    Attributes:
        number: Position in the database's history. The numbers rise, but can have gaps.
        time: When the event was recorded, as a `datetime` in UTC, by the clock that leases use.
        name: Name of the job or lease. An edit is listed under the path of its file. The name is
            empty if the event concerns the whole database.
        epoch: The epoch in which the attempt started, which it saw as `held.epoch`. For an
            operator's action, the epoch of the name's lease before it, or 0 if none applies.
        worker: The process that recorded the event, as `HOST:PID`.
        event: What happened, such as `"started"`, `"taken_over"`, `"succeeded"`, `"failed"` or
            `"rejected"`. docs/reference/events.md lists all kinds. Later releases can add more.
        detail: Text for people, such as an error message, truncated after 1,000 characters. It can
            be empty, and can contain control characters.
        traceback: The traceback of a Python attempt that failed, of at most 4,000 characters, or
            `None`. It is not part of the tuple.
    """

    traceback: str | None = None


def history(
    *names: str, since: float | timedelta | datetime | None = None, db: DatabaseArgument = None
) -> list[Event]:
    """Return what happened to jobs, holds and edits, without modifying the database.

        for event in history("report", since=timedelta(hours=12)):
            print(event.time, event.epoch, event.event, event.detail)

    Events are kept within the limits that `retention` sets, even after `forget`.

    Args:
        *names: Return only the events of these names. The default is all events. The path of a file
            also selects the edits of that file.
        since: Return only the events of that many seconds before now, or those at or after a
            `datetime`. A naive `datetime` is in local time.
        db: Database path, URL or handle. Defaults to the `LEASES_DB` environment variable.

    Returns:
        A list of `Event` tuples, oldest first.

    Raises:
        FileNotFoundError: The database does not exist or, on PostgreSQL, has no lease tables.
    """
    backend = locate_existing(db)
    with backend.keep_connected():
        return list(HistoryReader(backend, names, since).read_all())


class _Gap(NamedTuple):
    """A range of numbers that a follower has not seen, although it has seen a higher one."""

    first: int
    last: int
    expires: float  # monotonic time


class HistoryReader:
    """Reads selected events in pages. Use either `read_all`, or `read_new` repeatedly."""

    def __init__(
        self, backend: Backend, names: Sequence[str], since: Since, prefix: str | None = None
    ) -> None:
        for name in names:
            check_name("name", name)
        self._backend = backend
        self._prefix = prefix or ""
        self._names = {*names, *(backend.local_host + real_path(name) for name in names)}
        now, (tables,) = self._read((sql.LIST_TABLES, {}))
        if backend.is_server:
            (secured,) = self._read(list_secured("SELECT", [sql.EVENT_TABLE])).results
            check_policies(secured, self._read)
        self._since_ms = _to_milliseconds(since, now)
        self._has_table = len(tables) == len(sql.TABLES)
        self._position: int | None = None  # the highest number that `read_new` has passed
        self._backlog_first, self._backlog_last = 1, 0  # the older numbers that it has yet to read
        self._gaps: list[_Gap] = []

    def read_all(self) -> Iterator[Event]:
        """Yield the events that were recorded before this call."""
        return self._read_selected(1, self.read_last_number())

    def read_new(self) -> Iterator[Event]:
        """Yield the events that no earlier call has yielded. A call that fails can be repeated."""
        last = self.read_last_number()
        if self._position is None:
            # Any event that is not committed yet is among the latest, so the others have no gaps.
            self._position = self._backlog_last = max(0, last - sql.PAGE_SIZE)
        for event in self._read_selected(self._backlog_first, self._backlog_last):
            self._backlog_first = event.number + 1
            yield event
        self._backlog_last = 0
        if last < self._position:  # the database was restored or replaced
            self._position, self._gaps = last, []
        now = time.monotonic()
        if last > self._position:
            self._gaps.append(_Gap(self._position + 1, last, now + GAP_TIMEOUT_SECONDS))
            self._position = last
        for gap in self._gaps.copy():
            yield from self._read_gap(gap)
        self._gaps = [gap for gap in self._gaps if gap.expires > now]

    def _read_gap(self, gap: _Gap) -> Iterator[Event]:
        """Yield the selected events in a gap, and replace it with its parts that are empty."""
        for row in self._read_range(sql.LIST_PAGE, gap.first, gap.last, {"since": 0}):
            number, recorded_at, name, *_ = row
            self._gaps.remove(gap)
            if number > gap.first:
                self._gaps.append(gap._replace(last=number - 1))
            gap = gap._replace(first=number + 1)
            if number < gap.last:
                self._gaps.append(gap)
            is_selected = name in self._names if self._names else name.startswith(self._prefix)
            if recorded_at >= self._since_ms and is_selected:
                yield parse_event(row)

    def _read_selected(self, first: int, last: int) -> Iterator[Event]:
        since: Parameters = {"since": self._since_ms, "prefix": self._prefix}
        list_page = sql.LIST_PAGE_WITH_PREFIX if self._prefix else sql.LIST_PAGE
        ranges = [
            self._read_range(sql.LIST_PAGE_OF_NAME, first, last, {**since, "name": name})
            for name in self._names
        ]
        rows = heapq.merge(*ranges or [self._read_range(list_page, first, last, since)])
        return map(parse_event, rows)

    def _read_range(self, template: str, first: int, last: int, where: Parameters) -> Iterator[Row]:
        while first <= last:
            (page,) = self._read((template, {**where, "first": first, "last": last})).results
            yield from page
            if len(page) < sql.PAGE_SIZE:
                return
            first = page[-1][0] + 1

    def read_last_number(self) -> int:
        """Return the number of the latest event of any name, or 0 if there is none."""
        if not self._has_table:
            self._has_table = has_history(self._backend)
        return self._read((sql.GET_LAST_NUMBER, {})).results[0][0][0] if self._has_table else 0

    def _read(self, query: Query) -> Snapshot:
        return retry_briefly(lambda: self._backend.read(query))


def has_history(backend: Backend) -> bool:
    """Return whether the history's tables exist."""
    (tables,) = retry_briefly(lambda: backend.read((sql.LIST_TABLES, {}))).results
    return len(tables) == len(sql.TABLES)


def real_path(name: str) -> str:
    """Return the path under which an edit of the file `name` is recorded, or else `name`."""
    try:
        path = os.path.realpath(name)
        check_name("name", path)
    except (OSError, ValueError) as error:  # the working directory is gone, or is not UTF-8
        raise_if_interrupt(error)
        return name
    return path


def _to_milliseconds(since: Since, now: int) -> int:
    if since is None:
        return 0
    if not isinstance(since, datetime):
        try:
            return now - round(min(to_seconds("since", since) * 1000, now))
        except TypeError:
            accepted = "an int or a float of seconds, a timedelta or a datetime"
            raise TypeError(f"since must be {accepted}, not {type(since).__name__}") from None
    try:
        return (since.astimezone(UTC) - UNIX_EPOCH) // MILLISECOND
    except (OverflowError, OSError, ValueError) as error:
        raise_if_interrupt(error)
        raise ValueError(f"since is out of range: {since.isoformat()}") from None


def parse_event(row: Row) -> Event:
    """Convert a row of the table."""
    number, recorded_at, name, epoch, worker, kind, text = row
    detail, _, traceback = text.partition(TRACEBACK_SEPARATOR)
    event = Event(number, from_unix_ms(recorded_at), name, epoch, worker, kind, detail)
    if traceback:
        event.traceback = traceback
    return event
