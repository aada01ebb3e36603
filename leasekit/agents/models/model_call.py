"""One request to a model, as a repeatable effect whose intent and result are separate calls.

The caller sends the request in between, and can pass a stream on while it arrives. The methods are
coroutines that suspend only for an asynchronous client; see `run_synchronously`.
"""

import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from typing import Any, Final

from leasekit.agents import langgraph_internals as internals
from leasekit.agents.models import replies, requests, stored_replies
from leasekit.agents.models.failed_requests import failed_requests_of
from leasekit.agents.models.matching import SelectedRequest
from leasekit.agents.models.reactions import Conversations, Reaction, find_reaction
from leasekit.agents.models.stored_replies import Reply
from leasekit.agents.replay import stored_calls
from leasekit.agents.replay.agent_call import check_graph, enter_turn, locate
from leasekit.agents.replay.departures import changed_question_error, find_answered
from leasekit.agents.replay.holder import note_async_calls, replay_of
from leasekit.agents.replay.recording import ComparedRequest, Failure, Slot
from leasekit.agents.replay.stored_calls import CallDetails
from leasekit.errors import CONFLICT_PREFIX, GiveUp
from leasekit.holds.calls import ActiveCall, Phase, ticks
from leasekit.holds.effects import protocol
from leasekit.holds.effects.replay_rule import OPT_OUT, rule_of
from leasekit.holds.effects.step_call import StepCall
from leasekit.holds.gate import WriteGate
from leasekit.holds.held import enclosing_work, gate_of
from leasekit.records.events.logger import get_logger
from leasekit.records.jobs.outcomes import JobResult
from leasekit.records.steps import store
from leasekit.records.steps.step_order import INTERRUPT
from leasekit.records.steps.stored_format import (
    Binding,
    BoundStep,
    Digests,
    ModelRequest,
    Refusal,
    digest,
)
from leasekit.util.text import storable_text

SOURCE: Final = "a model's call"
TOO_LARGE_WARNING: Final = (
    "a model's reply to %r is not recorded, because it is too large; a later attempt will ask "
    "again, and can take another path"
)
EMPTY_WARNING: Final = (
    "a model's reply to %r has neither text nor a call; a framework can take it for the agent's "
    "answer, so the job can be done without the rest of that work"
)
SECOND_RUN: Final = (
    "a request was not sent, because it repeats one that opened a conversation, and the work has "
    "acted since, so a second run could act twice; let the job fail instead of starting the agent "
    "again or, if the request is for another item, name that item in it; if the work must ask the "
    f"same again, {OPT_OUT}"
)


def find_gate() -> WriteGate | None:
    """Return the gate of the running work, unless that has ended without needing this call."""
    if not (work := enclosing_work.get()):
        return None
    gate = gate_of(work[-1])
    return None if _is_after_work(gate, ActiveCall(gate.calls)) else gate


def _is_after_work(gate: WriteGate, call: ActiveCall) -> bool:
    is_late = gate.calls.phase >= Phase.WAITING and not call.list_ancestors()
    return is_late and not gate.stop.reason and not gate.stop.decision


class ModelCall(StepCall):
    """Call `begin`, and then `record` or `note_failure` if it returns None. End with `release`."""

    def __init__(self, gate: WriteGate, selected: SelectedRequest, *, is_async: bool) -> None:
        super().__init__(gate, SOURCE, "model", may_repeat=True, is_async=is_async)
        self.selected = selected
        if is_async:
            note_async_calls(gate)
        self._agent = replay_of(gate)
        self._recording, self._failed = self._agent.recording, failed_requests_of(gate)
        self._conversations: Conversations = gate.states.setdefault(Conversations, Conversations())
        self._slot: Slot | None = None  # until it has delivered a reply
        self._began_at = time.monotonic()
        self._has_warned_of_size = False

    async def begin(self, *, is_retry: bool) -> Reply | Refusal | None:
        """Return the reply or the failure to replay, or commit an intent and return None."""
        with self._deciding():
            self._rule = rule_of(self.gate)
            self._rule.has_begun = True
            await self.admit()
            check_graph(self, None, needs_position=True)
            await self._steps.load(self)
            recording = self._recording
            self.request = request = self.selected.parse(recording.tool_names)
            self._place = place = locate(self, None)
            self._previous_reply = self._agent.reply_order.latest.get(place.name, "")
            compared = {key: request.parts[key] for key in request.compared}
            slot, is_new = recording.take(place, request.outline, compared)
            self._slot, self.step = slot, slot.step
            if recording.observed is not None:
                parts = {request.compared[key]: value for key, value in compared.items()}
                recording.observed[slot.step] = ComparedRequest(request.url, request.body, parts)
            mark = enter_turn(self, None)
            self._steps.acts.note_task(place.task.as_saved(), place.task.ids)
            self._conversations.note_request(request, is_retry=is_retry)
            self._find_answered_failures()
            self._stored = ModelRequest(
                request.parts,
                place.name,
                place.task.ids,
                place.task.answer_count,
                place.enclosing,
                refusals={},
                failures={},
                tool_names={},
            )
            self._call = await self.new_call(repeat=True)
            self._details = CallDetails(mark=mark, request=self._stored)

            if is_new and mark and (step := find_answered(recording, place)):
                answered_call = self._call._replace(step=step)
                await protocol.run_fenced(self, answered_call, stored_calls.note_conflict)
                raise changed_question_error()
            if slot.reply and (reply := await self._replay(slot, slot.reply, compared)):
                return reply
            if answered := recording.find_answered(self.step, self.step):
                return answered.refusal
            if failure := self._check_before_sending(is_new=is_new):
                return failure
            rule = partial(stored_calls.begin, details=self._details)
            self._intent = await protocol.run_fenced(
                self, self._call, partial(store.begin, rule=rule)
            )
            return None

    def _check_before_sending(self, *, is_new: bool) -> Refusal | None:
        """Refuse a second run. Return a sub-agent's failure if this request must have it too."""
        request = self.request
        self._failed.check_is_no_restart(request)
        if is_new and not (self._rule.allows_skipping or self.selected.is_listed):
            first_reply = self._conversations.find_equal_opening(request, self._place)
            if 0 < first_reply < self._steps.acted_tick:
                raise GiveUp(SECOND_RUN)
        if failure := self._failed.find_hidden(request, self._tool_reactions):
            return failure
        self._failed.warn_of_reports(request, self._tool_reactions)
        return None

    async def _replay(self, slot: Slot, stored: BoundStep, compared: Digests) -> Reply | None:
        if not await self._may_replay(stored, slot.list_differences(compared)):
            return None
        if stored.binding.request:
            is_last = self._recording.is_last(stored)
            await self._agent.reply_order.wait(self, stored.binding.request, is_last=is_last)
        effect = await protocol.run_fenced(self, self._call, store.find)
        if effect is None or effect.state != "done":
            return None
        reply = stored_replies.unpack(effect.result)
        self._note_delivery(slot, reply)
        return reply

    def _find_answered_failures(self) -> None:
        self._refusals: dict[str, Refusal] = {}
        self._failures: dict[str, Refusal] = {}
        self._tool_reactions: list[Reaction] = []
        for identity, failure in self._recording.list_unanswered(self._place).items():
            reaction = identity != self.step and find_reaction(
                self.request, self._place, failure, self._conversations
            )
            if reaction:
                answered = self._refusals if reaction.is_certain else self._failures
                answered[identity] = failure.refusal
                if not failure.subject:
                    self._tool_reactions.append(reaction)
                if failure.is_replay and reaction.output:
                    self._recording.excused.add(digest(reaction.output.describe()))

    async def _may_replay(self, reply: BoundStep, differences: list[str]) -> bool:
        """Raise GiveUp if neither the recorded reply nor another one is safe."""
        differences = [key for key in differences if key not in self._recording.excused]
        if not differences:
            return True
        question = INTERRUPT if reply.precedes_answer(self._place.task.answer_count) else None
        if (later_step := self._recording.find_later_step(reply) or question) is None:
            return False
        if self._recording.is_accepted(reply, differences):
            return True
        await protocol.run_fenced(self, self._call, stored_calls.note_conflict)
        raise _conflict_error([self.request.compared[key] for key in differences], later_step)

    async def record(
        self, reply: Reply | None, tool_names: Mapping[str, str], *, has_known_format: bool
    ) -> None:
        """Commit a complete, successful reply. None stands for one that was too large to keep."""
        if _is_after_work(self.gate, self):
            return
        if reply and has_known_format and replies.is_empty(reply):
            get_logger().warning(EMPTY_WARNING, self.name)
        self._recording.tool_names.update(tool_names)
        if reply is None or (packed := reply.pack()) is None:
            self.warn_of_size()
            await protocol.note_failure(self, self._call, "its reply was too large to record")
            self._slot = None
            return
        latest = self._agent.reply_order.latest.get(self._place.name, "")
        request = self._stored._replace(
            refusals=self._refusals,
            failures=self._failures,
            tool_names=tool_names,
            seconds=round(time.monotonic() - self._began_at, 2),
            waits_for="" if latest == self._previous_reply else latest,
        )
        call = self._call._replace(tick=next(ticks))
        with self._deciding():
            commit = partial(
                stored_calls.record_reply,
                details=self._details._replace(request=request),
                intent=self._intent,
                result=JobResult(packed),
            )
            await protocol.run_fenced(self, call, commit)
        bound = Binding({}, tick=call.tick, request=request)
        stored = BoundStep("done", call.caller.epoch, True, False, bound)
        self._note_delivery(Slot(self.step, request.parts, request.task_ids, stored), reply)

    def warn_of_size(self) -> None:
        """Log, once, that the reply is too large to record."""
        if not self._has_warned_of_size:
            self._has_warned_of_size = True
            get_logger().warning(TOO_LARGE_WARNING, self.name)

    def _note_delivery(self, slot: Slot, reply: Reply) -> None:
        self._slot = None
        self._recording.note_delivery(self._place, slot, [*self._refusals, *self._failures])
        keys = self.request.history, replies.find_id(reply)
        self._conversations.note_reply(self.request, self._place, keys)
        self._agent.reply_order.note_delivery(self._place.name, self.step)
        self._failed.note_reply(self.step, self.request, self._steps.acted_tick)

    def note_failure(self, kind: str, message: str, *, state: Any, is_replay: bool) -> None:
        """Remember how the request has failed, in case a fallback or a parent agent reacts.

        `state` is None, or a list with the packed reply.
        """
        refusal = Refusal({}, kind, storable_text(message, is_replayed=True), state)
        request = self.request
        failure = Failure(refusal, self.step, self._place, request.question, is_replay=is_replay)
        failure = failure._replace(
            subject=request.subject,
            model=request.model,
            began_tick=self._conversations.find_opening(request),
        )
        self._recording.note_failure(self.step, failure)
        self._failed.note_failure(self.step, request, refusal, self._steps.acted_tick)

    def release(self) -> None:
        """Let a retry have the step, unless it has delivered a reply."""
        slot, self._slot = self._slot, None
        if slot:
            self._recording.release(slot)

    @contextmanager
    def _deciding(self) -> Iterator[None]:
        """An SDK hides an exception behind its own, which a framework can pass to its model."""
        with self.running(is_async=self._is_async):
            try:
                yield
            except Exception as error:
                if not _is_after_work(self.gate, self):
                    self.decide(error)
                    internals.discard_result(self.gate, None, error)
                raise


def _conflict_error(differences: list[str], later_step: str) -> GiveUp:
    remedies = []
    if requests.TIMES in differences:
        remedies.append("get the time from a wrapped tool")
    if differences != [requests.TIMES]:
        remedies.append("list a reading tool in ignore_outputs, or wrap it with repeat=True")
    return GiveUp(
        f"{CONFLICT_PREFIX} of a model's request: an earlier attempt's differs only in "
        f"{' and '.join(differences)}, and step {later_step!r} has started since its reply; "
        "continue with that reply by `leases resolve --accept`, as `leases status NAME` shows; "
        f"to make the request stable, {', and '.join(remedies)}"
    )
