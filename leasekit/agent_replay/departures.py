"""Tell whether an attempt has left the path on which an earlier one has acted.

    reply = chat("Refund order 42.")
    if not shop.is_refunded(42):  # true only in the first attempt
        reply = chat("Try again.", after=reply)
        refund(reply)
        notify(reply)  # after a crash here, the retry would be done without it

A reply is *skipped* if a step has started since it, and this attempt has not replayed it. That
alone is no fault: a handler can leave out the items that it has finished, and a release can change
a prompt. The work therefore stops only where the requests show that it does the same task again,
or less of it. For the other signs of a departure, it logs a warning.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from leasekit.agent_replay.recording import OUTERMOST_PLACE, Place, Recording
from leasekit.backends.base import Session
from leasekit.effects import store
from leasekit.effects.call_site import CallSite
from leasekit.effects.replay_rule import SUSPENSIONS, rule_of
from leasekit.effects.steps import Steps
from leasekit.effects.stored_format import (
    INHERITED_EPOCH,
    BoundStep,
    ModelRequest,
    are_parallel,
    digest,
    strip_prefix,
)
from leasekit.effects.transitions import Call
from leasekit.errors import CONFLICT_PREFIX, GiveUp, Retry
from leasekit.events.logger import get_logger
from leasekit.gate.write_gate import WriteGate
from leasekit.langgraph_internals import Task
from leases import LeaseLost

SKIPPED_WARNING: Final = (
    "%r has ended without replaying the step %r of an earlier attempt; if a prompt, a timeout or "
    "other code has made it take another path, it can have %s"
)
WRONG_REPLY_RISK: Final = "used a reply for another item"
SECOND_ACT_RISK: Final = f"acted twice, or have {WRONG_REPLY_RISK}"
RULE_ADVICE: Final = "; held.require_replay() stops work that skips a call without repeat=True"
REFUSED_WARNING: Final = (
    "step %r has taken effect, although an earlier attempt has gone on without it and has acted on "
    "a model's reply; if your own code has reacted to its refusal, both paths have acted"
)
ASKED_AGAIN_WARNING: Final = (
    "a request asks the question of an earlier attempt's step %r again, after a history that "
    "already has it; if a session has kept that attempt's messages, the model sees them twice, so "
    "take the history from the previous job's result"
)
ENDED_EARLY: Final = (
    "the work has ended a conversation that an earlier attempt has continued and acted on; wrap "
    "what a validator or a loop's condition reads with repeat=True"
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


class Departures:
    """What one holder has reached of its recording. Any thread can use it.

    Attributes:
        changed_outputs: The texts of the ignored outputs that have differed from the stored ones.
        new_conversations: By ID, how the work has created each that has yet to get a request.
    """

    def __init__(self, recording: Recording, steps: Steps) -> None:
        self.changed_outputs: set[str] = set()
        self.new_conversations: dict[str, str] = {}
        self._recording = recording
        self._places: set[str] = set()  # of this holder's requests and calls
        self._replies: dict[str, list[tuple[str, Place]]] = defaultdict(list)  # by their keys
        self._last_replays: dict[str, tuple[Place, CallSite]] = {}  # that no request has continued
        self._reached, self._replayed = steps.reached, steps.replayed  # from the start of the work
        self._has_warned_of_refusal = False

    def note_request(self, place: Place, continues: str) -> str:
        """Return the step of the reply that a request continues, given its history or its ID."""
        self._places.add(place.name)
        for step, earlier in reversed(self._replies.get(continues, ())):
            if not are_parallel(earlier.task.ids, place.task.ids):
                self._last_replays.pop(step, None)
                return step if _runs_again_with(place.task, earlier.task) else ""
        return ""

    def note_reply(self, step: str, place: Place, keys: Iterable[str]) -> None:
        """Note a reply, with the keys by which a later request can continue it."""
        for key in filter(None, keys):
            self._replies[key].append((step, place))

    def note_replay(self, step: str, place: Place, site: CallSite) -> None:
        """Note that a reply is a recorded one."""
        self._last_replays[step] = place, site

    def note_place(self, place: str) -> None:
        """Note where the work has reached a tool or an effect."""
        self._places.add(place)

    def warn_of_refusal(self, step: str) -> None:
        """Log a warning if an earlier attempt can have done something else instead of a call."""
        earlier = self._recording.earlier.get(step)  # a late `load` does not find it
        if self._has_warned_of_refusal or (earlier and not _was_refused(earlier)):
            return
        since = earlier.order() if earlier else (0, 0)
        if any(each.reply.order() > since for each in self._list_skipped()):
            self._has_warned_of_refusal = True
            get_logger().warning(REFUSED_WARNING, step)

    def find_answered(self, place: Place) -> str | None:
        """Return the step of an earlier turn's skipped reply, until the task has its answer."""
        inherited = (
            each for each in self._list_skipped(place) if each.reply.epoch == INHERITED_EPOCH
        )
        used = place.task.used_answer_count
        return _find_unaccepted(each for each in inherited if used <= each.request.answer_count)

    def find_replaced(self, place: Place) -> str | None:
        """Return the step of a skipped reply that stands in the way of any new request."""
        return _find_unaccepted(self._list_skipped(place))

    def find_asked_again(self, place: Place, topics: Mapping[str, bool]) -> str | None:
        """Return the step of a skipped reply whose question a new request asks again.

        `topics` is as in `ParsedRequest`. A loop that saves its rounds can repeat a later question.
        """
        skipped = [each for each in self._list_skipped(place) if each.request.topic in topics]
        recorded = {each.request.topic for each in skipped}
        began_with_it = next((topics[each] for each in topics if each in recorded), False)
        return _find_unaccepted(skipped) if began_with_it else None

    def warn_of_asking_again(self, topics: Mapping[str, bool]) -> None:
        """Log a warning if a new request repeats a question, even one that has had no reply."""
        for slot in self._recording.list_unused():
            request = self._recording.earlier[slot.step].binding.request
            if request and topics.get(request.topic):
                get_logger().warning(ASKED_AGAIN_WARNING, slot.step)
                return

    # ---- The end of the work

    def watch(self, gate: WriteGate, call: Call) -> None:
        """Check the work when it ends."""
        if self not in gate.end_checks:
            has_rule = rule_of(gate) is not None  # now, because work that ends discards it
            gate.end_checks[self] = partial(self._check_at_end, gate, call, has_rule=has_rule)

    def _check_at_end(self, gate: WriteGate, call: Call, *, has_rule: bool) -> None:
        has_failed, skipped = bool(gate.has_raised or gate.find_failure()), self._list_skipped()
        if step := self._find_ended_early(skipped, has_failed=has_failed):
            _note_conflict_before_ending(gate, call._replace(step=step))
            gate.calls.decide(departure_error(ENDED_EARLY))
        elif not has_failed:
            self._warn(call.caller.name, skipped, has_rule=has_rule)
        self._last_replays.clear()  # their sites refer to the gate

    def _find_ended_early(self, skipped: list[Skipped], *, has_failed: bool) -> str | None:
        """Work that fails has ended a conversation only if a retry can skip the code around it."""
        replayed = {digest(strip_prefix(step)) for step in self._replayed.copy()}

        def has_ended(request: ModelRequest) -> bool:
            last = self._last_replays.get(request.continues)
            if last is None or not replayed.isdisjoint(request.enclosing):
                return False
            place, site = last
            return not has_failed or (site.is_recorded() and place.name == request.place)

        # What has followed such a reply can belong to a parallel agent, which replays it.
        latest = max(map(BoundStep.order, self._list_unreached().values()), default=(0, 0))
        acted_on = (each for each in skipped if each.reply.order() < latest)
        return _find_unaccepted(each for each in acted_on if has_ended(each.request))

    def _warn(self, name: str, skipped: list[Skipped], *, has_rule: bool) -> None:
        """An attempt can skip a recorded tool or a saved task, but no part of code that it runs."""
        places = {step: each.binding.place for step, each in self._list_unreached().items()}
        places.update((each.step, each.request.place) for each in skipped)
        reached = (self._places | {OUTERMOST_PLACE}) - {""}
        step = next((step for step, place in places.items() if place in reached), None)
        if step and (risk := self._describe_risk(has_rule=has_rule)):
            get_logger().warning(SKIPPED_WARNING, name, step, risk)

    def _describe_risk(self, *, has_rule: bool) -> str:
        """Return what a skipped step can mean. An accepted conflict explains skipped replies."""
        bindings = [each.binding for each in self._recording.earlier.values()]
        is_enforced = has_rule and not any(each.act and each.act.is_accepted for each in bindings)
        may_have_skipped_act = any(
            not (each.may_repeat or (is_enforced and each.binding.act))
            for each in self._list_unreached().values()
        )
        if not may_have_skipped_act and any(each.accepts_any for each in bindings):
            return ""
        if not has_rule:
            return SECOND_ACT_RISK + RULE_ADVICE
        return SECOND_ACT_RISK if may_have_skipped_act else WRONG_REPLY_RISK

    def _list_unreached(self) -> dict[str, BoundStep]:
        """Return the tools and effects that have returned, but that this attempt has not called."""
        called = set(map(strip_prefix, self._reached.copy()))
        return {
            step: each
            for step, each in self._recording.earlier.items()
            if each.state == "done" and not each.has_reply() and strip_prefix(step) not in called
        }

    def _list_skipped(self, place: Place | None = None) -> list[Skipped]:
        return [
            Skipped(slot.step, reply, request)
            for slot in self._recording.list_unused()
            if (reply := slot.reply)
            and (request := reply.binding.request)
            and (place is None or request.place == place.name)
            and self._recording.step_order.find_later(reply)
        ]


def _was_refused(step: BoundStep) -> bool:
    """A call that has waited for an approval does not count."""
    kinds = {each.type_name.rpartition(".")[2] for each in step.binding.refusals[-1:]}
    return step.state == "cleared" and kinds.isdisjoint([*SUSPENSIONS, Retry.__name__])


def _runs_again_with(task: Task, earlier: Task) -> bool:
    """Return False if a saver can skip a task although an earlier one runs again."""
    return not task.has_saver or (earlier.has_saver and len(task.ids) <= len(earlier.ids))


def _find_unaccepted(skipped: Iterable[Skipped]) -> str | None:
    """Accepting the latest reply accepts those before it, but none of a later attempt."""
    latest = max(skipped, key=lambda each: each.reply.order(), default=None)
    return latest.step if latest and not latest.reply.binding.accepts_any else None


def _note_conflict_before_ending(gate: WriteGate, call: Call) -> None:
    def note(session: Session) -> None:
        with suppress(LeaseLost):  # which the ending finds too
            store.note_conflict(session, call)

    gate.backlog[note] = call.caller.name
