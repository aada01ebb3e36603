"""A step's stored row, and the call that asks for it."""

from typing import Final, Literal, NamedTuple

from leasekit.backends.base import Parameters
from leasekit.records.events.model import NewEvent, StepKind
from leasekit.records.jobs.outcomes import JobResult
from leasekit.records.jobs.transitions import JobRecord
from leasekit.records.steps.stored_format import (
    UNKNOWN_BINDING,
    Act,
    Binding,
    BoundStep,
    Omitted,
    encode,
)
from leases import LeaseRow, SinkRow

OPERATOR_CALL_ID: Final = "operator"  # marks a result that `resolve` supplied
OWED_ERROR: Final = (
    "no result yet, and a retry can skip it, because the call or the node around it is recorded; "
    "see `leases status NAME`"
)


class Caller(NamedTuple):
    """The attempt at a job, or the hold, that uses effects."""

    name: str
    owner: str
    epoch: int  # `held.epoch`
    is_job: bool

    def new_event(self, kind: StepKind, detail: str) -> NewEvent:
        """Return an event of this attempt."""
        return NewEvent(self.name, self.epoch, self.owner, kind, detail)


class Call(NamedTuple):
    """One use of `Held.effect`, a tool or `leases effect`."""

    caller: Caller
    step: str
    key: str  # the operation ID, which the function gets as its idempotency key
    id: str  # random; identifies the intent that this call commits
    may_repeat: bool
    tick: int = 0  # orders the intents of one epoch
    act: Act | None = None  # the mark of the replay rule, if later attempts must reach the step
    has_hidden_acts: bool = False  # known after the call; stored as `Binding.has_unplaced_acts`
    is_owed: bool = False  # whether the intent is provisionally owed from the start


class TypedResult(JobResult):
    """A tool's result that is stored as JSON, but was returned as something else."""

    type_name: str
    omitted: Omitted


class Effect(NamedTuple):
    """A step's row in the effect table.

    Its `state` is one of these:

        open        An intent is committed, and has no result. Its call may have taken effect. An
                    owed step is open too, even if it was never called.
        cleared     The step can be called again, usually because its call did nothing.
        done        The call has taken effect, and every later call replays its result.
        forgotten   The job was forgotten. The row only keeps the step's attempt number.
    """

    key: str
    state: Literal["open", "cleared", "done", "forgotten"]
    attempt: int  # the number of this step's intents so far, and not of the job's attempts
    # The number of the oldest intent whose call may have taken effect. It is below `attempt` after
    # a repeated call, and above `attempt` if the step is owed but has no such call.
    first_open_attempt: int
    may_repeat: bool
    was_reported: bool  # whether a later holder has raised EffectUnknown for the intent
    was_resolved: bool  # whether an operator has ever resolved the step
    epoch: int  # of the caller that committed the intent
    call_id: str  # of that call, or OPERATOR_CALL_ID
    result_error: str | None = None  # why there is no result, even if the step is not done
    result: str | None = None
    binding: Binding | None = None  # what a replay needs to know besides the result

    @property
    def act(self) -> Act | None:
        """The step's mark for the replay rule, if later attempts must reach it."""
        return binding_of(self).act

    def with_act(self, act: Act) -> Effect:
        """Return the row with another mark for the replay rule."""
        return self._replace(binding=binding_of(self)._replace(act=act))

    def with_hidden_acts(self) -> Effect:
        """Return the row with `Binding.has_unplaced_acts` set."""
        binding = self.binding and self.binding._replace(has_unplaced_acts=True)
        return self._replace(binding=binding)

    def as_resumable(self) -> Effect:
        """Return the row of a step whose next call the replay rule must allow."""
        return self.with_act(self.act._replace(may_resume=True)) if self.act else self

    def as_bound_step(self) -> BoundStep:
        """Return the step as `store.read_bound_steps` does."""
        state = "cleared" if self.lacks_call() else self.state
        return BoundStep(state, self.epoch, self.may_repeat, self.was_resolved, binding_of(self))

    def has_open_call(self) -> bool:
        """Return whether the step is open because a call may have taken effect."""
        return self.state == "open" and self.first_open_attempt <= self.attempt

    def lacks_call(self) -> bool:
        """Return whether the step is open only because it is owed."""
        return self.state == "open" and not self.has_open_call()

    def is_provisional(self) -> bool:
        """Return whether the step is owed only in case its attempt crashes; see `call_site`."""
        return self.state == "open" and binding_of(self).is_provisional

    def as_owed(self, *, is_provisional: bool) -> Effect:
        """Return the row of an open step as owed, so that the work cannot finish without it.

        An open intent with `may_repeat` would let the work finish, so this also clears that flag.
        """
        binding = binding_of(self)._replace(is_owed=True, is_provisional=is_provisional)
        error = OWED_ERROR if self.may_repeat else self.result_error
        return self._replace(binding=binding, may_repeat=False, result_error=error)

    def without_call(self) -> Effect:
        """Return the row of an owed step that stays open, although no call can have acted."""
        return self._replace(
            first_open_attempt=self.attempt + 1,
            may_repeat=False,
            was_reported=False,
            result_error=OWED_ERROR,
        )

    def is_open_intent_of(self, call: Call) -> bool:
        """Return whether `call` committed the latest intent, and that intent is still open."""
        return self.has_open_call() and self.call_id == call.id

    def is_supplied(self) -> bool:
        """Return whether the step has a result that came from an operator."""
        has_result = self.state == "done" and self.result_error is None
        return has_result and self.call_id == OPERATOR_CALL_ID

    def with_result(self, result: JobResult) -> Effect:
        """Return the row of the step once it is done."""
        name, omitted = (
            (result.type_name, result.omitted) if isinstance(result, TypedResult) else (None, {})
        )
        binding = self.binding and self.binding._replace(result_type=name, omitted=omitted)
        return self._replace(
            state="done", result=result.json, result_error=result.error, binding=binding
        )


class StepRecord(NamedTuple):
    """What the database stores about a step and its name."""

    effect: Effect | None  # None if the step was never started
    lease: LeaseRow
    sink: SinkRow
    job: JobRecord | None  # None if the name is not a job
    has_other_intent: bool  # whether another step's open call keeps the name from finishing


def to_parameters(effect: Effect, prefix: str = "") -> Parameters:
    """Return the columns of a step's row, as the parameters of a statement."""
    fields = effect._asdict()
    fields["binding"] = effect.binding and encode(effect.binding)
    for flag in "may_repeat", "was_reported", "was_resolved":
        fields[flag] = int(fields[flag])
    return {prefix + name: each for name, each in fields.items()} if prefix else fields


def binding_of(effect: Effect | None) -> Binding:
    """Return a step's binding, or an empty one if the step is new or has none."""
    return (effect and effect.state != "forgotten" and effect.binding) or UNKNOWN_BINDING
