"""Add events to the caller's transaction, and prune old ones along the way."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final
from weakref import WeakKeyDictionary

from leasekit.backends.base import Row, Session, Transaction, Values
from leasekit.backends.retry import DATABASE_ERRORS
from leasekit.records.events import sql
from leasekit.records.events.logger import log_event, warn_once
from leasekit.records.events.model import TRACEBACK_SEPARATOR, NewEvent
from leases import suppress_errors

PRUNING_INTERVAL: Final = sql.PAGE_SIZE // 2  # events, so that pruning outpaces recording
NO_HISTORY_WARNING: Final = (
    "history is not recorded in %s: this role cannot create or write the table leases_event; "
    "see docs/guides/postgresql.md"
)
_COLUMNS: Final = "recorded_at", "name", "epoch", "worker", "kind", "detail"


class Recorder:
    """Records the events of one session. It does nothing if the role lacks the privileges."""

    def __init__(self, *, is_enabled: bool) -> None:
        self.is_enabled = is_enabled
        self._unpruned_count = PRUNING_INTERVAL  # so that short sessions prune too

    def add(self, transaction: Transaction, events: Sequence[NewEvent]) -> None:
        """Record events when the transaction commits."""
        if events and self.is_enabled:
            transaction.update_rows(sql.INSERT, [_to_row(transaction, each) for each in events])
            self._prune_if_due(transaction, len(events))

    def add_ending(self, transaction: Transaction, event: NewEvent) -> None:
        """Record the end of an attempt, unless a commit whose reply was lost has recorded one."""
        if self.is_enabled:
            parameters = dict(zip(_COLUMNS, _to_row(transaction, event), strict=True))
            transaction.execute(sql.INSERT_UNLESS_ENDED, parameters)
            self._prune_if_due(transaction, 1)

    def admit_own_insert(self) -> bool:
        """Count an event that the caller inserts itself. Return False if it must call `add`."""
        self._unpruned_count += 1
        return self.is_enabled and self._unpruned_count < PRUNING_INTERVAL

    def _prune_if_due(self, transaction: Transaction, added_count: int) -> None:
        self._unpruned_count += added_count
        if self._unpruned_count >= PRUNING_INTERVAL:
            self._unpruned_count = 0
            transaction.execute(sql.PRUNE, {})


_recorders: Final[WeakKeyDictionary[Session, Recorder]] = WeakKeyDictionary()


def recorder_for(session: Session) -> Recorder:
    """Return a session's recorder, and create missing tables. No transaction may be open."""
    if session not in _recorders:
        is_enabled = _prepare_tables(session)
        if not is_enabled:
            warn_once(NO_HISTORY_WARNING, session.backend.address)
        _recorders[session] = Recorder(is_enabled=is_enabled)
    return _recorders[session]


def record_separately(session: Session, events: Sequence[NewEvent]) -> None:
    """Record events in a transaction of their own."""
    recorder = recorder_for(session)
    with session.transaction() as transaction:
        recorder.add(transaction, events)


async def report_rejection(
    event: NewEvent, call_database: Callable[[Callable[[Session], None]], Awaitable[object]]
) -> None:
    """Log a rejection, and try to record it. An error must not hide the rejection itself."""
    log_event(event)
    with suppress_errors(*DATABASE_ERRORS, OSError):
        await call_database(lambda session: record_separately(session, [event]))


def prune_expired(session: Session) -> None:
    """Remove all expired events a page at a time, so that no transaction blocks the workers."""
    while recorder_for(session).is_enabled:
        with session.transaction((sql.HAS_EXPIRED, {})) as transaction:
            if not transaction.results[0]:
                return
            transaction.execute(sql.PRUNE, {})


def _prepare_tables(session: Session) -> bool:
    """Create the tables if they are missing, and return whether this role can record events."""

    def select(template: str) -> list[Row]:
        return session.read((template, {})).results[0]

    tables = select(sql.LIST_TABLES)
    if len(tables) < len(sql.TABLES) and select(sql.CAN_CREATE)[0][0]:
        # Another process may have created them in the meantime, so look again under the lock.
        with session.transaction(("{lock_schema}", {}), (sql.LIST_TABLES, {})) as transaction:
            if len(transaction.results[-1]) < len(sql.TABLES):
                grants = sql.GRANT_ON_SERVER if session.backend.is_server else ()
                transaction.change_schema([*sql.CREATE_TABLES, *grants])
        tables = select(sql.LIST_TABLES)
    return (sql.EVENT_TABLE, True) in tables


def _to_row(transaction: Transaction, event: NewEvent) -> Values:
    name, epoch, worker, kind, detail, traceback = event
    if detail or traceback:
        detail = event.clean_detail().replace(TRACEBACK_SEPARATOR, " ")
        if traceback:
            detail += TRACEBACK_SEPARATOR + traceback
        detail = transaction.make_storable(detail)
    return transaction.now, name, epoch, worker, kind, detail
