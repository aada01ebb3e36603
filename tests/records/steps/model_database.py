"""The lease database of one name as an immutable value, and the transactions that change it.

The transactions run the real stores and transitions. Only what the product does in SQL or in
`leases.py` is restated here. `test_model` compares `Database.read_step` and `forget` with the SQL.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache, partial
from types import SimpleNamespace
from typing import Final, NamedTuple
from unittest import mock

from leasekit.backends.base import Query, Snapshot
from leasekit.errors import EffectUnknown
from leasekit.holds.effects import protocol
from leasekit.records.events.recorder import Recorder
from leasekit.records.jobs import endings, sql, transitions
from leasekit.records.jobs.endings import NO_EVIDENCE, Decision, Ending, Evidence
from leasekit.records.jobs.outcomes import (
    HELD_UP_TEXT,
    NO_REASON,
    JobResult,
    Reason,
    Verdict,
    VerdictKind,
)
from leasekit.records.jobs.rows import parse_job
from leasekit.records.jobs.transitions import (
    NO_TASK,
    AttemptState,
    JobRecord,
    OpenIntent,
    Transition,
)
from leasekit.records.leases import grants, rules, statements
from leasekit.records.leases.rules import is_same_grant
from leasekit.records.steps import intents
from leasekit.records.steps import sql as step_sql
from leasekit.records.steps import store as effect_store
from leasekit.records.steps.model import Effect, StepRecord
from leasekit.records.steps.store import StepTransition
from leases import Lease, LeaseRow, SinkRow

NAME: Final = "job"
STEPS: Final = "mail", "payment"
# The clock stands still. A lease expires when the model moves its deadline into the past.
NOW: Final = 2
TTL_MS: Final = 1
EXPIRED: Final = NOW - 1  # not 0, which means released
UNEXPIRED: Final = NOW + TTL_MS


class QueueRow(NamedTuple):
    """The columns of a job that affect more than timing."""

    state: str = "open"
    attempts: int = 0
    epoch: int = 0
    attempt: AttemptState = AttemptState.ENDED
    owner: str | None = None
    reason: Reason = NO_REASON


class Database(NamedTuple):
    """All rows of the name."""

    job: QueueRow | None  # None for a hold, and for a job that was forgotten
    lease: LeaseRow = LeaseRow(NAME, "", 0, 0, None)
    sink: SinkRow = SinkRow(NAME, 0, 0, 0, None)
    effects: tuple[Effect | None, ...] = (None,) * len(STEPS)
    generation: int = 0

    def effect(self, step: str) -> Effect | None:
        return self.effects[STEPS.index(step)]

    def with_effect(self, step: str, effect: Effect | None) -> Database:
        return self._replace(effects=with_item(self.effects, STEPS.index(step), effect))

    def with_deadline(self, deadline: int) -> Database:
        return self._replace(lease=self.lease._replace(deadline=deadline))

    def with_job(self, job: JobRecord) -> Database:
        row = QueueRow(job.state, job.attempts, job.epoch, job.attempt, job.worker, job.reason)
        return Database(row, job.lease, job.sink, self.effects, self.generation)

    def job_state(self) -> str | None:
        return self.job.state if self.job else None

    def blocking_intents(self) -> list[Effect]:
        """Return the open intents without `repeat`."""
        return [row for row in self.effects if row and row.state == "open" and not row.may_repeat]

    def has_intent_before(self, epoch: int) -> bool:
        return any(intent.epoch < epoch for intent in self.blocking_intents())

    def is_bypassed(self) -> bool:
        """Return whether an attempt made an unrepeatable call despite an earlier one's intent."""
        calls = (row for row in self.effects if row and row.state in ("open", "done"))
        return any(self.has_intent_before(row.epoch) for row in calls if not row.may_repeat)

    @cache  # noqa: B019  # the searches read the same few rows again and again
    def read_job(self) -> JobRecord | None:
        if self.job is None:
            return None
        kinds = [
            OpenIntent.REPORTED if intent.was_reported else OpenIntent.NEW
            for intent in self.blocking_intents()
        ]
        state, attempts, epoch, attempt, owner, reason = self.job
        kind = OpenIntent.BYPASSED if self.is_bypassed() else max(kinds, default=OpenIntent.NONE)
        columns = NAME, state, 0, attempts, epoch, attempt, owner, None, *reason, 0, *NO_TASK
        return parse_job((*columns, *self.lease[1:], *self.sink[1:], kind))[0]

    def read_step(self, step: str) -> StepRecord:
        effect = self.effect(step)
        has_other_intent = any(intent is not effect for intent in self.blocking_intents())
        if job := self.read_job():
            job = job._replace(open_intent=OpenIntent.NONE)  # which GET_STEP omits
        return StepRecord(effect, self.lease, self.sink, job, has_other_intent)


class ModelSession:
    """Stands in for a `Session`.

    Attributes:
        database: The rows after the transactions so far.
    """

    backend = SimpleNamespace(is_server=False)

    def __init__(self, database: Database) -> None:
        self.database = database

    # ---- For `leasekit.records.steps.store`; see `modelled_storage`

    def read_step(self, name: str, step: str) -> StepRecord:
        return self.database.read_step(step)

    def update_step(
        self,
        name: str,
        step: str,
        transition: StepTransition,
        caller: object,
        precondition: None = None,
    ) -> Effect | None:
        new = transition(self.read_step(name, step), NOW)
        self.database = self.database.with_effect(step, new.effect)
        if new.job:
            self.database = self.database.with_job(new.job)
        return new.effect

    # ---- For `intents.complete_hold`

    def read(self, query: Query) -> Snapshot:
        assert query[0] == step_sql.HAS_EFFECT_TABLE
        return Snapshot(NOW, [[(1,)]])

    @contextmanager
    def transaction(self, *queries: Query) -> Iterator[SimpleNamespace]:
        database = self.database
        rows = {
            grants.LOCK_SINK: [database.sink[1:]],
            step_sql.LOCK_LEASE: [database.lease[1:]],
            sql.LIST_OPEN_INTENTS_OF_NAME: [
                (NAME, STEPS[database.effects.index(intent)], intent.key, intent.attempt)
                for intent in database.blocking_intents()
            ],
        }
        results = [rows[template] for template, _ in queries]
        yield SimpleNamespace(now=NOW, results=results, update_rows=self._swap)

    def _swap(self, update, rows) -> None:
        if update is statements.SWAP_SINK:
            ((*sink, _old_fence, _old_epoch, _old_seq),) = rows
            self.database = self.database._replace(sink=SinkRow(*sink))
            return
        assert update is statements.SWAP_LEASE
        ((*lease, _old_epoch, _old_deadline),) = rows
        self.database = self.database._replace(lease=LeaseRow(*lease))


@contextmanager
def modelled_storage() -> Iterator[None]:
    """Replace the two functions of `records.steps.store` that run SQL, and omit the history."""

    async def ignore_rejection(event, call_database):
        pass

    with (
        mock.patch.multiple(
            effect_store, read_step=ModelSession.read_step, update_step=ModelSession.update_step
        ),
        mock.patch.object(intents, "recorder_for", lambda session: Recorder(is_enabled=False)),
        mock.patch.object(protocol, "report_rejection", ignore_rejection),
    ):
        yield


def with_item(items: tuple, index: int, item: object) -> tuple:
    return (*items[:index], item, *items[index + 1 :])


# ---- Transactions. Each returns the new rows, which equal the old ones if it is refused.


def expire(database: Database) -> Database:
    is_held = database.lease.deadline == UNEXPIRED and database.lease.result is None
    return database.with_deadline(EXPIRED) if is_held else database


def reclaim(database: Database, lease: Lease) -> Database:
    """Claim an expired lease again without sealing the sink, as `LeaseClient` does."""
    row = database.lease
    if not is_same_grant(row, lease) or row.deadline > NOW or row.result is not None:
        return database
    return database._replace(lease=row._replace(epoch=row.epoch + 1, deadline=UNEXPIRED))


def claim_job(database: Database, owner: str, max_attempts: int) -> Database:
    """Let the lease expire, and claim the job. This gives it up if it has no attempts left."""
    if database.job_state() != "open":
        return database
    claim = partial(transitions.claim, worker=owner, max_attempts=max_attempts, ttl_ms=TTL_MS)
    return _update(expire(database), claim)


def new_ending(
    epoch: int,
    lease: Lease,
    kind: VerdictKind,
    max_attempts: int,
    reason_at_claim: Reason = NO_REASON,
) -> Ending:
    """Return an ending of the attempt that started in `epoch`. Its reason names its kind."""
    claimed = Database(QueueRow(epoch=epoch, reason=reason_at_claim)).read_job()
    reason = HELD_UP_TEXT if kind is VerdictKind.TIMED_OUT_IN_OUTAGE else kind.name
    return Ending(
        claimed,
        lease,
        Verdict(kind, reason),
        max_attempts,
        has_returned=kind is VerdictKind.SUCCEEDED,
    )


def decide(database: Database, ending: Ending, evidence: Evidence) -> tuple[Database, Decision]:
    evidence = evidence._replace(
        has_earlier_intent=database.has_intent_before(ending.claimed.epoch)
    )
    decision = endings.decide(database.read_job(), NOW, ending, evidence)
    return database.with_job(decision.job) if decision.job else database, decision


def end_attempt(database: Database, *arguments: object) -> Database:
    """Apply the result of `new_ending` for these arguments."""
    return decide(database, new_ending(*arguments), NO_EVIDENCE)[0]


def acquire_hold(database: Database, owner: str) -> Database:
    """Let the lease expire, claim it and seal the sink."""
    if database.lease.result is not None:
        return database
    epoch = max(database.lease.epoch, database.sink.fence) + 1
    lease = LeaseRow(NAME, owner, epoch, UNEXPIRED, None)
    return database._replace(lease=lease, sink=database.sink._replace(fence=epoch))


def complete_hold(database: Database, lease: Lease) -> Database:
    """Leave the block without an exception."""
    if not _is_held(database, lease):  # a reclaim, if one is possible, is a separate move
        return database
    session = ModelSession(database)
    with suppress(EffectUnknown):
        intents.complete_hold(session, lease, lease.epoch, event=None)
    return release_hold(session.database, lease)


def release_hold(database: Database, lease: Lease) -> Database:
    return database.with_deadline(0) if _is_held(database, lease) else database


def cancel(database: Database) -> Database:
    if database.job:
        return _update(database, transitions.cancel)
    if database.lease.result is not None or database.lease.deadline == 0:
        return database
    lease, sink = rules.revoke(database.lease, database.sink)
    return database._replace(lease=lease, sink=sink)


def retry(database: Database) -> Database:
    return _update(database, transitions.retry)


def resolve(database: Database, step: str, attempt: int, result: JobResult | None) -> Database:
    session = ModelSession(database)
    with suppress(ValueError):
        effect_store.resolve_step(session, NAME, step, attempt, result)
    return session.database


def forget(database: Database) -> Database:
    """Restate `sql.FORGET`."""
    lease, sink = database.lease, database.sink
    is_done = lease.result is not None
    is_finished = is_done or database.job_state() in ("done", "given up", "cancelled")
    if database.blocking_intents() or not is_finished:
        return database
    if is_done:
        lease, sink = (
            LeaseRow(NAME, "", lease.epoch, 0, None),
            SinkRow(NAME, sink.fence, 0, 0, None),
        )
    effects = tuple(
        effect._replace(state="forgotten", call_id="", result=None)
        if effect and effect.was_resolved
        else None
        for effect in database.effects
    )
    return Database(None, lease, sink, effects, database.generation + 1)


def add(database: Database) -> Database:
    return database if database.job else database._replace(job=QueueRow())


def _update(database: Database, transition: Transition) -> Database:
    job = database.read_job()
    return database.with_job(transition(job, NOW)) if job else database


def _is_held(database: Database, lease: Lease) -> bool:
    row = database.lease
    return is_same_grant(row, lease) and row.deadline > NOW and row.result is None
