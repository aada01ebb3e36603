"""Let an operator's action apply only to the state that a report has shown.

A *version* is a digest of a name's state and epoch. That of a step also covers the step's row.
"""

import hashlib
from collections.abc import Iterable
from itertools import chain

from leasekit.backends.base import Backend, Query, Row, Transaction, with_list
from leasekit.queue.job_status import StatusRow
from leasekit.records import migrations
from leasekit.records.jobs import report_sql, sql
from leasekit.records.jobs.rows import Precondition
from leasekit.records.jobs.values import MAX_JSON_BYTES


class Outdated(Exception):
    """A name no longer has the expected version, so nothing was changed."""


def version_of(row: StatusRow | None, steps: Iterable[Row] = ()) -> str:
    """Return the version of a name, which stays the same while a worker only renews its lease."""
    state = row and (row.state, row.lease_epoch, row.due, row.finished_at)
    identity = row and (row.number, row.added_at)  # a forgotten name can be added again
    return hashlib.sha256(ascii((state, identity, list(steps))).encode()).hexdigest()


def read_versions(backend: Backend, name: str) -> dict[str | None, str]:
    """Return the version of each of a name's steps, and under None that of the name.

    Call this before reading what you show. After a change between the two, an action is refused.
    """
    of_job, of_lease = _status_queries(name)
    if not migrations.has_queue(backend):
        (has_leases,) = backend.read((sql.HAS_LEASES, {})).results
        return {None: version_of(_find_row(backend.read(of_lease).results if has_leases else ()))}
    _, (steps, *statuses) = backend.scan(with_list(report_sql.LIST_STEPS, [name]), of_job, of_lease)
    row = _find_row(statuses)
    return {None: version_of(row)} | {step[1]: version_of(row, [step]) for step in steps}


def require_version(name: str, step: str | None, version: str) -> Precondition:
    """Return the precondition that raises Outdated unless a name or its step has a version."""

    def check(transaction: Transaction) -> None:
        row = _find_row(transaction.select(query, 0) for query in _status_queries(name))
        query = report_sql.GET_STEP_STATUS, {"name": name, "step": step}
        steps = [] if step is None else transaction.select(query, MAX_JSON_BYTES)
        if version_of(row, steps) != version:
            raise Outdated(name)

    return check


def _status_queries(name: str) -> list[Query]:
    parameters = {"name": name, "queue": None}
    return [(report_sql.STATUS_OF_JOB, parameters), (report_sql.STATUS_OF_ANY_LEASE, parameters)]


def _find_row(results: Iterable[Iterable[Row]]) -> StatusRow | None:
    """Return the row of the job or, if the name is not a job, that of its lease."""
    return next(map(StatusRow._make, chain.from_iterable(results)), None)
