"""Retry a job that would have succeeded at once, and check that each retry stays on its path."""

import json
from collections.abc import Callable, Iterator, Mapping
from inspect import iscoroutinefunction
from typing import Any, Final
from urllib.parse import parse_qs

from leasekit.agents.replay.holder import replay_of
from leasekit.agents.replay.recording import ComparedRequest
from leasekit.errors import Retry
from leasekit.holds.effects.step_call import StepCall
from leasekit.holds.effects.steps import steps_of
from leasekit.holds.held import Held, gate_of
from leasekit.holds.participants import Participant, Role
from leasekit.queue.details import Details
from leasekit.queue.status import status
from leasekit.records.events.exceptions import describe_exception
from leasekit.testing.exploration import Violation
from leasekit.testing.single_attempt import attempt_settings, run_attempt

MAX_WAIT_SECONDS: Final = 1.0  # of the replay rule
MAX_INTERRUPTIONS: Final = 10
MAX_LISTED_STEPS: Final = 10
REMEDY: Final = (
    "Remedy: use repeat=True to record whatever decides a step or a prompt, such as a time or a "
    "generated ID."
)
ENDED_EARLY: Final = (
    "An attempt was interrupted between two calls, and its retry returned without the second.\n\n"
    "Remedy: return early only once all the work is done."
)
REQUEST_REMEDY: Final = "If that cannot affect the reply, remove it with the client's normalize."

Handler = Callable[[Held], Any]
Requests = dict[str, ComparedRequest]  # by step
MAX_LISTED_PATHS: Final = 10
_ABSENT = sentinel("_ABSENT")


def describe_difference(
    first: Mapping[str, ComparedRequest], retry: Mapping[str, ComparedRequest]
) -> str:
    """Describe the retry's first changed request, if any. Later ones can follow from its reply.

    A request with a new step is compared with the most similar one that was not made again.
    """
    skipped = [request for step, request in first.items() if step not in retry]
    for step, request in retry.items():
        candidates = [first[step]] if step in first else skipped
        differences = [list(_compare_requests(each, request)) for each in candidates]
        if paths := min(differences, key=len, default=None):
            text = ", ".join(paths[:MAX_LISTED_PATHS])
            if len(paths) > MAX_LISTED_PATHS:
                text += f" and {len(paths) - MAX_LISTED_PATHS:,} more"
            return f"The request {step!r} differs in {text}."
    return ""


def _compare_requests(old: ComparedRequest, new: ComparedRequest) -> Iterator[str]:
    old_address, _, old_query = old.url.partition("?")
    new_address, _, new_query = new.url.partition("?")
    parameters = list(_compare_json("query", _parse_query(old_query), _parse_query(new_query)))
    if old_address != new_address or (old_query != new_query and not parameters):
        yield "url"
    yield from parameters
    yield from _compare_json("body", old.body, new.body)
    yield from (name for name, digest in new.parts.items() if old.parts.get(name) != digest)


def _parse_query(query: str) -> dict[str, tuple[str, ...]]:
    return {name: tuple(values) for name, values in parse_qs(query).items()}


def _compare_json(path: str, old: object, new: object) -> Iterator[str]:
    """A tuple counts as one value."""
    if isinstance(old, list) and isinstance(new, list):
        old, new = dict(enumerate(old)), dict(enumerate(new))
    if isinstance(old, dict) and isinstance(new, dict):
        for key in old | new:
            inner = f"{path}.{key}" if str(key).isidentifier() else f"{path}[{json.dumps(key)}]"
            yield from _compare_json(inner, old.get(key, _ABSENT), new.get(key, _ABSENT))
    elif repr(old) != repr(new):  # 1, 1.0 and True have different digests
        yield path


class _SuccessDiscarded(Exception):
    """The first attempt has passed every other check."""


class _SuccessDiscarder(Participant):
    role = Role.DISCARDED_SUCCESS

    def check_end(self) -> Exception:
        return _SuccessDiscarded()


class _Interrupted(Exception):
    """The attempt has ended between two acts, as after a crash."""


def check_retry(first: Handler, then: Handler, name: str, db: str) -> None:
    """Implement `check_replay` for a job that has had no attempt."""
    __tracebackhide__ = True  # for pytest
    latest = _run_to_end(first, name, db)
    before = _read_steps(name, db)
    retry = _Attempt(then, name, db, interrupts=False, discards_success=False)
    if retry.error:
        raise retry.describe_failure(latest) from retry.error
    new = [
        step
        for step, recorded_call in _read_steps(name, db).items()
        if step not in before or recorded_call != before[step]
    ]
    if new:
        raise Violation(_describe_new_steps(new) + retry.compare_requests(latest))


def _run_to_end(handler: Handler, name: str, db: str) -> _Attempt:
    """Make attempts until one would succeed, and return that one."""
    __tracebackhide__ = True  # for pytest
    previous = None
    for count in range(MAX_INTERRUPTIONS + 1):
        interrupts = count < MAX_INTERRUPTIONS
        attempt = _Attempt(handler, name, db, interrupts=interrupts, discards_success=True)
        error = attempt.error or _SuccessDiscarded()
        if interrupts and isinstance(error, (_Interrupted, Retry)):
            previous = attempt
        elif isinstance(error, _SuccessDiscarded):
            if previous and isinstance(previous.error, _Interrupted) and not attempt.new_acts:
                raise Violation(ENDED_EARLY)
            break
        elif previous and not (attempt.new_acts or isinstance(error, Retry)):
            raise attempt.describe_failure(previous) from error
        else:
            raise error
    return attempt


class _Attempt:
    """Runs a handler once. With `interrupts`, it ends that before its second new act.

    Attributes:
        error: Why it has failed.
        new_acts: The calls that the replay rule has admitted as new.
    """

    def __init__(
        self, handler: Handler, name: str, db: str, *, interrupts: bool, discards_success: bool
    ) -> None:
        self.new_acts: list[StepCall] = []
        self._interrupts = interrupts
        self._requests: Requests = {}

        def begin(held: Held) -> Any:
            steps_of(gate_of(held)).before_new_act = self._before_new_act
            replay_of(gate_of(held)).recording.observed = self._requests
            return handler(held)

        def end(held: Held, value: object) -> object:
            if discards_success:
                gate_of(held).participants.add(_SuccessDiscarder())
            return value

        def call(held: Held) -> object:
            return end(held, begin(held))

        async def call_async(held: Held) -> object:
            return end(held, await begin(held))

        wrapper = call_async if iscoroutinefunction(handler) else call
        self.error = run_attempt(wrapper, name, attempt_settings(None, db), MAX_WAIT_SECONDS).error

    def _before_new_act(self, call: Any) -> None:
        """Another call in flight could be left with an unknown outcome."""
        has_acted = any(not each.has_refused for each in self.new_acts)
        if self._interrupts and has_acted and call.calls.active.keys() <= {call}:
            call.decide(error := _Interrupted())
            raise error
        self.new_acts.append(call)

    def compare_requests(self, earlier: _Attempt) -> str:
        """Return a paragraph on the first request that has changed, if one has."""
        difference = describe_difference(earlier._requests, self._requests)
        return f"\n\n{difference}\n{REQUEST_REMEDY}" if difference else ""

    def describe_failure(self, earlier: _Attempt) -> Violation:
        """Return the error for a retry that has failed."""
        cause = describe_exception(self.error) if self.error else ""
        return Violation(f"The retry failed with {cause}{self.compare_requests(earlier)}")


def _read_steps(name: str, db: str) -> dict[str, int | None]:
    """Return, for each step, the number of the call that has recorded its result."""
    details = status(name, db=db).jobs[0].details or Details()
    return {each.step: each.attempt if each.state == "done" else None for each in details.steps}


def _describe_new_steps(steps: list[str]) -> str:
    lines = [f"  {step!r}" for step in steps[:MAX_LISTED_STEPS]]
    if omitted_count := len(steps) - len(lines):
        lines.append(f"  and {omitted_count:,} more")
    return "\n".join(["The retry recorded new steps instead of replaying:", *lines, "", REMEDY])
