"""Keep work from succeeding without the outcome of a tool that has `key` and `repeat`.

    try:
        charge("A-1")  # times out, although the bank has charged
    except Exception:
        return "Sorry, the payment has failed."

Another call with the same key learns the outcome, in this attempt or in the next one. A repeatable
call around the tool therefore records no result. Where a retry can still skip the tool, as in a
saved LangGraph task, its step is owed.
"""

from typing import Final

from leasekit.agents.tools.tool_steps import tool_steps_of
from leasekit.errors import mark_final
from leasekit.holds.effects.call_site import release_ended_call
from leasekit.holds.effects.step_call import StepCall
from leasekit.holds.participants import CheckList, Role
from leasekit.records.events.exceptions import describe_exception

NO_OUTCOME: Final = "step {!r} may have taken effect, but has no result, because it raised {}; {}"
CALL_AGAIN: Final = "call it again or, if that error proves that it did not, list it in refusals"
RESOLVE: Final = (
    "a model has acted on that error, so a retry would only replay it; look for the step's key at "
    "the receiver and cancel the job, or allow the call with `leases resolve --again`"
)


class _MissingOutcomes(CheckList):
    role = Role.MISSING_OUTCOME


def require_outcome(call: StepCall, error: BaseException, *, is_replay: bool = False) -> None:
    """Fail the work unless `note_outcome` follows. No retry can get past a replayed error."""
    remedy = RESOLVE if is_replay else CALL_AGAIN
    message = NO_OUTCOME.format(call.step, describe_exception(error), remedy)
    missing, step = tool_steps_of(call.gate).missing_outcomes, call.step
    key = NO_OUTCOME, step

    def check() -> Exception | None:
        if step not in missing:
            return None
        return mark_final(RuntimeError(message)) if is_replay else RuntimeError(message)

    missing.add(step)
    call.gate.participants.find_or_add(_MissingOutcomes).checks[key] = check
    for outer in call.list_ancestors():
        if outer.may_repeat:
            outer.result_checks[key] = check
    call.site.require_after_end(call.step, call.list_possible_callers())


def note_outcome(call: StepCall) -> None:
    """Undo `require_outcome`, because a call of the step has returned or was refused."""
    missing = tool_steps_of(call.gate).missing_outcomes
    if call.step in missing:
        missing.discard(call.step)
        release_ended_call(call.gate, call.step)
