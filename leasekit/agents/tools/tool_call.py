"""One call of a tool: an effect that can decide the attempt, and outlive its caller."""

from typing import Any, Final

from leasekit.agents.replay.holder import replay_of
from leasekit.agents.replay.recording import Failure
from leasekit.agents.tools import frameworks, missing_outcomes, refusals
from leasekit.agents.tools.tool_steps import Use, tool_steps_of
from leasekit.errors import EffectResultUnavailable, EffectUnknown, GiveUp, Retry
from leasekit.holds.calls import Phase, ticks
from leasekit.holds.effects import protocol
from leasekit.holds.effects.functions import FunctionCall, StepUse
from leasekit.holds.effects.replay_rule import OPT_OUT, is_suspension
from leasekit.holds.gate import WriteGate
from leasekit.records.events.exceptions import walk_exceptions
from leasekit.records.events.logger import warn_once
from leasekit.records.steps.model import Call
from leasekit.records.steps.stored_format import Refusal, strip_prefix
from leasekit.util.context import new_variable
from leasekit.util.text import MAX_REASON_LENGTH
from leases import LeaseLost
lazy from leasekit.agents.protected_task import ProtectedTask

DECISIONS: Final = Retry, GiveUp, EffectUnknown, EffectResultUnavailable, LeaseLost
OVERDUE_ADVICE: Final = ", because it was overdue; a longer `limit` or grace period lets it finish"
BACKGROUND_WARNING: Final = (
    "the tool %s has finished after the call or the node around it was recorded; a crash in "
    "between would make the next attempt skip it, so let that one wait if the work needs it"
)
ABANDONED_WARNING: Final = (
    "the tool %s has acted after the caller of the enclosing tool %s has cancelled it; to stop a "
    "sub-agent, put its timeout inside the wrapped function"
)
_latest_call: Final = new_variable("latest_tool_call", default=0)  # its tick, in each context


class ToolCall(FunctionCall):
    """An exception decides the work as soon as it is raised, unless the model can safely handle it.

    The model can handle a refusal, and an error of a repeatable tool, but none of the DECISIONS.
    If that tool has `key`, the work still needs its outcome; see `missing_outcomes`.
    `owner` is the object whose method it calls, if any.
    """

    is_tool = True
    _harmless: Exception | None = None  # the exception that does not itself decide
    _is_awaited = True

    def __init__(self, gate: WriteGate, source: str, use: StepUse, owner: object) -> None:
        super().__init__(gate, source, use, replay_of(gate))
        self._owner, self._previous_tick = owner, _latest_call.get()
        _latest_call.set(self._created_tick)

    async def perform_in_task(self) -> Any:
        """Await `coroutine`, but let a function that has started outlive a cancelled caller."""
        self.site.require(self._find_owed_step)  # the task may never run
        task = ProtectedTask(self.coroutine, self.calls)
        self.cancel = task.cancel
        try:
            return await task.join()
        finally:
            self._is_awaited = False
            self._was_left_behind = task.was_left_behind
            if not task.done():
                self._note_cancellation()
            if not self._has_started:
                task.cancel()
                if task.was_left_behind and not tool_steps_of(self.gate).has_started(self.step):
                    self.gate.stop.note_unfinished(self._still_running_error())
            if self.thread_id is None:
                self.end()

    def decide(self, error: Exception) -> None:
        """Also keep a retry from skipping the call, unless the work may have abandoned it."""
        if not self.calls.is_from_lease(error):
            self.site.require_decider(self.step)
        elif self.loop and self._is_awaited:  # a thread does not know whether its caller waits
            self.site.require(lambda: self.step)
        super().decide(error)

    def check_was_awaited(self) -> Exception | None:
        """The work can succeed without a replay, and without a call whose caller was cancelled."""
        is_overdue = self._use.has_key and self._has_started and self.calls.phase >= Phase.HALTED
        is_done = tool_steps_of(self.gate).is_done(self.step)
        is_needed = (self._is_awaited or (is_overdue and self.may_repeat)) and not is_done
        return self._still_running_error() if is_needed else None

    async def _perform_in_turn(self) -> Any:
        try:
            value = await super()._perform_in_turn()
            missing_outcomes.note_outcome(self)
            self._check_use_of_step()
        except protocol.RefusedBefore as refused:
            await self._note_replay(is_refusal=True)
            kinds = self._use.refusals if refused.had_no_effect else [Exception]
            rebuilt = [refusals.rebuild(refused.refusal, kinds)]
            self._note_failure(rebuilt[0], had_no_effect=refused.had_no_effect, is_replay=True)
            raise rebuilt.pop() from None  # so that this frame does not refer to it
        except Exception as error:
            is_late = self.calls.phase >= Phase.WAITING and not self._has_started
            if is_late and not self.list_ancestors():
                self.gate.stop.note_unfinished(self.check_was_awaited())
            elif error is not self._harmless:
                self.decide(error)
            else:
                self._note_failure(error, had_no_effect=self.has_refused, is_replay=False)
            raise
        except BaseException as error:
            if self._has_started and not self._use.repeat:
                advice = OVERDUE_ADVICE if self.calls.phase >= Phase.HALTED else ""
                self.decide(RuntimeError(f"step {self.step!r} was ended by {error!r}{advice}"))
            elif self._is_awaited:  # and overdue, unless the cancellation releases it
                self.site.require(lambda: self.step)
            if self._has_started and self.may_repeat and self._use.has_key:
                missing_outcomes.require_outcome(self, error)
            raise
        finally:
            self._harmless = self._owner = None
        if self._is_awaited and self.site.is_recorded():
            warn_once(BACKGROUND_WARNING, self.source)
        outer = (each for each in self.list_ancestors() if isinstance(each, ToolCall))
        agent = next((each for each in outer if each.may_repeat and not each._is_awaited), None)
        if agent and self._has_started and not self.may_repeat and self.gate.stop.failure is None:
            warn_once(ABANDONED_WARNING, self.source, agent.source)
        return value

    def _check_use_of_step(self) -> None:
        reply = replay_of(self.gate).reply_order.latest.get(self.place.name)
        order = self._previous_tick, self._created_tick, next(ticks)
        use = Use(self._owner, self.list_ancestors(), self.place.task.ids, reply, *order)
        problem = tool_steps_of(self.gate).note_result(self, use, is_act=self._use.is_act())
        if problem and not (self._has_started or self._rule.allows_skipping):
            raise GiveUp(
                f"step {self.step!r} was not replayed, because {problem}; if its result is enough, "
                f"{OPT_OUT}"
            )

    async def _match_earlier_step(self) -> None:
        await self._steps.load(self)
        if self._use.has_key:
            await tool_steps_of(self.gate).require_unmarked(self)
        if arguments := self._use.arguments:
            self.step = tool_steps_of(self.gate).find_step(self.step, arguments)

    def _identify(self, call: Call) -> Call:
        recording, arguments = replay_of(self.gate).recording, self._use.arguments
        step = strip_prefix(self.step)
        self.identity = recording.identify_call(self.place, step, arguments and arguments.digest())
        if answered := recording.find_answered(self.identity, self.step):
            raise protocol.RefusedBefore(answered.refusal, had_no_effect=answered.is_certain)
        return call._replace(identity=self.identity)

    def _note_failure(self, error: Exception, *, had_no_effect: bool, is_replay: bool) -> None:
        """A later reply can depend on it, unless it only suspends the agent."""
        if not is_suspension(error):
            refusal = refusals.describe(error, {})
            clue = refusals.message_of(error)[:MAX_REASON_LENGTH]
            failure = Failure(
                refusal, strip_prefix(self.step), self.place, clue, had_no_effect, is_replay
            )
            failure = failure._replace(began_tick=self._created_tick)
            replay_of(self.gate).recording.note_failure(self.identity, failure)
            if self._use.has_key:
                self._track_outcome(error, had_no_effect=had_no_effect, is_replay=is_replay)

    def _track_outcome(self, error: Exception, *, had_no_effect: bool, is_replay: bool) -> None:
        """A replayed error leaves nothing to learn if a later call has settled its step."""
        stored = self._steps.earlier.get(self.step)
        if had_no_effect:
            missing_outcomes.note_outcome(self)
        elif not is_replay or (stored and stored.state == "open"):
            missing_outcomes.require_outcome(self, error, is_replay=is_replay)

    def _is_refusal(self, error: Exception) -> bool:
        return super()._is_refusal(error) and not frameworks.hides_lost_reply(error)

    def _describe_refusal(self, error: Exception) -> Refusal | None:
        arguments = self._use.arguments
        return refusals.describe(error, arguments.digests) if arguments else None

    def _weigh(self, error: Exception, *, is_outcome_safe: bool) -> None:
        for each in walk_exceptions(error, includes_caught=False):
            if isinstance(each, Exception) and (
                isinstance(each, DECISIONS) or self.gate.is_outage(each)
            ):
                self.decide(each)
        if is_outcome_safe:
            self._harmless = error
        else:
            self.decide(error)
