"""The queue's table and transactions. `leasekit.queue.transitions` defines the state transitions.

A job's lease records which worker runs it, and the lease's result records its completion. The
`leases_job` table stores the rest: which names are jobs, when each is due, and its attempt count.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Any, Final, TypeVar

from leasekit.backends.base import HAS_QUEUE, Query, Session, Transaction, Value, clock
from leasekit.errors import TransactionConflict
from leasekit.queue import transitions
from leasekit.queue.transitions import Job
from leases import Lease, LeaseRow, SinkRow

TRIES: Final = 50  # others are that often faster only if something is wrong
_Answer = TypeVar("_Answer")
Row = tuple[Any, ...]
Rows = list[Row]

CREATE: Final = """
CREATE TABLE IF NOT EXISTS leases_job (
    number {serial} PRIMARY KEY,
    name {text} NOT NULL UNIQUE,
    state {text} NOT NULL CHECK (state IN ('open', 'done', 'given up', 'cancelled')),
    due {integer} NOT NULL,
    attempts {integer} NOT NULL DEFAULT 0 CHECK (attempts >= 0),
    epoch {integer} NOT NULL DEFAULT 0,
    owner {text},
    place {text},
    reason {text}
)
"""
# Of a million jobs that are done, a worker that looks for the next one reads none.
INDEX: Final = "CREATE INDEX IF NOT EXISTS leases_job_due ON leases_job (state, due, number)"
ADD: Final = """
INSERT INTO leases_job (name, state, due) SELECT {each}, 'open', 0 {added} WHERE TRUE
ON CONFLICT (name) DO NOTHING
"""
OWN: Final = "name, state, due, attempts, epoch, owner, place, reason"
# All that is known of a name, by itself or of the job that is picked.
FIND: Final = (
    f"SELECT {OWN} FROM leases_job WHERE name = {{name}} {{locked}}",
    "SELECT resource, owner, epoch, deadline, result FROM lease WHERE resource = {name}",
    "SELECT resource, fence, epoch, seq, value FROM sink WHERE resource = {name}",
)
# By a subquery, so that no planner thinks of joining all jobs to all leases. While the database was
# away nobody could renew one, and all have as much more time.
FREE: Final = """
FROM leases_job {indexed} WHERE state = 'open' AND due <= {now} AND coalesce(
    (SELECT deadline <= {now} - {away} OR result IS NOT NULL FROM lease WHERE resource = name),
    TRUE)
"""
# The new ones in their order, then the others. One that has just ended may look free, too.
PICK: Final = f"""
SELECT job.*, lease.resource, lease.owner, lease.epoch, deadline, result,
       sink.resource, fence, sink.epoch, seq, value
FROM (SELECT {OWN} {FREE} AND name <> {{ended}} ORDER BY due, number LIMIT 1 {{skipping}}) AS job
LEFT JOIN lease ON lease.resource = name LEFT JOIN sink ON sink.resource = name
"""
IS_ANY: Final = f"SELECT 1 {FREE} LIMIT 1"
IS_OPEN: Final = """
SELECT 1 FROM leases_job LEFT JOIN lease ON resource = name
WHERE state = 'open' AND result IS NULL LIMIT 1
"""
# To name a column is to write its index anew.
CHANGE: Final = """
UPDATE leases_job SET attempts = {attempts}, epoch = {begun}, owner = {worker}, place = {place},
reason = {reason} WHERE name = {name} AND state = {was} AND epoch = {before}
AND attempts = {had}
"""
MOVE: Final = CHANGE.replace("SET", "SET state = {state}, due = {due},")
GIVEN_UP: Final = "SELECT name FROM leases_job WHERE state = 'given up' ORDER BY number"
ANY_BETWEEN: Final = "SELECT 1 FROM leases_job WHERE name > {low} AND name < {high} LIMIT 1"
OLD: Final = """
SELECT resource FROM lease WHERE resource > {after} AND result IS NOT NULL
AND deadline BETWEEN {first} AND {last} ORDER BY resource LIMIT 10000
"""
# Epoch and fence stay, so that no epoch comes twice, and nobody owns the lease any more.
FORGET: Final = (
    """
UPDATE sink SET epoch = 0, seq = 0, value = NULL WHERE resource {one}
AND EXISTS (SELECT 1 FROM lease WHERE lease.resource = sink.resource AND result IS NOT NULL)
""",
    """
DELETE FROM leases_job WHERE name {one} AND (state <> 'open' OR EXISTS (
    SELECT 1 FROM lease WHERE resource = name AND result IS NOT NULL))
""",
    """
UPDATE lease SET owner = '', deadline = 0, result = NULL
WHERE resource {one} AND result IS NOT NULL
""",
)


class JobStore:
    """The queue, for one thread. Each call is one transaction.

    What a worker says of an attempt counts only as long as nobody has come after it.
    """

    def __init__(self, session: Session, away: Callable[[], int] = lambda: 0) -> None:
        self.session, self.close, self._away = session, session.close, away
        self.begun: Lease | None = None  # until somebody works on it
        # What the latest call of `next` found, for the worker's log.
        self.previous_worker: str | None = None  # had an unsettled attempt at the claimed job
        self.was_given_up = False  # the job to be recorded as done
        try:
            if not session.read((HAS_QUEUE, {})).results[0]:
                with session.transaction() as turn:
                    turn.tell(CREATE)
                    turn.tell(INDEX)
        except BaseException:
            session.close()
            raise

    def _decide(self, questions: list[Query], decide: Callable[[Transaction], _Answer]) -> _Answer:
        """Ask and decide in one transaction; anew, if others have changed what was found."""
        for _ in range(TRIES):
            with suppress(TransactionConflict), self.session.transaction(*questions) as turn:
                return decide(turn)
        raise TransactionConflict

    def add(self, names: Iterable[str]) -> int:
        """Add names, and return how many are new."""
        return self.session.change(names, ADD)[0]

    def forget(self, names: Iterable[str]) -> bool:
        """Make names new whose work is over; tell whether there were any."""
        return any(self.session.change(names, *FORGET))

    def old(self, first: int, last: int) -> Iterator[list[str]]:
        """Return the names of what is done, whose lease would have ended between two times."""
        names = [""]
        while names:
            values: dict[str, Value] = {"after": names[-1], "first": first, "last": last}
            names = [name for (name,) in self.session.read((OLD, values)).results[0]]
            if names:
                yield names

    def is_any(self) -> bool:
        """Tell whether a job seems to be free."""
        return bool(self.session.read((IS_ANY, {"away": self._away()})).results[0])

    def is_open(self) -> bool:
        """Tell whether any job is left that is neither done nor given up nor cancelled."""
        return bool(self.session.read((IS_OPEN, {})).results[0])

    def has_jobs_under(self, directory: str) -> bool:
        """Return whether any job's name is a path inside `directory`."""
        prefix = directory.rstrip("/")
        bounds: dict[str, Value] = {"low": f"{prefix}/", "high": f"{prefix}0"}  # "0" follows "/"
        return bool(self.session.read((ANY_BETWEEN, bounds)).results[0])

    def next(
        self,
        ended: Lease | None,
        known: Job | None,
        worker: str,
        *,
        most: int,
        ttl: int,
        place: Callable[[str], str | None] = lambda _: None,
    ) -> tuple[Job | None, Job | None]:
        """Record one job as done, unless it is lost, and begin another, in one transaction.

        What is `known` of the first, as it was begun, is looked up only if somebody has changed it.
        `place` says where the file of a job will be written. Return both as they are then; `begun`
        is the lease of the second, if it is to be worked on.
        """
        before = clock()  # so that a slow call makes the lease seem to end sooner, never later
        if self.begun and (job := self.find(self.begun.resource)) and job.is_held_by(self.begun):
            return ended and self.find(ended.resource), job  # the answer was lost
        name = ended.resource if ended else ""
        pick: Query = (PICK, {"ended": name, "away": self._away()})

        def decide(turn: Transaction, old: Job | None) -> tuple[Job | None, Job | None]:
            """Have both on record."""
            self.begun = new = None
            self.was_given_up = old is not None and old.state == "given up"
            done = old and _settle(turn, old, transitions.finish, ended)
            for row in turn.results[0]:
                old = _made(row[:8], row[8:13], row[13:])
                self.previous_worker = old.worker
                written = place(old.name)
                new = transitions.begin(
                    old, worker, now=turn.now, most=most, ttl=ttl, place=written
                )
                _save(turn, old, new)
                self.begun = Lease(old.name, worker, new.begun, before + ttl)
                if new.is_over():
                    self.begun = None
            return done, new

        if not ended:
            return self._decide([pick], lambda turn: decide(turn, None))
        if known and known.is_held_by(ended):
            with suppress(TransactionConflict), self.session.transaction(pick) as turn:
                return decide(turn, known)
        return self._decide(
            [pick, *_find(name)], lambda turn: decide(turn, _job(name, *turn.results[1:]))
        )

    def give_back(self) -> None:
        """Count an attempt no more that was begun, and that nobody has taken on."""
        if self.begun:
            self.change(self.begun.resource, transitions.give_back, self.begun)
            self.begun = None

    def change(
        self, name: str, rule: Callable[[Job, int], Job], lease: Lease | None = None
    ) -> Job | None:
        """Change a job by a rule, if `lease` still holds it or is None; return it as it is then."""

        def decide(turn: Transaction) -> Job | None:
            """Have it on record."""
            old = _job(name, *turn.results)
            return old and _settle(turn, old, rule, lease)

        return self._decide(_find(name), decide)

    def find(self, name: str) -> Job | None:
        """Return what is on record of a job, once nobody is changing it."""
        return self.change(name, lambda job, _: job)

    def free(self, name: str) -> LeaseRow | None:
        """Take a name that is no job from its holder; return what is on record of it then."""

        def decide(turn: Transaction) -> LeaseRow | None:
            """Have it on record."""
            _, leases, sinks = turn.results
            for row in leases:
                old = _made((name, *[None] * 7), row, sinks[0] if sinks else (None,))
                if old.lease.result is None and old.lease.deadline:  # who sleeps may wake
                    new = transitions.take_away(old)
                    _save(turn, old, new)
                    return new.lease
                return old.lease
            return None

        return self._decide(_find(name), decide)

    def given_up(self) -> list[str]:
        """Return the names that were given up."""
        return [name for (name,) in self.session.read((GIVEN_UP, {})).results[0]]


def _find(name: str) -> list[Query]:
    return [(statement, {"name": name}) for statement in FIND]


def _job(name: str, jobs: Rows, leases: Rows, sinks: Rows) -> Job | None:
    """Make a job of what FIND has found."""
    return (
        _made(jobs[0], *(rows[0] if rows else (None,) for rows in (leases, sinks)))
        if jobs
        else None
    )


def _made(job: Row, lease: Row, sink: Row) -> Job:
    name = job[0]
    return Job._make(
        (
            *job,
            LeaseRow(name, "", 0, 0, None) if lease[0] is None else LeaseRow._make(lease),
            SinkRow(name, 0, 0, 0, None) if sink[0] is None else SinkRow._make(sink),
        )
    )


def _settle(
    turn: Transaction, old: Job, rule: Callable[[Job, int], Job], lease: Lease | None
) -> Job:
    """Change a job by a rule. If the lease on it is over, or was settled before, leave it."""
    if lease and rule is transitions.finish:
        if not old.can_be_finished_by(lease):
            return old
    elif lease and (old.worker is None or old.is_over() or not old.is_held_by(lease)):
        return old
    new = rule(old, turn.now)
    _save(turn, old, new)
    return new


def _save(turn: Transaction, old: Job, new: Job) -> None:
    if new[:8] != old[:8]:
        before = {"was": old.state, "before": old.begun, "had": old.attempts}
        turn.tell(MOVE if new[1:3] != old[1:3] else CHANGE, before | new._asdict())
    if new.sink != old.sink:
        turn.fence(old.sink, new.sink)
    if new.lease != old.lease:
        turn.lease(old.lease, new.lease)
