"""One call of a tool: an effect that can decide the attempt, and outlive its caller."""

from typing import Any, Final, NamedTuple

from leasekit.agents.replay import stored_calls
from leasekit.agents.replay.agent_call import AgentCall
from leasekit.agents.replay.recording import Failure
from leasekit.agents.tools import frameworks, missing_outcomes, refusals
from leasekit.agents.tools.tool_steps import Use, tool_steps_of
from leasekit.errors import EffectResultUnavailable, EffectUnknown, GiveUp, Retry, ToolConflict
from leasekit.holds.calls import POLL_SECONDS, Phase, ticks
from leasekit.holds.effects import protocol
from leasekit.holds.effects.functions import ResultType, StepUse
from leasekit.holds.effects.replay_rule import OPT_OUT, is_suspension, may_resume
from leasekit.holds.gate import WriteGate
from leasekit.records.events.exceptions import walk_exceptions
from leasekit.records.events.logger import warn_once
from leasekit.records.steps.model import Call, Effect
from leasekit.records.steps.stored_format import Act, Arguments, Refusal, strip_prefix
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


class ToolUse(NamedTuple):
    """What the call of a tool has besides its `StepUse`."""

    arguments: Arguments
    refusals: tuple[type[Exception], ...]
    result_type: ResultType
    has_key: bool  # whether the tool takes the key, which shows that it acts


class RefusedBefore(Exception):
    """An equal call has failed before, and other arguments or a model's reply have followed."""

    def __init__(self, refusal: Refusal, *, had_no_effect: bool = True) -> None:
        self.refusal, self.had_no_effect = refusal, had_no_effect


class ToolCall(AgentCall):
    """An exception decides the work as soon as it is raised, unless the model can safely handle it.

    The model can handle a refusal, and an error of a repeatable tool, but none of the DECISIONS.
    If that tool has `key`, the work still needs its outcome; see `missing_outcomes`.
    `owner` is the object whose method it calls, if any.
    """

    _harmless: Exception | None = None  # the exception that does not itself decide
    _is_awaited = True
    _was_left_behind = False  # by the main coroutine of `asyncio.run`
    _task: ProtectedTask[Any] | None = None  # in which an asynchronous call runs

    def __init__(
        self, gate: WriteGate, source: str, use: StepUse, tool: ToolUse, owner: object
    ) -> None:
        self._tool, self._tool_steps = tool, tool_steps_of(gate)
        super().__init__(gate, source, use, tool.arguments)
        self._result_type = tool.result_type
        self._owner, self._previous_tick = owner, _latest_call.get()
        _latest_call.set(self._created_tick)

    @property
    def is_act(self) -> bool:
        """A tool that takes the key acts, even if it can be repeated."""
        return self._tool.has_key or not self.may_repeat

    async def perform_in_task(self) -> Any:
        """Await `coroutine`, but let a function that has started outlive a cancelled caller."""
        self.site.require(self._find_owed_step)  # the task may never run
        self._task = task = ProtectedTask(self.coroutine, self.calls)
        try:
            return await task.join()
        finally:
            self._is_awaited = False
            self._was_left_behind = task.was_left_behind
            if not task.done():
                self._note_cancellation()
            if not self._has_started:
                task.cancel()
                if task.was_left_behind and not self._tool_steps.has_started(self.step):
                    self.gate.stop.note_unfinished(self._still_running_error())
            if self.thread_id is None:
                self.end()

    def end(self) -> None:
        """Also forget its own task."""
        super().end()
        self._task = None

    def cancel(self) -> bool:
        """Cancel its own task, if it has one."""
        task, loop = self._task, self.loop
        if task is None or loop is None or loop.is_closed():
            return False
        loop.call_soon_threadsafe(task.cancel)
        return True

    def runs_for(self, task: object) -> bool:
        """Return True, because a framework can pass the call through any number of tasks."""
        return True

    def note_stopped_descendant(self, error: Exception) -> None:
        """Record no result even without `repeat`, because a sub-agent apologizes and returns."""
        self.failure = self.failure or error

    def _is_cut_off(self) -> bool:
        return self._was_left_behind or super()._is_cut_off()

    def decide(self, error: Exception) -> None:
        """Also keep a retry from skipping the call, unless the work may have abandoned it."""
        if not self.calls.is_from_lease(error):
            self.site.require_decider(self.step)
        elif self.loop and self._is_awaited:  # a thread does not know whether its caller waits
            self.site.require(lambda: self.step)
        super().decide(error)

    def check_was_awaited(self) -> Exception | None:
        """The work can succeed without a replay, and without a call whose caller was cancelled."""
        is_overdue = self._tool.has_key and self._has_started and self.calls.phase >= Phase.HALTED
        is_done = self._tool_steps.is_done(self.step)
        is_needed = (self._is_awaited or (is_overdue and self.may_repeat)) and not is_done
        return self._still_running_error() if is_needed else None

    async def _perform_step(self) -> Any:
        try:
            value = await super()._perform_step()
            missing_outcomes.note_outcome(self)
            self._check_use_of_step()
        except RefusedBefore as refused:
            self._steps.act_ticks.discard(self._created_tick)
            await self._rule.note_replay(self, self._tool.arguments)
            kinds = self._tool.refusals if refused.had_no_effect else [Exception]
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
            if self._has_started and not self.may_repeat:
                advice = OVERDUE_ADVICE if self.calls.phase >= Phase.HALTED else ""
                self.decide(RuntimeError(f"step {self.step!r} was ended by {error!r}{advice}"))
            elif self._is_awaited:  # and overdue, unless the cancellation releases it
                self.site.require(lambda: self.step)
            if self._has_started and self.may_repeat and self._tool.has_key:
                missing_outcomes.require_outcome(self, error)
            raise
        finally:
            self._harmless = self._owner = None
        if self._is_awaited and self.site.is_skipped_by_retry():
            warn_once(BACKGROUND_WARNING, self.source)
        outer = (each for each in self.list_ancestors() if isinstance(each, ToolCall))
        agent = next((each for each in outer if each.may_repeat and not each._is_awaited), None)
        if agent and self._has_started and not self.may_repeat and self.gate.stop.failure is None:
            warn_once(ABANDONED_WARNING, self.source, agent.source)
        return value

    def _check_use_of_step(self) -> None:
        reply = self._agent.reply_order.latest.get(self.place.name)
        order = self._previous_tick, self._created_tick, next(ticks)
        use = Use(self._owner, self.list_ancestors(), self.place.task.ids, reply, *order)
        problem = self._tool_steps.note_result(self, use)
        if problem and not (self._has_started or self._rule.allows_skipping):
            raise GiveUp(
                f"step {self.step!r} was not replayed, because {problem}; if its result is enough, "
                f"{OPT_OUT}"
            )

    async def _reserve_step(self) -> None:
        """Wait for a parallel call of the step. Unlike an effect, a tool can use a step again."""
        self._choose_step()
        await self._steps.load(self)
        if self._tool.has_key:
            await self._tool_steps.require_unmarked(self)
        self.step = self._tool_steps.find_step(self.step, self._tool.arguments)
        while (user := self._steps.used.setdefault(self.step, self)) is not self:  # atomic
            if user is None or user in self.list_ancestors():
                raise self._reject_reuse(user)
            await self.sleep(POLL_SECONDS)
            await self.admit()

    async def _reach_step(self, call: Call, act: Act) -> None:
        """Also give the call its identity. Raise RefusedBefore if its failure was answered."""
        await super()._reach_step(call, act)
        recording, digest = self._agent.recording, self._tool.arguments.digest()
        self.identity = recording.identify_call(self.place, strip_prefix(self.step), digest)
        if answered := recording.find_answered(self.identity, self.step):
            raise RefusedBefore(answered.refusal, had_no_effect=answered.is_certain)
        self._details = self._details._replace(identity=self.identity)

    async def _run_protocol(self, call: Call) -> Effect:
        effect = await super()._run_protocol(call)
        if not self._has_started and stored_calls.has_conflict(effect, self._tool.arguments):
            # The result was found without `begin`, which would have noted the conflict.
            noted = await protocol.run_fenced(self, call, stored_calls.note_conflict)
            effect = noted or effect
        self._check_arguments(effect)
        return effect

    async def _commit_intent(self, call: Call) -> Effect:
        effect = await super()._commit_intent(call)
        if not effect.is_open_intent_of(call):
            self._check_arguments(effect)
        return effect

    def _check_arguments(self, effect: Effect) -> None:
        """Raise an exception if other arguments than the call's own have bound the step."""
        arguments = self._tool.arguments
        if refusal := stored_calls.find_refusal(effect, arguments):
            raise RefusedBefore(refusal)
        if stored_calls.has_conflict(effect, arguments):
            differences = stored_calls.list_differences(effect, arguments)
            is_done = effect.state == "done"
            raise ToolConflict(
                self.name, self.step, effect.key, effect.attempt, differences, is_done
            )

    def _return_result(self, effect: Effect) -> Any:
        """Leave the step to later calls, which replay the result."""
        protocol.check_has_result(self.name, self.step, effect)
        return self._result_type.rebuild(self.step, effect)

    async def _run_function(self, key: str) -> object:
        self._tool_steps.started.add(self.step)
        return await super()._run_function(key)

    def _note_failure(self, error: Exception, *, had_no_effect: bool, is_replay: bool) -> None:
        """A later reply can depend on it, unless it only suspends the agent."""
        if not is_suspension(error):
            refusal = refusals.describe(error, {})
            clue = refusals.message_of(error)[:MAX_REASON_LENGTH]
            failure = Failure(
                refusal, strip_prefix(self.step), self.place, clue, had_no_effect, is_replay
            )
            failure = failure._replace(began_tick=self._created_tick)
            self._agent.recording.note_failure(self.identity, failure)
            if self._tool.has_key:
                self._track_outcome(error, had_no_effect=had_no_effect, is_replay=is_replay)

    def _track_outcome(self, error: Exception, *, had_no_effect: bool, is_replay: bool) -> None:
        """A replayed error leaves nothing to learn if a later call has settled its step."""
        stored = self._steps.earlier.get(self.step)
        if had_no_effect:
            missing_outcomes.note_outcome(self)
        elif not is_replay or (stored and stored.state == "open"):
            missing_outcomes.require_outcome(self, error, is_replay=is_replay)

    def _is_refusal(self, error: Exception) -> bool:
        is_listed = self._has_raised(error) and isinstance(error, self._tool.refusals)
        return is_listed and not frameworks.hides_lost_reply(error)

    def _describe_refusal(self, call: Call, error: Exception) -> protocol.Withdrawn:
        """Store the refusal with its arguments, and not in the mark of the replay rule."""
        self._tool_steps.started.discard(self.step)
        act = call.act and call.act._replace(may_resume=may_resume(error))
        return protocol.Withdrawn(
            error, refusals.describe(error, self._tool.arguments.digests), act
        )

    async def _after_user_code(
        self, error: Exception | None, *, is_outcome_safe: bool = True
    ) -> None:
        if error is not None:
            self._weigh(error, is_outcome_safe=is_outcome_safe)
        await super()._after_user_code(error)

    def _weigh(self, error: Exception, *, is_outcome_safe: bool) -> None:
        """Decide the work, before anything is stored, unless the model may get the exception."""
        for each in walk_exceptions(error, includes_caught=False):
            if isinstance(each, Exception) and (
                isinstance(each, DECISIONS) or self.gate.is_outage(each)
            ):
                self.decide(each)
        if is_outcome_safe:
            self._harmless = error
        else:
            self.decide(error)
