"""The public exceptions of `leasekit`. All derive from `leases.LeasesError`.

`Refused` and `Unanswered` are defined in `leasekit.backends.postgres.driver` instead, because they
also derive from an exception of psycopg, which is optional.
"""

from datetime import UTC, datetime, timedelta
from typing import Final
lazy from pathlib import Path

from leases import LeaseLost, LeasesError, to_seconds

MAX_DELAY_SECONDS: Final = 100 * 366 * 86400  # of a job
CONFLICT_PREFIX: Final = "conflicting argument"  # lets `leases status` recognize a ToolConflict
DEPARTURE_PREFIX: Final = "replay required"  # likewise, for a stop by the replay rule
FINAL_ATTRIBUTE: Final = "_leases_is_final"  # of an exception


def mark_final[Error: Exception](error: Error) -> Error:
    """Mark an error about work that has already run, which a retry would only repeat."""
    vars(error)[FINAL_ATTRIBUTE] = True
    return error


def is_final(error: BaseException) -> bool:
    """Return whether `mark_final` has marked an error, so that it gives its job up at once."""
    return FINAL_ATTRIBUTE in vars(error)


class Taken(LeasesError):
    """Another worker holds the name or the output file.

    Attributes:
        name: The name that is held. For an output file, this is `file://` followed by its real
            path, with the host name in between on PostgreSQL.
        owner: The holder. Workers of `leasekit` identify themselves as `HOST:PID`.
        until: When the lease expires unless it is renewed, as a timezone-aware `datetime`.
    """

    def __init__(self, name: str, owner: str, until: datetime) -> None:
        super().__init__(name, owner, until)
        self.name, self.owner, self.until = name, owner, until

    def __str__(self) -> str:
        return f"{self.name!r} is held by {self.owner!r} until {self.until:%Y-%m-%d %H:%M:%S}"


class Closed(Taken):
    """`hold(once=True)` was refused because the name is a job that workers no longer run.

    Waiting does not help. Call `retry` to requeue the job, or `resolve` if it is unknown.

    Attributes:
        name: Name of the job.
        state: `"cancelled"`, `"given up"` or `"unknown"`.
        owner: Always the empty string.
        until: Always `datetime.max`, in UTC.
    """

    def __init__(self, name: str, state: str) -> None:
        super().__init__(name, "", datetime.max.replace(tzinfo=UTC))
        self.state = state

    def __reduce__(self) -> tuple[object, ...]:
        return type(self), (self.name, self.state), vars(self)

    def __str__(self) -> str:
        if self.state == "unknown":
            return f"{self.name!r} is an unknown job; `leases status` shows how to resolve it"
        return f"{self.name!r} was {self.state}; requeue it with `leases retry NAME`"


class Done(LeasesError):
    """The name is recorded as done, so it cannot be held, cancelled or retried.

    Use a new name, or call `forget` to make this one available again.

    Attributes:
        name: The completed name.
        result: The recorded result. For work that `leasekit` completed, this is the value that the
            work wrote to the database's sink under this name, or `"done"` if it wrote none.
    """

    def __init__(self, name: str, result: str) -> None:
        super().__init__(name, result)
        self.name, self.result = name, result

    def __str__(self) -> str:
        return f"{self.name!r} is already done"


class Cancelled(LeaseLost):
    """The lease was revoked by `cancel` or `leases cancel`.

    Attributes:
        resource: Name of the lease.
        epoch: The epoch that this worker held.
        current: The latest epoch in the lease table.
    """

    def __str__(self) -> str:
        return f"{self.resource!r} was cancelled"


class Superseded(LeaseLost):
    """The application's database has seen a newer holder that the lease database does not know.

    `leasekit.sql.fence` raises this after the lease database was restored or recreated, or if two
    lease databases grant the same name.

    Attributes:
        resource: Name of the lease.
        epoch: The epoch that this worker held.
        current: The latest epoch in the lease table, which is this worker's own.
    """

    def __str__(self) -> str:
        return (
            f"another holder of {self.resource!r} has fenced the application's database; "
            "check whether the lease database was restored or replaced"
        )


class Changed(LeasesError):
    """An edit was not published because another process changed the file or is writing to it.

    The file keeps the other process's content. Repeat the edit, or merge both changes with `leases
    edit FILE --end COPY`, where `COPY` is the path in `output`.

    Attributes:
        file: Real path of the file.
        output: Path of the edited copy that was not published.
        input: Path of a copy of the content that the edit started from.
        reason: Why the edit was refused, as text for display.
        identical: Whether the file already has the same content as `output`. If so, there is
            nothing to merge, and the next edit removes both copies.
    """

    identical = False

    def __init__(self, file: str, output: Path, input: Path, reason: str) -> None:  # noqa: A002
        super().__init__(file, output, input, reason)
        self.file, self.output, self.input, self.reason = file, output, input, reason

    def __str__(self) -> str:
        ours = f"your version is {str(self.output)!r}, based on {str(self.input)!r}"
        if self.identical:
            ours = "it already matches your version, so repeat the edit if both changes must count"
        return f"{self.file!r} was not replaced because {self.reason}; {ours}"


class JobConflict(LeasesError, ValueError):
    """`add` was refused because a job of that name has a different payload, queue or task.

    No job was added. Use a new name, or `forget` the existing job once it has finished. This
    exception is also a `ValueError`.

    Attributes:
        name: Name of the existing job.
        reason: What differs, as text for display.
    """

    def __init__(self, name: str, reason: str) -> None:
        super().__init__(name, reason)
        self.name, self.reason = name, reason

    def __str__(self) -> str:
        return f"{self.name!r} already exists {self.reason}; no job was added"


class JobNotFound(LeasesError, LookupError):
    """No job has this name: it was never added, or it was forgotten. Also a `LookupError`.

    Attributes:
        name: The name that was looked up.
    """

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self.name = name

    def __str__(self) -> str:
        return f"{self.name!r} is not in the queue"


class JobUnfinished(LeasesError):
    """The job has no result yet, because it is waiting, running, about to be retried or unknown.

    Attributes:
        name: Name of the job.
        is_unknown: Whether the job waits for one of its effects to be resolved.
    """

    def __init__(self, name: str, *, is_unknown: bool = False) -> None:
        super().__init__(name)
        self.name, self.is_unknown = name, is_unknown

    def __str__(self) -> str:
        if self.is_unknown:
            return f"{self.name!r} has not finished, because the outcome of an effect is unknown"
        return f"{self.name!r} has not finished"


class JobFailed(LeasesError):
    """The job has no result, because it was given up or cancelled. `retry` requeues it.

    Attributes:
        name: Name of the job.
        state: `"given up"` or `"cancelled"`.
        reason: The latest error, or `None` if there was none.
    """

    def __init__(self, name: str, state: str, reason: str | None) -> None:
        super().__init__(name, state, reason)
        self.name, self.state, self.reason = name, state, reason

    def __str__(self) -> str:
        return f"{self.name!r} was {self.state}" + (f": {self.reason}" if self.reason else "")


class ResultUnavailable(LeasesError):
    """The job succeeded, but its result is not JSON, is too large, or was lost with a damaged file.

    Attributes:
        name: Name of the job.
        reason: Why the result was not stored.
    """

    def __init__(self, name: str, reason: str) -> None:
        super().__init__(name, reason)
        self.name, self.reason = name, reason

    def __str__(self) -> str:
        return f"{self.name!r} is done, but has no result: {self.reason}"


class EffectUnknown(LeasesError):
    """A step was started, and no result shows whether it took effect.

    `Held.effect` raises this instead of calling the function again. So does leaving a hold whose
    block ignored the failure of a step. Find out what happened, and then call `resolve`.

    Attributes:
        name: Name of the job or hold.
        step: Name of the step.
        key: The key that the step's function received.
        attempt: The number of the step's latest call, which `resolve` requires.
        error: How the call failed, as text, or `None` if that is not known, as after a crash.
    """

    def __init__(
        self, name: str, step: str, key: str, attempt: int, error: str | None = None
    ) -> None:
        super().__init__(name, step, key, attempt)
        self.name, self.step, self.key, self.attempt, self.error = name, step, key, attempt, error

    def __str__(self) -> str:
        return (
            f"the outcome of step {self.step!r} of {self.name!r} is unknown "
            f"(attempt {self.attempt}, key {self.key})"
        ) + (f"; the call failed with {self.error}" if self.error else "")


class Retry(LeasesError):
    """Raise this from a handler to run its job again later, without counting the attempt.

    Nothing limits how often a job can do so. If it has an effect whose outcome is unknown, the
    attempt counts as a failure instead.

    Args:
        after: Seconds until the job becomes due again, up to 100 years.
        reason: Text for the history.
    """

    def __init__(self, after: float | timedelta = 1.0, reason: str = "") -> None:
        self.after, self.reason = to_seconds("after", after), str(reason)
        if self.after > MAX_DELAY_SECONDS:
            raise ValueError("after must not be longer than 100 years")
        super().__init__(self.after, self.reason)

    def __str__(self) -> str:
        return self.reason or f"retry after {self.after:g} s"


class GiveUp(LeasesError):
    """Raise this from a handler to give its job up now, however many attempts are left.

    The message becomes the job's reason. If the job has an effect whose outcome is unknown, it
    becomes unknown instead.
    """


class ToolConflict(GiveUp):
    """A tool was not called, because its step has already been called with other arguments.

    Even if this exception is caught, the job is given up or, with an open intent, becomes unknown.
    To continue with the recorded result, call `resolve` with `accept`.

    Attributes:
        name: Name of the job or hold.
        step: Name of the step.
        key: The key of the earlier call.
        attempt: The number of that call, which `resolve` requires.
        parameters: The names of the parameters whose values differ.
        is_done: Whether the earlier call is known to have taken effect.
    """

    def __init__(
        self, name: str, step: str, key: str, attempt: int, parameters: list[str], is_done: bool
    ) -> None:
        super().__init__(name, step, key, attempt, parameters, is_done)
        self.name, self.step, self.key, self.attempt = name, step, key, attempt
        self.parameters, self.is_done = parameters, is_done

    def __str__(self) -> str:
        remedy = "continue with its result by `leases resolve --accept`"
        if not self.is_done:
            remedy = "first settle its unknown outcome by `leases resolve`"
        return (
            f"{CONFLICT_PREFIX} {', '.join(map(repr, self.parameters))}: step {self.step!r} was "
            f"already called with another value or type (key {self.key}); {remedy}, as "
            "`leases status NAME` shows; to prevent this, record the model's calls and remove "
            "generated values such as timestamps, or add the argument to once_per if each value "
            "needs its own call"
        )


class NotPerformed(LeasesError):
    """Raise this from a tool or the function of an effect if its call had no effect, and never can.

    The step can then run again. A refused connection or a rejected request qualifies, but a timeout
    does not. The exception propagates to the caller.
    """


class EffectResultUnavailable(ResultUnavailable):
    """A step took effect, but its result was not stored because it is not JSON or is too large.

    A job that fails with this exception is given up at once. To supply a result, call `resolve`
    with `done`. The step is not called again, unless it has `repeat=True` and you call `retry`, or
    `resolve` with `again`.

    Attributes:
        name: Name of the job or hold.
        step: Name of the step.
        attempt: The number of the step's latest call, which `resolve` requires.
        reason: Why the result was not stored, followed by up to 2,000 characters of its `repr`.
    """

    def __init__(self, name: str, step: str, attempt: int, reason: str) -> None:
        super().__init__(name, reason)
        self.step, self.attempt = step, attempt

    def __reduce__(self) -> tuple[object, ...]:
        return type(self), (self.name, self.step, self.attempt, self.reason), vars(self)

    def __str__(self) -> str:
        return (
            f"step {self.step!r} of {self.name!r} took effect (attempt {self.attempt}), but has no "
            f"result: {self.reason}; supply one with `leases resolve`"
        )


class SchemaTooNew(LeasesError):
    """A later release has migrated the queue. Upgrade this installation to use the database."""


class ServerError(LeasesError):
    """The PostgreSQL server is unreachable or rejected an operation.

    The transaction that failed was not committed. `OutcomeUnknown` is raised instead if the reply
    to a commit was lost.
    """


class ServerBusy(ServerError):
    """The PostgreSQL server is temporarily unreachable or busy. The call can be retried."""


class Unfit(ServerError, ValueError):
    """PostgreSQL cannot store a value.

    Either the text has a character that the database's encoding lacks, or a name is too long for an
    index. This exception is also a `ValueError`.
    """


class TransactionConflict(LeasesError):
    """A queue transaction was rolled back because it could not update a row that it had read.

    Conflicts between workers are retried automatically. This exception is raised after 50
    consecutive conflicts, which suggests that a trigger or a row-level security policy is blocking
    the update.
    """

    def __str__(self) -> str:
        return "cannot update a job's rows; check the tables for triggers or row-level security"


class EtcdError(OSError, LeasesError):
    """An etcd call failed, and nothing has changed.

    The call timed out, etcd rejected the request, or a key contains something other than a valid
    row. The message lists the endpoints and the cause.
    """
