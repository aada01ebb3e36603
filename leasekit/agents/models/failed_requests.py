"""Follow the requests that a provider has failed to answer, which a framework can hide.

    parent = Agent(name="support", tools=[billing.as_tool("billing", "Refund an order.")])
    await Runner.run(parent, ticket)  # returns, although the request of `billing` has got a 500

A framework can pass a sub-agent's exception to the parent's model, which apologizes. It can also
start that sub-agent again, which then acts on new replies.
"""

import json
import re
from collections.abc import Sequence
from typing import Final, NamedTuple

from leasekit.agents.models.reactions import Reaction, is_error, to_words
from leasekit.agents.models.replies import load_object
from leasekit.agents.models.requests import Output, ParsedRequest, text_of
from leasekit.holds.calls import ticks
from leasekit.holds.gate import WriteGate
from leasekit.holds.participants import Participant
from leasekit.records.events.logger import get_logger, warn_once
from leasekit.records.steps.stored_format import Refusal

# The Agents SDK reports any exception in this way, although the user has not asked it to.
HIDDEN_ERROR: Final = "An error occurred while running the tool"
CANCELLED: Final = "cancelled"  # the failure of a request whose caller has stopped waiting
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
    step: str
    refusal: Refusal
    history: str
    opening: str  # the history of its run's first request, if that run can have acted
    question: str  # as words
    tick: int

    def is_invalid(self) -> bool:
        """Return whether the provider would reject the request in every attempt."""
        kind, message = self.refusal.type_name, self.refusal.message
        if kind.isdecimal() and kind != "200":
            return kind in INVALID_STATUSES
        return bool(INVALID_IN_BODY.search(message))

    def is_restarted_by(self, request: ParsedRequest) -> bool:
        """Return whether a request begins its run again, perhaps after a session's copy of it."""
        asks_again = request.asks_again and to_words(request.question) == self.question
        is_retry = request.history == self.history
        return bool(
            self.opening and not is_retry and (asks_again or request.history == self.opening)
        )

    def belongs_to(self, output: Output) -> bool:
        """Return whether its question has all the arguments of a tool's call."""
        arguments = load_object(str(output.arguments).encode()).values()
        return bool(arguments) and all(to_words(each) in self.question for each in arguments)

    def describe(self) -> str:
        return f"{self.refusal.type_name} {self.refusal.message}"


class FailedRequests(Participant):
    """The requests of one holder that neither a retry nor a fallback model has answered.

    `acted_tick` is that of `Steps`.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._by_subject: dict[str, _Failed] = {}
        self._reply_ticks: dict[str, int] = {}  # by the history of each request
        self._has_warned = False

    def note_failure(
        self, step: str, request: ParsedRequest, refusal: Refusal, acted_tick: int
    ) -> None:
        """Note that a request has failed."""
        opening, question = request.find_opening(), to_words(request.question)
        # A run that has continued from a checkpoint has begun before this attempt.
        has_acted = opening != request.history and acted_tick > self._reply_ticks.get(opening, -1)
        self._by_subject[request.subject] = _Failed(
            step, refusal, request.history, opening if has_acted else "", question, next(ticks)
        )

    def note_reply(self, step: str, request: ParsedRequest, acted_tick: int) -> None:
        """Note that a request has a reply. One of another run does not make up for a failure."""
        self._reply_ticks[request.history] = next(ticks)
        failed = self._by_subject.get(request.subject)
        if failed and (failed.step == step or acted_tick < failed.tick):
            self._by_subject.pop(request.subject, None)

    def check_is_no_restart(self, request: ParsedRequest) -> None:
        """Raise RuntimeError if a request begins a failed run again, and that run has acted."""
        for failed in self._by_subject.copy().values():
            if failed.is_restarted_by(request) and not failed.is_invalid():
                raise RuntimeError(RESTARTED % failed.describe())

    def find_hidden(self, request: ParsedRequest, reactions: Sequence[Reaction]) -> Refusal | None:
        """Return the failure for a request that would hide a sub-agent's.

        `reactions` are those of the request to the exceptions of wrapped tools.
        """
        refused = [each.output for each in reactions if each.is_certain]
        hidden = [each for each in request.latest_outputs if _hides_error(each)]
        for failed in self._list_unanswered():
            is_hidden = any(failed.belongs_to(each) for each in hidden if each not in refused)
            if is_hidden and not failed.is_invalid():
                body = {"error": {"message": PASSED_ON % failed.describe()}}
                return Refusal({}, "502", json.dumps(body), None)
        return None

    def warn_of_reports(self, request: ParsedRequest, reactions: Sequence[Reaction]) -> None:
        """Warn of the errors that a request reports, except for those of wrapped tools."""
        explained = [each.output for each in reactions]
        for output in request.latest_outputs:
            if is_error(output) and output not in explained:
                self.warn()  # now, because a crash can follow
                if _hides_error(output):
                    warn_once(HIDDEN_WARNING, output.name)

    def warn(self) -> None:
        """Log one warning if a request lacks its reply. A later attempt can skip that request."""
        if (failed := self._list_unanswered()) and not self._has_warned:
            self._has_warned = True
            get_logger().warning(UNANSWERED_WARNING, self._name, failed[0].refusal.type_name)

    def check_end(self) -> None:
        """Only warn, because the work may have done without the reply on purpose."""
        self.warn()

    def _list_unanswered(self) -> list[_Failed]:
        failed = self._by_subject.copy().values()
        return [each for each in failed if each.refusal.type_name != CANCELLED]


def failed_requests_of(gate: WriteGate) -> FailedRequests:
    """Return those of the holder that uses `gate`. They warn when its work ends."""
    states = gate.states
    new = states.get(FailedRequests) or FailedRequests(gate.client.lease.resource)
    failed: FailedRequests = states.setdefault(FailedRequests, new)
    gate.participants.add(failed)
    return failed


def _hides_error(output: Output) -> bool:
    return text_of(output.value[0]).startswith(HIDDEN_ERROR)
