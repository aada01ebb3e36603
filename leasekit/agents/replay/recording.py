"""Match a holder's requests to a model with those of its earlier attempts.

A request has an *outline*, which omits the *parts* that can vary between attempts: the outputs of
tools, and the times in its instructions. Requests with one outline and one place are a *family*,
and each takes a numbered step of that family. The step stores digests of the parts.

A reply also stores the failures that it has answered, so that a replay meets them again.
"""

import threading
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from leasekit.agents.langgraph_internals import GraphTask
from leasekit.holds.calls import ticks
from leasekit.records.events.logger import get_logger
from leasekit.records.steps.step_order import StepOrder
from leasekit.records.steps.stored_format import (
    INHERITED_EPOCH,
    BoundStep,
    Digests,
    Refusal,
    TaskIds,
    are_parallel,
    digest,
)

STEP_PREFIX: Final = "model/"
REPLAYED_FAILURE_WARNING: Final = (
    "step %r fails again without a call, because a model has reacted to its failure in an earlier "
    "attempt; if the work cannot finish without it, use `leases resolve --again` on that step"
)


class Place(NamedTuple):
    """Where in its work a call is made."""

    name: str  # a digest, which is the same in every attempt
    task: GraphTask
    enclosing: list[str]  # the digests of the steps around it


def name_place(parent: str, task: GraphTask) -> str:
    """Return the name of a place, given the identity of the enclosing call."""
    return digest(repr([parent, task.thread, task.names, task.supersteps]))


class Failure(NamedTuple):
    """A call that has raised an exception to which a model can react."""

    refusal: Refusal
    step: str
    place: Place
    clue: str  # a tool's message, or a request's question; a later request can quote it
    had_no_effect: bool = False  # whether a tool has refused it
    is_replay: bool = False
    subject: str = ""  # of a request; its fallback has the same one
    model: str = ""  # of a request; its fallback has another one
    began_tick: int = 0  # of a tool's call, or of the agent's run that has made a request


class Answered(NamedTuple):
    """A failure that a recorded reply has answered."""

    refusal: Refusal
    is_certain: bool  # that it had no effect, and that the request has reported it
    epoch: int


class Slot(NamedTuple):
    """A step of a family."""

    step: str
    parts: Digests
    task_ids: TaskIds
    reply: BoundStep | None = None

    def list_differences(self, parts: Digests) -> list[str]:
        """Return the keys of the parts that are not the stored ones."""
        return [key for key, value in parts.items() if self.parts.get(key) != value]


class ComparedRequest(NamedTuple):
    """What the digests of a request stand for. It is never stored."""

    url: str
    body: object  # without its parts
    parts: Digests  # by their descriptions


@dataclass
class _TaskRun:
    """What one run of a LangGraph task, or the code outside any, has used."""

    task: GraphTask
    slots: list[Slot] = field(default_factory=list)
    call_counts: Counter[str] = field(default_factory=Counter)


class Recording:
    """Any thread can use it.

    Attributes:
        earlier: The steps of the earlier attempts.
        step_order: The order of the tools and effects among them.
        tool_names: By the ID of each call in a reply, if the server can keep the history.
        excused: The keys of the parts that differ because a replayed exception has another text.
        observed: Collects the requests by step, if `check_replay` has set it.
    """

    def __init__(self, epoch: int) -> None:
        self.earlier: dict[str, BoundStep] = {}
        self.step_order = StepOrder({})
        self.tool_names: dict[str, str] = {}
        self.excused: set[str] = set()
        self.observed: dict[str, ComparedRequest] | None = None
        self._epoch = epoch
        self._start_ticks: dict[TaskIds, int] = {}  # by the IDs of each task
        self._last_order: tuple[int, int] | None = None  # of the earlier steps
        self._unused: dict[str, dict[str, Slot]] = defaultdict(dict)  # by family and step
        self._sizes: Counter[str] = Counter()  # of the families
        self._runs: dict[str, _TaskRun] = {}
        self._accepted: set[str] = set()  # the keys of parts
        self._answered: dict[str, Answered] = {}  # by the identity of each call, as is the next
        self._unanswered: dict[str, Failure] = {}
        self._lock = threading.Lock()

    def load(self, earlier: Mapping[str, BoundStep]) -> None:
        """Note the steps of the earlier attempts. A further call adds those that are new."""
        added = {k: v for k, v in earlier.items() if k not in self.earlier}
        self.earlier.update(added)
        self.step_order = StepOrder(self.earlier)
        self._last_order = max(map(BoundStep.order, self.earlier.values()), default=None)
        for name in sorted(added, key=lambda name: (len(name), name)):  # by number
            step = added[name]
            if request := step.binding.request:
                family, _, number = name.rpartition("/")
                reply = step if step.has_reply() else None
                self._unused[family][name] = Slot(name, request.parts, request.task_ids, reply)
                self._sizes[family] = max(self._sizes[family], int(number) + 1)
                if reply:
                    self.tool_names.update(request.tool_names)
                if reply and self.find_later_step(reply):  # otherwise, success is harmless
                    self._add_answered(request.failures, step.epoch, is_certain=False)
                if reply:
                    self._add_answered(request.refusals, step.epoch, is_certain=True)

    def _add_answered(self, stored: Mapping[str, Refusal], epoch: int, *, is_certain: bool) -> None:
        for identity, fields in stored.items():
            self._answered[identity] = Answered(Refusal(*fields), is_certain, epoch)

    def _enter(self, place: Place) -> _TaskRun:
        """A task that runs again takes the same steps, as it would in a later attempt."""
        task = place.task
        run = self._runs.get(key := repr(task.ids))
        if run is None or run.task.run is not task.run or run.task.retry is not task.retry:
            for slot in reversed(run.slots if run else []):
                is_retry = run is not None and run.task.run is task.run
                if slot.reply and not (is_retry and self._is_unused(slot.reply, task)):
                    self._put_back(slot._replace(reply=slot.reply._replace(epoch=INHERITED_EPOCH)))
                else:  # the node's retry may need a better reply
                    self._put_back(slot._replace(reply=None))
            run = self._runs[key] = _TaskRun(task)
        return run

    def _is_unused(self, reply: BoundStep, task: GraphTask) -> bool:
        if reply.precedes_answer(task.answer_count):
            return False
        if reply.epoch != self._epoch and self.find_later_step(reply):
            return False
        since = reply.binding.tick if reply.epoch == self._epoch else 0
        starts = self._start_ticks.copy().items()
        return all(tick < since or are_parallel(ids, task.ids) for ids, tick in starts)

    def note_start(self, task: GraphTask) -> None:
        """Note that a task, or the code outside any, may be acting on the replies so far."""
        self._start_ticks[tuple(map(tuple, task.ids))] = next(ticks)

    # ---- Requests

    def take(self, place: Place, outline: str, parts: Digests) -> tuple[Slot, bool]:
        """Reserve the step with equal parts if there is one, or else the family's first.

        Also return whether the step is new.
        """
        family = STEP_PREFIX + digest(place.name + outline)
        with self._lock:
            self._enter(place)
            unused, similar = self._unused[family], None
            for slot in unused.values():
                if not are_parallel(slot.task_ids, place.task.ids):
                    if not slot.list_differences(parts):
                        return unused.pop(slot.step), False
                    similar = similar or slot
            if similar:
                return unused.pop(similar.step), False
            self._sizes[family] += 1
            return Slot(f"{family}/{self._sizes[family] - 1}", parts, place.task.ids), True

    def release(self, slot: Slot) -> None:
        """Offer a step that has not delivered a reply to the next request, which is its retry."""
        with self._lock:
            self._put_back(slot)

    def _put_back(self, slot: Slot) -> None:
        family = slot.step.rpartition("/")[0]
        self._unused[family] = {slot.step: slot, **self._unused[family]}

    def note_delivery(self, place: Place, slot: Slot, answered: Collection[str]) -> None:
        """Note that a step has delivered its reply, which has answered some failures."""
        with self._lock:
            if place.task.ids:
                self._enter(place).slots.append(slot)
            if slot.reply and (request := slot.reply.binding.request):
                self._add_answered(request.refusals, slot.reply.epoch, is_certain=True)
            for identity in slot.step, *answered:
                failure = self._unanswered.pop(identity, None)
                if failure and failure.subject:  # an equal request is no longer its retry
                    self._unused[identity.rpartition("/")[0]].pop(identity, None)

    def find_later_step(self, reply: BoundStep) -> str | None:
        """Return a step with which an earlier attempt may have acted on a reply."""
        return self.step_order.find_later(reply, includes_refused=True)

    def is_last(self, reply: BoundStep) -> bool:
        """Return whether no step of an earlier attempt has followed one of their replies."""
        return reply.epoch != INHERITED_EPOCH and reply.order() == self._last_order

    def list_unused(self) -> list[Slot]:
        """Return the steps of the earlier attempts that no request has taken."""
        with self._lock:
            unused = [each for family in self._unused.values() for each in family.values()]
        return [slot for slot in unused if slot.step in self.earlier]

    def is_accepted(self, reply: BoundStep, differences: Collection[str]) -> bool:
        """A part that an operator has accepted also differs in the requests that follow."""
        if reply.binding.accepts_any:
            self._accepted.update(differences)
        return self._accepted.issuperset(differences)

    # ---- Failures

    def identify_call(self, place: Place, step: str, arguments: str | None) -> str:
        """Return the identity of a tool's call. Equal calls are numbered."""
        call = digest(repr([place.name, step, arguments]))
        with self._lock:
            counts = self._enter(place).call_counts
            counts[call] += 1
            identity = f"{call}/{counts[call]}"
            self._unanswered.pop(identity, None)  # of the task's previous run
            return identity

    def find_answered(self, identity: str, step: str) -> Answered | None:
        """Return how a call has failed in an earlier attempt, if it must do so again."""
        answered, stored = self._answered.get(identity), self.earlier.get(step)
        if answered is None or (stored and 0 < stored.binding.retry_epoch >= answered.epoch):
            return None
        if stored and stored.state == "done" and stored.binding.identity == identity:
            return None  # an attempt has made it again, and it has succeeded
        if not answered.is_certain:
            get_logger().warning(REPLAYED_FAILURE_WARNING, step)
        return answered

    def note_failure(self, identity: str, failure: Failure) -> None:
        """Remember a failure until a reply has answered it."""
        self._unanswered[identity] = failure

    def list_unanswered(self, place: Place) -> dict[str, Failure]:
        """Return the failures of which the code in a place can know, by identity."""
        return {
            identity: failure
            for identity, failure in self._unanswered.copy().items()
            if not are_parallel(failure.place.task.ids, place.task.ids)
        }
