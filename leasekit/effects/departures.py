"""Tell whether an attempt has left the path on which an earlier one has acted.

A reply is *skipped* if a step has started since it, and this attempt has not replayed it. That
alone is no fault: a handler can skip the items that it has finished, and a release can change a
prompt. A reply therefore stores its *causes*: the reply whose conversation it continues, and the
refusals that precede it. An attempt has departed if it skips a reply although it has ended that
conversation, or has made such a call after all.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from leasekit.backends.base import Session
from leasekit.effects import store
from leasekit.effects.binding import BoundStep, ModelRequest
from leasekit.effects.encoding import digest
from leasekit.effects.graph_runs import are_parallel
from leasekit.effects.recording import Failure, Place, Recording
from leasekit.effects.transitions import Call
from leasekit.errors import CONFLICT_PREFIX, GiveUp
from leasekit.events.logger import get_logger
from leasekit.lease.write_gate import WriteGate
from leases import LeaseLost

MAX_CAUSES: Final = 10  # the latest refusals, so that a long batch does not store them all
SKIPPED_WARNING: Final = (
    "%r has ended without replaying a model's reply on which an earlier attempt has acted; if a "
    "prompt varies between attempts, the agent can act twice, or report another outcome"
)
ENDED_EARLY: Final = (
    "this attempt has ended a conversation that an earlier one has continued and acted on; wrap "
    "what a validator or a loop's condition reads with repeat=True"
)
CALLED_AFTER_ALL: Final = (
    "step {step!r} has taken effect, but an earlier attempt has got its refusal, and has then "
    "acted on a reply that this one has skipped; return a refusal as the tool's result if your own "
    "code reacts to it"
)


def departure_error(problem: str) -> GiveUp:
    """Return the error for an attempt that has departed from its recording."""
    return GiveUp(
        f"{CONFLICT_PREFIX} of a model's request: {problem}; check what has taken effect, and let "
        "the work take its new path by `leases resolve --accept`, as `leases status NAME` shows"
    )


class Skipped(NamedTuple):
    """A reply on which an earlier attempt has acted, and that no request has taken so far."""

    step: str
    reply: BoundStep
    request: ModelRequest

    def is_in(self, place: Place) -> bool:
        """Return whether the code in a place has made its request."""
        is_parallel = are_parallel(self.request.task_ids, place.task.ids)
        return self.request.place == place.name and not is_parallel


class Departures:
    """What one holder has reached of its recording. Any thread can use it.

    Attributes:
        changed_outputs: The texts of the ignored outputs that have differed from the stored ones.
    """

    def __init__(self, recording: Recording) -> None:
        self.changed_outputs: set[str] = set()
        self._recording = recording
        self._places: dict[str, Place] = {}  # of this holder's requests, by name
        self._replies: dict[str, list[tuple[str, Place]]] = defaultdict(list)  # by their histories
        self._continued: set[str] = set()  # the steps of replies
        self._succeeded: dict[str, str] = {}  # the steps of calls, by their identities
        self._replayed: set[str] = set()  # the digests of steps

    def note_request(
        self, place: Place, continues: str, unanswered: Mapping[str, Failure]
    ) -> list[str]:
        """Return the causes of a request. `continues` is the history of the preceding one."""
        self._places[place.name] = place
        causes = [
            identity
            for identity, failure in unanswered.items()
            if failure.had_no_effect and _runs_again_with(place, failure.place)
        ][-MAX_CAUSES:]
        for step, earlier in reversed(self._replies.get(continues, ())):
            if not are_parallel(earlier.task.ids, place.task.ids):
                self._continued.add(step)
                return [*causes, step] if _runs_again_with(place, earlier) else causes
        return causes

    def note_reply(self, place: Place, history: str, step: str) -> None:
        """Note that a request with a history has got its reply."""
        self._replies[history].append((step, place))

    def note_result(self, identity: str, step: str, *, is_replay: bool) -> None:
        """Note that a tool or an effect has returned."""
        self._succeeded[identity] = step
        if is_replay:
            self._replayed.add(digest(step))

    def find_replaced(self, place: Place, topic: str | None = None) -> str | None:
        """Return the step of a skipped reply that stands in the way of a new request."""
        skipped = [each for each in self._list_skipped() if each.is_in(place)]
        return _find_unaccepted(each for each in skipped if topic in (None, each.request.topic))

    def watch(self, gate: WriteGate, call: Call) -> None:
        """Check the work when it ends, unless it has failed before it could reach its replies."""

        def drop_check(error: BaseException) -> None:
            gate.end_checks.pop(self, None)

        if self not in gate.end_checks:
            gate.end_checks[self] = partial(self._check_at_end, gate, call)
            gate.failure_watchers.append(drop_check)

    def _check_at_end(self, gate: WriteGate, call: Call) -> None:
        """Decide work that would succeed although it has departed."""
        if gate.calls.decision or gate.calls.unfinished or gate.client.cancellation.reason:
            return
        skipped = [
            s for s in self._list_skipped() if self._replayed.isdisjoint(s.request.enclosing)
        ]
        last_replies = {step for each in self._replies.copy().values() for step, _ in each}
        problems = dict.fromkeys(last_replies - self._continued, ENDED_EARLY)
        for cause in {cause for each in skipped for cause in each.request.causes}:
            if cause in self._succeeded:
                problems[cause] = CALLED_AFTER_ALL.format(step=self._succeeded[cause])
            caused = (each for each in skipped if cause in each.request.causes)
            if cause in problems and (step := _find_unaccepted(caused)):
                _note_conflict_before_ending(gate, call._replace(step=step))
                gate.calls.decide(departure_error(problems[cause]))
                return
        if any(map(self._was_reached, skipped)):
            get_logger().warning(SKIPPED_WARNING, call.caller.name)

    def _was_reached(self, skipped: Skipped) -> bool:
        """An attempt can skip a recorded tool or a saved task, but not the code outside those."""
        if place := self._places.get(skipped.request.place):
            return skipped.is_in(place)
        return not (skipped.request.task_ids or skipped.request.enclosing)

    def _list_skipped(self) -> list[Skipped]:
        return [
            Skipped(step, reply, reply.binding.request)
            for step, reply in self._recording.list_unused_replies().items()
            if reply.binding.request and self._recording.find_later_step(reply)
        ]


def _runs_again_with(place: Place, earlier: Place) -> bool:
    """Return False if a saver can skip a task although the code around it runs again."""
    return not place.task.has_saver or len(place.task.ids) <= len(earlier.task.ids)


def _find_unaccepted(skipped: Iterable[Skipped]) -> str | None:
    """Accepting the latest reply accepts those before it, but none of a later attempt."""
    latest = max(skipped, key=lambda each: each.reply.order(), default=None)
    return latest.step if latest and not latest.reply.binding.accepts_any else None


def _note_conflict_before_ending(gate: WriteGate, call: Call) -> None:
    def note(session: Session) -> None:
        with suppress(LeaseLost):  # which the ending finds too
            store.note_conflict(session, call)

    gate.backlog[note] = call.caller.name
