"""What a turn that has stopped leaves for the job that resumes it, and what that job may do."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from leasekit.agents import langgraph_internals as internals
from leasekit.agents.langgraph_internals import WITHOUT_ID, Run
from leasekit.agents.replay import turn_steps
from leasekit.agents.replay.holder import replay_of
from leasekit.agents.replay.turn_steps import StoredStep, TurnSteps
from leasekit.backends.base import Session
from leasekit.errors import GiveUp
from leasekit.holds.effects.protocol import Driver, run_with_retries
from leasekit.holds.effects.replay_rule import rule_of
from leasekit.holds.effects.steps import caller_of, steps_of
from leasekit.holds.gate import WriteGate
from leasekit.records.steps.stored_format import INHERITED_EPOCH, SavedTask, digest
from leasekit.sql.state import state_of


class Stop(NamedTuple):
    """The value of the column `steps`: where a turn has stopped, and what it has done there."""

    turn: str = ""  # empty until any has stopped
    superstep: str | None = None
    steps: Sequence[StoredStep] = ()
    nodes: Sequence[str] = ()  # those of the superstep, if any call has returned in it
    operations: Mapping[str, Sequence[str]] = frozendict()  # the marks of `record_once`
    dropped_by: str = ""  # the turn whose message has replaced an open question
    nested_acts: Sequence[str] = ()  # see `TurnSteps`

    def to_dict(self) -> dict[str, Any]:
        """Return the fields that are set."""
        return {name: value for name, value in self._asdict().items() if value}


class TurnHandover:
    """One attempt's view of the column `steps`.

    Attributes:
        steps: The turn's tools, effects and replies.
        stored: The column's value.
    """

    def __init__(self, gate: WriteGate, thread_id: str, turn_id: str, stored: Stop) -> None:
        self._gate, self._thread_id, self._turn_id = gate, thread_id, turn_id
        self.stored = stored
        self.steps = replay_of(gate).turns[thread_id] = TurnSteps(thread_id)
        self._is_resuming = False  # the stored superstep
        self._operations: dict[str, set[str]] = defaultdict(set)  # their marks
        state_of(gate).step_watchers[thread_id] = self._note_operation

    async def start(self, run: Run, saved: Any, driver: Driver, *, is_first: bool) -> None:
        """Begin a run of the outermost graph at a checkpoint tuple."""
        if not run.is_resuming and internals.list_questions(saved):
            self.stored = self.stored._replace(dropped_by=self._turn_id)
        if is_first and run.is_resuming and saved:
            if self.stored.turn:
                await run_with_retries(driver, partial(self._inherit, saved))
            await steps_of(self._gate).load(driver)
            self._require_acts(run, saved)
        self.steps.find_superstep, self.steps.is_running = run.find_superstep, True
        run.call_at_end(partial(setattr, self.steps, "is_running", False))

    def _require_acts(self, run: Run, saved: Any) -> None:
        """Let the replay rule require the acts of the outermost nodes that must run again.

        That includes those of their `@task` calls. A call that is saved does not run again, so its
        act holds back the new ones until the node has made that call.
        """
        rule, steps = rule_of(self._gate), steps_of(self._gate)
        finished = set(map(digest, internals.list_finished(saved)))
        start = SavedTask("", internals.superstep_of(saved.checkpoint["id"]), "")
        saved_calls: dict[str, str] = {}  # the digest of a task's ID, by the step of its act
        for step, stored in steps.earlier.items():
            act = stored.binding.act
            if not (act and act.task and self.steps.owns(stored.binding.marks)):
                continue
            checkpoints, tasks = zip(*act.task_ids, strict=True)
            is_own_call = stored.state != "cleared" and stored.epoch != INHERITED_EPOCH
            is_in_subgraph = len(set(checkpoints)) > 1
            if not is_own_call or is_in_subgraph or SavedTask(*act.task).precedes(start):
                continue
            # A replay keeps the IDs of the first call, whose checkpoint can have been lost.
            is_of_start = SavedTask(*act.task).superstep == start.superstep
            if finished and is_of_start and checkpoints[0] != digest(saved.checkpoint["id"]):
                continue
            if (outermost := next((each for each in tasks if each in finished), None)) is None:
                steps.acts.require([step])
            elif outermost != tasks[0]:
                saved_calls[step] = outermost

        def list_avoided() -> list[str]:
            made = set(map(digest, run.list_task_ids()))
            is_running = run.find_superstep() == start.superstep
            avoided = (step for step, task in saved_calls.items() if task not in made)
            return [step for step in avoided if is_running and not steps.acts.has_reached(step)]

        if saved_calls:
            rule.list_avoided = list_avoided

    def check_answers(self, run: Run, saved: Any) -> None:
        """Raise GiveUp unless each answer in a run's input has its own question."""
        answers = run.list_answers()
        unasked = answers.keys() - {WITHOUT_ID, *internals.list_questions(saved)}
        if unasked or (answers and not internals.has_tasks(saved)):
            raise GiveUp(
                f"the thread {self._thread_id!r} has no open question for this job's answer; "
                "another turn has answered it, or has sent a new message"
            )
        if WITHOUT_ID in answers and self.stored.dropped_by:
            raise GiveUp(
                f"this job's answer can be for an earlier question of {self._thread_id!r}, which a "
                "new message has replaced; add a job with Command(resume={interrupt.id: answer})"
            )

    def check_is_unedited(self, saved: Any, *, is_root: bool) -> None:
        """After `update_state`, nothing shows whether a node's calls are repeats or new."""
        nodes = self.stored.nodes
        if not (nodes and saved and saved.metadata.get("source") == "update"):
            return
        has_open_calls = self.stored.operations or turn_steps.has_result(self.stored.steps)
        if (
            internals.may_run_next(saved, nodes)
            if is_root
            else self._is_resuming and has_open_calls
        ):
            error = GiveUp(
                f"update_state has changed {self._thread_id!r}, so its interrupted node would "
                "repeat the calls that it has made; edit the state with Command(update=...) instead"
            )
            self._gate.calls.decide(error)  # a node can catch a subgraph's exception
            raise error

    def follows_stop(self, saved: Any) -> bool:
        """Return whether a checkpoint tuple directly follows the stored superstep."""
        parent = saved.parent_config["configurable"] if saved and saved.parent_config else {}
        return internals.superstep_of(parent.get("checkpoint_id")) == self.stored.superstep

    def _inherit(self, saved: Any, session: Session) -> None:
        """Copy the stored steps if a run resumes their superstep."""
        superstep = internals.superstep_of(saved.checkpoint["id"])
        self._is_resuming = superstep == self.stored.superstep
        if self._is_resuming:
            self.steps.nested_acts.update(self.stored.nested_acts)
        if self._is_resuming and self.stored.steps:
            caller = caller_of(self._gate)
            self.steps.inherit(session, caller, self.stored.steps)
            steps_of(self._gate).read(session, caller.name, again=True)

    def _note_operation(self, step: str) -> None:
        """The application's database can have pruned the earlier job's row by now."""
        task = internals.locate_task(self._gate, None)
        replay_of(self._gate).recording.note_start(task)
        mark = self.steps.mark(task)
        is_other_turn = self._is_resuming and self.stored.turn != self._turn_id
        if is_other_turn and turn_steps.has_mark(self.stored.operations.get(step, ()), mark):
            raise GiveUp(
                f"record_once would repeat the step {step!r} of the job that has asked the "
                "question; call it after the last interrupt, or inside a wrapped tool"
            )
        self._operations[step].add(mark)

    def collect(self, run: Run, session: Session, *, is_answer_rejected: bool) -> Stop:
        """Return what to store for a run that has stopped."""
        superstep = run.find_superstep()
        if superstep != self.stored.superstep:
            self.steps.nested_acts.clear()
        steps, has_calls = self.steps.collect(session, self._gate.client.lease.resource)
        operations = {
            step: marks
            for step, each in self._operations.items()
            if (marks := sorted(filter(self.steps.is_in_last_superstep, each)))
        }
        had_calls = superstep == self.stored.superstep and self.stored.nodes
        nodes = run.list_nodes() if has_calls or had_calls or operations else []
        follows_drop = is_answer_rejected or self.stored.dropped_by == self._turn_id
        dropped_by = self.stored.dropped_by if follows_drop else ""
        acts = sorted(self.steps.nested_acts)
        return Stop(self._turn_id, superstep, steps, nodes, operations, dropped_by, acts)
