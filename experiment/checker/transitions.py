"""The model's states and transitions: worker steps, clock ticks, backups and restores."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from functools import cache, partial
from typing import Any, NamedTuple, TypeVar

from experiment.checker.properties import History, Observation, update_history
from experiment.checker.state import CLOCK, Event, Program, WorkerVariables, program_of, run_step
from experiment.checker.symmetry import WORKER_NAMES
from experiment.checker.world import Call, Row, Snapshot, World, document_value, recorded_result
from leases import Finding, reconcile
from run_experiment import Document, ExperimentError, StoreProxy

LAST_TICK, TTL_TICKS = 3, 2  # the ticks are 0 to 3, a ttl is 2


class WorkerState(NamedTuple):
    """A worker between two of its calls; `age` only grows, and orders the states."""

    memory: WorkerVariables
    program: Program = ()  # what is left of it
    answers: tuple[Any, ...] = ()  # those of the step that it is in
    age: int = 0


class StepSuspended(BaseException):
    """Stops a step at its first call without an answer; a handler for errors doesn't keep it."""


@cache
def replay_step(worker: WorkerState) -> tuple[Call | None, WorkerVariables]:
    """Run a worker's step anew on its answers; return its first call without one, or its end."""
    answers, unanswered = list(worker.answers), list[Call]()

    def make(store: str, name: str, arguments: Document) -> Any:
        """Answer from what is recorded, or stop."""
        if answers:
            return answers.pop(0)
        unanswered.append(Call(store, name, tuple(arguments.items())))
        raise StepSuspended

    stores = (StoreProxy(partial(make, store)) for store in ("leases", "sink"))
    try:
        memory = run_step(worker.program[0], worker.memory, *stores)
    except StepSuspended:
        return unanswered[0], worker.memory  # what a handler asks for on the way does not count
    return None, memory


@cache
def apply_response(worker: WorkerState, answer: Any) -> tuple[WorkerState, int]:
    """Return the worker after an answer, and the epoch that it has been announced, or 0.

    What is of no use any more is forgotten, so that equal states merge.
    """
    worker = worker._replace(answers=(*worker.answers, answer), age=worker.age + 1)
    call, memory = replay_step(worker)
    if call:
        return worker, 0
    announced = memory.lease.epoch if memory.lease and not worker.memory.lease else 0
    left = worker.program[1:]
    if not left or not memory.lease:
        return WorkerState(WorkerVariables(memory.owner, memory.value), age=1000), announced
    return WorkerState(memory._replace(now=0), left, (), worker.age // 10 * 10 + 10), announced


class Clock(NamedTuple):
    """The clock as one of those that can make the next move."""

    age: int = 0


class Operator(NamedTuple):
    """Who takes a backup of each store that is put back, once, and puts them back, once."""

    lease: Snapshot | None = None
    sink: Snapshot | None = None
    age: int = 0
    ended: bool = False


Actor = Clock | WorkerState | Operator


class SharedState(NamedTuple):
    """What all movers share."""

    tick: int
    leases: Snapshot
    sink: Snapshot
    past: History


class State(NamedTuple):
    """All that can matter for what comes: a scene and the movers, each by its number.

    There are many states, and numbers are compared faster than what they stand for.
    """

    scene: int
    movers: tuple[int, ...]


_Mover = TypeVar("_Mover", Clock, WorkerState, Operator)
Move = tuple["Event | None", SharedState, _Mover]  # what it leads to, and how its mover goes on


class Model:
    """The moves of one row of the tables."""

    def __init__(self, row: Row, world: World) -> None:
        self.row, self.world = row, world
        self.program = program_of(row.strategy, row.without)
        self.parts, self.numbers = list[Any](), dict[Any, int]()
        self.stale = False  # a stale write was attempted
        self.moved, self.mend = cache(self.moves_of), cache(self.reconciled)

    def number(self, part: SharedState | Actor) -> int:
        """Return the number of a scene or a mover, the same for equal ones."""
        number = self.numbers.setdefault(part, len(self.parts))
        if number == len(self.parts):
            self.parts.append(part)
        return number

    def beginnings(self) -> Iterator[State]:
        """Yield the states to begin in: each worker renews or does not, or there is a past.

        Before a restore, a predecessor has claimed, written and released, and nobody renews.
        """
        program, halves, past = self.program, dict(self.world.start), History()
        programs = [program]
        if "renew" not in self.row.without:
            programs.append((*program[:2], CLOCK, "renew", *program[2:]))
        if self.row.case:
            left = self.world.live(WorkerVariables("P", "p", TTL_TICKS), program[:3], halves, 0, [])
            self.world.alone("P", halves, 0, [])[0].release(left.lease, now=0)
            past, programs = History(announced=(1,), accepted=1), [program]
        scene = self.number(SharedState(0, halves["leases"], halves["sink"], past))
        for chosen in itertools.product(programs, repeat=self.row.workers):
            memories = (WorkerVariables(name, name.lower(), TTL_TICKS) for name in WORKER_NAMES)
            workers = map(WorkerState, memories, chosen)
            movers: list[Actor] = [Clock(), *workers, Operator(ended=not self.row.case)]
            yield State(scene, tuple(self.number(mover) for mover in movers))

    def moves(
        self, state: State, places: tuple[int, ...] = ()
    ) -> Iterator[tuple[Event | None, int, State]]:
        """Yield everything that can happen next, and by how much the state's age grows.

        `places` has the movers in another order than the state's own.
        """
        scene, movers = state
        for place in places or range(len(movers)):
            for event, age, after, went_on in self.moved(scene, movers[place]):
                yield event, age, State(after, (*movers[:place], went_on, *movers[place + 1 :]))

    def moves_of(self, scene: int, mover: int) -> list[tuple[Event | None, int, int, int]]:
        """Return the next moves of one mover."""
        before = self.parts[mover]
        kinds: Any = {Clock: self.ticked, WorkerState: self.worked, Operator: self.restored}
        return [
            (event, went_on.age - before.age, self.number(after), self.number(went_on))
            for event, after, went_on in kinds[type(before)](self.parts[scene], before)
        ]

    def ticked(self, scene: SharedState, clock: Clock) -> Iterator[Move[Clock]]:
        """Let the clock go on."""
        if scene.tick < LAST_TICK:
            yield None, scene._replace(tick=scene.tick + 1), Clock(clock.age + 1)

    def worked(self, scene: SharedState, worker: WorkerState) -> Iterator[Move[WorkerState]]:
        """Let a worker read the clock or make its next call, and judge the guarantees."""
        if not worker.program:
            return
        tick, leases, sink, past = scene
        if worker.program[0] == CLOCK:
            memory = worker.memory._replace(now=tick)
            yield None, scene, WorkerState(memory, worker.program[1:], age=worker.age + 10)
            return
        call, _ = replay_step(worker)
        if call is None:
            raise ExperimentError(f"a step of worker {worker.memory.owner} makes no store call")
        if call.store == "leases":
            answer, leases = self.world.make(leases, call)
        else:
            answer, sink = self.world.make(sink, call)
        went_on, announced = apply_response(worker, answer)
        lease = worker.memory.lease
        epoch, deadline = (lease.epoch, lease.deadline) if lease else (0, 0)
        if call.name in ("write", "guard") and epoch < max(past.announced):
            self.stale = True
        if answer not in ("written", "committed"):
            epoch = 0
        halves = {"leases": leases, "sink": sink}
        said = (recorded_result(halves), document_value(halves))
        past = update_history(Observation(past, tick, *said, epoch, deadline, announced))
        event = Event(tick, worker.memory.owner, call.name, call.arguments, answer)
        yield event, SharedState(tick, leases, sink, past), went_on

    def restored(self, scene: SharedState, operator: Operator) -> Iterator[Move[Operator]]:
        """Let the operator take a backup that is missing or, if none is, put all of them back."""
        if operator.ended:
            return
        tick, leases, sink, past = scene
        halves = {"lease": leases, "sink": sink}
        wanted = [name for name in halves if self.row.case in (name, "both")]
        missing = [name for name in wanted if getattr(operator, name) is None]
        for name in missing:
            saved: Document = {name: halves[name], "age": operator.age + 1}
            event = Event(tick, "operator", "backup", (("of", name),), None)
            yield event, scene, operator._replace(**saved)
        if not missing:
            leases, sink = operator.lease or leases, operator.sink or sink
            call, found = "put_back", None
            if self.row.mended:
                call, (found, leases, sink) = "put_back, reconcile", self.mend(leases, sink)
                past = past._replace(named="value" in [finding.what for finding in found])
            after = {"leases": leases, "sink": sink}
            past = update_history(
                Observation(past, tick, recorded_result(after), document_value(after))
            )
            event = Event(tick, "operator", call, (("of", self.row.case),), found)
            yield event, SharedState(tick, leases, sink, past), Operator(age=9, ended=True)

    def reconciled(
        self, leases: Snapshot, sink: Snapshot
    ) -> tuple[list[Finding], Snapshot, Snapshot]:
        """Run reconcile on these rows; return what it found, and the rows that it left."""
        halves = {"leases": leases, "sink": sink}
        stores: Any = self.world.alone("operator", halves, 0, [])
        return reconcile(*stores), halves["leases"], halves["sink"]
