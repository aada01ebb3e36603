"""List jobs and held leases, without modifying the database."""

from __future__ import annotations

import math
import os
from collections.abc import Sequence
from functools import partial
from itertools import chain
from typing import Final, NamedTuple

from leasekit.backends.base import FILE_SCHEME, Backend, Query, Row
from leasekit.backends.retry import retry_briefly
from leasekit.backends.urls import locate_existing
from leasekit.jobs import schema, sql
from leasekit.jobs.names import check_queue_name

STATES: Final = "done", "running", "free again", "waiting", "given up", "cancelled", "held"


class UnknownEffect(NamedTuple):
    """One entry of `Job.effects`: a step that was started, and has no result. A named tuple.

    Attributes:
        step: Name of the step.
        key: The key that the step's function received.
        attempt: The step's attempt number, from 1, which `resolve` requires.
    """

    step: str
    key: str
    attempt: int


class _JobFields(NamedTuple):
    name: str
    state: str
    owner: str | None
    attempts: int
    seconds: float | None
    reason: str | None


class Job(_JobFields):
    """One entry of `Status.jobs`: a job, or a name that is held outside the queue.

    It is a named tuple of `name`, `state`, `owner`, `attempts`, `seconds` and `reason`. The other
    attributes are not part of the tuple.

    The states are:

    - `"waiting"`: the job is queued for its first attempt, or its delay has not passed.
    - `"running"`: a worker holds an unexpired lease on the job.
    - `"free again"`: an attempt failed or its lease expired, and a worker can take the job now.
    - `"done"`: completion is recorded.
    - `"given up"`: the job failed permanently, and does not run again until `retry`.
    - `"cancelled"`: the job was cancelled, and does not run again until `retry`.
    - `"held"`: the name is not a job, but has an unexpired lease, for example from `hold`.
    - `"unknown"`: the job, or a hold with `once=True`, ended with an effect whose outcome is
      unknown. A job does not run again until a late result arrives or you call `resolve`.

    Attributes:
        name: Name of the job or lease. An edit is listed under the path of its file.
        state: One of the states above.
        owner: The current holder, as `HOST:PID` for workers of `leasekit`. If a job's lease expired
            during an attempt, the worker that made the attempt. Otherwise `None`.
        attempts: Number of attempts counted, including a running one unless its worker is
            stopping. 0 if the name is not a job.
        seconds: Seconds until the lease expires (`"running"`, `"held"`) or the delay ends
            (`"waiting"`). Otherwise `None`.
        reason: The latest error, truncated after 4,000 characters, or why the job was skipped.
            `None` if there is neither.
        queue: Name of the job's queue, or `None` if the name is not a job.
        priority: The job's priority. 0 if the name is not a job.
        due_seconds: For how long a worker could have taken the job: the seconds since it was added,
            its delay ended or its lease expired. 0 if it is not due, or is running. `math.inf` if
            a release before 0.12.0 added it, and did not store that time.
        effects: An `UnknownEffect` for each step that keeps the name from finishing. It is empty
            while the name is running or held, because a call may still be in progress.
    """

    queue: str | None = None
    priority: int = 0
    due_seconds: float = 0.0
    effects: tuple[UnknownEffect, ...] = ()


class Status(NamedTuple):
    """The snapshot of the queue that `status` returns. A named tuple.

    Attributes:
        counts: The number of names in each state. It always has the keys `"done"`, `"running"`,
            `"free again"`, `"waiting"`, `"given up"`, `"cancelled"` and `"held"`, which `Job`
            defines. The key `"unknown"` is present only if a name is in that state. Jobs that are
            done are counted even if they are not listed.
        jobs: A `Job` for each listed name: first the jobs in the queue, then other leases.
    """

    counts: dict[str, int]
    jobs: list[Job]


class Report(NamedTuple):
    """What `Status` and the metrics are derived from."""

    jobs: list[Job]  # can include some that are done, even if they were not requested
    unlisted_done: dict[str, int]  # the number of other jobs that are done, by queue
    list_done: bool  # whether the jobs that are done were requested

    def to_status(self) -> Status:
        """Count the jobs."""
        counts = dict.fromkeys(STATES, 0)
        counts["done"] = sum(self.unlisted_done.values())
        for job in self.jobs:
            counts[job.state] = counts.get(job.state, 0) + 1
        return Status(counts, [job for job in self.jobs if self.list_done or job.state != "done"])


def status(
    *names: str,
    done: bool = False,
    queue: str | None = None,
    db: str | os.PathLike[str] | None = None,
) -> Status:
    """Return a snapshot of the jobs and of other held leases, without modifying the database.

    Args:
        *names: Count and list only these names, even if they are done. Unknown names are omitted. A
            name that was completed outside the queue is reported only if it is given here.
        done: Whether to list the jobs that are done. By default, they are only counted.
        queue: Count and list only the jobs of this queue. The default is all queues, and the names
            that are held outside them.
        db: Database path or URL. Defaults to the `LEASES_DB` environment variable.

    Returns:
        A `Status`. Its `counts` maps each state to a number of names, and its `jobs` is a list of
        `Job` tuples.

    Raises:
        FileNotFoundError: The database does not exist or, on PostgreSQL, has no lease tables.
    """
    return read_report(names, queue, db, done=done).to_status()


def read_report(
    names: Sequence[str], queue: str | None, db: str | os.PathLike[str] | None, *, done: bool
) -> Report:
    """Read one snapshot. `status` describes the arguments."""
    if queue is not None:
        check_queue_name(queue)
    backend = locate_existing(db)
    distinct_names = tuple(dict.fromkeys(names))
    read = partial(_read_snapshot, backend, distinct_names, queue, list_done=done or bool(names))
    with backend.keep_connected():
        return retry_briefly(partial(schema.read_any_version, backend, read))


def _read_snapshot(
    backend: Backend, names: tuple[str, ...], queue: str | None, version: int, *, list_done: bool
) -> Report:
    def select(one: str, every: str) -> list[Query]:
        return [(one, {"name": name, "queue": queue}) for name in names] or [
            (every, {"queue": queue})
        ]

    has_queue = version != schema.NO_QUEUE
    queries: list[Query] = []
    if has_queue:
        all_jobs = sql.STATUS_OF_ALL_JOBS if list_done else sql.STATUS_OF_JOBS_NOT_DONE
        queries += select(sql.STATUS_OF_JOB, all_jobs)
    if queue is None and backend.read((sql.HAS_LEASES, {})).results[0]:
        queries += select(sql.STATUS_OF_LEASE, sql.STATUS_OF_HELD_LEASES)
    intent_queries: list[Query] = []
    if version > schema.VERSION_WITHOUT_EFFECTS:
        if queue is None:
            queries += select(sql.STATUS_OF_UNKNOWN_HOLD, sql.STATUS_OF_UNKNOWN_HOLDS)
        intent_queries = select(sql.LIST_OPEN_INTENTS_OF_NAME, sql.LIST_OPEN_INTENTS)
    queries += intent_queries
    must_count_done = has_queue and not list_done
    if must_count_done:
        queries.append((sql.COUNT_DONE, {"queue": queue}))
    now, results = backend.read(
        *((schema.for_version(template, version), values) for template, values in queries)
    )

    unlisted_done: dict[str, int] = dict(results.pop()) if must_count_done else {}
    effects: dict[str, list[UnknownEffect]] = {}
    for _ in intent_queries:
        for name, *fields in results.pop():
            effects.setdefault(name, []).append(UnknownEffect(*fields))
    jobs: dict[str, Job] = {}
    for row in chain.from_iterable(results):
        job = _describe_job(row, now)
        # A running job is also among the leases, and so is its output file.
        if job.name not in jobs and not job.name.startswith(FILE_SCHEME):
            jobs[job.name] = job
            if job.name in effects and job.state not in ("running", "held"):
                job.effects = tuple(effects[job.name])
    return Report(list(jobs.values()), unlisted_done, list_done)


def _describe_job(row: Row, now: int) -> Job:
    """Derive the state that users see from the stored state and the lease."""
    name, state, attempts, due, worker, reason, queue, priority, owner, deadline = row[:10]
    is_done, ready_at = row[10:]
    until = None
    due_seconds = 0.0
    if is_done:
        state = "done"
    elif state == "open":
        if deadline and deadline > now:
            state, worker, until = "running", owner, deadline
        elif due > now:
            state, until = "waiting", due
        else:
            state = "free again" if attempts else "waiting"
            due_since = max(due or ready_at, deadline or 0)
            due_seconds = max(0, now - due_since) / 1000 if due_since else math.inf
    elif state == "held":
        worker, until = owner, deadline
    seconds = None if until is None else (until - now) / 1000
    job = Job(name, state, worker, attempts, seconds, reason)
    job.queue, job.priority, job.due_seconds = queue, priority, due_seconds
    return job
