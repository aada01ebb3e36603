"""`list_jobs`: read a page of jobs, newest first.

The only index in that order is the primary key, because another would slow every job. A search
follows it through the recent jobs, where most filters fill their page. Otherwise the filter is
rare, so the search sorts what another index has for it or, without one, follows the key further.
"""

import re
from collections.abc import Mapping
from functools import partial
from typing import Final

from leasekit.backends.base import Backend, Parameters, Snapshot, with_list
from leasekit.backends.handle import DatabaseArgument
from leasekit.backends.retry import retry_briefly
from leasekit.backends.urls import locate_existing
from leasekit.queue.details import decode_stored
from leasekit.queue.job_status import (
    JOB_STATES,
    OPEN_STATES,
    WAITING_STATES,
    Job,
    StatusRow,
    complete_job,
    group_intents,
    read_lock_holders,
)
from leasekit.records import migrations
from leasekit.records.jobs import report_sql, sql
from leasekit.records.jobs.names import check_queue_name
from leases import LARGEST, check_int, check_name

MAX_LIMIT: Final = 1000


def list_jobs(
    *,
    task: str | None = None,
    queue: str | None = None,
    state: str | None = None,
    prefix: str | None = None,
    limit: int = 50,
    before: int | None = None,
    db: DatabaseArgument = None,
) -> list[Job]:
    """Return a page of the jobs that match all the given filters, the latest added first.

        page = list_jobs(task="resize", state="given up")
        next_page = list_jobs(task="resize", state="given up", before=page[-1].number)

    A page takes the same time among any number of jobs, unless few of the 5,000 jobs before it
    match. The search can then read all earlier ones. The call changes nothing.

    Args:
        task: List only the jobs of the task with this name.
        queue: List only the jobs of this queue.
        state: List only the jobs in this state, which `Job` defines.
        prefix: List only the jobs whose names start with this text.
        limit: The most jobs to return, from 1 to 1,000.
        before: List only the jobs whose `Job.number` is lower. That job need no longer exist.
        db: Database path, URL or handle. Defaults to the `LEASES_DB` environment variable.

    Returns:
        A `Job` for each, with its `arguments`, but without `details`. A page with fewer than
        `limit` is the last.

    Raises:
        FileNotFoundError: The database does not exist or, on PostgreSQL, has no lease tables.
    """
    given = {"task": task, "queue": queue, "state": state, "prefix": prefix}
    filters = {argument: value for argument, value in given.items() if value is not None}
    for argument, value in filters.items():
        check_name(argument, value)
    if queue is not None:
        check_queue_name(queue)
    if state is not None and state not in JOB_STATES:
        raise ValueError(f"state must be one of {', '.join(map(repr, JOB_STATES))}, not {state!r}")
    if type(limit) is int and not 1 <= limit <= MAX_LIMIT:
        raise ValueError(f"limit must be from 1 to {MAX_LIMIT:,}; pass before= for the next page")
    check_int("limit", limit, 1)
    if before is not None and type(before) is not int:
        raise TypeError("before must be the `number` of a Job, as in before=page[-1].number")
    bounds = {"limit": limit, "before": LARGEST if before is None else before}
    check_int("before", bounds["before"], 0)
    backend = locate_existing(db)
    with backend.keep_connected():
        return retry_briefly(partial(_read_page, backend, filters, bounds))


def _read_page(
    backend: Backend, filters: Mapping[str, str], bounds: Mapping[str, int]
) -> list[Job]:
    if not migrations.has_queue(backend):
        return []
    now, (found,) = _search(backend, filters, bounds)
    rows = [StatusRow._make(row[1:]) for row in found]
    effects, lock_holders = {}, {}
    if tried := [row.name for row in rows if row.epoch and row.state not in ("done", "running")]:
        template, parameters = with_list(sql.LIST_OPEN_INTENTS_IN, tried)
        effects = group_intents(backend.read((f"{template} ORDER BY step", parameters)).results[0])
    if any(row.lock and row.state in WAITING_STATES for row in rows):
        lock_holders = read_lock_holders(backend)
    jobs = [row.to_job(now, effects) for row in rows]
    for job, (payload, *_) in zip(jobs, found, strict=True):
        complete_job(job, decode_stored(payload), lock_holders)
    return jobs


def _search(backend: Backend, filters: Mapping[str, str], bounds: Mapping[str, int]) -> Snapshot:
    """Return the rows of LIST_PAGE."""

    def read(order: str, candidates: str, parameters: Parameters) -> Snapshot:
        conditions = " AND ".join([candidates, *(report_sql.PAGE_FILTERS[key] for key in filters)])
        template = sql.fill_in(report_sql.LIST_PAGE, "conditions", conditions)
        template = sql.fill_in(template, "order", order)
        return backend.read((template, {**filters, **bounds, **parameters}))

    if filters:
        recent = read("number", report_sql.IS_AMONG_RECENT, {})
        if len(recent.results[0]) == bounds["limit"]:
            return recent
        if indexed := _choose_index(filters):
            return read("number + 0", *indexed)
    return read("number", "TRUE", {})


def _choose_index(filters: Mapping[str, str]) -> tuple[str, Parameters] | None:
    """Return a condition that all matches meet and that an index serves, if there is one."""
    state = filters.get("state", "done")
    if state != "done":  # a hold can complete a job in any stored state
        stored_state = "open" if state in OPEN_STATES else state
        in_queue = " AND queue = {queue}" if "queue" in filters else ""
        return report_sql.IS_IN_STORED_STATE + in_queue, {"stored_state": stored_state}
    if start := re.match("[ -}]+", filters.get("prefix", "")):  # in the same order in any encoding
        following = start[0][:-1] + chr(ord(start[0][-1]) + 1)
        return report_sql.IS_IN_NAME_RANGE, {"after_prefix": following}
    return (report_sql.IS_IN_INDEXED_QUEUE, {}) if "queue" in filters else None
