"""The state transitions of one step, as pure functions.

    begin                              new, cleared or forgotten -> open
    record, or resolve with a result   open or cleared -> done
    withdraw, or resolve without one   open -> cleared
    owe                                new, cleared or forgotten -> open
    accept, or waive                   open without a call -> cleared

The result of a step changes again in two cases. An operator can supply a missing result, and
correct it. If the result is missing and the step may be repeated, `resolve` or `retry` can instead
clear it.

A step also has a `Binding`. `begin` sets it or notes a conflict, `withdraw` adds a refusal,
`add_positions` notes its use of LangGraph, and `accept` ends a conflict. For the replay rule,
the binding has an `Act`, which `note_departure`, `clear_departure`, `detach_act`,
`discard_refusal` and `accept` change.

`resolve` and `withdraw` leave an owed step open, but without a call, so that `begin` can start one.
`owe_provisionally` applies to a running call, in case its attempt crashes, and `waive` undoes that.

The step of a model's call is the only one whose result can be replaced: by `begin`, if `recording`
has found it outdated, or by `discard_reply`. `record_reply` stores that result.

`begin`, `waive`, `note_conflict`, `record_reply`, `inherit` and the notes of a departure
are fenced, and so is `owe` unless its call has the open intent. The others state facts about a
call, so any worker can apply them.
`forget` deletes a step or, if it was ever resolved, keeps its attempt number in a forgotten row.
"""

from leasekit.records.jobs import transitions as job_transitions
from leasekit.records.jobs.outcomes import JobResult
from leasekit.records.jobs.transitions import OpenIntent, Transition
from leasekit.records.leases.rules import loss_error
from leasekit.records.steps.model import OWED_ERROR, Call, Caller, Effect, StepRecord, binding_of
from leasekit.records.steps.stored_format import Act, Binding, Refusal
from leases import Lease


def is_current(stored: StepRecord, caller: Caller) -> bool:
    """Return whether the caller may start a call.

    The deadline does not matter: a worker that paused with no rival can continue. The fence alone
    is not enough, because releasing, completing, giving up and forgetting do not raise it.
    """
    lease, job = stored.lease, stored.job
    if stored.sink.fence != caller.epoch or lease.owner != caller.owner:
        return False
    if lease.deadline == 0 or lease.result is not None:
        return False
    if job is None:
        return not caller.is_job
    return job.awaits_outcome() if caller.is_job else job.state == "open"


def check_is_current(stored: StepRecord, caller: Caller) -> None:
    """Raise LeaseLost unless the caller may start a call."""
    if not is_current(stored, caller):
        raise loss_error(Lease(caller.name, caller.owner, caller.epoch, 0), stored.lease)


def begin(stored: StepRecord, now: int, *, call: Call) -> StepRecord:
    """Record the intent of `call`, unless the step is done or an earlier call may have acted."""
    effect = stored.effect
    if effect and effect.is_open_intent_of(call):  # the reply to an earlier commit was lost
        return stored
    check_is_current(stored, call.caller)
    if effect and effect.state == "done":
        return stored
    intent = _new_intent(effect, call)
    if effect and effect.has_open_call():
        if not call.may_repeat:
            # A job becomes unknown once a later attempt has met the intent. The attempt that made
            # the call does not count, so that the job gets another one, whose `check` can help.
            was_reported = effect.epoch != call.caller.epoch
            refused = effect._replace(may_repeat=False, was_reported=was_reported)
            return stored._replace(effect=refused)
        intent = intent._replace(first_open_attempt=effect.first_open_attempt)
    return stored._replace(effect=intent.as_owed(is_provisional=True) if call.is_owed else intent)


def note_departure(stored: StepRecord, now: int, *, caller: Caller, act: Act) -> StepRecord:
    """Note that the caller has skipped `act.skipped`. The rest of `act` marks an unmarked step."""
    effect = stored.effect
    if not (effect and _is_latest(stored, caller)) or (effect.act and effect.act.is_accepted):
        return stored
    noted = (effect.act or act)._replace(departure_epoch=caller.epoch, skipped=act.skipped)
    return stored._replace(effect=effect.with_act(noted))


def clear_departure(stored: StepRecord, now: int, *, caller: Caller) -> StepRecord:
    """Note that the caller has reached an act that was skipped. What is accepted stays so."""
    effect = stored.effect
    if not (effect and effect.act and is_current(stored, caller)):
        return stored
    return stored._replace(effect=effect.with_act(effect.act._replace(departure_epoch=0)))


def detach_act(stored: StepRecord, now: int, *, caller: Caller) -> StepRecord:
    """Note that the call around an act has returned without it, and so cannot stand for it."""
    effect = stored.effect
    if not (effect and effect.act and _is_latest(stored, caller)):
        return stored
    return stored._replace(effect=effect.with_act(effect.act._replace(enclosing=[])))


def discard_refusal(stored: StepRecord, now: int, *, caller: Caller) -> StepRecord:
    """Keep a retry from replaying a refusal, which can be why the caller has failed."""
    effect = stored.effect
    if not (effect and effect.act and _is_latest(stored, caller)):
        return stored
    return stored._replace(effect=effect.with_act(effect.act._replace(refusal=None)))


def _new_intent(effect: Effect | None, call: Call) -> Effect:
    attempt = effect.attempt + 1 if effect else 1
    return Effect(
        key=effect.key if effect and effect.state != "forgotten" else call.key,
        state="open",
        attempt=attempt,
        first_open_attempt=attempt,
        may_repeat=call.may_repeat,
        was_reported=False,
        was_resolved=effect.was_resolved if effect else False,
        epoch=call.caller.epoch,
        call_id=call.id,
        binding=bind(effect, call) if call.tick or binding_of(effect).positions else None,
    )


def bind(effect: Effect | None, call: Call) -> Binding:
    """Return the binding of a new intent, with what must outlast the step's earlier intents."""
    earlier = binding_of(effect)
    return Binding(
        {},
        positions=earlier.positions,
        tick=call.tick,
        retry_epoch=earlier.retry_epoch,
        act=call.act,
    )


def record(stored: StepRecord, now: int, *, intent: Effect, result: JobResult) -> StepRecord:
    """Record a result, unless the step has one or `intent` belongs to a job that was forgotten."""
    effect, binding = stored.effect, intent.binding
    if effect is None or effect.key != intent.key or effect.state in ("done", "forgotten"):
        return stored
    if effect.call_id == intent.call_id and binding_of(effect).is_owed:
        effect = effect._replace(may_repeat=intent.may_repeat)
    if binding and effect.binding:  # after `resolve`, a later intent can have other arguments
        bound = effect.binding._replace(digests=binding.digests, details=binding.details)
        effect = effect._replace(binding=bound)
    if binding and binding.has_unplaced_acts:
        effect = effect.with_hidden_acts()
    new = stored._replace(effect=effect.with_result(result))
    is_unknown = stored.job is not None and stored.job.state == "unknown"
    if is_unknown or (effect.was_reported and effect.state == "open"):
        return update_job(new, now, job_transitions.resume)
    return new


def withdraw(
    stored: StepRecord, now: int, *, call: Call, refusal: Refusal | None = None
) -> StepRecord:
    """Clear the intent of a call that had no effect, unless another call may have had one."""
    effect = stored.effect
    if effect is None or not effect.is_open_intent_of(call):
        return stored
    if effect.first_open_attempt != effect.attempt:
        return stored
    if refusal and effect.binding:
        effect = effect._replace(binding=effect.binding.with_refusal(refusal))
    if call.act:
        effect = effect.with_act(call.act)
    if call.has_hidden_acts:
        effect = effect.with_hidden_acts()
    if effect.is_provisional():
        return stored._replace(effect=effect.without_call())
    # This grants no attempts, or a job whose calls always end in this way might run forever.
    new = stored._replace(effect=effect._replace(state="cleared"))
    return update_job(new, now, job_transitions.reopen)


def owe(stored: StepRecord, now: int, *, call: Call) -> StepRecord:
    """Keep the work from finishing until a step that has no result is called again."""
    effect = stored.effect
    if not (_is_latest(stored, call.caller) or _holds_up_work(stored, call)):
        return stored
    if effect and effect.state == "done":
        return stored
    if effect is None or effect.state != "open":
        effect = _new_intent(effect, call)._replace(binding=binding_of(effect)).without_call()
    return stored._replace(effect=effect.as_owed(is_provisional=False))


def owe_provisionally(stored: StepRecord, now: int, *, call: Call) -> StepRecord:
    """Make the open intent of a call owed, so that it stays so if its attempt ends abruptly."""
    effect = stored.effect
    if effect is None or not _holds_up_work(stored, call):
        return stored
    if call.may_repeat and binding_of(effect).is_owed:  # `waive` would undo that
        return stored
    return stored._replace(effect=effect.as_owed(is_provisional=True))


def waive(stored: StepRecord, now: int, *, call: Call) -> StepRecord:
    """Undo `owe_provisionally` for a call that the work can do without."""
    effect = stored.effect
    if effect is None or effect.call_id != call.id or not effect.is_provisional():
        return stored
    if not _is_latest(stored, call.caller):
        return stored
    # An unknown outcome stops the work anyway, and `resolve --again` must then lead to a call.
    is_unknown = effect.has_open_call() and not call.may_repeat
    waived = effect._replace(
        state="cleared" if effect.lacks_call() else "open",
        may_repeat=call.may_repeat,
        result_error=None if effect.result_error == OWED_ERROR else effect.result_error,
        binding=binding_of(effect)._replace(is_owed=is_unknown, is_provisional=False),
    )
    new = stored._replace(effect=waived)
    return new if is_unknown else update_job(new, now, job_transitions.reopen)


def _holds_up_work(stored: StepRecord, call: Call) -> bool:
    """Return whether the call has the open intent, in work that is not done."""
    effect = stored.effect
    return effect is not None and effect.is_open_intent_of(call) and not has_completed(stored)


def has_completed(stored: StepRecord) -> bool:
    """Whether the job or the hold has completed."""
    return stored.lease.result is not None or (stored.job is not None and stored.job.is_done())


def _is_latest(stored: StepRecord, caller: Caller) -> bool:
    """Return whether the caller is current, or is the last attempt at a job that can run again."""
    if (job := stored.job) and job.epoch == caller.epoch == stored.sink.fence:
        return not job.is_done()
    return is_current(stored, caller)


def update_job(stored: StepRecord, now: int, transition: Transition) -> StepRecord:
    """Apply a transition to the job of a step that was just settled, if it was the last one."""
    if stored.job is None or stored.has_other_intent:
        return stored
    return stored._replace(job=transition(stored.job._replace(open_intent=OpenIntent.NONE), now))
