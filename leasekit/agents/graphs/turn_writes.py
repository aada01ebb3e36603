"""Keep a turn's row in step with its checkpoints, so that `None` continues it faithfully.

LangGraph stores an answer without an ID until the next checkpoint, and offers it again after a
failure, even to another question. A saver can keep an earlier one instead. An answer with an ID is
stored only once a task has used it, so a failure can lose it. The row therefore has the turn's
answers that are still unused, and a run gets those.

An answer that fails its question's `response_schema` stays in the row, so that a retry offers it
again. The question stays open for the next job.
"""

import threading
from asyncio import CancelledError
from collections import defaultdict
from collections.abc import Sequence
from typing import Any, Final, Literal, NamedTuple

from leasekit.agents import langgraph_internals as internals
from leasekit.agents.langgraph_internals import (
    ERROR,
    HANDLED,
    INPUT_TASK,
    INTERRUPT,
    RESUME,
    WITHOUT_ID,
    Run,
    has_finished,
    superstep_of,
)

TURN_KEY: Final = "leases_turn"  # in a checkpoint's metadata
Ending = Literal["asked", "failed", "cancelled"]  # of a node


class PreparedWrite(NamedTuple):
    """A call of `put` or `put_writes`."""

    arguments: tuple[object, ...]  # for the saver
    used_answers: set[str]
    has_input: bool  # whether it gives the thread the turn's input


class TurnWrites:
    """Any thread can use it. The arguments of its methods are those of the saver's.

    Attributes:
        run: The latest run of the outermost graph.
    """

    def __init__(self, turn_id: str, unused: dict[str, Any]) -> None:
        self.run: Run | None = None
        self._turn_id = turn_id
        self._unused = unused  # by ID
        self._used: set[str] = set()  # by writes that may have yet to commit
        self._rejected: set[str] = set()  # in the latest run
        self._is_resuming = False
        self._endings: set[tuple[str, Ending]] = set()  # of that run's nodes, with their supersteps
        self._given: dict[str, list[object]] = {}  # the answers that each task has used
        self._questions: dict[str, dict[str, list[str]]] = defaultdict(dict)  # by namespace, task
        self._lock = threading.Lock()

    def start(self, run: Run) -> None:
        """Note the input of a run of the outermost graph, or else give it the unused answers."""
        with self._lock:
            self._endings.clear()
            self._rejected.clear()
            self.run, self._is_resuming = run, run.is_resuming
            if run.has_input:
                self._unused, self._used = run.list_answers(), set()
            elif ids := self._unused.keys() - {WITHOUT_ID}:
                run.offer_answers({key: self._unused[key] for key in ids})

    def note_read(self, saved: Any, namespace: str) -> Any:
        """Return a checkpoint tuple as a run must see it."""
        writes = saved.pending_writes or []
        with self._lock:
            for task_id, channel, value in writes:
                self._note_task_write(namespace, task_id, channel, value)
            if namespace:
                return saved
            writes = [each for each in writes if each[:2] != (INPUT_TASK, RESUME)]
            if WITHOUT_ID in self._unused:
                writes.append((INPUT_TASK, RESUME, self._unused[WITHOUT_ID]))
        return saved._replace(pending_writes=writes)

    def _note_task_write(self, namespace: str, task_id: str, channel: str, value: Any) -> None:
        if channel == RESUME and task_id != INPUT_TASK:
            self._given[task_id] = list(value)
        elif channel == INTERRUPT:
            self._questions[namespace][task_id] = internals.ids_of(value)

    def prepare_put(
        self, config: Any, checkpoint: Any, metadata: Any, new_versions: Any
    ) -> PreparedWrite:
        """Mark a checkpoint as this turn's, and drop the answers for the one that it follows."""
        place = config["configurable"]
        namespace = place.get("checkpoint_ns", "")
        with self._lock:
            if checkpoint["id"] != place.get("checkpoint_id"):
                for ids in self._questions.pop(namespace, {}).values():
                    self._used.update([WITHOUT_ID, *ids])
                if not namespace:
                    self._used.update(self._unused)
            has_input = metadata.get("source") != "update" and (self._is_resuming or not namespace)
            arguments = config, checkpoint, {**metadata, TURN_KEY: self._turn_id}, new_versions
            return PreparedWrite(arguments, {*self._used}, has_input)

    def prepare_put_writes(
        self, config: Any, writes: Sequence[Any], task_id: str, task_path: str = ""
    ) -> PreparedWrite:
        """Find the answers that a task has used or rejected.

        After a new input, pending writes can overtake their checkpoint. They do not count as a
        start then, because without that checkpoint `None` would return the previous turn's state.
        """
        namespace, used = config["configurable"].get("checkpoint_ns", ""), set()
        with self._lock:
            given, answers = self._given.get(task_id, []), dict(writes).get(RESUME, [])
            questions = self._questions[namespace].get(task_id, [])
            is_answered = task_id != INPUT_TASK and len(answers) > len(given)
            if is_answered or (questions and has_finished(writes)):  # a subgraph may write nothing
                used.update([WITHOUT_ID, *questions])
            elif task_id != INPUT_TASK:  # a task that fails early writes only the first ones
                writes = [(RESUME, given) if each[0] == RESUME else each for each in writes]
            for channel, value in writes:
                self._note_task_write(namespace, task_id, channel, value)
            self._used |= used
            if self.run and not namespace and self.run.is_node(task_id):
                superstep = superstep_of(config["configurable"]["checkpoint_id"])
                self._note_ending(superstep, dict(writes), questions)
            return PreparedWrite((config, writes, task_id, task_path), used, self._is_resuming)

    def _note_ending(self, superstep: str, writes: dict[str, object], questions: list[str]) -> None:
        """Note why a node of the outermost graph has not finished, unless it has."""
        pending = (self._unused.keys() - self._used) & {WITHOUT_ID, *questions}
        if questions and pending and internals.is_invalid_answer(writes.get(ERROR)):
            self._rejected |= pending
            self._endings.add((superstep, "asked"))
        else:
            self._endings.update((superstep, each) for each in _list_endings(writes))

    def has_unused_answer(self) -> bool:
        """Return whether a question that the run can answer is still open."""
        with self._lock:
            ids = {
                key for tasks in self._questions.values() for each in tasks.values() for key in each
            }
            pending = self._unused.keys() - self._used - self._rejected
            return bool(ids and pending & {WITHOUT_ID, *ids})

    def has_rejected_answer(self) -> bool:
        """Return whether a question is still open because it has rejected the run's answer."""
        with self._lock:
            return bool(self._rejected)

    def list_endings(self) -> set[Ending]:
        """Return why nodes of the run's last superstep have not finished."""
        last = self.run and self.run.find_superstep()
        with self._lock:
            return {ending for superstep, ending in self._endings if superstep == last}

    def list_unused(self, write: PreparedWrite) -> dict[str, Any]:
        """Return what to store in the transaction of a write."""
        with self._lock:
            for key in write.used_answers & self._used:
                self._unused.pop(key, None)
            return dict(self._unused)


def _list_endings(writes: dict[str, object]) -> list[Ending]:
    if ERROR in writes and HANDLED not in writes:
        return ["cancelled" if isinstance(writes[ERROR], CancelledError) else "failed"]
    return ["asked"] if INTERRUPT in writes else []
