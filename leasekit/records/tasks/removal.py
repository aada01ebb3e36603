"""Remove finished jobs whole. `leasekit.records.generated_names` says why that is safe."""

from collections.abc import Iterable, Sequence
from functools import partial
from itertools import batched

from leasekit.backends.base import Parameters, Session, Transaction, clock, with_list, worker_id
from leasekit.records import generated_names
from leasekit.records.events.logger import log_event
from leasekit.records.events.model import NO_EPOCH, NewEvent
from leasekit.records.events.recorder import Recorder, recorder_for
from leasekit.records.jobs.rows import transact
from leasekit.records.leases import statements
from leasekit.records.tasks import sql


def remove_jobs(session: Session, names: Iterable[str]) -> set[str]:
    """Remove those of the jobs that are finished and have generated names, and return them."""
    removed = set()
    apply = partial(_remove_locked, recorder_for(session))
    for page in batched(names, sql.REMOVAL_PAGE_SIZE, strict=False):
        template, parameters = with_list(sql.LOCK_REMOVABLE, page)
        for event in transact(session, [(f"{template} {sql.LOCK_IN_ORDER}", parameters)], apply):
            log_event(event)
            removed.add(event.name)
    return removed


def _remove_locked(recorder: Recorder, transaction: Transaction) -> Sequence[NewEvent]:
    names = [name for (name,) in transaction.results[0]]
    if not names:
        return []
    for statement in sql.REMOVE_JOBS, *statements.REMOVE_NAMES, sql.REMOVE_STEPS:
        transaction.execute(*with_list(statement, names))
    events = [NewEvent(name, NO_EPOCH, worker_id(), "forgotten") for name in names]
    recorder.add(transaction, events)
    return events


def remove_expired(session: Session, task: str, keep_seconds: float) -> bool:
    """Remove a page of a task's jobs that were done that long ago. Return whether it was full."""
    now = clock()
    keep_ms = round(min(keep_seconds * 1000, now))
    parameters: Parameters = {
        "task": task,
        "low": task + generated_names.MARK,
        "high": generated_names.name_at(task, now - keep_ms + 1000),  # whatever the fraction
        "keep_ms": keep_ms,
    }
    names = [name for (name,) in session.read((sql.LIST_EXPIRED, parameters)).results[0]]
    return len(remove_jobs(session, names)) == sql.REMOVAL_PAGE_SIZE
