"""Record the model checker's transitions as lookup tables that the page replays.

A call's result depends only on the call and the stored row, a worker's next call only on its state
and that result, and a violation only on the fields of `Deed`. A few hundred entries therefore
describe thousands of states. Each entry is checked against every transition that it represents.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Hashable, Iterable, Iterator
from contextlib import closing
from typing import Any, NamedTuple, TypeVar

from experiment.checker.properties import History
from experiment.checker.search import Search
from experiment.checker.state import Event
from experiment.checker.transitions import (
    LAST_TICK,
    Move,
    Operator,
    SharedState,
    WorkerState,
    replay_step,
)
from experiment.checker.world import Call, Row, Snapshot, World
from run_experiment import Document, ExperimentError, plain, send_message

_Key = TypeVar("_Key", bound=Hashable)
_Value = TypeVar("_Value")
LeaseView = (
    tuple[int, int] | str | None
)  # epoch and deadline of the lease that a worker believes in
Found = tuple[Document, int, Document]  # a row's cells, its states, and the entries of its moves


class PropertyInputs(NamedTuple):
    """All of a move that a guarantee can depend on."""

    past: History
    tick: int
    before: LeaseView
    after: LeaseView
    answer: Any
    leases: Snapshot
    sink: Snapshot


class ValueTable(dict[str, int]):
    """Numbers each distinct value, as JSON has it, so that an entry is a few small numbers."""

    def of(self, value: object) -> int:
        """Give a value's number."""
        short = (
            tuple(value) if type(value) is Snapshot else value
        )  # its names stand in the page once
        return self.setdefault(json.dumps(plain(short)), len(self))

    def values_in_order(self) -> list[Any]:
        """Give the values, each in the place that its number names."""
        return [json.loads(text) for text in self]


class Recorder(Search):
    """A search that remembers how each of its moves came about."""

    def __init__(self, row: Row, world: World) -> None:
        super().__init__(row, world)
        self.namings = self.namings[:1]  # on the page, either worker may be the first
        self.made: dict[tuple[Snapshot, Call], tuple[Any, Snapshot]] = {}
        self.read: dict[tuple[WorkerState, int], WorkerState] = {}
        self.told: dict[tuple[WorkerState, Any], WorkerState] = {}
        self.mended: dict[tuple[Snapshot, Snapshot], tuple[Any, Snapshot, Snapshot]] = {}
        self.deeds: dict[PropertyInputs, History] = {}
        self.alone: dict[tuple[Snapshot, Snapshot], list[Event]] = {}

    def worked(self, scene: SharedState, worker: WorkerState) -> Iterator[Move[WorkerState]]:
        """Let a worker make its move, and take that apart."""
        for event, after, went_on in super().worked(scene, worker):
            if event is None:
                record_entry(self.read, (worker, scene.tick), went_on)
            else:
                call: Any = replay_step(worker)[0]  # there is one, since it was answered
                old, new = ((one.leases, one.sink)[call.store == "sink"] for one in (scene, after))
                record_entry(self.made, (old, call), (event.answer, new))
                record_entry(self.told, (worker, event.answer), went_on)
                self.remember(scene, event, after, (lease_view(worker), lease_view(went_on)))
            yield event, after, went_on

    def restored(self, scene: SharedState, operator: Operator) -> Iterator[Move[Operator]]:
        """Let the operator go on; remember what was put back, and what `reconcile` made of it."""
        for event, after, went_on in super().restored(scene, operator):
            if event and went_on.ended:
                if self.row.mended:
                    halves = operator.lease or scene.leases, operator.sink or scene.sink
                    record_entry(self.mended, halves, (event.answer, after.leases, after.sink))
                self.remember(scene, event, after, ("operator", None))
            yield event, after, went_on

    def remember(
        self,
        scene: SharedState,
        event: Event,
        after: SharedState,
        beliefs: tuple[LeaseView, LeaseView],
    ) -> None:
        """Remember what a move has broken."""
        answer = tuple(event.answer) if type(event.answer) is list else event.answer
        deed = PropertyInputs(scene.past, scene.tick, *beliefs, answer, after.leases, after.sink)
        record_entry(self.deeds, deed, after.past)

    def left_alone(self, leases: Snapshot, sink: Snapshot) -> list[Event]:
        """Remember where a fresh worker would be stuck."""
        if events := super().left_alone(leases, sink):
            self.alone[leases, sink] = events
        return events


def record_entry(known: dict[_Key, _Value], key: _Key, value: _Value) -> None:
    """Remember a value; the same key may never have another."""
    if known.setdefault(key, value) != value:
        raise ExperimentError(
            "cannot build the page: a transition is not deterministic:"
            f" {key} produced both {known[key]} and {value}"
        )


def lease_view(worker: WorkerState) -> LeaseView:
    """Give the lease that a worker believes in."""
    lease = worker.memory.lease
    return (lease.epoch, lease.deadline) if lease else None


def next_call(worker: WorkerState) -> Document:
    """Give the call that a worker makes next."""
    call, _ = replay_step(worker)
    return call_to_json(call) if call else {}


def call_to_json(call: Call) -> Document:
    """Give a call as the page has it."""
    return {"store": call.store, "name": call.name, "arguments": dict(call.arguments)}


class WorkerAutomaton:
    """The workers as the page has them: one that may yet do this or that is one worker.

    Whether a worker renews is settled in the search before it begins, and on the page by whoever
    plays, at the moment when it matters.
    """

    def __init__(self, search: Recorder, numbers: ValueTable) -> None:
        self.search, self.numbers = search, numbers
        self.places: dict[frozenset[WorkerState], int] = {}
        self.nodes: list[Document] = []

    def place(self, workers: frozenset[WorkerState]) -> int:
        """Give the number of a worker that is one of these."""
        if workers not in self.places:
            self.places[workers] = len(self.nodes)
            self.nodes.append({})
            self.nodes[self.places[workers]].update(self.node(workers))
        return self.places[workers]

    def node(self, workers: frozenset[WorkerState]) -> Document:
        """Say what a worker believes, and where the clock and each call's answer lead it."""
        (believed,) = {lease_view(worker) for worker in workers}
        clock: dict[int, set[WorkerState]] = {}
        for (worker, tick), after in self.search.read.items():
            if worker in workers:
                clock.setdefault(tick, set()).add(after)
        calls: dict[int, dict[int, set[WorkerState]]] = {}
        for (worker, answer), after in self.search.told.items():
            if worker in workers:
                answers = calls.setdefault(self.numbers.of(next_call(worker)), {})
                answers.setdefault(self.numbers.of(answer), set()).add(after)
        return {
            "belief": self.numbers.of(believed),
            "clock": {tick: self.place(frozenset(after)) for tick, after in clock.items()},
            "calls": {
                call: {answer: self.place(frozenset(after)) for answer, after in answers.items()}
                for call, answers in calls.items()
            },
        }


def record(row: Row, tell: Callable[[int], object] = lambda _: None) -> Found:
    """Search a row of the tables, and take its moves apart."""
    with closing(World(row, ":memory:", ":memory:")) as world:
        search = Recorder(row, world)
        return search.run(tell), search.states, entries(search)


def work(row: Document) -> Found:
    """Record a row in a process of its own, telling how many states it has seen."""
    return record(Row(**row), send_message)


def columns(entries: Iterable[Iterable[int]]) -> list[list[int]]:
    """Turn rows into columns."""
    return [list(column) for column in zip(*entries, strict=True)]


def entries(search: Recorder) -> Document:
    """Write down what a search remembers: each value by its number, and column by column.

    Columns are what a compressor makes the least of.
    """
    numbers, pasts = ValueTable(), ValueTable()
    of, casting, beginnings = (
        numbers.of,
        WorkerAutomaton(search, numbers),
        list(search.beginnings()),
    )
    begun: SharedState = search.parts[beginnings[0].scene]
    movers = ([search.parts[mover] for mover in state.movers] for state in beginnings)
    _, *actors, _ = zip(*movers, strict=True)  # the clock, the workers, the operator
    pasts.of(begun.past)
    return {
        "case": search.row.case,
        "mended": search.row.mended,
        "last": LAST_TICK,
        "start": [of(begun.leases), of(begun.sink)],
        "workers": [casting.place(frozenset(workers)) for workers in actors],
        "nodes": casting.nodes,
        "made": columns(
            [of(half), of(call_to_json(call)), of(answer), of(left)]
            for (half, call), (answer, left) in search.made.items()
        ),
        "restored": columns(map(of, (*key, *found)) for key, found in search.mended.items()),
        "judged": columns(
            [pasts.of(deed.past), deed.tick, *map(of, deed[2:]), pasts.of(past)]
            for deed, past in search.deeds.items()
            if past != deed.past
        ),
        "stuck": [
            [*map(of, halves), [[of(event.call), of(event.answer)] for event in events]]
            for halves, events in search.alone.items()
        ],
        "pasts": [past["broken"] for past in pasts.values_in_order()],
        "values": numbers.values_in_order(),
    }
