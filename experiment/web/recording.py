"""Record the model checker's transitions as lookup tables that the page replays.

A call's result depends only on the call and the stored row, a worker's next call only on its state
and that result, and a violation only on `PropertyInputs`. A few hundred entries therefore
describe thousands of states. Each entry is checked against every transition that it represents.
"""

import json
from collections.abc import Callable, Hashable, Iterable, Iterator
from contextlib import closing
from typing import Any, NamedTuple

from experiment.checker.properties import History
from experiment.checker.search import Search
from experiment.checker.state import Event
from experiment.checker.transitions import (
    LAST_TICK,
    Move,
    OperatorState,
    SharedState,
    WorkerState,
    next_call,
)
from experiment.checker.world import Call, ModelConfig, Snapshot, World
from run_experiment import ExperimentError, JsonObject, send_message, to_json_types

# The epoch and deadline of a worker's own copy of its lease, or "operator" for a restore.
LeaseView = tuple[int, int] | str | None


class PropertyInputs(NamedTuple):
    """Everything about a move that a property can depend on."""

    history: History
    tick: int
    lease_before: LeaseView
    lease_after: LeaseView
    response: object
    leases: Snapshot
    sink: Snapshot


class ValueTable:
    """Assigns an ID to each distinct JSON value, so that a table entry is a few small integers."""

    def __init__(self) -> None:
        self.ids: dict[str, int] = {}

    def intern(self, value: object) -> int:
        """Return a value's ID."""
        if isinstance(value, Snapshot):
            value = tuple(value)  # saves repeating the field names in the page
        return self.ids.setdefault(json.dumps(to_json_types(value)), len(self.ids))

    def values(self) -> list[Any]:
        """Return the values, indexed by ID."""
        return [json.loads(text) for text in self.ids]


class RecordingSearch(Search):
    """A search that records the inputs and results of every move."""

    def __init__(self, config: ModelConfig, world: World) -> None:
        super().__init__(config, world)
        # Disable symmetry reduction: on the page, either worker can move first.
        self.permutations = self.permutations[:1]
        self.store_calls: dict[tuple[Snapshot, Call], tuple[object, Snapshot]] = {}
        self.clock_reads: dict[tuple[WorkerState, int], WorkerState] = {}
        self.responses: dict[tuple[WorkerState, object], WorkerState] = {}
        self.reconciliations: dict[
            tuple[Snapshot, Snapshot], tuple[object, Snapshot, Snapshot]
        ] = {}
        self.histories: dict[PropertyInputs, History] = {}
        self.stuck_traces: dict[tuple[Snapshot, Snapshot], list[Event]] = {}

    def worker_moves(self, shared: SharedState, worker: WorkerState) -> Iterator[Move[WorkerState]]:
        """Record each move's effect on the store, the worker and the history."""
        for event, after, next_worker in super().worker_moves(shared, worker):
            if event is None:
                record_entry(self.clock_reads, (worker, shared.tick), next_worker)
            else:
                call = next_call(worker)
                old = shared.sink if call.store == "sink" else shared.leases
                new = after.sink if call.store == "sink" else after.leases
                record_entry(self.store_calls, (old, call), (event.answer, new))
                record_entry(self.responses, (worker, event.answer), next_worker)
                self.record_history(
                    shared, event, after, lease_view(worker), lease_view(next_worker)
                )
            yield event, after, next_worker

    def operator_moves(
        self, shared: SharedState, operator: OperatorState
    ) -> Iterator[Move[OperatorState]]:
        """Record each restore, and the effect of `reconcile` on the restored rows."""
        for event, after, next_operator in super().operator_moves(shared, operator):
            if event and next_operator.finished:
                if self.config.reconciled:
                    leases = operator.lease_backup or shared.leases
                    sink = operator.sink_backup or shared.sink
                    effect = (event.answer, after.leases, after.sink)
                    record_entry(self.reconciliations, (leases, sink), effect)
                self.record_history(shared, event, after, "operator", None)
            yield event, after, next_operator

    def record_history(
        self,
        before: SharedState,
        event: Event,
        after: SharedState,
        lease_before: LeaseView,
        lease_after: LeaseView,
    ) -> None:
        """Record the history after a move, which includes the violated properties."""
        response = tuple(event.answer) if isinstance(event.answer, list) else event.answer
        inputs = PropertyInputs(
            before.history,
            before.tick,
            lease_before,
            lease_after,
            response,
            after.leases,
            after.sink,
        )
        record_entry(self.histories, inputs, after.history)

    def _stuck_trace(self, leases: Snapshot, sink: Snapshot) -> list[Event]:
        """Record the snapshots from which a new worker cannot finish."""
        if events := super()._stuck_trace(leases, sink):
            self.stuck_traces[leases, sink] = events
        return events


def record_entry[Key: Hashable, Value](table: dict[Key, Value], key: Key, value: Value) -> None:
    """Add an entry to a table. Raise ExperimentError if the key already has a different value."""
    if table.setdefault(key, value) != value:
        raise ExperimentError(
            "cannot build the page: a transition is not deterministic:"
            f" {key} produced both {table[key]} and {value}"
        )


def lease_view(worker: WorkerState) -> LeaseView:
    """Return the epoch and deadline of a worker's lease, or None if it has none."""
    lease = worker.variables.lease
    return (lease.epoch, lease.deadline) if lease else None


def call_to_json(call: Call) -> JsonObject:
    """Return a call in the page's format."""
    return {"store": call.store, "name": call.name, "arguments": dict(call.arguments)}


class WorkerAutomaton:
    """The page's state machine for the workers, built by subset construction.

    The search decides at the start whether a worker renews, but the page's user decides when the
    choice arises. Each node is therefore the set of worker states that are still possible.
    """

    def __init__(self, search: RecordingSearch, values: ValueTable) -> None:
        self.search = search
        self.values = values
        self.node_ids: dict[frozenset[WorkerState], int] = {}
        self.nodes: list[JsonObject] = []

    def node_id(self, states: Iterable[WorkerState]) -> int:
        """Return the ID of the node for a set of states, building it if necessary."""
        key = frozenset(states)
        if key not in self.node_ids:
            self.node_ids[key] = len(self.nodes)
            self.nodes.append({})  # reserves the ID while the successors are built
            self.nodes[self.node_ids[key]] = self.build_node(key)
        return self.node_ids[key]

    def build_node(self, states: frozenset[WorkerState]) -> JsonObject:
        """Return a node: the worker's lease, and its successor for each tick and each response."""
        (lease,) = {lease_view(worker) for worker in states}
        by_tick: dict[int, set[WorkerState]] = {}
        for (worker, tick), successor in self.search.clock_reads.items():
            if worker in states:
                by_tick.setdefault(tick, set()).add(successor)
        by_call: dict[int, dict[int, set[WorkerState]]] = {}
        for (worker, response), successor in self.search.responses.items():
            if worker in states:
                call_id = self.values.intern(call_to_json(next_call(worker)))
                by_response = by_call.setdefault(call_id, {})
                by_response.setdefault(self.values.intern(response), set()).add(successor)
        return {
            "belief": self.values.intern(lease),
            "clock": self.edges(by_tick),
            "calls": {call_id: self.edges(successors) for call_id, successors in by_call.items()},
        }

    def edges(self, successors: dict[int, set[WorkerState]]) -> dict[int, int]:
        """Replace each set of successor states with its node ID."""
        return {label: self.node_id(states) for label, states in successors.items()}


class RecordedSearch(NamedTuple):
    """The results for one configuration, with the lookup tables that replay it."""

    properties: JsonObject
    state_count: int
    tables: JsonObject


def record(
    config: ModelConfig, on_progress: Callable[[int], object] = lambda _: None
) -> RecordedSearch:
    """Check one configuration, and record its moves."""
    with closing(World(config, ":memory:", ":memory:")) as world:
        search = RecordingSearch(config, world)
        properties = search.run(on_progress)
        return RecordedSearch(properties, search.state_count, encode_tables(search))


def run_job(config: JsonObject) -> RecordedSearch:
    """Record one configuration in a child process, sending state counts to the parent."""
    return record(
        ModelConfig(config["strategy"], config["case"], config["reconciled"]), send_message
    )


def transpose[Value](rows: Iterable[Iterable[Value]]) -> list[list[Value]]:
    """Turn rows into columns, which compress better."""
    return [list(column) for column in zip(*rows, strict=True)]


def encode_tables(search: RecordingSearch) -> JsonObject:
    """Encode a search's lookup tables for the page's scripts, replacing each value with its ID."""
    values = ValueTable()
    histories = ValueTable()
    automaton = WorkerAutomaton(search, values)

    def ids(*items: object) -> list[int]:
        return [values.intern(item) for item in items]

    states = list(search.initial_states())
    initial: SharedState = search.parts[states[0].shared_id]
    _clock, *workers, _operator = transpose(state.actor_ids for state in states)
    reconciliations = [(*before, *effect) for before, effect in search.reconciliations.items()]
    histories.intern(initial.history)  # the page starts with history 0
    return {
        "case": search.config.case,
        "mended": search.config.reconciled,
        "last": LAST_TICK,
        "start": ids(initial.leases, initial.sink),
        "workers": [
            automaton.node_id(search.parts[part_id] for part_id in worker) for worker in workers
        ],
        "nodes": automaton.nodes,
        "made": transpose(
            ids(before, call_to_json(call), response, after)
            for (before, call), (response, after) in search.store_calls.items()
        ),
        "restored": [ids(*column) for column in transpose(reconciliations)],
        "judged": transpose(
            [
                histories.intern(move.history),
                move.tick,
                *ids(move.lease_before, move.lease_after, move.response, move.leases, move.sink),
                histories.intern(history),
            ]
            for move, history in search.histories.items()
            if history != move.history
        ),
        "stuck": [
            [*ids(*snapshots), [ids(event.call, event.answer) for event in events]]
            for snapshots, events in search.stuck_traces.items()
        ],
        "pasts": [history["broken"] for history in histories.values()],
        "values": values.values(),
    }
