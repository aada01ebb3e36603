"""Keep a replay from shifting what LangGraph matches by position.

    def node(state):
        refund(state["order"])  # a tool that calls interrupt("Refund?")
        if interrupt("Close the account?"):  # must not get the first question's answer
            close(state["account"])

A task that resumes runs again from its start. Its calls of `interrupt` get the answers in order,
and its subgraphs and `@task` calls get their checkpoints in order. A step that is replayed makes no
such call, so the next one would take its place. Each step therefore stores the positions that its
function has taken. In a later run it gets them again, and all other code skips them.

That does not tell which of two open questions an answer is for, so only one step of a task may ask,
and not while other code does.

LangGraph has no public hook for this, so the module wraps parts of a task's `Scratchpad`.
"""

import itertools
import sys
import threading
from collections import defaultdict
from collections.abc import Callable, Mapping
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from leasekit.agents.langgraph_internals import COUNTERS, Scratchpad, list_configs
from leasekit.agents.replay import stored_calls
from leasekit.backends.retry import DATABASE_ERRORS
from leasekit.backends.shared_session import SharedSession
from leasekit.errors import GiveUp
from leasekit.holds.calls import ActiveCall, enclosing_calls, has_work_context
from leasekit.holds.effects import protocol
from leasekit.records.steps.model import Call
from leasekit.records.steps.stored_format import UNKNOWN_POSITION, Arguments, Binding
from leases import suppress_errors

INTERRUPTS: Final = COUNTERS[0]
WAITING: Final = "waiting"  # stored like a counter; not empty while the step has an open question
CHECK: Final = "check"  # with the number of an intent, it replaces a digest in a `Taker`
DOUBTFUL: Final = "doubtful"  # likewise, for what was taken between a failed call and its success

Taker = tuple[str, str]  # a step, and a digest of its call's arguments; empty for WAITING

_lock: Final = threading.RLock()
_forced_position: Final[ContextVar[int | None]] = ContextVar("forced_position", default=None)


@dataclass
class Positions:
    """What one holder's steps have taken, also in earlier attempts."""

    # By "TASK COUNTER".
    taken: dict[str, dict[Taker, list[int]]] = field(default_factory=lambda: defaultdict(dict))

    def add(self, step: str, binding: Binding) -> None:
        """Note the positions that a step has taken in earlier attempts."""
        with _lock:
            for key, positions in binding.positions.items():
                counter, _, arguments = key.partition("/")
                self.taken[counter].setdefault((step, arguments), positions)


class CallInTask(ActiveCall):
    """A call that can run in a LangGraph task. `enter_task` sets its `task_step`."""

    task_step: TaskStep | None = None


class TaskStep:
    """One call of a step in one run of a task."""

    def __init__(
        self,
        call: Call,
        arguments: Arguments | None,
        task: str,
        positions: Positions,
        session: SharedSession,
    ) -> None:
        self.call, self.task = call, task
        arguments = arguments or Arguments({}, {}, frozenset())
        self.taker: Taker = call.step, arguments.digest()
        self.counters: list[_Counter] = []  # in the order of COUNTERS
        self.was_called = False  # whether its function has run
        self.may_get_answer = True
        self.check: str | None = None  # while its `check` runs, which has positions of its own
        self._positions, self._session = positions, session
        self._unsaved: dict[str, list[int]] = {}

    def taken(self, counter: str) -> dict[Taker, list[int]]:
        """Return the positions of all steps in one counter of the task."""
        return self._positions.taken[f"{self.task} {counter}"]

    def start(self, key: str, checked_attempt: int | None = None) -> None:
        """Note that the step's function is called, or its `check` for one of its intents."""
        self.call = self.call._replace(key=key)  # it can be from another installation
        self.check = None if checked_attempt is None else f"{CHECK} {checked_attempt}"

    def take(self, counter: str, positions: list[int], label: str | None = None) -> None:
        """Add to this call's positions. `save` stores them."""
        label = label or self.check or self.taker[1]
        earlier = self.taken(counter).get((self.call.step, label), ())
        self._set(counter, label, [*earlier, *positions])

    def set_waiting(self, *, is_waiting: bool) -> None:
        """Note whether the step has an open question."""
        self._set(WAITING, "", [0] if is_waiting else [])

    def _set(self, counter: str, arguments: str, positions: list[int]) -> None:
        self.taken(counter)[self.call.step, arguments] = positions
        self._unsaved[f"{self.task} {counter}/{arguments}"] = positions

    def save_early(self, *, may_block: bool) -> None:
        """If the worker dies in the function, `check` or `resolve` can settle the step."""
        if not self._unsaved:
            return
        add = partial(stored_calls.add_positions, call=self.call, positions=self._unsaved)
        if may_block:
            with suppress(*DATABASE_ERRORS):  # `save` tries again
                self._session.call(add)
        else:
            self._session.submit(add)

    async def save(self, driver: protocol.Driver, error: Exception | None) -> None:
        """Store the positions, after the function or `check` has ended and before its outcome."""
        with _lock:
            self.was_called = not self.check
            is_waiting = self.is_waiting(self.call.step)
            if isinstance(error, sys.modules["langgraph.errors"].GraphInterrupt):
                self.set_waiting(is_waiting=is_waiting)
            elif is_waiting:
                self.set_waiting(is_waiting=False)
            for counter in self.counters if error is None and not self.check else ():
                counter.adopt_strays(self)
        if self._unsaved:
            add = partial(stored_calls.add_positions, call=self.call, positions=self._unsaved)
            with suppress(*DATABASE_ERRORS):  # the outcome must also reach the backlog
                await protocol.run_with_retries(driver, add, settle=add)

    def note_replay(self) -> None:
        """Read the step's answers, as its function would have."""
        with _lock:
            if self.is_waiting(self.call.step):  # `check` or `resolve` has settled it
                self.set_waiting(is_waiting=False)
            own = self.taken(INTERRUPTS).get(self.taker)
        if own:
            self.counters[0].read_skipped_answers(max(own) + 1)

    def is_waiting(self, step: str) -> bool:
        """Return whether a step has an open question in this task."""
        return bool(self.taken(WAITING).get((step, "")))

    def find_other_asker(self) -> str | None:
        """Return another step that has called `interrupt`, or whose subgraph is waiting."""
        askers = *self.taken(INTERRUPTS).items(), *self.taken(WAITING).items()
        return next((step for (step, _), own in askers if own and step != self.call.step), None)


class _Counter:
    """Replaces the function inside one of a task's counters. `latest` is any step of the task."""

    latest: TaskStep
    caller: ActiveCall  # of that step

    def __init__(self, name: str, next_position: int) -> None:
        self.name, self.next_position = name, next_position
        self.takers: dict[int, tuple[ActiveCall, Taker]] = {}  # of this run, by their positions
        self._read_count = next_position  # of the answers, from the first
        self._calls: dict[str, list[TaskStep]] = defaultdict(list)  # of this run, by step
        self._strays: list[tuple[int, bool]] = []  # what no step took, and if it had a context
        self._first_strays: dict[Taker, int] = {}  # how many there were at each one's first call

    def add(self, caller: ActiveCall, step: TaskStep) -> None:
        """Note a call of a step."""
        self.caller, self.latest = caller, step
        step.counters.append(self)
        self._calls[step.call.step].append(step)
        self._first_strays.setdefault(step.taker, len(self._strays))

    def __call__(self) -> int:
        if (forced := _forced_position.get()) is not None:
            return forced
        with _lock:
            active, step = _find_caller(self.latest.task)
            if active is None or step is None or self not in step.counters:
                self._check_is_not_doubtful()
                self._strays.append((position := self._take_free(), _has_context()))
            else:
                earlier = self._list_unused(step)
                position = min(earlier) if earlier else self._take_free()
                self.takers[position] = active, step.taker
                if not earlier:
                    step.take(self.name, [position])
        if self.name == INTERRUPTS:
            self.read_skipped_answers(position)
            self._read_count = max(self._read_count, position + 1)
        elif active and step and self in step.counters:
            step.save_early(may_block=active.loop is None)
        return position

    def read_skipped_answers(self, end: int) -> None:
        """LangGraph saves an answer only once it is read, and until then offers it to others."""
        while self._read_count < end:
            token = _forced_position.set(self._read_count)
            self._read_count += 1
            with suppress_errors(Exception):  # a crash has lost it
                sys.modules["langgraph.types"].interrupt(None)
            _forced_position.reset(token)

    def _list_unused(self, step: TaskStep) -> list[int]:
        """Return a step's positions from earlier runs, except those of a replayed refusal.

        The others count for any arguments, which can differ in each run.
        """
        name = step.call.step
        replayed = {each.taker for each in self._calls[name] if not each.was_called} - {step.taker}
        return [
            position
            for taker, own in step.taken(self.name).items()
            if taker[0] == name and taker not in replayed and taker[1] != DOUBTFUL
            if (taker[1] if taker[1].startswith(CHECK) else None) == step.check
            for position in own
            if position not in self.takers
        ]

    def _check_is_not_doubtful(self) -> None:
        """Nothing shows whether a replay skips the code that ran after a failed call."""
        skipped = range(self.next_position, self.find_free())
        for (step, label), own in self.latest.taken(self.name).items():
            if label == DOUBTFUL and any(each in skipped for each in own):
                raise _give_up_shifted(self.caller, f"step {step!r} has succeeded after a failure")

    def _take_free(self) -> int:
        position = self.find_free()
        self.next_position = position + 1
        return position

    def list_taken(self) -> set[int]:
        """Return the positions of all steps."""
        return {each for own in self.latest.taken(self.name).values() for each in own}

    def find_free(self) -> int:
        """Return the next position that no step has taken."""
        taken = self.list_taken()
        return next(each for each in itertools.count(self.next_position) if each not in taken)

    def adopt_strays(self, step: TaskStep) -> None:
        """Give a step that has succeeded the other positions that its replay can skip.

        Those are what its function may have taken on a plain thread and, if an equal call has
        failed before, what was taken since: a replay succeeds at that first call.
        """
        since = self._strays[self._first_strays[step.taker] :]
        # A retry of the node, which a replay certainly skips, has a new counter of interrupts.
        is_repeated, is_doubtful = self.has_repeated(step), step.counters[0].has_repeated(step)
        for position, has_context in since:
            if not has_context or is_repeated:
                step.take(self.name, [position], DOUBTFUL if has_context and is_doubtful else None)

    def has_repeated(self, step: TaskStep) -> bool:
        """Return whether an equal call has preceded this one."""
        return [each.taker for each in self._calls[step.call.step]].count(step.taker) > 1


class _AnswerSource:
    """Replaces the function that every unanswered question calls, even in a subgraph."""

    def __init__(self, scratchpad: Scratchpad) -> None:
        self.original: Callable[[bool], object] = scratchpad.get_answer_source()
        self._answers: list[object] = scratchpad.answers
        self.interrupts: _Counter = scratchpad.get_counter(INTERRUPTS)

    def __call__(self, consume: bool = False) -> object:
        if _forced_position.get() is not None:
            return self.original(consume)
        with _lock:
            active, step = _find_caller(self.interrupts.latest.task)
            if active and step:
                if other := step.find_other_asker():
                    raise _give_up(active, f"the steps {other!r} and {step.call.step!r}")
                step.set_waiting(is_waiting=True)
            unanswered = range(len(self._answers), self.interrupts.next_position)
            askers = [*filter(None, map(self.interrupts.takers.get, unanswered))]
            if len({taker for _, taker in askers}) > 1:
                raise _give_up(askers[0][0], f"two calls of {askers[0][0].source!r}")
            if askers and not self.interrupts.list_taken().issuperset(unanswered):
                raise _give_up(askers[0][0], f"{askers[0][0].source!r} and code outside any step")
        return self.original(consume) if step is None or step.may_get_answer else None


def _find_caller(task: str) -> tuple[ActiveCall, TaskStep] | tuple[None, None]:
    """Return the innermost step of a task that encloses the running code."""
    for active in reversed(enclosing_calls.get()):
        if isinstance(active, CallInTask) and (step := active.task_step) and step.task == task:
            return active, step
    return None, None


def _has_context() -> bool:
    """Return False on a plain thread. A graph that runs on one gives its nodes only its own."""
    return has_work_context.get() or any(list_configs(None))


def _give_up_shifted(active: ActiveCall, cause: str) -> GiveUp:
    """Decide the work, and return the decision."""
    error = GiveUp(
        "LangGraph matches a task's answers and subgraphs by position, and these can have shifted "
        f"since its last run, because {cause}; give each interrupt, subgraph and @task its own "
        "node or wrapped tool, and continue this job with a new thread_id"
    )
    active.decide(error)
    return error


def _give_up(active: ActiveCall, askers: str) -> Exception:
    """Decide the work, and return what `interrupt` raises if it has no answer."""
    active.decide(
        GiveUp(
            "two callers have used interrupt in one LangGraph task, which matches answers by "
            "position, so one could get the other's approval; raise Retry until a stored approval "
            "exists, or ask outside the wrapped function until the answer names its call; the "
            f"callers are {askers}"
        )
    )
    interrupt: Exception = sys.modules["langgraph.errors"].GraphInterrupt(())
    return interrupt


def enter_task(
    active: CallInTask, step: TaskStep, scratchpad: Scratchpad, positions: Positions
) -> None:
    """Wrap the parts of a scratchpad if necessary, and tell them about a call."""
    with _lock:
        active.task_step = step
        for name in COUNTERS:
            # A retry of the node copies the scratchpad, and shares some of these objects.
            counter = scratchpad.get_counter(name)
            if not isinstance(counter, _Counter):
                counter = _Counter(name, scratchpad.take_position(name))
                _check_positions_are_free(active, step.taken(name), counter.next_position)
            counter.add(active, step)
            scratchpad.set_counter(name, counter)
        interrupts = scratchpad.get_counter(INTERRUPTS)
        if not isinstance(source := scratchpad.get_answer_source(), _AnswerSource):
            source = _AnswerSource(scratchpad)
            scratchpad.set_answer_source(source)
        source.interrupts = interrupts

        # After a failure, LangGraph offers the answer that an earlier step has used once more.
        askers = {name for name, _ in step.taken(WAITING)} - {step.call.step}
        step.may_get_answer = step.is_waiting(step.call.step) or not askers
        has_asked_before_upgrade = (step.call.step, "") in positions.taken[UNKNOWN_POSITION]
        if has_asked_before_upgrade and step.taker not in step.taken(INTERRUPTS):
            is_answered = (position := interrupts.find_free()) < len(scratchpad.answers)
            step.take(INTERRUPTS, [position] if is_answered else [])


def _check_positions_are_free(
    active: ActiveCall, taken: Mapping[Taker, list[int]], next_position: int
) -> None:
    """Until the first step of a run wraps a counter, other code does not skip any position."""
    for (step, label), own in taken.items():
        if label != DOUBTFUL and any(each < next_position for each in own):
            raise _give_up_shifted(active, f"other code has run before step {step!r}")
