"""`Job`, and the rows from which a report makes it."""

import math
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from typing import Any, Final, NamedTuple

from leasekit.backends.base import Backend, Row
from leasekit.backends.retry import suppress_refusal
from leasekit.records.jobs import report_sql
from leasekit.records.jobs.progress import Progress, parse_progress
from leasekit.util.times import to_datetime
lazy from leasekit.queue.details import Details

STATES: Final = "done", "running", "free again", "waiting", "given up", "cancelled", "held"
JOB_STATES: Final = (*(state for state in STATES if state != "held"), "unknown")
LEASED_STATES: Final = "running", "held"
WAITING_STATES: Final = "waiting", "free again"
OPEN_STATES: Final = "running", *WAITING_STATES


class _UnknownEffectFields(NamedTuple):
    step: str
    key: str
    attempt: int


class UnknownEffect(_UnknownEffectFields):
    """One entry of `Job.effects`: a step that was started, and has no result. A named tuple.

    Attributes:
        step: Name of the step.
        key: The key that the step's function received.
        attempt: The number of the step's latest call, which `resolve` requires.
        error: How the call failed, or `None` if that is not known. It is not part of the tuple.
    """

    error: str | None = None


class _JobFields(NamedTuple):
    name: str
    state: str
    owner: str | None
    attempts: int
    seconds: float | None
    reason: str | None


class Job(_JobFields):
    """One entry of `Status.jobs` or of `list_jobs`: a job, or a name held outside the queue.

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
    - `"ended"`: the name is not a job, and its last hold has ended. Only in `Status.ended`.

    Attributes:
        name: Name of the job or lease. An edit is listed under the path of its file. The lease of
            an output file is listed, as `file://...`, if its owner holds no name.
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
            version 0.7.0 or earlier added it, and did not store that time.
        effects: An `UnknownEffect` for each step that keeps the name from finishing. It is empty
            while the name is running or held, because a call may still be in progress.
        details: A `Details` with the payload, the result, all steps, the errors and the recent
            history, if the name was passed to `status`. Otherwise `None`.
        number: The job's position in the order in which all jobs were added, for `before` of
            `list_jobs`. `None` if the name is not a job.
        task: Name of the job's task, or `None` for a plain job.
        arguments: The arguments of a task's job by their names, or the payload of a plain job. It
            is `None` unless the job comes from `list_jobs`, or its name was passed to `status`.
        lock: The lock that the job needs, or `None`.
        lock_holder: The `Job` that has the lock for which this one is waiting, or `None`. It is
            read in the same cases as `arguments`.
        parent: Name of the job or hold whose `Task.add` has derived this job's name, or `None`.
        progress: The latest `Progress` of its latest attempt, or `None`.
        added_at: When the job was added, as a `datetime` in UTC. A release before 0.29.0 has not
            stored this time or the next two. Its job has the time at which it last became due
            before the migration, or `None`.
        started_at: When its latest attempt started, or `None`.
        finished_at: When it became done, given up, cancelled or unknown. `None` in the other
            states, and if a hold has completed it.
        error_type: The type of the exception that `reason` describes, such as `"ValueError"` or
            `"smtplib.SMTPException"`. It is `"TimeoutError"` after `limit`, and `None` if there
            was no exception.
    """

    queue: str | None = None
    priority: int = 0
    due_seconds: float = 0.0
    effects: tuple[UnknownEffect, ...] = ()
    details: Details | None = None
    number: int | None = None
    task: str | None = None
    arguments: Any = None
    lock: str | None = None
    lock_holder: Job | None = None
    parent: str | None = None
    progress: Progress | None = None
    added_at: datetime | None = None
    started_at: datetime | None = None
    finished_at: datetime | None = None
    error_type: str | None = None


class StatusRow(NamedTuple):
    """The columns of a status query. Its times are Unix times in milliseconds."""

    name: str
    state: str
    attempts: int
    due: int
    worker: str | None  # of a job's unfinished attempt
    reason: str | None
    reason_kind: str | None
    queue: str | None
    priority: int
    holder: str | None  # of its lease
    deadline: int
    due_since: int | None
    number: int | None
    task: str | None
    lock: str | None
    parent: str | None
    added_at: int
    started_at: int
    finished_at: int
    error_type: str | None
    epoch: int
    progress: str | None
    lease_epoch: int | None

    def seconds_left(self, now: int) -> float | None:
        """Return `Job.seconds`."""
        if self.state in LEASED_STATES:
            return max(0, self.deadline - now) / 1000
        return (self.due - now) / 1000 if self.state == "waiting" and self.due > now else None

    def to_job(
        self, now: int, effects: Mapping[str, Sequence[UnknownEffect]] = frozendict()
    ) -> Job:
        """Return the job, given the open intents by their names."""
        is_held = self.state in LEASED_STATES
        owner = self.holder if is_held else self.worker
        job = Job(self.name, self.state, owner, self.attempts, self.seconds_left(now), self.reason)
        job.queue, job.priority, job.number = self.queue, self.priority, self.number
        job.due_seconds = seconds_due(self.due_since, now)
        job.added_at = to_datetime(self.added_at)
        if self.task:
            job.task, job.lock, job.parent = self.task, self.lock, self.parent
        if self.started_at or self.finished_at:  # most jobs of a long list have only waited
            job.started_at, job.finished_at = map(to_datetime, (self.started_at, self.finished_at))
            job.progress = parse_progress(self.progress, self.epoch)
            job.error_type = self.error_type
        if self.name in effects and not is_held:
            job.effects = tuple(effects[self.name])
        return job


def seconds_due(due_since: int | None, now: int) -> float:
    """Return `Job.due_seconds`."""
    if due_since is None:
        return 0.0
    return max(0, now - due_since) / 1000 if due_since else math.inf


def group_intents(rows: Iterable[Row]) -> dict[str, list[UnknownEffect]]:
    """Return the rows of LIST_OPEN_INTENTS by their names."""
    effects: dict[str, list[UnknownEffect]] = {}
    for name, step, key, attempt, error in rows:
        effect = UnknownEffect(step, key, attempt)
        effect.error = error
        effects.setdefault(name, []).append(effect)
    return effects


def read_lock_holders(backend: Backend) -> dict[str, Job]:
    """Return the job that has each lock, unless this role may not read the locks."""
    with suppress_refusal():
        now, (rows,) = backend.read((report_sql.STATUS_OF_LOCK_HOLDERS, {}))
        return {row[0]: StatusRow._make(row[1:]).to_job(now) for row in rows}
    return {}


def complete_job(job: Job, payload: Any, lock_holders: Mapping[str, Job]) -> None:
    """Set the attributes that a job has only in `list_jobs`, or if its name was given."""
    job.arguments = {} if job.task and payload is None else payload
    if job.lock and job.state in WAITING_STATES:
        job.lock_holder = lock_holders.get(job.lock)
