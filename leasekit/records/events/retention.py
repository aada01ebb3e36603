"""Read and set the limits of the history."""

import math
from datetime import timedelta
from functools import partial
from typing import Final, NamedTuple

from leasekit.backends.base import Parameters, Row, Session, worker_id
from leasekit.backends.handle import DatabaseArgument
from leasekit.backends.retry import retry_briefly
from leasekit.backends.urls import locate_existing, locate_pooled
from leasekit.records.events import sql
from leasekit.records.events.logger import log_event
from leasekit.records.events.model import NO_EPOCH, WHOLE_DATABASE, NewEvent, format_seconds
from leasekit.records.events.reader import has_history
from leasekit.records.events.recorder import prune_expired, recorder_for
from leases import LARGEST, check_int, to_seconds

MIN_AGE_SECONDS: Final = 1


class Retention(NamedTuple):
    """The limits of the history, as `retention` returns them. A named tuple.

    Attributes:
        max_age: Seconds for which an event is kept, or `math.inf`.
        max_events: The number of events that are kept, across all names.
    """

    max_age: float
    max_events: int

    def __str__(self) -> str:
        age = "forever" if self.max_age == math.inf else f"for {format_seconds(self.max_age)}"
        return f"events are kept {age}, up to a total of {self.max_events:,}"


def retention(
    *,
    max_age: float | timedelta | None = None,
    max_events: int | None = None,
    db: DatabaseArgument = None,
) -> Retention:
    """Return the limits of the history, after setting those that are given.

    An event is removed once it exceeds either limit. The defaults are 30 days and 1,000,000 events.
    The limits are stored in the database, so they apply to all workers at once. Setting a limit
    removes the events that exceed it, and creates the database if necessary. Without a limit, the
    call does not modify the database.

    Args:
        max_age: Seconds for which to keep an event, at least 1. `math.inf` sets no limit.
        max_events: The number of events to keep, at least 1.
        db: Database path, URL or handle. Defaults to the `LEASES_DB` environment variable.

    Returns:
        A `Retention` with both limits.

    Raises:
        FileNotFoundError: No limit was given, and the database does not exist or, on PostgreSQL,
            has no lease tables.
    """
    if max_age is None and max_events is None:
        backend = locate_existing(db)
        if not has_history(backend):
            return _to_retention((sql.DEFAULT_MAX_AGE_MS, sql.DEFAULT_MAX_EVENTS))
        ((row,),) = retry_briefly(partial(backend.read, (sql.GET_RETENTION, {}))).results
        return _to_retention(row)
    if max_events is not None:
        check_int("max_events", max_events, 1)
    max_age_ms = None if max_age is None else _to_milliseconds(max_age)

    def set_and_prune(session: Session) -> Retention:
        limits = retry_briefly(partial(_set_limits, session, max_age_ms, max_events))
        retry_briefly(partial(prune_expired, session))
        return limits

    return locate_pooled(db).call(set_and_prune)


def _set_limits(session: Session, max_age_ms: int | None, max_events: int | None) -> Retention:
    recorder = recorder_for(session)
    parameters: Parameters = {"max_age_ms": max_age_ms, "max_events": max_events}
    with session.transaction(("{lock_schema}", {}), (sql.GET_RETENTION, {})) as transaction:
        ((old_age_ms, old_count),) = transaction.results[-1]
        limits = _to_retention((max_age_ms or old_age_ms, max_events or old_count))
        event = NewEvent(WHOLE_DATABASE, NO_EPOCH, worker_id(), "retention_changed", str(limits))
        transaction.execute(sql.SET_RETENTION, parameters)
        recorder.add(transaction, [event])
    log_event(event)
    return limits


def _to_milliseconds(max_age: float | timedelta) -> int:
    if max_age == math.inf:
        return LARGEST
    seconds = to_seconds("max_age", max_age)
    if seconds < MIN_AGE_SECONDS:
        raise ValueError(f"max_age must be at least {MIN_AGE_SECONDS} second, not {seconds:g}")
    return round(min(seconds * 1000, LARGEST))


def _to_retention(row: Row) -> Retention:
    max_age_ms, max_events = row
    return Retention(math.inf if max_age_ms == LARGEST else max_age_ms / 1000, max_events)
