"""`forget`: remove the records of finished work."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from datetime import timedelta
from functools import partial
from typing import Final

from leasekit.backends.base import Parameters, clock
from leasekit.backends.handle import DatabaseArgument
from leasekit.backends.postgres.row_security import check_row_security
from leasekit.backends.retry import DATABASE_ERRORS, retry_briefly
from leasekit.backends.sqlite.backend import SQLiteSession
from leasekit.backends.urls import locate_existing
from leasekit.queue.api import call_with_store, unresolved_error
from leasekit.records.events.recorder import prune_expired
from leasekit.records.jobs import pages
from leasekit.records.jobs import sql as job_sql
from leasekit.records.jobs.names import check_queue_name
from leasekit.records.jobs.store import JobStore
from leasekit.records.steps.intents import list_open_intents
from leases import LARGEST, check_name, to_seconds
lazy from leasekit.records.tasks import schedules

MIN_UNIX_TIME_MS: Final = 10**12  # in 2001; a lower deadline is in a low-level caller's own ticks


def forget(
    *names: str, before: float | timedelta | None = None, db: DatabaseArgument = None
) -> int:
    """Remove the records of finished work, so that its names can be used again.

    This removes each job with its payload, result and effects and, if the name is done, clears its
    completion and its value in the sink. Output files and the history are not affected. The
    name's epoch and fence stay in the database, so that no epoch is granted twice; a task's job
    with a generated name needs neither if it has had only one epoch, and is removed whole. The name
    gets new operation IDs, so the next run repeats the steps of `Held.effect` and
    `leasekit.sql.record_once`. The names are processed in order, so after an exception the earlier
    ones remain forgotten.

    Args:
        *names: Names that are done, given up or cancelled.
        before: Also forget every name that was completed more than this many seconds ago, including
            by `hold(once=True)`. Age is measured from the deadline of the last lease, which is up
            to `ttl` after completion; 0 selects completed names of any age. Jobs that were given up
            or cancelled are not selected.
        db: Database path, URL or handle. Defaults to the `LEASES_DB` environment variable.

    Returns:
        The number of names that were forgotten.

    Raises:
        ValueError: A name does not exist, is unfinished or has an effect that needs `resolve`, or
            neither `names` nor `before` was given.
        FileNotFoundError: The database does not exist or, on PostgreSQL, has no lease tables.
    """
    if before is not None:
        before = to_seconds("before", before)
    if not names and before is None:
        raise ValueError("forget() requires at least one name, or before=")
    return _run_and_erase(partial(_forget, names, before, None), db)


def forget_with_prefix(prefix: str, before: float | None, db: DatabaseArgument) -> int:
    """Forget the finished jobs with a prefix or, with `before`, those of them that it selects."""
    return _run_and_erase(partial(_forget, (), before, prefix), db)


def forget_schedule(task: str, queue: str, db: DatabaseArgument) -> None:
    """Retire a schedule. Raise ValueError if `list_schedules` does not have it."""
    check_name("the task", task)
    check_queue_name(queue)

    def retire(store: JobStore) -> bool:
        return retry_briefly(partial(schedules.retire, queue, task, store.session))

    if not call_with_store(locate_existing(db), retire):
        raise ValueError(f"task {task!r} has no schedule in queue {queue!r}")


def forget_in_pages(names: Sequence[str], db: DatabaseArgument) -> Iterator[str]:
    """Forget names in order, and yield each that needs its own call of `forget` instead."""

    def forget_page(page: Sequence[str]) -> int:
        def transactions(store: JobStore) -> Iterator[int]:
            yield pages.forget_page(page, store)

        return _run_and_erase(transactions, db)

    return pages.list_unchanged(names, forget_page)


def _forget(
    names: Sequence[str], before: float | None, prefix: str | None, store: JobStore
) -> Iterator[int]:
    for changed, rest in pages.change_pages(names, partial(pages.forget_page, store=store)):
        yield len(changed)
        yield from (_forget_one(store, name) for name in rest)
    if before is not None or prefix:
        yield from _forget_selected(store, before, prefix)


def _forget_one(store: JobStore, name: str) -> int:
    check_name("name", name)
    if retry_briefly(partial(store.forget, [name])):
        return 1
    if retry_briefly(partial(list_open_intents, store.session, name)):
        raise unresolved_error("forget", name)
    raise ValueError(f"cannot forget {name!r}: it does not exist or is unfinished")


def _forget_selected(
    store: JobStore, age_seconds: float | None, prefix: str | None
) -> Iterator[int]:
    """Forget names a page at a time, so that no transaction blocks the workers for long."""
    # The deadline of a name that was just completed is still in the future.
    latest_ms = clock() - round(age_seconds * 1000) if age_seconds else LARGEST
    deadlines_ms = None if age_seconds is None else (MIN_UNIX_TIME_MS, latest_ms)
    template = job_sql.LIST_COMPLETED_PAGE
    if prefix:
        template = (
            job_sql.LIST_COMPLETED_WITH_PREFIX
            if deadlines_ms
            else job_sql.LIST_FINISHED_WITH_PREFIX
        )
    parameters: Parameters = {"earliest": MIN_UNIX_TIME_MS, "latest": latest_ms, "prefix": prefix}
    last_name = ""
    while page := retry_briefly(
        partial(store.list_remaining, (template, {**parameters, "after": last_name}))
    ):
        yield retry_briefly(partial(store.forget, page, deadlines_ms))
        last_name = page[-1]


def _run_and_erase(transactions: Callable[[JobStore], Iterator[int]], db: DatabaseArgument) -> int:
    """Run a generator that yields how many names each transaction forgets, and return the sum."""

    def run(store: JobStore) -> int:
        retry_briefly(partial(check_row_security, store.session, deletes=True))
        count = 0
        try:
            for forgotten in transactions(store):
                count += forgotten
            with suppress(*DATABASE_ERRORS):  # the names are forgotten, and workers prune too
                prune_expired(store.session)
        finally:
            if count and isinstance(store.session, SQLiteSession):
                with suppress(*DATABASE_ERRORS):
                    store.session.erase_deleted_rows()
        return count

    return call_with_store(locate_existing(db), run)
