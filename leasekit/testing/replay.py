"""Retry a job that would have succeeded at once, and check that each retry stays on its path."""

from __future__ import annotations

from collections.abc import Callable
from inspect import iscoroutinefunction
from typing import Any, Final

from leasekit.agent_replay.holder import replay_of
from leasekit.agent_replay.recording import ComparedRequest
from leasekit.effects.steps import steps_of
from leasekit.errors import CONFLICT_PREFIX, DEPARTURE_PREFIX, Retry
from leasekit.events.exceptions import describe_exception
from leasekit.gate.calls import ActiveCall
from leasekit.holds.held import Held, gate_of
from leasekit.queue.details import Details
from leasekit.queue.status import status
from leasekit.testing.exploration import Violation
from leasekit.testing.request_differences import describe_difference
from leasekit.testing.single_attempt import attempt_settings, run_attempt

MAX_WAIT_SECONDS: Final = 1.0  # of the replay rule
MAX_INTERRUPTIONS: Final = 10
MAX_LISTED_STEPS: Final = 10
REMEDY: Final = (
    "Remedy: use repeat=True to record whatever decides a step or a prompt, such as a time or a "
    "generated ID."
)
REQUEST_REMEDY: Final = "If that cannot affect the reply, remove it with the client's normalize."

Handler = Callable[[Held], Any]
Requests = dict[str, ComparedRequest]  # by step


class _SuccessDiscarded(Exception):
    """The first attempt has passed every other check."""


class _Interrupted(Exception):
    """The attempt has ended between two acts, as after a crash."""


def check_retry(first: Handler, then: Handler, name: str, db: str) -> None:
    """Implement `check_replay` for a job that has had no attempt."""
    __tracebackhide__ = True  # for pytest
    first_requests: Requests = {}
    for count in range(MAX_INTERRUPTIONS + 1):
        requests: Requests = {}
        may_interrupt = count < MAX_INTERRUPTIONS
        error = _attempt(first, name, db, requests, _SuccessDiscarded(), interrupts=may_interrupt)
        if error and str(error).startswith((CONFLICT_PREFIX, DEPARTURE_PREFIX)) and count:
            raise _retry_violation(error, _hint(first_requests, requests)) from error
        first_requests = requests
        if not (may_interrupt and isinstance(error, (_Interrupted, Retry))):
            break
    if error and not isinstance(error, _SuccessDiscarded):
        raise error
    before = _read_steps(name, db)
    retry_requests: Requests = {}
    error = _attempt(then, name, db, retry_requests, None, interrupts=False)
    hint = _hint(first_requests, retry_requests)
    if error:
        raise _retry_violation(error, hint) from error
    new = [
        step
        for step, recorded_call in _read_steps(name, db).items()
        if step not in before or recorded_call != before[step]
    ]
    if new:
        raise Violation(_describe_new_steps(new) + hint)


def _hint(first_requests: Requests, retry_requests: Requests) -> str:
    difference = describe_difference(first_requests, retry_requests)
    return f"\n\n{difference}\n{REQUEST_REMEDY}" if difference else ""


def _retry_violation(error: BaseException, hint: str) -> Violation:
    return Violation(f"The retry failed with {describe_exception(error)}{hint}")


def _attempt(
    handler: Handler,
    name: str,
    db: str,
    requests: Requests,
    ending: Exception | None,
    *,
    interrupts: bool,
) -> BaseException | None:
    """Fill `requests`, and return why the attempt has failed.

    `ending` replaces its success. With `interrupts`, it ends before its second new act.
    """
    has_acted = False

    def interrupt(call: ActiveCall) -> None:
        """A call in flight could be left with an unknown outcome."""
        nonlocal has_acted
        if has_acted and call.calls.active.keys() <= {call}:
            call.decide(error := _Interrupted())
            raise error
        has_acted = True

    def begin(held: Held) -> Any:
        gate = gate_of(held)
        if interrupts:
            steps_of(gate).before_new_act = interrupt
        replay_of(gate).recording.observed = requests
        return handler(held)

    def end(held: Held, value: object) -> object:
        gate_of(held).end_checks[end] = lambda: ending  # the last, so any real failure comes first
        return value

    def call(held: Held) -> object:
        return end(held, begin(held))

    async def call_async(held: Held) -> object:
        return end(held, await begin(held))

    wrapper = call_async if iscoroutinefunction(handler) else call
    return run_attempt(wrapper, name, attempt_settings(None, db), MAX_WAIT_SECONDS).error


def _read_steps(name: str, db: str) -> dict[str, int | None]:
    """Return, for each step, the number of the call that has recorded its result."""
    details = status(name, db=db).jobs[0].details or Details()
    return {each.step: each.attempt if each.state == "done" else None for each in details.steps}


def _describe_new_steps(steps: list[str]) -> str:
    lines = [f"  {step!r}" for step in steps[:MAX_LISTED_STEPS]]
    if omitted_count := len(steps) - len(lines):
        lines.append(f"  and {omitted_count:,} more")
    return "\n".join(["The retry recorded new steps instead of replaying:", *lines, "", REMEDY])
