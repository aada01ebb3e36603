"""The transitions that only the steps of agents need, each with its transaction.

They extend `leasekit.records.steps.transitions`, whose `begin` still decides whether a tool may be
called. A tool's arguments can only refuse a call that it would allow. The step of a model's call is
the only one whose result can be replaced, if `recording` has found the reply outdated.

All but `add_positions` are fenced, so they raise LeaseLost for a stale caller.
"""

from collections.abc import Mapping
from functools import partial
from typing import NamedTuple

from leasekit.backends.base import Session
from leasekit.records.jobs.outcomes import JobResult
from leasekit.records.steps import store, transitions
from leasekit.records.steps.model import Call, Caller, Effect, StepRecord, binding_of
from leasekit.records.steps.stored_format import (
    UNKNOWN_BINDING,
    Arguments,
    Binding,
    ModelRequest,
    Refusal,
)


class CallDetails(NamedTuple):
    """What the intent of an agent's call stores besides its `Call`."""

    arguments: Arguments | None = None  # of a tool
    identity: str = ""  # tells a tool's call from equal ones
    place: str = ""  # in a turn, a digest of the call and the LangGraph task that enclose it
    mark: str = ""  # its task in a turn; see `turn_steps`
    request: ModelRequest | None = None  # of a model's call

    def add_to(self, binding: Binding, earlier: Binding) -> Binding:
        """Return the binding of a new intent with these details, given the step's `earlier` one."""
        if self.arguments:
            bound = earlier.with_intent(self.arguments)
            binding = binding._replace(
                digests=bound.digests, refusals=bound.refusals, details=bound.details
            )
        marks = [self.mark] if self.mark else ()
        return binding._replace(
            identity=self.identity, place=self.place, marks=marks, request=self.request
        )


# ---- Comparing a tool's arguments with those of the step's latest intent


def list_differences(effect: Effect, arguments: Arguments) -> list[str]:
    """Return the parameters whose values differ."""
    return (effect.binding or UNKNOWN_BINDING).list_differences(arguments)


def find_refusal(effect: Effect, arguments: Arguments) -> Refusal | None:
    """Return how a call with these arguments was refused, if others have bound the step since."""
    if effect.binding and list_differences(effect, arguments):
        return effect.binding.find_refusal(arguments)
    return None


def has_conflict(effect: Effect, arguments: Arguments) -> bool:
    """Return whether neither the step's outcome nor a refusal applies to these arguments."""
    is_accepted = effect.binding is not None and effect.binding.accepts_any
    if is_accepted or not list_differences(effect, arguments):
        return False
    return find_refusal(effect, arguments) is None


# ---- Transitions


def begin(stored: StepRecord, now: int, *, call: Call, details: CallDetails) -> StepRecord:
    """Like `transitions.begin`, but compare a tool's arguments first, and store the details."""
    effect, arguments = stored.effect, details.arguments
    if effect and effect.is_open_intent_of(call):  # the reply to an earlier commit was lost
        return stored
    transitions.check_is_current(stored, call.caller)
    if effect and details.request:
        stored = stored._replace(effect=effect._replace(state="cleared"))
    elif effect and arguments and (effect.has_open_call() or effect.state == "done"):
        if has_conflict(effect, arguments):
            return _note_conflict(stored, now, caller=call.caller)
        if list_differences(effect, arguments):
            return stored
    new = transitions.begin(stored, now, call=call)
    if not (new.effect and new.effect.is_open_intent_of(call)):
        return new
    binding = details.add_to(binding_of(new.effect), binding_of(stored.effect))
    return new._replace(effect=new.effect._replace(binding=binding))


def note_conflict(session: Session, call: Call) -> Effect | None:
    """Let `status` show that the caller could not replay the step. Return the step's row."""
    transition = partial(_note_conflict, caller=call.caller)
    return store.update_step(session, call.caller.name, call.step, transition, call.caller)


def _note_conflict(stored: StepRecord, now: int, *, caller: Caller) -> StepRecord:
    transitions.check_is_current(stored, caller)
    if stored.effect is None:
        return stored
    noted = binding_of(stored.effect)._replace(conflict_epoch=caller.epoch)
    return stored._replace(effect=stored.effect._replace(binding=noted))


def record_reply(
    session: Session, call: Call, details: CallDetails, intent: Effect, result: JobResult
) -> None:
    """Record a model's reply, unless a successor can have asked for another."""

    def record(stored: StepRecord, now: int) -> StepRecord:
        effect = stored.effect
        if effect and effect.state == "done" and effect.call_id == call.id:  # a repeated commit
            return stored
        transitions.check_is_current(stored, call.caller)
        if effect is None or effect.call_id != call.id:
            return stored
        binding = details.add_to(transitions.bind(effect, call), binding_of(effect))
        return stored._replace(effect=effect._replace(binding=binding).with_result(result))

    store.update_expected(session, call, intent, record)


def inherit(session: Session, caller: Caller, step: str, effect: Effect) -> None:
    """Copy another job's step, unless the caller has one of that name; see `turn_steps`."""

    def copy(stored: StepRecord, now: int) -> StepRecord:
        transitions.check_is_current(stored, caller)
        if stored.effect is None:
            return stored._replace(effect=effect)
        if stored.effect.state != "forgotten":
            return stored
        number = stored.effect.attempt + 1
        numbered = effect._replace(attempt=number, first_open_attempt=number, was_resolved=True)
        return stored._replace(effect=numbered)

    store.update_step(session, caller.name, step, copy, caller, has_event=False)


def add_positions(session: Session, call: Call, positions: Mapping[str, list[int]]) -> None:
    """Store the positions that a call has taken in a LangGraph task; see `task_positions`."""

    def add(stored: StepRecord, now: int) -> StepRecord:
        effect = stored.effect
        if effect is None or effect.key != call.key or effect.state == "forgotten":
            return stored
        binding = effect.binding or UNKNOWN_BINDING
        binding = binding._replace(positions={**binding.positions, **positions})
        return stored._replace(effect=effect._replace(binding=binding))

    store.update_step(session, call.caller.name, call.step, add, call.caller)
