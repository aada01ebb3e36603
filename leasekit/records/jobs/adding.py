"""The transactions that add jobs, for one call or for a group of calls."""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import partial

from leasekit.backends.base import BulkChange, Session
from leasekit.backends.retry import retry_briefly
from leasekit.errors import ServerError, TransactionConflict
from leasekit.records import migrations
from leasekit.records.events.recorder import recorder_for
from leasekit.records.generated_names import time_in
from leasekit.records.jobs import sql
from leasekit.records.jobs.new_jobs import JobOptions, NewJob, refuse_conflicts
from leases import OutcomeUnknown


def add_jobs(
    names: Sequence[str], options: JobOptions, payloads: Sequence[str | None], session: Session
) -> int:
    """Add jobs, and return how many are new. Raise JobConflict if an existing one differs.

    `payloads` has one for each name, unless they share that of `options`.
    """
    try:
        return _execute(_to_change(names, options, payloads), session)
    except OutcomeUnknown as error:
        if len(names) == 1 and session.was_dropped(error):
            options = options._replace(payload=payloads[0]) if payloads else options
            with suppress(ServerError):
                if add_again(NewJob(names[0], options), session):
                    return 1
        raise


def add_again(job: NewJob, session: Session) -> bool:
    """Repeat an insert whose connection was dropped, and return whether the name is still new.

    If so, the first insert was lost. Otherwise, nothing shows which call has added the job.
    """
    change = _to_change([job.name], job.options, ())
    if job.options.origin:
        parameters = {**change.parameters, "name_time": time_in(job.name)}
        change = change._replace(statements=[sql.ADD_AGAIN], parameters=parameters, check=None)
    return _execute(change, session) == 1


def add_group(jobs: Iterable[NewJob], session: Session) -> set[str] | None:
    """Try to add jobs with distinct names and any options, as `Session.insert_group` describes."""
    _prepare(session)
    return session.insert_group(sql.ADD_GROUP, map(NewJob.to_parameters, jobs))


def list_stored(jobs: Sequence[NewJob], session: Session) -> list[bool]:
    """Return whether each job is durably stored with the same input, so that `add` returns 0."""
    queries = [(sql.LIST_DIFFERING_JOB, job.to_parameters()) for job in jobs]
    with session.transaction(*queries) as transaction:
        return [not rows for rows in transaction.results]


def _prepare(session: Session) -> None:
    migrations.prepare_queue(session)
    recorder_for(session)  # which creates the history's tables


def _to_change(
    names: Sequence[str], options: JobOptions, payloads: Sequence[str | None]
) -> BulkChange:
    add = sql.ADD if options.task else sql.ADD_PLAIN
    check = sql.LIST_DIFFERING_JOBS, partial(refuse_conflicts, options)
    announcement = None if options.delay_ms else (options.queue, sql.HAS_BACKLOG)
    parameters = options.to_parameters(is_plain=not options.task)
    return BulkChange(names, [add], parameters, check, sql.ADD_NUMBERED, payloads, (), announcement)


def _execute(change: BulkChange, session: Session) -> int:
    def execute() -> int:
        _prepare(session)
        try:
            (count,) = session.execute_for_names(change)
        except TransactionConflict:
            migrations.refuse_old_version(migrations.read_version(session))  # or a later one
            raise
        return count

    return retry_briefly(execute)
