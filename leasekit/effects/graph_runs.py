"""Find the LangGraph task that makes a call, and what its saver records or has restored."""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from types import FunctionType
from typing import Any, Final, NamedTuple, cast

from leasekit import langgraph_internals as internals
from leasekit.callables import has_type, list_closure_values, read_own_attributes
from leasekit.effects.encoding import digest
from leasekit.effects.write_gate import WriteGate
from leasekit.events.logger import warn_once
from leasekit.langgraph_internals import (
    CALL_KEY,
    ERROR,
    INTERRUPT,
    READ_KEY,
    RESUME,
    RESUMING_KEY,
    RUNTIME_KEY,
    SAVER_KEY,
    SCRATCHPAD_KEY,
    SEND_KIND,
)

UNFINISHED_CHANNELS: Final = ERROR, INTERRUPT, RESUME
NESTING_MARK: Final = "|"
MAX_SENDS: Final = 1000  # of one superstep; the later ones share a position
CLOCK_SEQUENCES: Final = 2**14
PROGRESS_ATTRIBUTE: Final = "_leases_progress"  # of a fenced saver


def list_configs(function: object) -> Iterator[Mapping[str, Any]]:
    """Yield the `configurable` of the context, and then those that a function can pass on itself.

    The context has none on a plain thread, or in an asynchronous node on Python 3.10.
    """
    if "langgraph.config" not in sys.modules:
        return
    with suppress(AttributeError, KeyError, RuntimeError):
        yield sys.modules["langgraph.config"].get_config()["configurable"]
    pending: list[Any] = [function]
    seen = set()
    for each in pending:
        if id(each) in seen:
            continue
        seen.add(id(each))
        if has_type(each, partial):
            pending += each.func, *each.args, *each.keywords.values()
        elif has_type(each, FunctionType):
            pending += list_closure_values(each)
        elif type(each).__name__ == "ToolRuntime":
            pending.append(read_own_attributes(each).get("config"))
        elif type(each) is dict and type(config := each.get("configurable")) is dict:
            yield config


class SavedTask(NamedTuple):
    """A task that its saver lets a retry skip, named alike in every attempt."""

    thread: str  # a digest
    superstep: str  # of the outermost graph
    position: str  # a digest

    def precedes(self, other: SavedTask) -> bool:
        """Compare the supersteps, whose numbers start at -1 and wrap around."""
        distance = (int(other.superstep, 16) - int(self.superstep, 16)) % CLOCK_SEQUENCES
        return 0 < distance < CLOCK_SEQUENCES // 2


class Task(NamedTuple):
    """The LangGraph task that makes a call. All fields are empty outside any."""

    # Its position, which is the same in every attempt.
    thread: str = ""  # only with a fenced saver, because another can get a new one in each attempt
    names: object = None
    supersteps: Sequence[str] = ()  # from the outermost graph, as are the IDs
    ids: Sequence[Sequence[str]] = ()  # the digests of a checkpoint's ID and a task's
    run: object = None  # the same object until the graph is resumed
    retry: object = None  # the same object until the node is retried, but an old LangGraph keeps it
    attempt: int | None = None  # counts those retries, only on an old LangGraph
    can_hide_retry: bool = False  # whether the node can be retried without a change of either
    answer_count: int = 0  # for its calls of `interrupt`, whether they are used or not
    used_answer_count: int = 0  # so far in this run
    has_saver: bool = False
    saved_thread: tuple[str, object] = ("", None)  # the class of any saver, and the thread's ID

    def as_saved(self) -> SavedTask | None:
        """Return the task's name for the replay rule, or None if no saver can skip the task."""
        if not (self.has_saver and self.supersteps and self.supersteps[0]):
            return None
        position = digest(repr([self.names, self.supersteps]))
        saver, thread_id = self.saved_thread
        return SavedTask(digest(f"{saver} {thread_id}"), self.supersteps[0], position)


def superstep_of(checkpoint_id: object) -> str:
    """Return the clock sequence of a checkpoint's UUID, where LangGraph stores its number."""
    return "".join(str(checkpoint_id).split("-")[3:4])


def are_parallel(ids: Sequence[Sequence[str]], other_ids: Sequence[Sequence[str]]) -> bool:
    """Return whether two tasks, or those around them, are different tasks of one checkpoint."""
    for (checkpoint, task), (other_checkpoint, other_task) in zip(ids, other_ids, strict=False):
        if checkpoint != other_checkpoint or task != other_task:
            return checkpoint == other_checkpoint
    return False


def check_internals(gate: WriteGate, function: object, *, needs_position: bool) -> None:
    """Raise GiveUp if LangGraph lacks a private name that a call in the running task needs."""
    config = next(list_configs(function), {})
    namespace = config.get("checkpoint_ns")
    if not namespace or namespace == _find_outer_namespace(gate):
        return
    if config.get(SAVER_KEY, "thread_id" in config):  # every saver needs a thread
        internals.require(internals.TO_FOLLOW_SAVER)
    if needs_position:
        internals.require(internals.TO_LOCATE_TASK)
        if NESTING_MARK in namespace:
            internals.require(internals.TO_LOCATE_SUBGRAPH)


def locate_task(gate: WriteGate, function: object) -> Task:
    """Return the calling task. Its IDs change without a saver, or if a crash loses a checkpoint."""
    config = next(list_configs(function), {})
    namespace = config.get("checkpoint_ns")
    if not namespace or namespace == _find_outer_namespace(gate):
        return Task()
    starts = [start for _, start in sorted(config.get("checkpoint_map", {}).items())]
    levels = [each.partition(":") for each in namespace.split(NESTING_MARK)]
    task_ids = [task_id for _, _, task_id in levels if task_id]
    is_fenced, task = hasattr(config.get(SAVER_KEY), PROGRESS_ATTRIBUTE), _task_of(config)
    parts, checkpoints = namespace.split(NESTING_MARK), config.get("checkpoint_map", {})
    outer = [(NESTING_MARK.join(parts[:depth]), each) for depth, each in enumerate(parts[:-1])]
    sends = [_find_send_index(graph, checkpoints.get(graph), each) for graph, each in outer]
    is_old = bool(internals.find_old_version())
    execution = getattr(config.get(RUNTIME_KEY), "execution_info", None) if is_old else None
    attempt = getattr(execution, "node_attempt", None)
    return Task(
        thread=str(config.get("thread_id")) if is_fenced else "",
        names=[[name for name, _, _ in levels], sends, _list_names(getattr(task, "path", ()))],
        supersteps=[superstep_of(each) for each in dict.fromkeys(starts)],  # a @task has none
        ids=[[digest(each) for each in pair] for pair in zip(starts, task_ids, strict=False)],
        run=getattr(task, "writes", None),
        retry=getattr(config.get(SCRATCHPAD_KEY), "interrupt_counter", None),
        attempt=attempt,
        can_hide_retry=is_old and not attempt and _has_retry_policy(config),
        answer_count=_count_answers(config.get(SCRATCHPAD_KEY)),
        used_answer_count=_count_used_answers(getattr(task, "writes", ())),
        has_saver=bool(config.get(SAVER_KEY)),
        saved_thread=(type(config.get(SAVER_KEY)).__name__, config.get("thread_id")),
    )


@lru_cache(maxsize=MAX_SENDS)
def _find_send_index(graph: str, checkpoint_id: str | None, task: str) -> int | None:
    """Return which `Send` has started an enclosing task. Only its ID, a hash, shows that."""
    node, _, task_id = task.partition(":")
    with suppress(AttributeError, KeyError, TypeError, ValueError):
        to_id = sys.modules["langgraph.pregel._algo"]._xxhash_str
        step = (int(superstep_of(checkpoint_id), 16) + 1) % CLOCK_SEQUENCES
        start = bytes.fromhex(str(checkpoint_id).replace("-", ""))
        parts = f"{graph}{NESTING_MARK}{node}" if graph else node, str(step), node, SEND_KIND
        return next((n for n in range(MAX_SENDS) if to_id(start, *parts, str(n)) == task_id), None)
    return None


def _has_retry_policy(config: Mapping[str, Any]) -> bool:
    with suppress(AttributeError, LookupError, TypeError):
        return bool(config[CALL_KEY].args[0]().retry_policy)  # from a weak reference to the task
    return False


def _count_answers(scratchpad: Any) -> int:
    with suppress(AttributeError):
        get_answer = getattr(scratchpad.get_null_resume, "original", scratchpad.get_null_resume)
        answers, offered = scratchpad.resume, get_answer(False)  # even after its use
        return len(answers) + (offered is not None and not (answers and answers[-1] is offered))
    return 0


def _count_used_answers(writes: Iterable[Any]) -> int:
    """`interrupt` writes the answers up to the one that it returns."""
    found = (each for each in tuple(writes) if isinstance(each, tuple))
    return max((len(each[1]) for each in found if each[0] == RESUME), default=0)


def _list_names(path: object) -> object:
    """The path of a `@task` call can include that call."""
    if isinstance(path, tuple):
        return [_list_names(each) for each in path]
    return path if isinstance(path, (str, int)) else None


def _task_of(config: Mapping[str, Any]) -> object:
    return getattr(config.get(READ_KEY), "args", [None])[-1]


def _find_outer_namespace(gate: WriteGate) -> object:
    """Return that of the task inside which the work itself runs."""
    outer: Mapping[str, Any] = gate.outer_context.copy().run(next, list_configs(None), {})
    return outer.get("checkpoint_ns")


def _list_saved_tasks(gate: WriteGate, function: object) -> Iterator[Mapping[str, Any]]:
    """Yield the calling task's config, unless the work itself runs inside that task."""
    for config in list_configs(function):
        namespace = config.get("checkpoint_ns")
        if config.get(SAVER_KEY) and namespace and namespace != _find_outer_namespace(gate):
            yield config


def watch_task(gate: WriteGate, function: object) -> Callable[[], bool] | None:
    """Return a function that tells whether a retry skips the calling task, if that has a saver."""
    for config in _list_saved_tasks(gate, function):
        if progress := getattr(config[SAVER_KEY], PROGRESS_ATTRIBUTE, None):
            return cast("Callable[[], bool]", progress.watch_task(config))
        writes = _writes_of(config)
        # A conditional edge runs after its node's writes, which `discard_result` can still remove.
        return (lambda: False) if has_finished(writes) else partial(has_finished, writes)
    return None


def _writes_of(config: Mapping[str, Any]) -> deque[Any]:
    """Return what LangGraph will pass to the saver when the task ends."""
    try:
        writes: deque[Any] = config[READ_KEY].args[-1].writes
    except (AttributeError, LookupError):
        warn_once(
            "this release of LangGraph has unexpected internals, so a saver can record a node "
            "that has finished without one of its calls; use leasekit.langgraph.fenced"
        )
        return deque()
    return writes


def has_finished(writes: Iterable[Any]) -> bool:
    """Return whether a task's writes have a result or a handled error, and can be saved."""
    found = tuple(writes)  # another thread can add to them
    if any(isinstance(each, _FailingWrite) for each in found):
        return False
    return any(each[0] not in UNFINISHED_CHANNELS for each in found)


def is_resuming() -> bool:
    """Return whether the running code is in a graph that has continued from a checkpoint."""
    return any(config.get(RESUMING_KEY) for config in list_configs(None))


def has_tool_call(tool: str, parameter: str) -> bool:
    """Return whether the model's latest message in the graph's state has such an argument."""
    with suppress(Exception):  # the state need not have such messages
        messages = next(list_configs(None))[READ_KEY]("messages")
        latest = next(each for each in reversed(messages) if each.type == "ai")
        return any(each["name"] == tool and parameter in each["args"] for each in latest.tool_calls)
    return False


def discard_result(gate: WriteGate, function: object, error: Exception) -> None:
    """Keep an unfenced saver from recording the calling task's result. A fenced one refuses it."""
    for config in _list_saved_tasks(gate, function):
        if not hasattr(config[SAVER_KEY], PROGRESS_ATTRIBUTE):
            writes = _writes_of(config)
            for each in tuple(writes):
                if has_finished([each]):
                    with suppress(ValueError):  # a parallel call has removed it
                        writes.remove(each)
            writes.appendleft(_FailingWrite(error, writes))
            if NESTING_MARK in config["checkpoint_ns"]:  # the outer task is out of reach
                warn_once(
                    "a call has ended its attempt in a subgraph or a @task whose saver is not "
                    "fenced; unless the exception reaches the handler, the next attempt can skip "
                    "the call, so use leasekit.langgraph.fenced"
                )


class RunningTask:
    """The task of the code that creates it. Outside any, it is always current and never ends."""

    def __init__(self) -> None:
        config = next(list_configs(None), {})
        self._namespace = config.get("checkpoint_ns") or ""
        self._writes: deque[Any] = getattr(_task_of(config), "writes", deque())
        self._failing_write: _FailingWrite | None = None

    def is_current(self) -> bool:
        """Return whether the running code is in the task, or in one of its subgraphs."""
        namespace = next(list_configs(None), {}).get("checkpoint_ns") or ""
        return namespace.startswith(self._namespace)

    def has_ended(self) -> bool:
        """Return whether the task has a result or an error."""
        return any(isinstance(each, tuple) and each[0] != RESUME for each in tuple(self._writes))

    def withhold_result(self, gate: WriteGate, error: Exception) -> bool:
        """Like `discard_result`, but only until `release_result`. Call it inside the task.

        Return False for a `@task` with an unfenced saver, whose caller would still get its result.
        """
        for config in _list_saved_tasks(gate, None):
            if not hasattr(config[SAVER_KEY], PROGRESS_ATTRIBUTE):
                if getattr(_task_of(config), "path", [None])[-1] is True:
                    return False
                self._failing_write = _FailingWrite(error, self._writes)
                self._writes.appendleft(self._failing_write)
        return True

    def release_result(self) -> None:
        """Let a saver record the task's result."""
        with suppress(ValueError):  # nothing was withheld, or the node has been retried
            self._writes.remove(self._failing_write)


class _FailingWrite:
    """Raises an exception when LangGraph reads a task's writes, unless the task has failed."""

    def __init__(self, error: Exception, writes: Sequence[Any]) -> None:
        self._error, self._writes = error, writes
        self._has_raised = False  # LangGraph then adds that failure to the task's result

    def __getitem__(self, index: int) -> object:
        last = self._writes[-1]
        if self._has_raised or isinstance(last, _FailingWrite) or last[0] != ERROR:
            self._has_raised = True
            raise self._error
        return last[index]
