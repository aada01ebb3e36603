"""The rules that all ways of adding jobs share."""

import math
from collections.abc import Collection, Iterable
from datetime import timedelta
from typing import Final, NamedTuple

from leasekit.backends.base import Row, Transaction
from leasekit.errors import MAX_DELAY_SECONDS, JobConflict, TransactionConflict, mark_final
from leasekit.records.jobs import sql, values
from leasekit.records.jobs.names import check_job_name, check_queue_name
from leases import to_seconds

MAX_PRIORITY: Final = 2**31 - 1


class JobOptions(NamedTuple):
    """The validated options of `add`."""

    queue: str
    priority: int
    delay_ms: int
    payload: str | None  # as `values.encode` returns it
    # Only the job of a task has the others; see also `TaskColumns`.
    task: str | None = None
    lock: str | None = None
    origin: str | None = None
    unique_key: str | None = None
    at_ms: int = 0  # the Unix time at which it is due, in place of a delay
    must_not_be_cancelled: bool = False  # whether an equal job in that state is a conflict

    def to_parameters(self, *, is_plain: bool) -> dict[str, str | int | None]:
        """Return those of ADD, or the fewer of ADD_PLAIN."""
        parameters: dict[str, str | int | None] = {
            "queue": self.queue,
            "priority": self.priority,
            "delay_ms": self.delay_ms,
            "payload": self.payload,
            "task": self.task,
        }
        if not is_plain:
            parameters["lock"] = self.lock
            parameters["origin"] = self.origin
            parameters["unique_key"] = self.unique_key
            parameters["at_ms"] = self.at_ms
        return parameters


class NewJob(NamedTuple):
    """One job to add."""

    name: str
    options: JobOptions

    def to_parameters(self) -> dict[str, str | int | None]:
        """Return those of ADD_ONE."""
        return {**self.options.to_parameters(is_plain=False), "name": self.name}


def check_new_jobs(
    names: Collection[str], payload: object, queue: str, delay: float | timedelta, priority: int
) -> JobOptions:
    """Validate the arguments of `leasekit.add`, which describes them."""
    try:
        for name in names:
            check_job_name(name)
    except TypeError as error:
        raise TypeError(f"{error}; pass a job's input as payload=") from None
    check_queue_name(queue)
    priority = check_priority(priority)
    delay_ms = check_delay(delay)
    if not names and payload is not None:
        raise ValueError(
            "add() got a payload but no name; name the job, as in add('mail/42', payload=...), or "
            "pass a batch that can be empty to add_many"
        )
    return JobOptions(queue, priority, delay_ms, values.encode("payload", payload, is_payload=True))


def check_priority(priority: int) -> int:
    """Validate the priority of a new job, and return it as a plain integer."""
    if type(priority) is bool or not isinstance(priority, int):
        raise TypeError(f"priority must be an int, not {type(priority).__name__}")
    if not -MAX_PRIORITY - 1 <= priority <= MAX_PRIORITY:
        raise ValueError(f"priority must be from {-MAX_PRIORITY - 1} to {MAX_PRIORITY}")
    return int(priority)


def check_delay(delay: float | timedelta, argument: str = "delay") -> int:
    """Validate the delay of a job, and return it in milliseconds."""
    delay_seconds = to_seconds(argument, delay)
    if delay_seconds > MAX_DELAY_SECONDS:
        raise ValueError(f"{argument} must not be longer than 100 years")
    return math.ceil(delay_seconds * 1000)


def insert_job(transaction: Transaction, job: NewJob) -> None:
    """Add a job when the transaction commits, unless its name exists."""
    transaction.execute(sql.ADD_ONE, job.to_parameters())


def refuse_conflicts(options: JobOptions, rows: Iterable[Row]) -> None:
    """Examine the rows of LIST_DIFFERING_JOBS after an insert that skipped some names.

    Raise JobConflict if an existing job differs, or TransactionConflict if a name has no job.
    """
    for name, queue, task, payload, new_payload, state in rows:
        if queue is None:
            raise TransactionConflict
        if task != options.task:
            raise JobConflict(name, f"as a job of task {task!r}" if task else "as a plain job")
        if queue != options.queue:
            raise JobConflict(name, f"in queue {queue!r}")
        if not values.is_same_value(payload, new_payload):
            raise JobConflict(name, "with a different payload")
        if state == "cancelled" and options.must_not_be_cancelled:
            reason = "and is cancelled, so it would not run; to give it another time, `forget` it"
            raise mark_final(JobConflict(name, reason))  # or the caller's retry would pass
