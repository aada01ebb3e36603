"""Every read of LangGraph's private state, and the check that its names exist.

    def node(state):
        try:
            return {"answer": refund(state["order"])}  # a tool that raises Retry
        except Exception:
            return {"answer": "sorry"}  # if a saver records this, the retry skips the refund

LangGraph has no public way to find the task that makes a call, or to keep a saver from recording
it. The savers are separate packages, whose attributes only `leasekit.agents.graphs.savers` uses.

Reading a key that a release has renamed raises nothing: a graph would seem to have no saver, or two
branches would seem to be one.
"""

import importlib
import re
import sys
from collections import defaultdict, deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from functools import cache, lru_cache, partial
from types import FrameType, FunctionType
from typing import Any, Final, NamedTuple, cast
lazy import asyncio
lazy import importlib.metadata

from leasekit.errors import GiveUp
from leasekit.holds.gate import WriteGate
from leasekit.records.events.logger import warn_once
from leasekit.records.steps.stored_format import CLOCK_SEQUENCES, SavedTask, TaskIds, digest
from leasekit.util.callables import has_type, list_closure_values, read_own_attributes
from leases import suppress_errors

MIN_VERSION: Final = "1.2.25"

# The keys of a config.
ANSWERS_KEY: Final = "__pregel_resume_map"
READ_KEY: Final = "__pregel_read"
RESUMING_KEY: Final = "__pregel_resuming"
SAVER_KEY: Final = "__pregel_checkpointer"
SCRATCHPAD_KEY: Final = "__pregel_scratchpad"

# The channels of a task's writes.
BRANCH: Final = "branch:to:"  # followed by a node
ERROR: Final = "__error__"
HANDLED: Final = "__error_source_node__"  # accompanies an error for which the node has a handler
INTERRUPT: Final = "__interrupt__"
RESUME: Final = "__resume__"
SENDS: Final = "__pregel_tasks"

# The nodes that run an `error_handler`. `require` cannot see these names, so a test guards them.
HANDLER_PREFIX: Final = "__error_handler__"  # followed by the node that has failed
DEFAULT_HANDLER: Final = "__default_error_handler__"

INPUT_TASK: Final = "00000000-0000-0000-0000-000000000000"  # which has the writes of a `Command`
SEND_KIND: Final = "__pregel_push"
COUNTERS: Final = "interrupt_counter", "subgraph_counter", "call_counter"  # of a scratchpad

UNFINISHED_CHANNELS: Final = ERROR, INTERRUPT, RESUME
NESTING_MARK: Final = "|"
MAX_SENDS: Final = 1000  # of one superstep; the later ones share a position
PROGRESS_ATTRIBUTE: Final = "_leases_progress"  # of a fenced saver
TRIGGERS: Final = "__start__", SENDS, BRANCH  # the channels that start a task
JOIN: Final = "join:"  # followed by the nodes for which a task waits, as in `a+b`
INTERRUPT_ID: Final = re.compile("[0-9a-f]{32}")
WITHOUT_ID: Final = ""  # stands for the ID of an answer that has none

# What each kind of work needs: the values of constants, and the attributes of classes and modules.
TO_LOCATE_TASK: Final = (
    READ_KEY,
    SCRATCHPAD_KEY,
    "PregelTaskWrites.path",
    "PregelTaskWrites.writes",
    "PregelScratchpad.interrupt_counter",
)
TO_LOCATE_SUBGRAPH: Final = SEND_KIND, "langgraph.pregel._algo._xxhash_str"
TO_FOLLOW_SAVER: Final = (
    *(SAVER_KEY, READ_KEY, RESUMING_KEY, SCRATCHPAD_KEY),
    *(ERROR, INTERRUPT, RESUME),
    *(f"PregelScratchpad.{each}" for each in (*COUNTERS, "get_null_resume", "resume")),
    "PregelTaskWrites.writes",
    "LazyAtomicCounter._counter",
)
TO_RUN_TURN: Final = (
    *TO_FOLLOW_SAVER,
    *(ANSWERS_KEY, BRANCH + "{}", HANDLED, SENDS, INPUT_TASK),
    *(f"PregelLoop.{each}" for each in ("checkpoint", "checkpoint_config", "submit", "tasks")),
)


# ---- Checking a release


def require(names: Collection[str] = ()) -> None:
    """Raise GiveUp if LangGraph is too old, or lacks a name."""
    if version := find_old_version():
        raise GiveUp(
            f"LangGraph {version} does not show when it retries a node, so an answer could approve "
            f"a draft that nobody has seen; upgrade it to {MIN_VERSION} or later, and retry the job"
        )
    if names and (missing := set(names) - list_names()):
        raise GiveUp(
            f"this release of LangGraph lacks {', '.join(sorted(missing))}, so a replay could skip "
            "or confuse calls; upgrade leases or use an earlier release of LangGraph, and retry "
            "the job"
        )


@cache
def list_names() -> frozenset[str]:
    """Return what the modules that run a graph define or import, wherever it comes from."""
    importlib.import_module("langgraph.graph")  # optional
    names: set[str] = set()
    for module_name, module in sys.modules.copy().items():
        if not module_name.startswith(("langgraph.pregel", "langgraph.graph")):
            continue
        for name, value in vars(module).copy().items():
            names.add(value if type(value) is str else f"{module_name}.{name}")
            if has_type(value, type) and value.__module__.startswith("langgraph."):
                for base in value.__mro__:
                    attributes = *vars(base), *vars(base).get("__annotations__", ())
                    names.update(f"{name}.{each}" for each in attributes)
    return frozenset(names)


@cache
def find_old_version() -> str | None:
    """Return the version of LangGraph, if it is known to precede MIN_VERSION."""
    try:
        version = importlib.metadata.version("langgraph")
    except importlib.metadata.PackageNotFoundError:
        return None
    return version if _to_numbers(version) < _to_numbers(MIN_VERSION) else None


def _to_numbers(version: str) -> list[int]:
    return [int(each) for each in re.findall(r"\d+", version)]


def check_internals(gate: WriteGate, function: object, *, needs_position: bool) -> None:
    """Raise GiveUp if this release of LangGraph does not suit a call in the running task."""
    config = next(list_configs(function), {})
    namespace = config.get("checkpoint_ns")
    if not namespace or namespace == _find_outer_namespace(gate):
        return
    has_saver = config.get(SAVER_KEY, "thread_id" in config)  # every saver needs a thread
    require(TO_FOLLOW_SAVER if has_saver else ())
    if needs_position or hasattr(config.get(SAVER_KEY), PROGRESS_ATTRIBUTE):
        require(TO_LOCATE_TASK)
        if NESTING_MARK in namespace:
            require(TO_LOCATE_SUBGRAPH)


# ---- The task that makes a call


def list_configs(function: object) -> Iterator[Mapping[str, Any]]:
    """Yield the `configurable` of the context, and then those that a function can pass on itself.

    The context has none on a plain thread.
    """
    if "langgraph.config" not in sys.modules:
        return
    with suppress_errors(AttributeError, KeyError, RuntimeError):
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


class GraphTask(NamedTuple):
    """The LangGraph task that makes a call. All fields are empty outside any."""

    # Its position, which is the same in every attempt.
    thread: str = ""  # only with a fenced saver, because another can get a new one in each attempt
    names: object = None
    supersteps: Sequence[str] = ()  # from the outermost graph
    ids: TaskIds = ()
    run: object = None  # the same object until the graph is resumed
    retry: object = None  # the same object until the node is retried
    answer_count: int = 0  # for its calls of `interrupt`, whether they are used or not
    used_answer_count: int = 0  # so far in this run
    saver: str = ""  # the name of its saver's class
    nodes: Sequence[str] = ()  # from the outermost graph, including the functions of `@task` calls

    def as_saved(self) -> SavedTask | None:
        """Return the task's name for the replay rule, or None unless a fenced saver has it."""
        if not (self.thread and self.supersteps and self.supersteps[0]):
            return None
        position = digest(repr([self.names, self.supersteps]))
        return SavedTask(name_thread(self.saver, self.thread), self.supersteps[0], position)

    def name_position(self) -> str:
        """Return the field `position` of an `Act`."""
        return digest(repr([self.nodes, self.supersteps])) if self.thread else ""


def name_thread(saver_class: str, thread_id: object) -> str:
    """Return the field `thread` of a `SavedTask`."""
    return digest(f"{saver_class} {thread_id}")


def superstep_of(checkpoint_id: object) -> str:
    """Return the clock sequence of a checkpoint's UUID, where LangGraph stores its number."""
    return "".join(str(checkpoint_id).split("-")[3:4])


def locate_task(gate: WriteGate, function: object) -> GraphTask:
    """Return the calling task. Its IDs change without a saver, or if a crash loses a checkpoint."""
    config = next(list_configs(function), {})
    namespace = config.get("checkpoint_ns")
    if not namespace or namespace == _find_outer_namespace(gate):
        return GraphTask()
    starts = [start for _, start in sorted(config.get("checkpoint_map", {}).items())]
    levels = [each.partition(":") for each in namespace.split(NESTING_MARK)]
    task_ids = [task_id for _, _, task_id in levels if task_id]
    is_fenced, task = hasattr(config.get(SAVER_KEY), PROGRESS_ATTRIBUTE), _task_of(config)
    parts, checkpoints = namespace.split(NESTING_MARK), config.get("checkpoint_map", {})
    outer = [(NESTING_MARK.join(parts[:depth]), each) for depth, each in enumerate(parts[:-1])]
    sends = [_find_send_index(graph, checkpoints.get(graph), each) for graph, each in outer]
    return GraphTask(
        thread=str(config.get("thread_id")) if is_fenced else "",
        names=[[name for name, _, _ in levels], sends, _list_names(getattr(task, "path", ()))],
        supersteps=[superstep_of(each) for each in list_starts(config)],
        ids=[[digest(each) for each in pair] for pair in zip(starts, task_ids, strict=False)],
        run=getattr(task, "writes", None),
        retry=getattr(config.get(SCRATCHPAD_KEY), "interrupt_counter", None),
        answer_count=_count_answers(config.get(SCRATCHPAD_KEY)),
        used_answer_count=_count_used_answers(getattr(task, "writes", ())),
        saver=type(config.get(SAVER_KEY)).__name__,
        nodes=[name for name, _, task_id in levels if task_id],
    )


@lru_cache(maxsize=MAX_SENDS)
def _find_send_index(graph: str, checkpoint_id: str | None, task: str) -> int | None:
    """Return which `Send` has started an enclosing task. Only its ID, a hash, shows that."""
    node, _, task_id = task.partition(":")
    with suppress_errors(AttributeError, KeyError, TypeError, ValueError):
        to_id = sys.modules["langgraph.pregel._algo"]._xxhash_str
        step = (int(superstep_of(checkpoint_id), 16) + 1) % CLOCK_SEQUENCES
        start = bytes.fromhex(str(checkpoint_id).replace("-", ""))
        parts = f"{graph}{NESTING_MARK}{node}" if graph else node, str(step), node, SEND_KIND
        return next((n for n in range(MAX_SENDS) if to_id(start, *parts, str(n)) == task_id), None)
    return None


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


# ---- What its saver records or has restored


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
    except AttributeError, LookupError:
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


def drop_failed_result(writes: Sequence[Any]) -> Sequence[Any]:
    """Return a task's writes without its result, if an edge has then failed with no handler.

    LangGraph would save both, take the task for finished, and end the graph without that edge.
    """
    channels = {each[0] for each in writes}
    if ERROR not in channels or HANDLED in channels:
        return writes
    return [each for each in writes if each[0] in UNFINISHED_CHANNELS]


def list_skippable_tasks(config: Mapping[str, Any]) -> list[str]:
    """Return the IDs of a task and those around it, if saving one lets a later run skip the task.

    An error handler is nested in the task that has failed. It runs again until their superstep is
    saved, even if both have finished.
    """
    task_ids: list[str] = []
    for level in config["checkpoint_ns"].split(NESTING_MARK):
        node, _, task_id = level.rpartition(":")
        if node.startswith(HANDLER_PREFIX) or node == DEFAULT_HANDLER:
            del task_ids[-1:]
        else:
            task_ids.append(task_id)
    return task_ids


def list_starts(config: Mapping[str, Any]) -> dict[str, str]:
    """Return the namespace of each graph around a task, by the checkpoint at which it is running.

    An error handler or a `@task` repeats its graph's checkpoint under the namespace of its node.
    Any checkpoints in that namespace are those of a subgraph that the node has run.
    """
    namespaces: dict[str, str] = {}
    for namespace, checkpoint_id in sorted(config.get("checkpoint_map", {}).items()):
        namespaces.setdefault(checkpoint_id, namespace)
    return namespaces


def is_invalid_answer(error: object) -> bool:
    """Return whether `interrupt` has rejected an answer, which leaves its question open."""
    test = getattr(sys.modules.get("langgraph.errors"), "is_invalid_resume", None)
    return bool(test and test(error))


def is_resuming() -> bool:
    """Return whether the running code is in a graph that has continued from a checkpoint."""
    return any(config.get(RESUMING_KEY) for config in list_configs(None))


def has_tool_call(tool: str, parameter: str) -> bool:
    """Return whether the model's latest message in the graph's state has such an argument."""
    with suppress_errors(Exception):  # the state need not have such messages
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
                    with suppress_errors(ValueError):  # a parallel call has removed it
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
        with suppress_errors(ValueError):  # nothing was withheld, or the node has been retried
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


# ---- Its scratchpad


class Scratchpad:
    """What numbers a task's interrupts, subgraphs and `@task` calls, and has its answers.

    Attributes:
        task: A digest that identifies the task.
        answers: Those that its calls of `interrupt` have read, in order.
    """

    def __init__(self, namespace: str, original: Any) -> None:
        self.task = digest(namespace)
        self.answers: list[object] = original.resume
        self._original = original

    def take_position(self, name: str) -> int:
        """Advance one of the COUNTERS."""
        return cast(int, getattr(self._original, name)())

    def get_counter(self, name: str) -> Any:
        """Return the function that gives one of the COUNTERS its next position."""
        return getattr(self._original, name)._counter

    def set_counter(self, name: str, counter: Callable[[], int]) -> None:
        """Replace that function."""
        getattr(self._original, name)._counter = counter

    def get_answer_source(self) -> Any:
        """Return the function that every unanswered question calls, even in a subgraph."""
        return self._original.get_null_resume

    def set_answer_source(self, source: Callable[[bool], object]) -> None:
        """Replace that function with an object that keeps it as its attribute `original`."""
        object.__setattr__(self._original, "get_null_resume", source)  # it is frozen


def find_scratchpad(function: object) -> Scratchpad | None:
    """Return the scratchpad of the LangGraph task that calls a step, if one does."""
    for config in list_configs(function):
        if namespace := config.get("checkpoint_ns"):
            scratchpad = config.get(SCRATCHPAD_KEY)
            counters = (getattr(scratchpad, name, None) for name in COUNTERS)
            has_parts = hasattr(scratchpad, "get_null_resume") and hasattr(scratchpad, "resume")
            if has_parts and all(hasattr(each, "_counter") for each in counters):
                return Scratchpad(namespace, scratchpad)
            warn_once(
                "this release of LangGraph has unexpected internals, so do not call interrupt or a "
                "subgraph inside a tool or an effect: a replay could pass on its answer or its "
                "checkpoint"
            )
    return None


# ---- The run of a graph, for a turn
#
# A saver does not learn a run's input. The object that has it, LangGraph's loop, reads the latest
# checkpoint before it runs any task, so `find_run` looks for it among the callers of that read.


class Run:
    """One call of a graph or a subgraph."""

    def __init__(self, loop: Any) -> None:
        self._loop = loop
        self.is_command = isinstance(loop.input, sys.modules["langgraph.types"].Command)
        self.has_input = loop.input is not None
        self.is_resuming = self.is_command or not self.has_input
        self.stops_after_nodes = bool(loop.interrupt_after)

    def streams_tokens(self) -> bool:
        """Return whether its caller reads a model's tokens, as messages or as events."""
        callbacks = self._loop.config.get("callbacks")
        names = [type(each).__name__ for each in getattr(callbacks, "handlers", callbacks) or ()]
        modes = getattr(self._loop.stream, "modes", ())
        return "messages" in modes or "_AstreamEventsCallbackHandler" in names

    def list_answers(self) -> dict[str, object]:
        """Return the answers in the input, by the IDs of their questions."""
        answer = self._loop.input.resume if self.is_command else None
        if isinstance(answer, dict) and all(INTERRUPT_ID.fullmatch(str(key)) for key in answer):
            return dict(answer)
        return {} if answer is None else {WITHOUT_ID: answer}

    def find_superstep(self) -> str | None:
        """Return the superstep that is running, or at which the run has stopped."""
        checkpoint = getattr(self._loop, "checkpoint", None)
        return superstep_of(checkpoint["id"]) if checkpoint else None

    def call_at_end(self, callback: Callable[[], object]) -> None:
        """Call `callback` once the run has stopped."""
        self._loop.stack.callback(callback)

    def list_nodes(self) -> list[str]:
        """Return the names of the nodes in the superstep that `find_superstep` returns."""
        return [task.name for task in getattr(self._loop, "tasks", {}).values()]

    def list_task_ids(self) -> list[str]:
        """Return the IDs of that superstep's tasks, with the `@task` calls that it has made."""
        return list(getattr(self._loop, "tasks", {}).copy())

    def is_node(self, task_id: str) -> bool:
        """Return False for a call of a `@task`, whose caller can catch its exception."""
        task = getattr(self._loop, "tasks", {}).get(task_id)
        return task is None or task.path[-1] is not True

    async def close(self) -> None:
        """End the run as closing its stream would, and wait for its writes.

        Code that leaves a loop over `astream` does not wait for them, and may not even close it.
        """
        stack, submit = self._loop.stack, getattr(self._loop, "submit", None)
        if not isinstance(stack, AsyncExitStack):
            stack.close()
            return
        await stack.aclose()
        executor = getattr(submit, "__self__", None)  # the stream's finalizer can be closing it
        while pending := [each for each in getattr(executor, "tasks", ()) if not each.done()]:
            await asyncio.wait(pending)

    def offer_answers(self, answers: dict[str, object]) -> None:
        """Give the run answers with IDs, as its input could have."""
        self._loop.config["configurable"][ANSWERS_KEY] = answers


def find_run(config: object) -> Run | None:
    """Return the run that is reading with a config. `get_state` reads without one."""
    for frame in _list_frames():
        if frame.f_code.co_name in ("__enter__", "__aenter__"):
            loop = frame.f_locals.get("self")
            if getattr(loop, "checkpoint_config", None) is config:
                return Run(loop)
    return None


def _list_frames() -> Iterator[FrameType]:
    """A synchronous run waits on another thread while an asynchronous saver reads."""
    frame: FrameType | None
    for frame in sys._getframe(), *sys._current_frames().values():
        while frame:
            if frame.f_globals.get("__name__", "").startswith("langgraph.pregel"):
                yield frame
            frame = frame.f_back


# ---- Checkpoints


def keep_breakpoints(checkpoint: Any) -> None:
    """Let a run without input stop again at `interrupt_before`, which it would take as passed."""
    seen = checkpoint["versions_seen"]
    seen[INTERRUPT] = _FrozenVersions(seen.get(INTERRUPT, {}))


class _FrozenVersions(dict[str, object]):
    def __setitem__(self, channel: str, version: object) -> None:
        pass


def has_tasks(saved: Any) -> bool:
    """Return whether a graph has not run to its end at a checkpoint tuple."""
    if saved is None:
        return False
    values = saved.checkpoint["channel_values"]
    return any(map(_is_trigger, values, values.values(), strict=True)) or bool(
        list_questions(saved)
    )


def may_run_next(saved: Any, nodes: Collection[str]) -> bool:
    """Return whether any of some nodes can be among the tasks of a checkpoint tuple."""
    endings = ("__start__", *(f":{each}" for each in nodes))
    values = saved.checkpoint["channel_values"]
    if any(send.node in nodes for send in values.get(SENDS, ())):
        return True
    return any(name.endswith(endings) and _is_trigger(name, values[name]) for name in values)


def _is_trigger(channel: str, value: Any) -> bool:
    if not channel.startswith(JOIN):
        return channel.startswith(TRIGGERS) and value != []
    arrived = value[0] if isinstance(value, (list, tuple)) and value else value  # with `defer`
    return len(arrived) > channel.count("+")


def list_questions(saved: Any) -> list[str]:
    """Return the IDs of the interrupts of a checkpoint tuple's unfinished tasks."""
    tasks = defaultdict(list)
    for task_id, *write in saved.pending_writes or () if saved else ():
        tasks[task_id].append(write)
    unfinished = (write for each in tasks.values() if not has_finished(each) for write in each)
    return [each for channel, value in unfinished if channel == INTERRUPT for each in ids_of(value)]


def list_finished(saved: Any) -> list[str]:
    """Return the IDs of the tasks of a checkpoint tuple that a resumed run skips."""
    return [task_id for task_id, *write in saved.pending_writes or () if has_finished([write])]


def ids_of(interrupts: Any) -> list[str]:
    """Return the IDs in the value of a write to INTERRUPT."""
    questions = interrupts if isinstance(interrupts, (list, tuple)) else [interrupts]
    return [getattr(each, "id", "") for each in questions]
