"""The transactions that add jobs, for one call or for a group of calls."""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial

from leasekit.backends.base import Announcement, JobInsert, Session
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
    if len(names) != 1:
        return _run(partial(session.insert_jobs, _to_insert(options), names, payloads), session)
    if payloads:
        options = options._replace(payload=payloads[0])
    try:
        return int(_run(partial(session.insert_job, _to_insert(options), names[0]), session))
    except OutcomeUnknown as error:
        if session.was_dropped(error):
            with suppress(ServerError):
                if add_again(NewJob(names[0], options), session):
                    return 1
        raise


def add_again(job: NewJob, session: Session) -> bool:
    """Repeat an insert whose connection was dropped, and return whether the name is still new.

    If so, the first insert was lost. Otherwise, nothing shows which call has added the job.
    """
    insert = _to_insert(job.options)
    if job.options.origin:
        parameters = {**insert.parameters, "name_time": time_in(job.name)}
        insert = insert._replace(statement=sql.ADD_AGAIN, parameters=parameters, check=None)
    return _run(partial(session.insert_job, insert, job.name), session)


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


def _to_insert(options: JobOptions) -> JobInsert:
    return JobInsert(
        statement=sql.ADD if options.task else sql.ADD_PLAIN,
        numbered=sql.ADD_NUMBERED,
        parameters=options.to_parameters(is_plain=not options.task),
        check=(sql.LIST_DIFFERING_JOBS, partial(refuse_conflicts, options)),
        announcement=None if options.delay_ms else Announcement(options.queue, sql.HAS_BACKLOG),
    )


def _run[Result](insert: Callable[[], Result], session: Session) -> Result:
    """Prepare the queue and insert, and start again after a conflict."""

    def try_once() -> Result:
        _prepare(session)
        try:
            return insert()
        except TransactionConflict:
            migrations.refuse_old_version(migrations.read_version(session))  # or a later one
            raise

    return retry_briefly(try_once)
