"""The model's states and transitions: worker steps, clock ticks, backups and restores."""

import itertools
from collections.abc import Iterator
from functools import cache, partial
from typing import Any, NamedTuple

from experiment.checker.properties import History, Observation, update_history
from experiment.checker.state import CLOCK, Event, Program, WorkerVariables, program_of, run_step
from experiment.checker.symmetry import WORKER_NAMES
from experiment.checker.world import (
    Call,
    ModelConfig,
    Snapshot,
    World,
    document_value,
    recorded_result,
)
from leases import Finding, reconcile
from run_experiment import ExperimentError, JsonObject, StoreProxy

LAST_TICK = 3
TTL_TICKS = 2

# Every move increases its actor's `progress`, so total progress sorts the states topologically.
# A call adds 1. The end of a step rounds up, so that workers merge however many calls it took.
PROGRESS_PER_STEP = 10
WORKER_FINISHED = 1000
OPERATOR_FINISHED = 9


class WorkerState(NamedTuple):
    """A worker between two calls."""

    variables: WorkerVariables  # as of the start of the current step
    program: Program = ()  # the remaining steps, starting with the current one
    responses: tuple[object, ...] = ()  # received so far in the current step
    progress: int = 0


class ClockState(NamedTuple):
    """The actor that advances time."""

    progress: int = 0


class OperatorState(NamedTuple):
    """The actor that backs up each affected store once, and later restores them together."""

    lease_backup: Snapshot | None = None
    sink_backup: Snapshot | None = None
    progress: int = 0
    finished: bool = False


Actor = ClockState | WorkerState | OperatorState


class SharedState(NamedTuple):
    """The part of a state that belongs to no single actor."""

    tick: int
    leases: Snapshot
    sink: Snapshot
    history: History


class State(NamedTuple):
    """A state of the model, as indexes into `Model.parts`, which are fast to hash and compare."""

    shared_id: int  # a SharedState
    actor_ids: tuple[int, ...]  # the clock, the workers and the operator, in that order


type Move[ActorT: Actor] = tuple[
    Event | None, SharedState, ActorT
]  # the call, if any, and the states after it


class StepSuspended(BaseException):
    """Aborts a step at its next call. As a BaseException, it bypasses the step's error handling."""


@cache
def replay_step(worker: WorkerState) -> tuple[Call | None, WorkerVariables]:
    """Return a worker's next call, or None if its step has finished, and its variables.

    A running function cannot be copied, so the step is rerun with the responses received so far.
    """
    responses = list(worker.responses)
    pending: list[Call] = []

    def handle(store: str, method: str, arguments: JsonObject) -> object:
        if responses:
            return responses.pop(0)
        pending.append(Call(store, method, tuple(arguments.items())))
        raise StepSuspended

    leases = StoreProxy(partial(handle, "leases"))
    sink = StoreProxy(partial(handle, "sink"))
    try:
        return None, run_step(worker.program[0], worker.variables, leases, sink)
    except StepSuspended:
        return pending[0], worker.variables  # any further calls came from cleanup handlers


def next_call(worker: WorkerState) -> Call:
    """Return the store call that a worker is about to make."""
    call, _ = replay_step(worker)
    if call is None:
        raise ExperimentError(f"a step of worker {worker.variables.owner} makes no store call")
    return call


@cache
def apply_response(worker: WorkerState, response: object) -> tuple[WorkerState, int]:
    """Return the worker after a response, and the epoch that it has just acquired, or 0.

    Variables that are no longer needed are reset, so that equivalent states merge.
    """
    worker = worker._replace(responses=(*worker.responses, response), progress=worker.progress + 1)
    call, variables = replay_step(worker)
    if call:
        return worker, 0
    acquired_epoch = variables.lease.epoch if variables.lease and not worker.variables.lease else 0
    remaining = worker.program[1:]
    if not remaining or not variables.lease:
        variables = WorkerVariables(variables.owner, variables.value)
        return WorkerState(variables, progress=WORKER_FINISHED), acquired_epoch
    progress = (worker.progress // PROGRESS_PER_STEP + 1) * PROGRESS_PER_STEP
    return WorkerState(variables._replace(now=0), remaining, progress=progress), acquired_epoch


class Model:
    """The initial states and the transitions for one configuration."""

    def __init__(self, config: ModelConfig, world: World) -> None:
        self.config = config
        self.world = world
        self.program = program_of(config.strategy, config.omitted_calls)
        self.parts: list[Any] = []  # each distinct SharedState and Actor, indexed by its ID
        self.part_ids: dict[SharedState | Actor, int] = {}
        self.stale_write_attempted = False
        self.actor_moves = cache(self._actor_moves)
        self.run_reconcile = cache(self._run_reconcile)

    def intern(self, part: SharedState | Actor) -> int:
        """Return the ID of a part of a state. Equal parts have the same ID."""
        part_id = self.part_ids.setdefault(part, len(self.parts))
        if part_id == len(self.parts):
            self.parts.append(part)
        return part_id

    def initial_states(self) -> Iterator[State]:
        """Yield the initial states: one for each choice of which workers renew their lease.

        In a restore case, no worker renews, and a predecessor P has claimed, written and released.
        """
        snapshots = dict(self.world.initial)
        history = History()
        programs = [self.program]
        # Every strategy starts by reading the clock and acquiring the lease.
        acquire, rest = self.program[:2], self.program[2:]
        if self.config.case:
            predecessor = self.world.run_uninterrupted(
                WorkerVariables("P", "p", TTL_TICKS),
                (*acquire, "write"),
                snapshots,
                tick=0,
                events=[],
            )
            leases, _ = self.world.proxies("P", snapshots, tick=0, events=[])
            leases.release(predecessor.lease, now=0)
            history = History(acquired_epochs=(1,), highest_written_epoch=1)
        elif "renew" not in self.config.omitted_calls:
            programs.append((*acquire, CLOCK, "renew", *rest))
        shared_id = self.intern(SharedState(0, snapshots["leases"], snapshots["sink"], history))
        for choice in itertools.product(programs, repeat=self.config.workers):
            actors: list[Actor] = [ClockState()]
            for name, program in zip(WORKER_NAMES, choice, strict=False):
                actors.append(WorkerState(WorkerVariables(name, name.lower(), TTL_TICKS), program))
            actors.append(OperatorState(finished=not self.config.case))
            yield State(shared_id, tuple(self.intern(actor) for actor in actors))

    def moves(
        self, state: State, positions: tuple[int, ...] = ()
    ) -> Iterator[tuple[Event | None, int, State]]:
        """Yield (event, progress gained, next state) for each possible move.

        `positions` overrides the order in which the actors are tried.
        """
        shared_id, actors = state
        for index in positions or range(len(actors)):
            for event, gain, next_shared, next_actor in self.actor_moves(shared_id, actors[index]):
                next_actors = (*actors[:index], next_actor, *actors[index + 1 :])
                yield event, gain, State(next_shared, next_actors)

    def _actor_moves(
        self, shared_id: int, actor_id: int
    ) -> list[tuple[Event | None, int, int, int]]:
        """Return (event, progress gained, shared ID, actor ID) for each move of one actor."""
        shared: SharedState = self.parts[shared_id]
        actor: Actor = self.parts[actor_id]
        moves: Iterator[Move[Actor]]
        if isinstance(actor, WorkerState):
            moves = self.worker_moves(shared, actor)
        elif isinstance(actor, ClockState):
            moves = self.clock_moves(shared, actor)
        else:
            moves = self.operator_moves(shared, actor)
        return [
            (
                event,
                next_actor.progress - actor.progress,
                self.intern(next_shared),
                self.intern(next_actor),
            )
            for event, next_shared, next_actor in moves
        ]

    def clock_moves(self, shared: SharedState, clock: ClockState) -> Iterator[Move[ClockState]]:
        """Advance the time by one tick."""
        if shared.tick < LAST_TICK:
            yield None, shared._replace(tick=shared.tick + 1), ClockState(clock.progress + 1)

    def worker_moves(self, shared: SharedState, worker: WorkerState) -> Iterator[Move[WorkerState]]:
        """Let a worker read the clock or make its next call, and evaluate the properties."""
        if not worker.program:
            return
        tick, leases, sink, history = shared
        if worker.program[0] == CLOCK:
            variables = worker.variables._replace(now=tick)
            progress = worker.progress + PROGRESS_PER_STEP
            yield None, shared, WorkerState(variables, worker.program[1:], progress=progress)
            return

        call = next_call(worker)
        if call.store == "leases":
            response, leases = self.world.execute(leases, call)
        else:
            response, sink = self.world.execute(sink, call)
        next_worker, acquired_epoch = apply_response(worker, response)

        lease = worker.variables.lease
        epoch = lease.epoch if lease else 0
        if call.name in ("write", "guard") and epoch < max(history.acquired_epochs):
            self.stale_write_attempted = True
        written_epoch = epoch if response in ("written", "committed") else 0
        deadline = lease.deadline if lease else 0
        result = recorded_result(leases)
        value = document_value(leases, sink)
        history = update_history(
            Observation(history, tick, result, value, written_epoch, deadline, acquired_epoch)
        )
        event = Event(tick, worker.variables.owner, call.name, call.arguments, response)
        yield event, SharedState(tick, leases, sink, history), next_worker

    def operator_moves(
        self, shared: SharedState, operator: OperatorState
    ) -> Iterator[Move[OperatorState]]:
        """Take one of the missing backups or, once all exist, restore them."""
        if operator.finished:
            return
        tick, leases, sink, history = shared
        needs_lease_backup = self.config.case in ("lease", "both") and operator.lease_backup is None
        needs_sink_backup = self.config.case in ("sink", "both") and operator.sink_backup is None
        progress = operator.progress + 1
        if needs_lease_backup:
            event = Event(tick, "operator", "backup", (("of", "lease"),), None)
            yield event, shared, operator._replace(lease_backup=leases, progress=progress)
        if needs_sink_backup:
            event = Event(tick, "operator", "backup", (("of", "sink"),), None)
            yield event, shared, operator._replace(sink_backup=sink, progress=progress)
        if needs_lease_backup or needs_sink_backup:
            return

        leases = operator.lease_backup or leases
        sink = operator.sink_backup or sink
        action = "put_back"
        findings = None
        if self.config.reconciled:
            action = "put_back, reconcile"
            findings, leases, sink = self.run_reconcile(leases, sink)
            reported = any(finding.what == "value" for finding in findings)
            history = history._replace(mismatch_reported=reported)
        history = update_history(
            Observation(history, tick, recorded_result(leases), document_value(leases, sink))
        )
        event = Event(tick, "operator", action, (("of", self.config.case),), findings)
        finished = OperatorState(progress=OPERATOR_FINISHED, finished=True)
        yield event, SharedState(tick, leases, sink, history), finished

    def _run_reconcile(
        self, leases: Snapshot, sink: Snapshot
    ) -> tuple[list[Finding], Snapshot, Snapshot]:
        """Run `reconcile`, and return its findings and the resulting snapshots."""
        snapshots = {"leases": leases, "sink": sink}
        tables = self.world.proxies("operator", snapshots, tick=0, events=[])
        findings = reconcile(*tables, margin=1000)  # the default depends on the time
        return findings, snapshots["leases"], snapshots["sink"]
