"""Automatically renewed leases, fenced file publishing and a job queue, built on `leases`.

`hold` runs a block under a lease, and `edit` changes a shared file. `work` runs the jobs in a
queue, which `add`, `result`, `status`, `cancel`, `retry` and `forget` manage. `list_jobs`,
`list_workers`, `list_schedules` and `check_health` show what is running. `leasekit.tasks` runs
decorated functions as jobs. `leasekit.coroutines` has asyncio versions of `hold`, `edit`, `add`,
`work`, `result` and the lists. `leasekit.sql` fences the application's own database transactions.
`Held.effect` keeps retries from repeating an external call, and `resolve` settles one whose outcome
is unknown. `Held.tool` does the same for an agent's tools, and `leasekit.langgraph` fences its
checkpoints. `history` returns what happened to each name, within the limits that `retention` sets.

Durations are numbers of seconds or `datetime.timedelta` objects. The database stores deadlines as
milliseconds of Unix time, so code that uses `leases` directly on the same database must use those
as its ticks.

Every function takes `db`: the path of a SQLite file, a `sqlite:///` URL, a `postgresql://` URL, or
a handle from `connect`, which keeps its connections open between calls. It defaults to the
`LEASES_DB` environment variable, in which a path must be absolute or start with `~`. Only `edit`
works without a database.

In addition to the exceptions that it lists, every function can raise:

- `TypeError` or `ValueError` if an argument is invalid, or `ValueError` if a database is required
  and none is specified.
- On SQLite, `sqlite3.Error` if the database is locked, full or damaged, and `OSError` if its
  directory is missing or the user cannot write to it.
- On PostgreSQL, `ServerError` or `OutcomeUnknown`, and `LeasesError` if psycopg is not installed.

Functions that use the queue can also raise `SchemaTooNew`, and those that update it can raise
`TransactionConflict`. All exceptions that this package exports derive from `LeasesError` and can be
pickled.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Final

import leases  # noqa: F401  # first, because it checks the version of Python
from leasekit.backends.handle import Database
from leasekit.errors import (
    Cancelled,
    Changed,
    Closed,
    Done,
    EffectResultUnavailable,
    EffectUnknown,
    EtcdError,
    GiveUp,
    JobConflict,
    JobFailed,
    JobNotFound,
    JobUnfinished,
    NotPerformed,
    ResultUnavailable,
    Retry,
    SchemaTooNew,
    ServerBusy,
    ServerError,
    Superseded,
    Taken,
    ToolConflict,
    TransactionConflict,
    Unfit,
)
from leases import Fenced, LeaseLost, LeasesError, OutcomeUnknown

if TYPE_CHECKING:
    from leasekit.backends.pool import connect
    from leasekit.backends.postgres.driver import Refused as Refused
    from leasekit.backends.postgres.driver import Unanswered as Unanswered
    from leasekit.holds.files.edit import HeldCopy, edit
    from leasekit.holds.held import Held, current
    from leasekit.holds.hold import hold
    from leasekit.queue.activity import ScheduleStatus, WorkerStatus, list_schedules, list_workers
    from leasekit.queue.api import add, add_many, cancel, resolve, retry, wake
    from leasekit.queue.details import Details, StepStatus
    from leasekit.queue.forgetting import forget
    from leasekit.queue.health import Problem, check_health
    from leasekit.queue.job_list import list_jobs
    from leasekit.queue.job_status import Job, UnknownEffect
    from leasekit.queue.results import result
    from leasekit.queue.status import Status, status
    from leasekit.queue.work import work
    from leasekit.records.events.reader import Event, history
    from leasekit.records.events.retention import Retention, retention
    from leasekit.records.jobs.progress import Progress

__all__ = [
    "Cancelled",
    "Changed",
    "Closed",
    "Database",
    "Details",
    "Done",
    "EffectResultUnavailable",
    "EffectUnknown",
    "EtcdError",
    "Event",
    "Fenced",
    "GiveUp",
    "Held",
    "HeldCopy",
    "Job",
    "JobConflict",
    "JobFailed",
    "JobNotFound",
    "JobUnfinished",
    "LeaseLost",
    "LeasesError",
    "NotPerformed",
    "OutcomeUnknown",
    "Problem",
    "Progress",
    "ResultUnavailable",
    "Retention",
    "Retry",
    "ScheduleStatus",
    "SchemaTooNew",
    "ServerBusy",
    "ServerError",
    "Status",
    "StepStatus",
    "Superseded",
    "Taken",
    "ToolConflict",
    "TransactionConflict",
    "Unfit",
    "UnknownEffect",
    "WorkerStatus",
    "add",
    "add_many",
    "cancel",
    "check_health",
    "connect",
    "current",
    "edit",
    "forget",
    "history",
    "hold",
    "list_jobs",
    "list_schedules",
    "list_workers",
    "resolve",
    "result",
    "retention",
    "retry",
    "status",
    "wake",
    "work",
]

# These are imported on first use, so that each `leases` command loads only what it needs. With
# `lazy from`, an older Python would report a SyntaxError before `leases` could name the version.
_LAZY_EXPORTS: Final = {
    "connect": "backends.pool",
    **dict.fromkeys(("Held", "current"), "holds.held"),
    "hold": "holds.hold",
    **dict.fromkeys(("edit", "HeldCopy"), "holds.files.edit"),
    **dict.fromkeys(("add", "add_many", "cancel", "resolve", "retry", "wake"), "queue.api"),
    **dict.fromkeys(("history", "Event"), "records.events.reader"),
    **dict.fromkeys(("retention", "Retention"), "records.events.retention"),
    "forget": "queue.forgetting",
    "result": "queue.results",
    **dict.fromkeys(("status", "Status"), "queue.status"),
    **dict.fromkeys(("Job", "UnknownEffect"), "queue.job_status"),
    "Progress": "records.jobs.progress",
    "list_jobs": "queue.job_list",
    **dict.fromkeys(("list_workers", "WorkerStatus"), "queue.activity"),
    **dict.fromkeys(("list_schedules", "ScheduleStatus"), "queue.activity"),
    **dict.fromkeys(("check_health", "Problem"), "queue.health"),
    **dict.fromkeys(("Details", "StepStatus"), "queue.details"),
    "work": "queue.work",
    # Not in __all__: they require psycopg, and `import *` must work without it.
    **dict.fromkeys(("Refused", "Unanswered"), "backends.postgres.driver"),
}


def __getattr__(name: str) -> object:
    if name not in _LAZY_EXPORTS:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    globals()[name] = getattr(import_module(f"leasekit.{_LAZY_EXPORTS[name]}"), name)
    return globals()[name]


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
