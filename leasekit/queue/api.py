"""Manage the queue: add, cancel, retry, forget and list jobs."""

from __future__ import annotations

import os
from contextlib import closing
from datetime import timedelta
from typing import Any, Final, NamedTuple

from leasekit.backends.base import BUSY_TIMEOUT_SECONDS, FILE_SCHEME, HAS_QUEUE, Query, clock
from leasekit.backends.urls import existing, locate
from leasekit.errors import Done
from leasekit.lease.keeper import CANCEL_OWNER
from leasekit.queue import transitions
from leasekit.queue.names import check_job_name
from leasekit.queue.store import JobStore
from leases import LARGEST, check_name, to_seconds

STATES: Final = "done", "running", "free again", "waiting", "given up", "cancelled", "held"
CLOCK: Final = 10**12  # a deadline below is no time of our clock's, but another's tick
_OMITTED: Final[Any] = object()  # not None: a mistaken `retry(name=None)` must not retry every job

HAS_LEASES: Final = "SELECT 1 FROM {tables} WHERE name = 'lease'"
COUNT_DONE: Final = "SELECT count(*) FROM leases_job WHERE state = 'done'"
ROWS: Final = """
SELECT name, state, attempts, due, job.owner, reason, lease.owner, deadline, result IS NOT NULL
FROM leases_job AS job LEFT JOIN lease ON resource = name
"""
NOT_DONE: Final = ROWS + "WHERE state IN ('open', 'given up', 'cancelled') ORDER BY due, number"
ALL: Final = ROWS + "ORDER BY due, number"
ONE: Final = ROWS + "WHERE name = {name}"
# Who holds what, in the queue or not, with the columns of ROWS.
HOLDERS: Final = """
SELECT resource, 'held', 0, 0, NULL, NULL, owner, deadline, result IS NOT NULL FROM lease
"""
ALL_HOLDERS: Final = HOLDERS + "WHERE deadline > {now} AND result IS NULL ORDER BY resource"
ONE_HOLDER: Final = HOLDERS + "WHERE resource = {name} AND (deadline > {now} OR result IS NOT NULL)"


class Job(NamedTuple):
    """One entry of `Status.jobs`: a job, or a name that is held outside the queue. A named tuple.

    The states are:

    - `"waiting"`: the job is queued for its first attempt, or its retry delay has not passed.
    - `"running"`: a worker holds an unexpired lease on the job.
    - `"free again"`: an attempt failed or its lease expired, and a worker can take the job now.
    - `"done"`: completion is recorded.
    - `"given up"`: the job failed permanently, and does not run again until `retry`.
    - `"cancelled"`: the job was cancelled, and does not run again until `retry`.
    - `"held"`: the name is not a job, but has an unexpired lease, for example from `hold`.

    Attributes:
        name: Name of the job or lease. An edit is listed under the path of its file.
        state: One of the states above.
        owner: The current holder, as `HOST:PID` for workers of `leasekit`. If a job's lease expired
            during an attempt, the worker that made the attempt. Otherwise `None`.
        attempts: Number of attempts counted, including a running one. 0 if the name is not a job.
        seconds: Seconds until the lease expires (`"running"`, `"held"`) or the retry delay ends
            (`"waiting"`). Otherwise `None`.
        reason: The latest error, truncated after 4,000 characters, or why the job was skipped.
            `None` if there is neither.
    """

    name: str
    state: str
    owner: str | None
    attempts: int
    seconds: float | None
    reason: str | None


class Status(NamedTuple):
    """The snapshot of the queue that `status` returns. A named tuple.

    Attributes:
        counts: The number of names in each state. It always has the keys `"done"`, `"running"`,
            `"free again"`, `"waiting"`, `"given up"`, `"cancelled"` and `"held"`, which `Job`
            defines. Jobs that are done are counted even if they are not listed.
        jobs: A `Job` for each listed name: first the jobs in the queue, then other leases.
    """

    counts: dict[str, int]
    jobs: list[Job]


def add(*names: str, db: str | os.PathLike[str] | None = None) -> int:
    """Add jobs to the queue in one transaction.

    A name that is already in the queue is left unchanged, whatever its state. To repeat a job, give
    each run its own name, such as `"report/2026-12-02"`. The SQLite file and the tables are created
    if necessary.

    Args:
        *names: Job names. A name must not be empty, contain NUL, start with `file://` or exceed 16
            KiB in UTF-8. PostgreSQL has a lower length limit.
        db: Database path or URL. Defaults to the `LEASES_DB` environment variable.

    Returns:
        The number of jobs that were added.

    Raises:
        TypeError: A name is not a string. No job is added.
        ValueError: A name is invalid. No job is added.
        Unfit: PostgreSQL cannot store a name. No job is added.
    """
    database = locate(db)
    for name in names:
        check_job_name(name)
    with closing(JobStore(database.session(BUSY_TIMEOUT_SECONDS))) as jobs:
        return jobs.add(names)


def cancel(name: str, *, db: str | os.PathLike[str] | None = None) -> None:
    """Cancel a job, or revoke a lease that is held outside the queue.

    A cancelled job does not run again until `retry`. A name that is not a job, such as one held by
    `hold` or `leases run`, becomes available to other workers immediately.

    The current holder can no longer record completion. It notices at its next renewal, within a
    third of its `ttl`: `held.lost` is set, or its command is terminated. It also verifies its lease
    just before publishing, and does not publish if it was cancelled by then. For a queue job,
    `cancel` additionally removes the staging directory if this machine can reach it, which stops a
    worker that has already passed that check.

    Args:
        name: Name of the job or lease, or the path of a file that is being edited.
        db: Database path or URL. Defaults to the `LEASES_DB` environment variable.

    Raises:
        Done: The name is already done.
        ValueError: The name is neither in the queue nor held.
        PermissionError: This user cannot write to the database, or cannot remove the staging
            directory. In the second case, the job is still cancelled.
        FileNotFoundError: The database does not exist or, on PostgreSQL, has no lease tables.
    """
    check_name("name", name)
    with closing(JobStore(existing(db).session(BUSY_TIMEOUT_SECONDS))) as jobs:
        database = jobs.session.database
        if job := jobs.change(name, transitions.cancel):
            if job.state == "done":
                raise Done(name, job.lease.result or "")  # its lease may have been removed
        elif not (lease := jobs.free(name) or jobs.free(database.machine + os.path.realpath(name))):
            raise ValueError(f"{name!r} is not in the queue and is not held")
        elif lease.result is not None:
            raise Done(name, lease.result)
        elif lease.owner != CANCEL_OWNER:
            raise ValueError(f"{name!r} is not in the queue and is not held")
    place = job and job.place
    if place and (not database.machine or os.path.isdir(os.path.dirname(place))):
        from leasekit.files.publish import take_away  # only files need it

        take_away(place)


def retry(*names: str, name: str = _OMITTED, db: str | os.PathLike[str] | None = None) -> list[str]:
    """Requeue jobs that were cancelled or given up, and reset their attempt counts.

    A job that is waiting for its retry delay becomes available immediately. A running job
    continues, and its current attempt counts as the first. The names are processed in order, so
    after an exception the earlier ones remain requeued.

    Args:
        *names: Jobs to requeue. The default is all jobs that were given up, but no cancelled ones.
        name: One more job to requeue: `retry(name="a")` is the same as `retry("a")`.
        db: Database path or URL. Defaults to the `LEASES_DB` environment variable.

    Returns:
        The names of the requeued jobs.

    Raises:
        Done: A job is already done. To run it again, call `forget` and then `add`.
        ValueError: A name is not in the queue.
        FileNotFoundError: The database does not exist or, on PostgreSQL, has no lease tables.
    """
    if name is not _OMITTED:
        names = (*names, name)
    with closing(JobStore(existing(db).session(BUSY_TIMEOUT_SECONDS))) as jobs:
        opened = [*names] or jobs.given_up()
        for name in opened:
            check_name("name", name)
            if not (job := jobs.change(name, transitions.retry)):
                raise ValueError(f"{name!r} is not in the queue")
            if job.state == "done":
                raise Done(name, job.lease.result or "")
    return opened


def forget(
    *names: str, before: float | timedelta | None = None, db: str | os.PathLike[str] | None = None
) -> int:
    """Remove the records of finished work, so that its names can be used again.

    This removes each job from the queue and, if the name is done, clears its result and its value
    in the sink. Output files are not affected. The name's epoch and fence stay in the database, so
    that no epoch is granted twice. The names are processed in order, so after an exception the
    earlier ones remain forgotten.

    Args:
        *names: Names that are done, given up or cancelled.
        before: Also forget every name that was completed more than this many seconds ago, including
            by `hold(once=True)`. Age is measured from the deadline of the last lease, which is up
            to `ttl` after completion; 0 selects completed names of any age. Jobs that were given up
            or cancelled are not selected.
        db: Database path or URL. Defaults to the `LEASES_DB` environment variable.

    Returns:
        The number of names that were forgotten.

    Raises:
        ValueError: A name is unknown or unfinished, or neither `names` nor `before` was given.
        FileNotFoundError: The database does not exist or, on PostgreSQL, has no lease tables.
    """
    if before is not None:
        before = to_seconds("before", before)
    if not names and before is None:
        raise ValueError("forget() requires at least one name, or before=")
    with closing(JobStore(existing(db).session(BUSY_TIMEOUT_SECONDS))) as jobs:
        for name in names:
            check_name("name", name)
            if not jobs.forget([name]):
                raise ValueError(f"cannot forget {name!r}: it is unknown or unfinished")
        forgotten = len(names)
        if before is not None:
            last = clock() - round(before * 1000) if before else LARGEST  # some end yet to come
            for page in jobs.old(CLOCK, last):
                jobs.forget(page)
                forgotten += len(page)
    return forgotten


def status(*names: str, done: bool = False, db: str | os.PathLike[str] | None = None) -> Status:
    """Return a snapshot of the queue and of other held leases, without modifying the database.

    Args:
        *names: Count and list only these names, even if they are done. Unknown names are omitted. A
            name that was completed outside the queue is reported only if it is given here.
        done: Whether to list the jobs that are done. By default, they are only counted.
        db: Database path or URL. Defaults to the `LEASES_DB` environment variable.

    Returns:
        A `Status`. Its `counts` maps each state to a number of names, and its `jobs` is a list of
        `Job` tuples with the fields `name`, `state`, `owner`, `attempts`, `seconds` and `reason`.

    Raises:
        FileNotFoundError: The database does not exist or, on PostgreSQL, has no lease tables.
    """
    database = existing(db)
    has_queue, has_leases = database.read((HAS_QUEUE, {}), (HAS_LEASES, {})).results
    asked: list[Query] = []
    if has_queue:
        asked += [(ONE, {"name": name}) for name in names] or [(ALL if done else NOT_DONE, {})]
    if has_leases:
        asked += [(ONE_HOLDER, {"name": name}) for name in names] or [(ALL_HOLDERS, {})]
    if has_queue and not names and not done:
        asked.append((COUNT_DONE, {}))
    now, found = database.read(*asked)
    counts = dict.fromkeys(STATES, 0)
    if has_queue and not names and not done:
        ((counts["done"],),) = found.pop()
    seen = dict[str, Job]()
    for row in (row for rows in found for row in rows):
        job = _job(now, row)
        if job.name in seen or job.name.startswith(FILE_SCHEME):  # a file is held beside a name
            continue
        seen[job.name] = job
        counts[job.state] += 1
    listed = [job for job in seen.values() if done or names or job.state != "done"]
    return Status(counts, listed)


def _job(now: int, row: tuple[Any, ...]) -> Job:
    """Return what a job's rows mean at a moment."""
    name, state, attempts, due, worker, reason, owner, deadline, is_done = row
    until = None
    if is_done:
        state = "done"
    elif state == "open":
        if deadline and deadline > now:
            state, worker, until = "running", owner, deadline
        elif due > now:
            state, until = "waiting", due
        else:
            state = "free again" if attempts else "waiting"
    elif state == "held":
        worker, until = owner, deadline
    seconds = None if until is None else (until - now) / 1000
    return Job(name, state, worker, attempts, seconds, reason)
