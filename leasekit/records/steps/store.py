"""The transactions of effects: read a step, apply a pure transition, and save the result.

Every function here can be repeated after an error. One that "tries" changes nothing, and raises no
exception, if its transition no longer applies.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any, Final, cast

from leasekit.backends.base import Parameters, Row, Session, Transaction, worker_id
from leasekit.records.events.logger import log_event
from leasekit.records.events.model import MAX_DETAIL_LENGTH, NewEvent, StepKind
from leasekit.records.events.recorder import recorder_for
from leasekit.records.jobs import report_sql, sql
from leasekit.records.jobs.outcomes import JobResult
from leasekit.records.jobs.rows import Changes, Precondition, parse_job, transact
from leasekit.records.steps import resolutions, stored_format, transitions
from leasekit.records.steps import sql as step_sql
from leasekit.records.steps.compare_and_swap import expect_step, swap_step
from leasekit.records.steps.model import Call, Caller, Effect, StepRecord, to_parameters
from leasekit.records.steps.step_order import StepOrder
from leasekit.records.steps.stored_format import UNKNOWN_BINDING, Act, BoundStep, Refusal, digest
from leasekit.util.text import storable_text
from leases import check_name, raise_if_interrupt

MAX_STEP_BYTES: Final = 1024  # in UTF-8; PostgreSQL indexes it together with the name

StepTransition = Callable[[StepRecord, int], StepRecord]  # takes the step and the current time
BeginRule = Callable[..., StepRecord]  # also takes `call`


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


def begin(session: Session, call: Call, rule: BeginRule | None = None) -> Effect:
    """Try to commit the intent of a call, and return the step's row.

    `rule` is a transition that wraps `transitions.begin`.
    """
    transition = partial(rule or transitions.begin, call=call)
    return cast(Effect, update_expected(session, call, None, transition))


def record(session: Session, call: Call, intent: Effect, result: JobResult) -> Effect:
    """Record the result of an intent, and return the step's row. An earlier result is kept."""
    own = intent._replace(may_repeat=call.may_repeat) if intent.call_id == call.id else intent
    # A result from `check` belongs to another attempt's call, which can have had hidden acts too.
    if call.has_hidden_acts or intent.call_id != call.id:
        own = own.with_hidden_acts()
    transition = partial(transitions.record, intent=own, result=result)
    effect = update_expected(session, call, intent, transition)
    if effect and (effect.key, effect.state) == (intent.key, "done"):
        return effect
    return own.with_result(result)  # the job was forgotten during the call


def note_departure(session: Session, caller: Caller, skipped: Sequence[str], last: Act) -> None:
    """Store that the caller has skipped some acts, in the row of the last. Its mark is `last`."""
    act = last._replace(skipped=[digest(step) for step in skipped])
    transition = partial(transitions.note_departure, caller=caller, act=act)
    update_step(session, caller.name, skipped[-1], transition, caller)


def clear_departure(session: Session, caller: Caller, step: str) -> None:
    """Try to undo `note_departure`."""
    transition = partial(transitions.clear_departure, caller=caller)
    update_step(session, caller.name, step, transition, caller)


def detach_act(session: Session, caller: Caller, step: str) -> None:
    """Store that the replay of an enclosing call no longer counts as reaching an act."""
    update_step(session, caller.name, step, partial(transitions.detach_act, caller=caller), caller)


def discard_refusal(session: Session, caller: Caller, step: str) -> None:
    """Try to store that no retry may replay the `NotPerformed` of an effect."""
    transition = partial(transitions.discard_refusal, caller=caller)
    update_step(session, caller.name, step, transition, caller)


def withdraw(session: Session, call: Call, refusal: Refusal | None = None) -> None:
    """Try to clear the intent of a call that had no effect."""
    transition = partial(transitions.withdraw, call=call, refusal=refusal)
    update_step(session, call.caller.name, call.step, transition, call.caller)


def owe(session: Session, call: Call) -> None:
    """Try to store a step as owed."""
    transition = partial(transitions.owe, call=call)
    update_step(session, call.caller.name, call.step, transition, call.caller)


def owe_inner_steps(session: Session, name: str, step: str) -> None:
    """Owe the unfinished acts inside a step, before `check` or an operator gives it a result.

    The step's function has not returned, so it has not chosen to do without them.
    """
    outer = digest(step)
    query = step_sql.LIST_UNDONE_STEPS, {"name": name, "pattern": f"%{outer}%"}
    transition = partial(transitions.owe_inner, outer=outer)
    for (inner,) in session.read(query).results[0]:
        update_step(session, name, inner, transition, None, has_event=False)


def owe_provisionally(session: Session, call: Call) -> bool:
    """Try to store a running call as owed. Return whether the open intent is that of the call."""
    transition = partial(transitions.owe_provisionally, call=call)
    name = call.caller.name
    effect = update_step(session, name, call.step, transition, call.caller, has_event=False)
    return effect is not None and effect.is_open_intent_of(call)


def waive(session: Session, call: Call) -> None:
    """Try to undo `owe_provisionally`."""
    transition = partial(transitions.waive, call=call)
    update_step(session, call.caller.name, call.step, transition, call.caller, has_event=False)


def read_bound_steps(session: Session, name: str) -> dict[str, BoundStep]:
    """Return each step of a name. One without a binding gets UNKNOWN_BINDING."""
    return parse_bound_steps(session.read((report_sql.LIST_BINDINGS, {"name": name})).results[0])


def parse_bound_steps(rows: Iterable[Row]) -> dict[str, BoundStep]:
    """Like `read_bound_steps`, for the rows of LIST_BINDINGS."""
    return {
        step: BoundStep._make(
            (*fields, stored_format.decode(column) if column else UNKNOWN_BINDING)
        )
        for step, *fields, column in rows
    }


def set_call_error(session: Session, call: Call, error: str) -> None:
    """Store how a call failed, if its intent is still the open one. No decision depends on it."""
    with session.transaction() as transaction:
        text = transaction.make_storable(storable_text(error, MAX_DETAIL_LENGTH))
        parameters = {"name": call.caller.name, "step": call.step, "call_id": call.id}
        transaction.execute(step_sql.SET_CALL_ERROR, {**parameters, "error": text})


def resolve_step(
    session: Session,
    name: str,
    step: str,
    attempt: int,
    result: JobResult | None,
    precondition: Precondition | None = None,
) -> None:
    """Record a result for an attempt at a step, or allow another call if `result` is None."""
    transition = partial(resolutions.resolve, attempt=attempt, result=result)
    # Read the lease before the steps. If an attempt starts in between, `discard_reply` notices.
    stored = read_step(session, name, step)
    effect = stored.effect
    if result and effect and effect.binding and (effect.state, effect.attempt) == ("open", attempt):
        owe_inner_steps(session, name, step)
    if result is None and effect and effect.binding:
        steps = read_bound_steps(session, name)
        if step in steps and steps[step].has_reply():
            later_step = StepOrder(steps).find_later(steps[step])
            transition = partial(
                resolutions.discard_reply,
                attempt=attempt,
                lease=stored.lease,
                later_step=later_step,
            )
        elif any(each.has_reply() for each in steps.values()):
            transition = partial(resolutions.allow_call, attempt=attempt)
    _apply_decision(session, name, step, transition, precondition)


def accept_step(
    session: Session, name: str, step: str, attempt: int, precondition: Precondition | None
) -> None:
    """Implement `leases resolve --accept`; see `resolutions.accept`."""
    _apply_decision(session, name, step, partial(resolutions.accept, attempt=attempt), precondition)


def _apply_decision(
    session: Session,
    name: str,
    step: str,
    transition: StepTransition,
    precondition: Precondition | None,
) -> None:
    def resolve(stored: StepRecord, now: int) -> StepRecord:
        try:
            return transition(stored, now)
        except ValueError as error:
            raise_if_interrupt(error)
            raise ValueError(f"cannot resolve step {step!r} of {name!r}: {error}") from None

    update_step(session, name, step, resolve, None, precondition=precondition)


def read_step(session: Session, name: str, step: str) -> StepRecord:
    """Return what is stored about a step."""
    ((row,),) = session.read((step_sql.GET_STEP, {"name": name, "step": step})).results
    return parse_step(name, row)


def update_expected(
    session: Session, call: Call, expected: Effect | None, transition: StepTransition
) -> Effect | None:
    """Like `update_step`, but on PostgreSQL, first try one statement that expects `expected`.

    That halves an effect's round trips; see `compare_and_swap`.
    """
    caller = call.caller
    if session.backend.is_server and recorder_for(session).admit_own_insert():
        old = expect_step(caller, expected)
        new = transition(old, 0)  # only a change of the job would use the time
        if new.effect and new.job is old.job:
            event = _describe_change(call.step, old, new.effect, caller)
            if swap_step(session, call.step, old, new.effect, event):
                log_event(event)
                return new.effect
    return update_step(session, caller.name, call.step, transition, caller)


def update_step(
    session: Session,
    name: str,
    step: str,
    transition: StepTransition,
    caller: Caller | None,
    *,
    has_event: bool = True,
    precondition: Precondition | None = None,
) -> Effect | None:
    """Apply a transition while the name's job, fence and lease are locked. Return the new row.

    `caller` is None for an operator.
    """
    recorder = recorder_for(session)
    parameters: Parameters = {"name": name, "step": step}

    def apply(transaction: Transaction) -> tuple[Effect | None, list[NewEvent]]:
        if precondition:
            precondition(transaction)
        (row,) = transaction.results[-1]
        old = parse_step(name, row)
        new = transition(old, transaction.now)
        if old.job and new.job and new.job != old.job:
            changes = Changes(transaction, recorder)
            ((open_intent,),) = transaction.select((sql.GET_OPEN_INTENT, parameters), 0)
            changes.replace_job(old.job._replace(open_intent=open_intent), new.job)
            changes.save()  # first, because it compares the intents as they were
        events = []
        changed = new.effect if new.effect != old.effect else None
        if changed and has_event and (caller is None or not _is_note(old.effect, changed)):
            events.append(_describe_change(step, old, changed, caller))
        recorder.add(transaction, events)
        if changed:
            transaction.execute(step_sql.SAVE_EFFECT, {**parameters, **to_parameters(changed)})
        return new.effect, events

    locks = step_sql.LOCK_NAME if session.backend.is_server else ()  # SQLite locks everything
    queries = [(template, parameters) for template in (*locks, step_sql.GET_STEP)]
    effect, events = transact(session, queries, apply)
    for event in events:
        log_event(event)
    return effect


def _is_note(old: Effect | None, new: Effect) -> bool:
    """Return whether a change only adds a note to the step's binding."""
    if old is None or old.state != new.state or old.is_provisional() != new.is_provisional():
        return False
    return old == new._replace(binding=old.binding)


def _describe_change(step: str, old: StepRecord, new: Effect, caller: Caller | None) -> NewEvent:
    """Return the event for a change of a step's row. It never includes the result."""
    detail = f"step {step!r}, attempt {new.attempt}"
    if caller is None:
        decision = "it took effect" if new.state == "done" else "it may be called again"
        if old.effect and old.effect.lacks_call():
            decision = "the work may finish without it" if new.state == "cleared" else decision
        elif old.effect and _accepts_any(new) and not _accepts_any(old.effect):
            decision = "its result is accepted for any arguments"
        elif old.effect and new.state == "done" and new.act != old.effect.act:
            decision = "the work may take another path, and act in addition"
        elif old.effect and old.effect.is_supplied():
            decision = "its result is corrected"
        name, epoch = old.lease.resource, old.lease.epoch
        return NewEvent(name, epoch, worker_id(), "resolved", f"{detail}: {decision}")
    kind: StepKind = "effect_done" if new.state == "done" else "effect_cleared"
    if new.state == "open" and not (new.lacks_call() and new.is_provisional()):
        is_refused = old.effect is not None and old.effect.call_id == new.call_id
        kind = "effect_unknown" if is_refused or new.lacks_call() else "effect_started"
    return caller.new_event(kind, detail)


def _accepts_any(effect: Effect) -> bool:
    return effect.binding is not None and effect.binding.accepts_any


def parse_step(name: str, row: Row) -> StepRecord:
    """Parse the row of GET_STEP."""
    job, (has_other_intent, *columns) = parse_job((name, *row))
    effect = parse_effect(columns) if any(columns) else None
    return StepRecord(
        effect, job.lease, job.sink, job if job.state else None, bool(has_other_intent)
    )


def parse_effect(columns: Sequence[Any]) -> Effect:
    """Parse the columns of a step, in the order of the fields of `Effect`."""
    *fields, binding = columns
    return Effect._make((*fields, binding and stored_format.decode(binding)))
