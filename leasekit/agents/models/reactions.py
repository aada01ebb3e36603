"""Tell from a request whether it reacts to a call that has failed, or to a changed output.

    try:
        refund(order)
    except NotPerformed as error:
        send_voucher(ask_model(f"The refund has failed: {error}"))

If the refund succeeded in a retry, the customer would get both. A request that quotes a failure, or
has an output that is worded like an error, therefore makes a replay repeat that failure.

A request that merely follows a failure can belong to a parallel agent or to a batch's next item.
Replaying that failure would keep the job from ever finishing.
"""

import json
import re
from collections.abc import Iterable
from typing import Final, NamedTuple

from leasekit.agents.models.requests import Output, ParsedRequest, text_of
from leasekit.agents.replay.recording import Failure, Place
from leasekit.holds.calls import ticks

# As the frameworks report an exception. JSON can have such words in a successful output.
ERROR_REPORT: Final = re.compile(r"[^{\[]{0,60}(error|exception|\bfailed)\b", re.IGNORECASE)
MAX_CLUE_LENGTH: Final = 200  # characters; a framework can shorten a message
_ESCAPED_SPACE: Final = re.compile(r"\\+[nrt]")
_WORD: Final = re.compile("[0-9A-Za-z]+")


class Reaction(NamedTuple):
    """How a request reacts to a failure."""

    is_certain: bool  # whether it reports a refusal
    output: Output | None = None  # that has the exception's text


class Conversations:
    """The order in which one holder's conversations began. Any thread can use it.

    A model cannot call a tool before its first reply. What began earlier is therefore no part of
    its calls, whatever their outputs say.
    """

    def __init__(self) -> None:
        self._requests: dict[str, int] = {}  # the tick of the latest one with each history
        self._first_replies: dict[str, int] = {}  # by the keys of each reply in the conversation
        self._openings: dict[object, int] = {}  # the tick of the first reply to each
        self._kept: set[str] = set()  # the server's conversations that have had a reply

    def note_request(self, request: ParsedRequest, *, is_retry: bool) -> None:
        """Note a request. An SDK's own retry continues a call that has begun earlier."""
        if not (is_retry and request.history in self._requests):
            self._requests[request.history] = next(ticks)

    def note_reply(self, request: ParsedRequest, place: Place, keys: Iterable[str]) -> None:
        """Note a reply, with the keys by which a later request can continue it."""
        tick = self.find_first_reply(request) if request.latest_outputs else next(ticks)
        for key in filter(None, keys):
            self._first_replies.setdefault(key, tick)
        # Only its first request opens a conversation that the server keeps.
        kept = request.kept_conversation
        if request.find_opening() == request.history and kept not in self._kept:
            self._openings.setdefault(_name_opening(request, place), next(ticks))
        if kept:
            self._kept.add(kept)

    def find_equal_opening(self, request: ParsedRequest, place: Place) -> int:
        """Return when an equal request in the same steps has opened a run, or 0 if none has."""
        return self._openings.get(_name_opening(request, place), 0)

    def find_opening(self, request: ParsedRequest) -> int:
        """Return when the run of a request began, with the user's latest text."""
        return self._requests.get(request.find_opening()) or self._requests[request.history]

    def find_first_reply(self, request: ParsedRequest) -> int:
        """Return when a request's conversation got its first call, or 0 if that is unknown."""
        return self._first_replies.get(request.continues, 0)


def _name_opening(request: ParsedRequest, place: Place) -> object:
    return request.outline, frozenset(request.parts.items()), *place.enclosing


def to_words(value: object) -> str:
    """Return the words of some JSON, each between spaces. They survive being quoted in JSON."""
    words = _WORD.findall(_ESCAPED_SPACE.sub(" ", json.dumps(value)))
    return f" {' '.join(words)} " if words else ""


def find_reaction(
    request: ParsedRequest, place: Place, failure: Failure, conversations: Conversations
) -> Reaction | None:
    """Return how a request reacts to a failure, if it does."""
    clue, latest = to_words(failure.clue)[:MAX_CLUE_LENGTH], request.latest_outputs
    if failure.subject:  # a request, which a sub-agent can have made
        is_fallback = (request.subject, place.name) == (failure.subject, failure.place.name)
        if is_fallback and request.model != failure.model:
            return Reaction(is_certain=False)
        for output in latest:
            if clue and clue in to_words(output.arguments):
                return Reaction(False, output)
    else:
        for output in latest:
            if _is_output_of(output, failure.step) or (clue and clue in to_words(output.value)):
                return Reaction(failure.had_no_effect, output)
        if clue and clue in to_words(request.question):
            return Reaction(failure.had_no_effect)
    if failure.began_tick < conversations.find_first_reply(request):
        return None
    return next((Reaction(False, output) for output in latest if is_error(output)), None)


def is_error(output: Output) -> bool:
    """Return whether an output is flagged or worded as the report of an exception."""
    return True in output.value[1:] or bool(ERROR_REPORT.match(text_of(output.value[0])))


def _is_output_of(output: Output, step: str) -> bool:
    """Compare the tool's name and, unless only the server has them, the arguments."""
    name, _, once_per = step.partition("(")
    if output.name != name or output.arguments is None:
        return output.name == name
    arguments = to_words(output.arguments)
    return all(to_words(each) in arguments for each in once_per.split(", "))
