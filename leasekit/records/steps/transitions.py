"""The state transitions of one step, as pure functions. `Effect` describes the states.

    begin                              new, cleared or forgotten -> open
    begin, with `repeat`               open -> open
    record, or resolve with a result   open or cleared -> done
    withdraw, or resolve without one   open -> cleared
    owe                                new, cleared or forgotten -> open
    accept, or waive                   open without a call -> cleared

The first four rows make an effect happen at most once. `begin` is fenced, so a stale worker cannot
start a call. `record` and `withdraw` state facts about a call that was made, so any worker can
apply them. `resolve` and `accept` are an operator's; see `resolutions`.

The result of a done step changes in only two cases. An operator can supply a missing result, and
correct the one supplied. If the result is missing and the step may be repeated, `resolve` or
`retry` can instead clear the step. `forget` deletes a step or, if it was ever resolved, keeps its
attempt number in a forgotten row.

The other sections keep a retry from omitting a call. `leasekit.agents.replay.stored_calls` has the
transitions that only agents need.
"""

from leasekit.records.jobs import transitions as job_transitions
from leasekit.records.jobs.outcomes import JobResult
from leasekit.records.jobs.transitions import OpenIntent, Transition
from leasekit.records.leases.rules import loss_error
from leasekit.records.steps.model import OWED_ERROR, Call, Caller, Effect, StepRecord, binding_of
from leasekit.records.steps.stored_format import Act, Binding, Refusal
from leases import Lease

# ---- At most once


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
    effect = stored.effect
    if effect is None or effect.key != intent.key or effect.state in ("done", "forgotten"):
        return stored
    if effect.call_id == intent.call_id and binding_of(effect).is_owed:
        effect = effect._replace(may_repeat=intent.may_repeat)  # which `as_owed` has cleared
    new = stored._replace(effect=_keep_binding(effect, intent).with_result(result))
    # A late result lets a job continue that has stopped at the open intent.
    is_unknown = stored.job is not None and stored.job.state == "unknown"
    if is_unknown or (effect.was_reported and effect.state == "open"):
        return update_job(new, now, job_transitions.resume)
    return new


def _keep_binding(effect: Effect, intent: Effect) -> Effect:
    """Return the row with what a replay must know about the call whose result is recorded."""
    binding = intent.binding
    if binding and effect.binding:  # after `resolve`, a later intent can have other arguments
        bound = effect.binding._replace(digests=binding.digests, details=binding.details)
        effect = effect._replace(binding=bound)
    return effect.with_hidden_acts() if binding and binding.has_unplaced_acts else effect


def withdraw(
    stored: StepRecord, now: int, *, call: Call, refusal: Refusal | None = None
) -> StepRecord:
    """Clear the intent of a call that had no effect, unless an earlier call may have had one."""
    effect = stored.effect
    if effect is None or not effect.is_open_intent_of(call):
        return stored
    if effect.first_open_attempt != effect.attempt:  # an earlier call is still open
        return stored
    if refusal and effect.binding:
        effect = effect._replace(binding=effect.binding.with_refusal(refusal))
    if call.act:
        effect = effect.with_act(call.act)
    if call.has_hidden_acts:
        effect = effect.with_hidden_acts()
    if effect.is_provisional():  # the work still needs the call
        return stored._replace(effect=effect.without_call())
    # Unlike `resume`, `reopen` grants no attempts, or a job that is always refused would never end.
    new = stored._replace(effect=effect._replace(state="cleared"))
    return update_job(new, now, job_transitions.reopen)


def update_job(stored: StepRecord, now: int, transition: Transition) -> StepRecord:
    """Apply a transition to the step's job, unless another open intent still holds the job up."""
    if stored.job is None or stored.has_other_intent:
        return stored
    return stored._replace(job=transition(stored.job._replace(open_intent=OpenIntent.NONE), now))


# ---- Owed steps; see `leasekit.holds.effects.call_site`


def owe(stored: StepRecord, now: int, *, call: Call) -> StepRecord:
    """Store a step as owed, so that the work cannot finish until the step is called again.

    A stale caller can do that only if its own call has the open intent.
    """
    effect = stored.effect
    if not (_is_latest(stored, call.caller) or _holds_up_work(stored, call)):
        return stored
    if effect and effect.state == "done":
        return stored
    if effect is None or effect.state != "open":
        effect = _new_intent(effect, call)._replace(binding=binding_of(effect)).without_call()
    return stored._replace(effect=effect.as_owed(is_provisional=False))


def owe_inner(stored: StepRecord, now: int, *, outer: str) -> StepRecord:
    """Owe an act that is unknown or may be called again, if the digest `outer` encloses it."""
    effect = stored.effect
    if not (effect and effect.act and outer in effect.act.enclosing) or effect.may_repeat:
        return stored
    if effect.state == "cleared" and effect.was_resolved and not binding_of(effect).is_owed:
        effect = effect._replace(state="open").without_call()
    if effect.state != "open" or has_completed(stored):
        return stored
    return stored._replace(effect=effect.as_owed(is_provisional=False))


def owe_provisionally(stored: StepRecord, now: int, *, call: Call) -> StepRecord:
    """Store a running call's step as owed, in case its attempt crashes. `waive` undoes that."""
    effect = stored.effect
    if effect is None or not _holds_up_work(stored, call):
        return stored
    if call.may_repeat and binding_of(effect).is_owed:  # `waive` would undo an earlier `owe` too
        return stored
    return stored._replace(effect=effect.as_owed(is_provisional=True))


def waive(stored: StepRecord, now: int, *, call: Call) -> StepRecord:
    """Undo `owe_provisionally` for a call that the work can do without."""
    effect = stored.effect
    if effect is None or effect.call_id != call.id or not effect.is_provisional():
        return stored
    if not _is_latest(stored, call.caller):
        return stored
    # A step with an unknown outcome stops the work anyway. It stays owed, so that the work makes
    # the call after `resolve --again`, instead of skipping it.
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
    """Return whether the job or the hold has completed."""
    return stored.lease.result is not None or (stored.job is not None and stored.job.is_done())


def _is_latest(stored: StepRecord, caller: Caller) -> bool:
    """Return whether the caller is current, or is the last attempt at a job that can run again."""
    if (job := stored.job) and job.epoch == caller.epoch == stored.sink.fence:
        return not job.is_done()
    return is_current(stored, caller)


# ---- The marks of the replay rule; see `leasekit.holds.effects.replay_rule`


def note_departure(stored: StepRecord, now: int, *, caller: Caller, act: Act) -> StepRecord:
    """Store that the caller has skipped the steps of `act.skipped`, of which this is the last.

    If the step has no mark yet, `act` becomes its mark.
    """
    effect = stored.effect
    if not (effect and _is_latest(stored, caller)) or (effect.act and effect.act.is_accepted):
        return stored
    noted = (effect.act or act)._replace(departure_epoch=caller.epoch, skipped=act.skipped)
    return stored._replace(effect=effect.with_act(noted))


def clear_departure(stored: StepRecord, now: int, *, caller: Caller) -> StepRecord:
    """Undo `note_departure`, because the caller has reached the step. An acceptance remains."""
    effect = stored.effect
    if not (effect and effect.act and is_current(stored, caller)):
        return stored
    return stored._replace(effect=effect.with_act(effect.act._replace(departure_epoch=0)))


def detach_act(stored: StepRecord, now: int, *, caller: Caller) -> StepRecord:
    """Forget what encloses an act, because the enclosing call has returned without making it.

    A replay of that call then no longer counts as reaching the act.
    """
    effect = stored.effect
    if not (effect and effect.act and _is_latest(stored, caller)):
        return stored
    return stored._replace(effect=effect.with_act(effect.act._replace(enclosing=[])))


def discard_refusal(stored: StepRecord, now: int, *, caller: Caller) -> StepRecord:
    """Drop a stored `NotPerformed`, so that a retry calls the function instead of replaying it."""
    effect = stored.effect
    if not (effect and effect.act and _is_latest(stored, caller)):
        return stored
    return stored._replace(effect=effect.with_act(effect.act._replace(refusal=None)))
