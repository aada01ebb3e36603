"""Follow the requests that a provider has failed to answer, which a framework can hide.

It can pass a sub-agent's exception to the parent's model, which apologizes. It can also start that
sub-agent again, which then acts on new replies.
"""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Collection
from contextlib import suppress
from typing import Any, Final, NamedTuple

from leasekit.agents.reactions import is_error
from leasekit.agents.requests import Output, ParsedRequest, text_of
from leasekit.effects.binding import Refusal
from leasekit.events.logger import get_logger, warn_once
from leasekit.lease.calls import ticks
from leasekit.lease.write_gate import WriteGate

# The Agents SDK reports any exception in this way, although the user has not asked it to.
HIDDEN_ERROR: Final = "An error occurred while running the tool"
INVALID_STATUSES: Final = "400", "413", "422"
INVALID_IN_BODY: Final = re.compile("invalid_request_error|context_length_exceeded")

PASSED_ON: Final = "a sub-agent's request has failed, so its parent stops too: %s"
RESTARTED: Final = (
    "an agent has started again after its request failed, and could repeat what its tools have "
    "done; the job's next attempt continues it instead: %s"
)
UNANSWERED_WARNING: Final = (
    "%r has got no reply to a model's request (%s); if a framework has caught that error, the "
    "agent's work can be incomplete, or another run can have repeated it"
)
HIDDEN_WARNING: Final = (
    "the Agents SDK has caught an exception of the tool %r, so the job can be done without that "
    "work; pass failure_error_function=None if the attempt must fail instead"
)


class _Failed(NamedTuple):
    refusal: Refusal
    agent: tuple[str, str]  # its assignment and its model
    output_count: int
    began_tick: int
    task: Any  # of asyncio

    def is_final(self) -> bool:
        """Return whether only a later attempt can get the reply.

        No attempt helps an invalid request, and a parallel agent's SDK may yet retry.
        """
        kind, message = self.refusal.type_name, self.refusal.message
        has_status = kind.isdecimal() and kind != "200"
        if kind in INVALID_STATUSES or (not has_status and INVALID_IN_BODY.search(message)):
            return False
        return self.task is None or self.task.done() or self.task is _current_task()

    def describe(self) -> str:
        return f"{self.refusal.type_name} {self.refusal.message}"


class FailedRequests:
    """The requests of one holder that neither a retry nor a fallback model has answered."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._by_subject: dict[str, _Failed] = {}
        self._first_ticks: dict[tuple[str, str], int] = {}  # of each agent
        self._has_warned = False

    def note_request(self, request: ParsedRequest) -> int:
        """Return the tick at which a request begins."""
        tick = next(ticks)
        # An agent that continues from a checkpoint can have acted before this attempt.
        self._first_ticks.setdefault(_agent_of(request), -1 if request.outputs else tick)
        return tick

    def note_failure(self, request: ParsedRequest, refusal: Refusal, began_tick: int) -> None:
        """Note that a request of the running code has failed."""
        self._by_subject[request.subject] = _Failed(
            refusal, _agent_of(request), len(request.outputs), began_tick, _current_task()
        )

    def note_reply(self, request: ParsedRequest) -> None:
        """Note that a request has a reply."""
        self._by_subject.pop(request.subject, None)

    def check_is_no_restart(self, request: ParsedRequest, latest_call_tick: int) -> None:
        """Raise RuntimeError if a request begins a failed agent's run again, after a call."""
        agent = _agent_of(request)
        for failed in self._list_final():
            is_restart = failed.agent == agent and len(request.outputs) < failed.output_count
            if is_restart and latest_call_tick > self._first_ticks[agent]:
                raise RuntimeError(RESTARTED % failed.describe())

    def find_hidden(self, request: ParsedRequest, *, since: int) -> Refusal | None:
        """Return the failure for a request that would report one which began after a tick."""
        if any(map(_hides_error, request.latest_outputs)):
            for failed in self._list_final():
                if failed.began_tick > since:
                    body = {"error": {"message": PASSED_ON % failed.describe()}}
                    return Refusal({}, "502", json.dumps(body), None)
        return None

    def _list_final(self) -> list[_Failed]:
        return [each for each in self._by_subject.copy().values() if each.is_final()]

    def warn_of_reports(self, request: ParsedRequest, explained: Collection[Output]) -> None:
        """Warn of the errors that a request reports, except for those of wrapped tools."""
        for output in request.latest_outputs:
            if is_error(output) and self._list_final():
                self.warn()  # now, because a crash can follow
            if _hides_error(output) and output not in explained:
                warn_once(HIDDEN_WARNING, output.name)

    def warn(self) -> None:
        """Log one warning if a request lacks its reply. A later attempt can skip that request."""
        if (failed := [*self._by_subject.copy().values()]) and not self._has_warned:
            self._has_warned = True
            get_logger().warning(UNANSWERED_WARNING, self._name, failed[0].refusal.type_name)


def failed_requests_of(gate: WriteGate) -> FailedRequests:
    """Return those of the holder that uses `gate`. They warn when its work ends."""
    states = gate.states
    new = states.get(FailedRequests) or FailedRequests(gate.client.lease.resource)
    failed: FailedRequests = states.setdefault(FailedRequests, new)
    gate.end_checks[failed] = failed.warn
    return failed


def _agent_of(request: ParsedRequest) -> tuple[str, str]:
    return request.assignment, request.model


def _hides_error(output: Output) -> bool:
    return text_of(output.value[0]).startswith(HIDDEN_ERROR)


def _current_task() -> object:
    with suppress(KeyError, RuntimeError):  # no event loop is running
        return sys.modules["asyncio"].current_task()
    return None
