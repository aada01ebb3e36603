"""Retry or forget a page of names in one transaction, as far as nothing stands in the way.

These transactions never wait for a job's row, because a worker that has locked it can be waiting
for another row of the page. Each function returns the number of leading names that it has changed.
The caller handles the rest of the page one name at a time, which can wait and reports any error.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import batched, groupby
from typing import Final

from leasekit.backends.base import Transaction, with_list
from leasekit.backends.retry import DATABASE_ERRORS, is_transient
from leasekit.errors import ServerBusy, TransactionConflict
from leasekit.records.events.logger import log_event
from leasekit.records.events.model import NewEvent
from leasekit.records.events.recorder import recorder_for
from leasekit.records.generated_names import has_generated_form
from leasekit.records.jobs import sql, transitions
from leasekit.records.jobs.events import describe_retry
from leasekit.records.jobs.rows import Changes, parse_job, transact, use_indexes
from leasekit.records.jobs.store import JobStore
from leasekit.records.jobs.transitions import AttemptState, JobRecord
from leasekit.records.steps.sql import CLEAR_REPEATABLE_STEPS
from leases import check_name, raise_if_interrupt
lazy from leasekit.records.tasks.removal import remove_jobs

PAGE_SIZE: Final = 100  # which does not block the workers for long
AFTER_RETRY: Final = CLEAR_REPEATABLE_STEPS, sql.DETACH  # for the jobs that are then open


def change_pages(
    names: Sequence[str], change: Callable[[Sequence[str]], int]
) -> Iterator[tuple[Sequence[str], Sequence[str]]]:
    """Call `change` for each page in order. Yield the names that it has changed, and the rest."""
    for page in _split(names):
        count = 0
        try:
            for name in page:
                check_name("name", name)
            if len(set(page)) == len(page) > 1:
                count = change(page)
        except (TypeError, ValueError, PermissionError, *DATABASE_ERRORS) as error:
            raise_if_interrupt(error)
            # Any other error can be the fault of one name, even a server's lock timeout.
            if is_transient(error) and not isinstance(error, ServerBusy):
                raise
        yield page[:count], page[count:]


def list_unchanged(names: Sequence[str], change: Callable[[Sequence[str]], int]) -> Iterator[str]:
    """Like `change_pages`, but yield only each of the rest."""
    for _, rest in change_pages(names, change):
        yield from rest


def _split(names: Sequence[str]) -> Iterator[tuple[str, ...]]:
    """Yield the pages. All names of a page have a generated form, or none has."""
    for _, alike in groupby(names, lambda name: isinstance(name, str) and has_generated_form(name)):
        yield from batched(alike, PAGE_SIZE, strict=False)


def retry_page(
    page: Sequence[str], store: JobStore, only_if: Callable[[JobRecord], bool] | None = None
) -> int:
    """Requeue jobs, up to the first that `only_if` rejects or that would not be open afterwards."""

    def apply(transaction: Transaction) -> tuple[int, list[NewEvent]]:
        job_rows, other_rows = transaction.results
        others = {row[0]: row[1:] for row in other_rows}
        jobs = {row[0]: parse_job(row + others[row[0]])[0] for row in job_rows}
        changes, count, events = Changes(transaction, recorder), 0, []
        for old in map(jobs.get, page):
            if old is None or _changes_other_rows(old) or (only_if and not only_if(old)):
                break
            if not (new := transitions.retry(old, transaction.now)).is_open():
                break
            changes.replace_job(old, new)
            events += describe_retry(old, new)
            count += 1
        changes.add_events(events)
        changes.save()
        for statement in AFTER_RETRY if count else ():
            transaction.execute(*with_list(statement, page[:count]))
        return count, events

    recorder, (lock, parameters) = recorder_for(store.session), with_list(sql.LIST_JOBS, page)
    queries = [(f"{lock} {{skip_locked}}", parameters), with_list(sql.LIST_LEASES, page)]
    count, events = transact(store.session, [*use_indexes(store.session), *queries], apply)
    for event in events:
        log_event(event)
    return count


def forget_page(page: Sequence[str], store: JobStore) -> int:
    """Forget all the names, or none."""
    if has_generated_form(page[0]):
        return len(remove_jobs(store.session, page, waits=False, needs_all=True))
    with suppress(TransactionConflict):
        return store.forget_but_keep_epochs(list(page), needs_all=True)
    return 0


def _changes_other_rows(job: JobRecord) -> bool:
    """Return whether a retry can change the job's lock, its schedule or those it has absorbed."""
    return job.attempt is not AttemptState.ENDED or bool(job.task.unique_key and job.epoch)
