"""Manage the queue: add, cancel, retry, forget and list jobs."""

from __future__ import annotations

import os
from contextlib import closing
from datetime import timedelta
from functools import partial
from itertools import chain
from typing import Any, Final, NamedTuple

from leasekit.backends.base import BUSY_TIMEOUT_SECONDS, FILE_SCHEME, Backend, Query, Row, clock
from leasekit.backends.retry import retry_briefly
from leasekit.backends.urls import locate, locate_existing
from leasekit.errors import Done
from leasekit.lease.keeper import CANCEL_OWNER
from leasekit.queue import sql, transitions
from leasekit.queue.names import check_job_name
from leasekit.queue.store import JobStore
from leases import LARGEST, check_name, to_seconds

STATES: Final = "done", "running", "free again", "waiting", "given up", "cancelled", "held"
MIN_UNIX_TIME_MS: Final = 10**12  # in 2001; a lower deadline is in a low-level caller's own ticks
_OMITTED: Final[Any] = object()  # not None: a mistaken `retry(name=None)` must not retry every job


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
    backend = locate(db)
    for name in names:
        check_job_name(name)
    with _open_store(backend) as store:
        return retry_briefly(partial(store.add, names))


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
    backend = locate_existing(db)
    with _open_store(backend) as store:
        job = retry_briefly(partial(store.update, name, transitions.cancel))
        if job is None:
            retry_briefly(partial(_revoke_lease, store, name))
            return
    if job.state == "done":
        raise Done(name, job.lease.result or "")  # its lease row may have been deleted
    if not job.staging_dir:
        return
    is_on_other_machine = backend.is_server and not os.path.isdir(os.path.dirname(job.staging_dir))
    if not is_on_other_machine:
        from leasekit.files.publish import remove_staging_dir  # slow to import

        remove_staging_dir(job.staging_dir)


def _revoke_lease(store: JobStore, name: str) -> None:
    """Revoke the lease of a `hold` called `name`, or else of an `edit` of the file at that path."""
    lease = store.revoke_lease(name)
    if lease is None:
        lease = store.revoke_lease(store.session.backend.local_host + os.path.realpath(name))
    if lease and lease.result is not None:
        raise Done(name, lease.result)
    if lease is None or lease.owner != CANCEL_OWNER:
        raise ValueError(f"{name!r} is not in the queue and is not held")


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
    with _open_store(locate_existing(db)) as store:
        requeued = list(names) or retry_briefly(store.list_given_up)
        for name in requeued:
            check_name("name", name)
            job = retry_briefly(partial(store.update, name, transitions.retry))
            if job is None:
                raise ValueError(f"{name!r} is not in the queue")
            if job.state == "done":
                raise Done(name, job.lease.result or "")
    return requeued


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
    with _open_store(locate_existing(db)) as store:
        for name in names:
            check_name("name", name)
            if not retry_briefly(partial(store.forget, [name])):
                raise ValueError(f"cannot forget {name!r}: it is unknown or unfinished")
        if before is None:
            return len(names)
        return len(names) + _forget_completed(store, before)


def _forget_completed(store: JobStore, age_seconds: float) -> int:
    """Forget old names a page at a time, so that no transaction blocks the workers for long."""
    # The deadline of a name that was just completed is still in the future.
    latest_ms = clock() - round(age_seconds * 1000) if age_seconds else LARGEST
    count = 0
    last_name = ""
    while page := retry_briefly(
        partial(store.list_completed, MIN_UNIX_TIME_MS, latest_ms, after=last_name)
    ):
        retry_briefly(partial(store.forget, page))
        count += len(page)
        last_name = page[-1]
    return count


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
    backend = locate_existing(db)
    return retry_briefly(partial(_read_status, backend, names, list_done=done or bool(names)))


def _read_status(backend: Backend, names: tuple[str, ...], *, list_done: bool) -> Status:
    has_queue, has_leases = backend.read((sql.HAS_QUEUE, {}), (sql.HAS_LEASES, {})).results
    queries: list[Query] = []
    if has_queue:
        all_jobs = sql.STATUS_OF_ALL_JOBS if list_done else sql.STATUS_OF_JOBS_NOT_DONE
        queries += [(sql.STATUS_OF_JOB, {"name": name}) for name in names] or [(all_jobs, {})]
    if has_leases:
        all_leases = sql.STATUS_OF_HELD_LEASES
        queries += [(sql.STATUS_OF_LEASE, {"name": name}) for name in names] or [(all_leases, {})]

    counts = dict.fromkeys(STATES, 0)
    if has_queue and not list_done:
        now, results = backend.read(*queries, (sql.COUNT_DONE, {}))
        counts["done"] = results.pop()[0][0]
    else:
        now, results = backend.read(*queries)

    jobs: dict[str, Job] = {}
    for row in chain.from_iterable(results):
        job = _describe_job(row, now)
        # A running job is also among the leases, and so is its output file.
        if job.name not in jobs and not job.name.startswith(FILE_SCHEME):
            jobs[job.name] = job
            counts[job.state] += 1
    return Status(counts, [job for job in jobs.values() if list_done or job.state != "done"])


def _describe_job(row: Row, now: int) -> Job:
    """Derive the state that users see from the stored state and the lease."""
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


def _open_store(backend: Backend) -> closing[JobStore]:
    return closing(retry_briefly(lambda: JobStore(backend.session(BUSY_TIMEOUT_SECONDS))))
