"""What the owner of a queue does: put names into it, end them, open them again, look at them."""

from __future__ import annotations

import os
from contextlib import closing
from datetime import timedelta
from typing import Any, Final, NamedTuple

from leasekit.holding.keeping import CANCELLER, Done
from leasekit.queue import rules
from leasekit.queue.names import check_job_name
from leasekit.queue.table import Jobs
from leasekit.stores.address import existing, locate
from leasekit.stores.database import BUSY, HAS_QUEUE, SCHEME, Question, clock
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
    """A job, or a name that is held beside the queue.

    `state` is "running", "free again" (its worker died or failed), "waiting", "given up",
    "cancelled" or "done"; or "held", by `hold` or `leases run`. `seconds` is how long its lease
    still lasts or its next attempt waits, and `reason` why the last one failed; both may be None.
    """

    name: str
    state: str
    owner: str | None
    attempts: int
    seconds: float | None
    reason: str | None


class Status(NamedTuple):
    """How many names are in which state, and those that are not done."""

    counts: dict[str, int]
    jobs: list[Job]


def add(*names: str, db: str | os.PathLike[str] | None = None) -> int:
    """Put names into the queue, and return how many are new.

    One that is there is left as it is, whether it is done or not. So name one run of a job, not
    the job: "report/2026-12-02". `db` is the database's path, by default that in $LEASES_DB.

    Raise TypeError and ValueError for an invalid name or one above 16 KiB, with nothing added.
    """
    database = locate(db)
    for name in names:
        check_job_name(name)
    with closing(Jobs(database.session(BUSY))) as jobs:
        return jobs.add(names)


def cancel(name: str, *, db: str | os.PathLike[str] | None = None) -> None:
    """End a job, so that nobody takes it until `retry`; or take a name from whoever holds it.

    Whoever works on it is shut out at once: nothing of that is recorded or published any more. A
    command is ended, and `held.lost` set, within a third of the lease's `ttl`. A name that is no
    job, but held by `hold` or `leases run`, is free for others then.

    Raise Done if it is done, ValueError if it is neither in the queue nor held, and
    FileNotFoundError if there is no database.
    """
    check_name("name", name)
    with closing(Jobs(existing(db).session(BUSY))) as jobs:
        database = jobs.session.database
        if job := jobs.change(name, rules.cancel):
            if job.state == "done":
                raise Done(name, job.lease.result or "")  # its lease may have been removed
        elif not (lease := jobs.free(name) or jobs.free(database.machine + os.path.realpath(name))):
            raise ValueError(f"{name!r} is not in the queue, and nobody holds it")
        elif lease.result is not None:
            raise Done(name, lease.result)
        elif lease.owner != CANCELLER:
            raise ValueError(f"{name!r} is not in the queue, and nobody holds it")
    place = job and job.place
    if place and (not database.machine or os.path.isdir(os.path.dirname(place))):
        from leasekit.holding.output import take_away  # only files need it

        take_away(place)


def retry(*names: str, name: str = _OMITTED, db: str | os.PathLike[str] | None = None) -> list[str]:
    """Open jobs again that were cancelled or given up; let those that wait be tried at once.

    Without a name, open all that were given up. Return the names. Their attempts are counted anew.
    `retry(name="a")` is the same as `retry("a")`.

    Raise Done if one is done, ValueError if it is not in the queue, and FileNotFoundError if there
    is no database.
    """
    if name is not _OMITTED:
        names = (*names, name)
    with closing(Jobs(existing(db).session(BUSY))) as jobs:
        opened = [*names] or jobs.given_up()
        for name in opened:
            check_name("name", name)
            if not (job := jobs.change(name, rules.retry)):
                raise ValueError(f"{name!r} is not in the queue")
            if job.state == "done":
                raise Done(name, job.lease.result or "")
    return opened


def forget(
    *names: str, before: float | timedelta | None = None, db: str | os.PathLike[str] | None = None
) -> int:
    """Make names new whose work is over, so that they can be used again; return how many were.

    Given `before` (seconds or timedelta), forget all that was done longer ago than that, by `hold`
    and `leases run` with `once`, too. What is forgotten is the job, its result and its value. One
    short row a name stays in each of the two tables, so that no epoch comes twice.

    Raise ValueError if the work on a name is not over, or unknown, and FileNotFoundError if there
    is no database.
    """
    if before is not None:
        before = to_seconds("before", before)
    if not names and before is None:
        raise ValueError("forget needs names, or how long ago they were done")
    with closing(Jobs(existing(db).session(BUSY))) as jobs:
        for name in names:
            check_name("name", name)
            if not jobs.forget([name]):
                raise ValueError(f"{name!r} is not done, so there is nothing to forget")
        forgotten = len(names)
        if before is not None:
            last = clock() - round(before * 1000) if before else LARGEST  # some end yet to come
            for page in jobs.old(CLOCK, last):
                jobs.forget(page)
                forgotten += len(page)
    return forgotten


def status(*names: str, done: bool = False, db: str | os.PathLike[str] | None = None) -> Status:
    """Return how many names are in which state, and those that are not done. Write nothing.

    Given names, tell of these alone, also if they are done; with `done`, list all that is.

    Raise FileNotFoundError if there is no database.
    """
    database = existing(db)
    has_queue, has_leases = database.look((HAS_QUEUE, {}), (HAS_LEASES, {})).found
    asked: list[Question] = []
    if has_queue:
        asked += [(ONE, {"name": name}) for name in names] or [(ALL if done else NOT_DONE, {})]
    if has_leases:
        asked += [(ONE_HOLDER, {"name": name}) for name in names] or [(ALL_HOLDERS, {})]
    if has_queue and not names and not done:
        asked.append((COUNT_DONE, {}))
    now, found = database.look(*asked)
    counts = dict.fromkeys(STATES, 0)
    if has_queue and not names and not done:
        ((counts["done"],),) = found.pop()
    seen = dict[str, Job]()
    for row in (row for rows in found for row in rows):
        job = _job(now, row)
        if job.name in seen or job.name.startswith(SCHEME):  # a file is held beside a name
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
