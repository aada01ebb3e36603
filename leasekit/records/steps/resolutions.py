"""An operator's decisions about a step, as pure functions like those of `transitions`."""

from leasekit.records.jobs import transitions as job_transitions
from leasekit.records.jobs import values
from leasekit.records.jobs.outcomes import JobResult
from leasekit.records.steps.model import OPERATOR_CALL_ID, Effect, StepRecord, binding_of
from leasekit.records.steps.stored_format import UNKNOWN_BINDING
from leasekit.records.steps.transitions import has_completed, update_job
from leases import LeaseRow


def resolve(stored: StepRecord, now: int, *, attempt: int, result: JobResult | None) -> StepRecord:
    """Apply an operator's decision: a result, or None to allow another call.

    Raise ValueError, with a reason that does not name the step, if it no longer applies.
    """
    effect = _find_attempt(stored, attempt)
    is_done = has_completed(stored)
    lacks_result = effect.state != "done" or effect.result_error is not None
    if result is not None and binding_of(effect).request:
        raise ValueError("only the model can supply its reply")
    if result is None:
        if effect.state == "done" and (is_done or not (lacks_result and effect.may_repeat)):
            raise ValueError("it took effect")
        is_owed = effect.state == "open" and binding_of(effect).is_owed
        new = effect.without_call() if is_owed else effect._replace(state="cleared")
        new = new.as_resumable()
    elif not lacks_result and values.is_same_value(effect.result, result.json):
        new = effect
    else:
        if not lacks_result:
            _check_correction(effect, result, is_done=is_done)
        new = effect.with_result(result)._replace(call_id=OPERATOR_CALL_ID)
        if effect.lacks_call():  # no arguments are stored, so any must replay the result
            new = new._replace(binding=binding_of(new)._replace(accepts_any=True))
    # A repeated decision changes nothing, except that it gives an owed step's job more attempts.
    if new == effect and new.state != "open":
        return stored
    resolved = stored._replace(effect=new._replace(was_resolved=True))
    return update_job(resolved, now, job_transitions.resume)


def accept(stored: StepRecord, now: int, *, attempt: int) -> StepRecord:
    """Apply `leases resolve --accept`, whose meaning depends on what has stopped the work.

    - If the step is owed and has no call, the work may finish without it.
    - If the step stores a departure, the work may do without the skipped acts.
    - Otherwise, a tool's step replays its result for any arguments.

    One decision does only one of those. Raise ValueError as `resolve` does.
    """
    effect = _find_attempt(stored, attempt)
    if effect.lacks_call():
        new = effect._replace(state="cleared", was_resolved=True)
        return update_job(stored._replace(effect=new), now, job_transitions.resume)
    if effect.state != "done":
        raise ValueError("it has no result to accept; first record whether it took effect")
    binding = effect.binding or UNKNOWN_BINDING
    is_of_agent = binding.digests or binding.result_type or binding.request
    if binding.act and binding.act.departure_epoch > binding.conflict_epoch:
        accepted = binding._replace(act=binding.act._replace(is_accepted=True))
    elif is_of_agent or binding.conflict_epoch or effect.is_supplied():
        accepted = binding._replace(accepts_any=True)
    else:
        raise ValueError("it is not the step of a tool with arguments, and no attempt skipped it")
    if accepted == binding:
        return stored
    new = effect._replace(binding=accepted, was_resolved=True)
    return update_job(stored._replace(effect=new), now, job_transitions.resume)


def discard_reply(
    stored: StepRecord, now: int, *, attempt: int, lease: LeaseRow, later_step: str | None
) -> StepRecord:
    """Clear a model's reply, so that the model is asked again, unless the work has acted on it.

    `later_step` is a step that has started since the reply. The caller has searched for it while
    the lease was `lease`, so the search is outdated if the lease has changed. Raise ValueError as
    `resolve` does.
    """
    effect = _find_attempt(stored, attempt)
    if has_completed(stored):
        raise ValueError("the work has finished with that reply")
    if later_step:
        raise ValueError(f"step {later_step!r} has started since that reply")
    is_closed = stored.job is not None and stored.job.state != "open"
    if stored.lease != lease or not (lease.deadline == 0 or is_closed):
        raise ValueError("a running attempt may be acting on that reply; wait until it has ended")
    new = effect._replace(state="cleared", result=None, was_resolved=True)
    return update_job(stored._replace(effect=new), now, job_transitions.resume)


def allow_call(stored: StepRecord, now: int, *, attempt: int) -> StepRecord:
    """Like `resolve` without a result, for a job that has recorded a model's replies.

    If a recorded reply has reacted to a tool's failure, a retry replays that failure. This decision
    makes it call the tool instead.
    """
    effect = _find_attempt(stored, attempt)
    is_refused = effect.state == "cleared" and not effect.was_resolved
    if has_completed(stored) or not (is_refused or (effect.state == "open" and effect.may_repeat)):
        return resolve(stored, now, attempt=attempt, result=None)
    bound = binding_of(effect)._replace(retry_epoch=stored.sink.fence)
    new = effect._replace(state="cleared", was_resolved=True, binding=bound).as_resumable()
    return update_job(stored._replace(effect=new), now, job_transitions.resume)


def _find_attempt(stored: StepRecord, attempt: int) -> Effect:
    effect = stored.effect
    if effect is None or effect.state == "forgotten":
        raise ValueError("it was never started")
    if effect.attempt != attempt:
        raise ValueError(f"it is at attempt {effect.attempt}, not {attempt}")
    return effect


def _check_correction(effect: Effect, result: JobResult, *, is_done: bool) -> None:
    """Raise ValueError unless `result` may replace the step's own."""
    if not effect.is_supplied():
        raise ValueError("it already has a different result, which its call returned")
    if is_done:
        raise ValueError("it already has a different result, with which the work has finished")
    if result.json is None:  # or repeating the first, bare `--done` would undo the correction
        raise ValueError("it already has a different result, which null cannot replace")
