"""Pass the steps of an interrupted superstep from one job to the job that resumes it.

    def node(state):
        reserve(state["seat"])  # a tool, which the job with the answer must not call again
        return {"is_approved": interrupt("Book it?")}

A LangGraph task that has stopped at an interrupt runs again from its start. Its answer is another
job, which would otherwise repeat the calls that precede the interrupt. That job gets copies of the
steps, and uses each only in its own task: when a loop returns to the node, its calls are new.

During a turn, each step therefore has a *mark* for each task that has called it.
"""

import json
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

from leasekit.agents.langgraph_internals import GraphTask
from leasekit.agents.replay import stored_calls
from leasekit.agents.replay.recording import Place
from leasekit.backends.base import Session
from leasekit.errors import GiveUp
from leasekit.holds.calls import has_work_context
from leasekit.holds.effects.step_call import StepCall
from leasekit.holds.effects.steps import steps_of
from leasekit.records.events.logger import warn_once
from leasekit.records.migrations import convert_step
from leasekit.records.steps import store
from leasekit.records.steps.model import Caller, Effect, to_parameters
from leasekit.records.steps.stored_format import (
    INHERITED_EPOCH,
    INHERITED_PREFIX,
    UNKNOWN_BINDING,
    Act,
    digest,
    strip_prefix,
)

SHORT_DIGEST_LENGTH: Final = 8
REUSE_REMEDY: Final = (
    "in a loop, add the round's number to once_per, or loop with an edge; otherwise, keep the "
    "first call's result"
)
REUSE_WARNING: Final = (
    f"a node has called %s again, which only replays an earlier turn's result; {REUSE_REMEDY}"
)
REPEATED_ACT: Final = (
    "step %r was not called, because an earlier turn has made that call in the same node, whose "
    "subgraph or @task now runs again; if a RetryPolicy has caused that, retry the job and move "
    "the policy to the innermost task; in a loop, add the round's number to the step"
)

IsSaved = Callable[[], bool]
StoredStep = list[Any]  # its name, followed by its columns


def has_mark(marks: Iterable[str], mark: str) -> bool:
    """Compare marks. One without a task's position stands for its whole superstep."""
    return bool(mark) and any(each.startswith(mark) or mark.startswith(each) for each in marks)


class TurnSteps:
    """The steps of one turn. A superstep is always that of the outermost graph.

    Attributes:
        find_superstep: Returns the superstep that is running, or at which the latest run has
            stopped. Before the first run, it returns None.
        is_running: Whether that run has yet to stop.
        has_ended: Whether the turn's block has ended.
        nested_acts: The digests of the acts that earlier turns have made in the subgraphs and the
            `@task` calls of the interrupted nodes. Those that are saved have no copies.
    """

    def __init__(self, thread_id: str) -> None:
        self.find_superstep: Callable[[], str | None] = lambda: None
        self.is_running = self.has_ended = False
        self.nested_acts: set[str] = set()
        self._thread_id = thread_id
        self._thread_key = digest(thread_id)[:SHORT_DIGEST_LENGTH]
        self._copies: dict[str, dict[str, Sequence[str]]] = defaultdict(dict)  # marks, by names
        self._places: dict[str, str] = {}  # where each copy's call was made
        self._answer_counts: dict[object, list[int]] = {}  # at each use of a copy in a task's run
        # By step and mark, what tells for each call of this attempt whether its task is saved.
        self._calls: dict[str, dict[str, list[IsSaved]]] = defaultdict(dict)

    def mark(self, task: GraphTask) -> str:
        """Return the mark of a call, or the empty string if no task of the turn has made it."""
        if task.thread == self._thread_id:
            position = digest(repr([task.names, task.supersteps[1:]]))[:SHORT_DIGEST_LENGTH]
            return f"{self._thread_key} {task.supersteps[0]} {position}"
        # A task can run a graph that has another saver, or a thread without its context.
        may_be_in_task = task.ids or not has_work_context.get()
        return self._mark_superstep() if may_be_in_task and self.is_running else ""

    def _mark_superstep(self) -> str:
        return f"{self._thread_key} {self.find_superstep()} "

    def owns(self, marks: Iterable[str]) -> bool:
        """Return whether a task of this thread has made a call."""
        return has_mark(marks, f"{self._thread_key} ")

    def is_in_last_superstep(self, mark: str) -> bool:
        """Return whether a mark has the superstep that `find_superstep` returns."""
        return mark.startswith(self._mark_superstep())

    def choose_step(self, step: str, mark: str, is_saved: IsSaved | None) -> str:
        """Return the step that a call must use, and note its mark."""
        copies = self._copies.get(step, {})
        step = next((name for name, marks in copies.items() if has_mark(marks, mark)), step)
        self._calls[step].setdefault(mark, []).append(is_saved or (lambda: False))
        return step

    def check_use(self, step: str, place: Place, *, may_repeat: bool) -> None:
        """Raise GiveUp if a task calls a copy again after another answer, as a loop does.

        Nothing shows whether it means a new call or wants the result again.
        """
        if not step.startswith(INHERITED_PREFIX):
            return
        task = place.task
        counts = self._answer_counts.setdefault((step, task.retry), [])
        counts.append(task.used_answer_count)
        name = strip_prefix(step)
        if counts[0] != counts[-1] and not may_repeat:
            raise GiveUp(
                f"a node has called the step {name!r} again after an answer, which can mean a new "
                f"call or the earlier turn's; {REUSE_REMEDY}"
            )
        is_past_answer = 0 < task.answer_count <= counts[-1]
        has_moved = not may_repeat and self._places.get(step) != place.name
        if len(counts) > 1 or is_past_answer or has_moved:
            warn_once(REUSE_WARNING, name.partition("(")[0])

    def would_repeat(self, call: StepCall, act: Act) -> bool:
        """Return whether a call has no step in this job, although it is one of `nested_acts`."""
        is_repeat = bool(self.nested_acts) and _name_act(call.step, act) in self.nested_acts
        return is_repeat and call.step not in steps_of(call.gate).earlier

    def has_called(self, step: str) -> bool:
        """Return whether this attempt has called a step in the last superstep."""
        return any(map(self.is_in_last_superstep, self._calls.get(step, {}).copy()))

    def collect(self, session: Session, name: str) -> tuple[list[StoredStep], bool]:
        """Return the steps of the last superstep, except for tasks that are saved as finished.

        Also return whether any call of that superstep has a result, and add to `nested_acts`.
        """
        stored, steps, has_calls = store.read_bound_steps(session, name), [], False
        for tick, step in enumerate(sorted(stored, key=lambda each: stored[each].order()), 1):
            calls = self._calls.get(step, {})
            marks = sorted(filter(self.is_in_last_superstep, {*stored[step].binding.marks, *calls}))
            has_calls |= bool(marks) and stored[step].state == "done"
            act = stored[step].binding.act
            if marks and act and len(act.task_ids) > 1 and stored[step].state == "done":
                self.nested_acts.add(_name_act(strip_prefix(step), act))
            marks = [k for k in marks if k not in calls or not all(each() for each in calls[k])]
            if marks and (effect := store.read_step(session, name, step).effect):
                bound = effect.binding or UNKNOWN_BINDING
                bound = bound._replace(tick=tick, marks=marks, conflict_epoch=0, retry_epoch=0)
                # The next job must reach the act if its task makes any call.
                act = act._replace(departure_epoch=0, is_accepted=False) if act else None
                bound = bound._replace(act=act if act and act.task else None)
                effect = effect._replace(epoch=INHERITED_EPOCH, was_resolved=False, binding=bound)
                steps.append([strip_prefix(step), *to_parameters(effect).values()])
        return steps, has_calls

    def inherit(self, session: Session, caller: Caller, steps: Iterable[StoredStep]) -> None:
        """Add steps to the holder's own. This is safe to repeat."""
        for step, *columns in steps:
            effect, name = _parse_step(columns), step
            if effect.state == "done" and effect.binding and not effect.binding.request:
                name = f"{INHERITED_PREFIX}{effect.key[:SHORT_DIGEST_LENGTH]}: {step}"
                self._copies[step][name] = effect.binding.marks
                self._places[name] = effect.binding.place
            stored_calls.inherit(session, caller, name, effect)


def _name_act(step: str, act: Act) -> str:
    """Return a digest of a step, its outermost task and its position in that."""
    return digest(json.dumps([step, act.task_ids[:1], act.position]))


def has_result(steps: Iterable[StoredStep]) -> bool:
    """Return whether a call of any step has returned."""
    return any(_parse_step(columns).state == "done" for _, *columns in steps)


def _parse_step(columns: Sequence[Any]) -> Effect:
    return store.parse_effect(convert_step(columns))
