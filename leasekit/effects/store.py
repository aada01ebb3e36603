"""The transactions of effects: read a step, apply a pure transition, and save the result.

Every function here can be repeated after an error.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, cast

from leasekit.backends.base import Parameters, Row, Session, Transaction
from leasekit.effects import transitions
from leasekit.effects.transitions import Call, Effect, StepRecord
from leasekit.queue import sql
from leasekit.queue.outcomes import JobResult
from leasekit.queue.rows import Changes, parse_job, parse_lease_and_sink, transact
from leases import check_name

MAX_STEP_BYTES: Final = 1024  # in UTF-8; PostgreSQL indexes it together with the name
_JOB_COLUMN_COUNT: Final = 18  # in GET_STEP; as `parse_job` takes them

StepTransition = Callable[[StepRecord, int], StepRecord]  # takes the step and the current time


def check_step_name(step: str) -> None:
    """Raise TypeError or ValueError unless `step` is valid."""
    check_name("step", step)
    if len(step.encode()) > MAX_STEP_BYTES:
        raise ValueError(f"step is longer than {MAX_STEP_BYTES} bytes: {step[:40]!r}...")


def find(session: Session, call: Call) -> Effect | None:
    """Return the step's row without taking a lock. Raise LeaseLost for a stale caller."""
    stored = read_step(session, call.caller.name, call.step)
    transitions.check_is_current(stored, call.caller)
    return stored.effect


def begin(session: Session, call: Call) -> Effect:
    """Try to commit the intent of a call, and return the step's row."""
    transition = partial(transitions.begin, call=call)
    return cast(Effect, update_step(session, call.caller.name, call.step, transition))


def record(session: Session, call: Call, intent: Effect, result: JobResult) -> Effect:
    """Try to record the result of an intent, and return a row with the result that stands."""
    transition = partial(transitions.record, key=intent.key, result=result)
    effect = update_step(session, call.caller.name, call.step, transition)
    if effect and (effect.key, effect.state) == (intent.key, "done"):
        return effect
    return intent.with_result(result)  # the job was forgotten during the call


def withdraw(session: Session, call: Call) -> None:
    """Try to clear the intent of a call that had no effect."""
    update_step(session, call.caller.name, call.step, partial(transitions.withdraw, call=call))


def resolve_step(
    session: Session, name: str, step: str, attempt: int, result: JobResult | None
) -> None:
    """Record a result for an attempt at a step, or allow another call if `result` is None."""

    def resolve(stored: StepRecord, now: int) -> StepRecord:
        try:
            return transitions.resolve(stored, now, attempt=attempt, result=result)
        except ValueError as error:
            raise ValueError(f"cannot resolve step {step!r} of {name!r}: {error}") from None

    update_step(session, name, step, resolve)


def read_step(session: Session, name: str, step: str) -> StepRecord:
    """Return what is stored about a step."""
    ((row,),) = session.read((sql.GET_STEP, {"name": name, "step": step})).results
    return _parse_step(name, row)


def update_step(
    session: Session, name: str, step: str, transition: StepTransition
) -> Effect | None:
    """Apply a transition while the name's job, fence and lease are locked. Return the new row."""
    parameters: Parameters = {"name": name, "step": step}

    def apply(transaction: Transaction) -> Effect | None:
        (row,) = transaction.results[-1]
        old = _parse_step(name, row)
        new = transition(old, transaction.now)
        if new.effect and new.effect != old.effect:
            transaction.execute(sql.SAVE_EFFECT, {**parameters, **_to_parameters(new.effect)})
        if old.job and new.job:
            changes = Changes(transaction)
            changes.replace_job(old.job._replace(open_intent=new.job.open_intent), new.job)
            changes.save()
        return new.effect

    queries = [(template, parameters) for template in (*sql.LOCK_NAME, sql.GET_STEP)]
    return transact(session, queries, apply)


def _parse_step(name: str, row: Row) -> StepRecord:
    job_row, (has_other_intent, *effect_row) = row[:_JOB_COLUMN_COUNT], row[_JOB_COLUMN_COUNT:]
    lease, sink = parse_lease_and_sink(name, job_row)
    job = None if job_row[0] is None else parse_job(job_row)
    effect = None if effect_row[0] is None else Effect(*effect_row)
    return StepRecord(effect, lease, sink, job, bool(has_other_intent))


def _to_parameters(effect: Effect) -> Parameters:
    fields = effect._asdict().items()
    return {name: int(value) if isinstance(value, bool) else value for name, value in fields}
