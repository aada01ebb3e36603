"""The model checker: explore every interleaving for one strategy and restore case.

A worker is a short program: read the clock, claim or take over, optionally renew, write, complete.
It can be paused between any two store calls, including those inside `take_over`, and may never
resume, so the properties are evaluated after every call. Reading the clock is a separate step,
because a paused worker passes an outdated `now`. A worker calls `complete` even after a rejected
write, so the results do not depend on its error handling.

Interleavings that reach the same state are merged and counted, as are states that differ only in
the workers' names. Each distinct call on each distinct row is executed on the store and cached.

In a restore case, an earlier worker has already claimed, written and released. Each affected store
is backed up once at any point and restored once at any later point. In the reconciled cases,
`reconcile` runs immediately after the restore, before any other call.

See docs/reference/experiment.md for the results and the limits of the model.
"""

import gc
from collections.abc import Callable
from contextlib import closing, nullcontext
from functools import cache
from typing import NamedTuple

from experiment.adapters.stores import fresh, load_store
from experiment.checker.properties import PROPERTY_NAMES, SAFETY_PROPERTIES, stuck
from experiment.checker.state import Event, WorkerVariables
from experiment.checker.symmetry import WORKER_NAMES, rename_workers
from experiment.checker.transitions import Model, SharedState, State
from experiment.checker.world import ModelConfig, Snapshot, World, document_value, recorded_result
from run_experiment import JsonObject

TICK_AFTER_ALL_DEADLINES = 100
IDENTITY = 0  # the index of the permutation that renames no worker


class PathNode(NamedTuple):
    """The last move on the shortest path to a state, or to a symmetric one."""

    positions: tuple[int, ...]  # where each of the path's actors is in the canonical state
    parent: PathNode | None = None
    move: int = 0  # an index into the parent's moves; at the start, into the initial states
    length: int = 0


# States of equal progress, each with the number of paths that reach it and the shortest of them.
Level = dict[State, tuple[int, PathNode]]


class Search(Model):
    """An exhaustive search of one configuration's states."""

    def __init__(self, config: ModelConfig, world: World) -> None:
        super().__init__(config, world)
        self.permutations = world.permutations
        self.state_count = 0
        # For each property, these count interleavings. For "stuck", they count states.
        self.checked_counts = dict.fromkeys(PROPERTY_NAMES, 0)
        self.violation_counts = dict.fromkeys(PROPERTY_NAMES, 0)
        self.shortest: dict[str, PathNode] = {}
        self.evaluate = cache(self._evaluate)
        self.stuck_trace = cache(self._stuck_trace)
        self.permuted_ids = cache(self._permuted_ids)
        self.canonical_permutations = cache(self._canonical_permutations)

    def run(self, on_progress: Callable[[int], object]) -> JsonObject:
        """Visit every state, and return the results by property.

        States are visited in order of progress, and so after all their predecessors. By then, the
        number of paths to a state and the shortest of them are final.
        """
        root = PathNode(self.permutations[IDENTITY].positions)
        levels: dict[int, Level] = {0: {}}
        for index, state in enumerate(self.initial_states()):
            self.enqueue(levels[0], state, 1, root, index)
        while levels:
            progress = min(levels)
            on_progress(self.state_count)
            for state, (path_count, node) in levels.pop(progress).items():
                self.visit(state, node)
                is_final = True
                for move, (_, gain, successor) in enumerate(self.moves(state, node.positions)):
                    is_final = False
                    level = levels.setdefault(progress + gain, {})
                    self.enqueue(level, successor, path_count, node, move)
                if is_final:
                    for name in SAFETY_PROPERTIES:
                        self.checked_counts[name] += path_count
                    for name in self.parts[state.shared_id].history.broken:
                        self.violation_counts[name] += path_count
        return {name: self.property_result(name) for name in PROPERTY_NAMES}

    def enqueue(
        self, level: Level, state: State, path_count: int, parent: PathNode, move: int
    ) -> None:
        """Add the paths that reach a state by one move, and keep the shortest path overall.

        Symmetric states are represented by the smallest of them, the canonical state.
        """
        permutation = IDENTITY
        if candidates := self.canonical_permutations(state.shared_id):
            state, permutation = min([(self.permute(state, index), index) for index in candidates])
        previous_count, shortest = level.get(state, (0, None))
        if shortest is None or parent.length + 1 < shortest.length:
            positions = parent.positions
            if permutation != IDENTITY:
                positions = tuple(map(self.permutations[permutation].positions.index, positions))
            shortest = PathNode(positions, parent, move, parent.length + 1)
        level[state] = previous_count + path_count, shortest

    def visit(self, state: State, node: PathNode) -> None:
        """Count the states that a canonical state represents, and record its violations."""
        represented = len(self.permutations)
        if candidates := self.canonical_permutations(state.shared_id):
            # Permutations that map the state to itself produce no further states.
            represented //= [self.permute(state, index) for index in candidates].count(state)
        self.state_count += represented
        unfinished, violations = self.evaluate(state.shared_id)
        if unfinished:
            self.checked_counts["stuck"] += represented
        if "stuck" in violations:
            self.violation_counts["stuck"] += represented
        for name in violations:
            if name not in self.shortest or node.length < self.shortest[name].length:
                self.shortest[name] = node

    def _evaluate(self, shared_id: int) -> tuple[bool, dict[str, list[Event]]]:
        """Return whether the work is unfinished, and the violated properties.

        Each property maps to the further calls that demonstrate it. Only "stuck" has any.
        """
        shared: SharedState = self.parts[shared_id]
        violations: dict[str, list[Event]] = {name: [] for name in shared.history.broken}
        unfinished = recorded_result(shared.leases) is None
        if unfinished and (events := self.stuck_trace(shared.leases, shared.sink)):
            violations["stuck"] = events
        return unfinished, violations

    def _stuck_trace(self, leases: Snapshot, sink: Snapshot) -> list[Event]:
        """Run a new worker after all leases expire. Return its calls if it fails, otherwise []."""
        name = WORKER_NAMES[self.config.workers]
        worker = WorkerVariables(owner=name, value=name.lower())
        snapshots = {"leases": leases, "sink": sink}
        events: list[Event] = []
        self.world.run_uninterrupted(
            worker, self.program, snapshots, TICK_AFTER_ALL_DEADLINES, events
        )
        result = recorded_result(snapshots["leases"])
        value = document_value(snapshots["leases"], snapshots["sink"])
        return events if stuck(result, value, worker.value) else []

    def _permuted_ids(self, part_id: int) -> list[int]:
        """Return the ID of a part of a state under each permutation."""
        return [
            self.intern(rename_workers(self.parts[part_id], permutation.names))
            for permutation in self.permutations
        ]

    def _canonical_permutations(self, shared_id: int) -> list[int]:
        """Return the permutations that minimize a shared state's ID; [] if only IDENTITY does."""
        ids = self.permuted_ids(shared_id)
        indexes = [index for index, permuted_id in enumerate(ids) if permuted_id == min(ids)]
        return [] if indexes == [IDENTITY] else indexes

    def permute(self, state: State, permutation: int) -> State:
        """Return a state with its workers renamed."""
        shared_id, actors = state
        positions = self.permutations[permutation].positions
        permuted = [self.permuted_ids(actors[position])[permutation] for position in positions]
        return State(self.permuted_ids(shared_id)[permutation], tuple(permuted))

    def property_result(self, name: str) -> JsonObject:
        """Return a property's verdict, counts and shortest counterexample."""
        if name in self.shortest:
            verdict = "broken"
            events = self.counterexample(name)
        else:
            verdict = "holds" if self.stale_write_attempted else "unknown"
            events = []
        return {
            "verdict": verdict,
            "schedules": self.checked_counts[name],
            "broken": self.violation_counts[name],
            "shortest": [event.as_json() for event in events],
        }

    def counterexample(self, name: str) -> list[Event]:
        """Replay the shortest path that violates a property, and return its calls."""
        node = self.shortest[name]
        moves = []
        while node.parent:
            moves.append(node.move)
            node = node.parent
        state = list(self.initial_states())[moves.pop()]
        events = []
        for move in reversed(moves):
            event, _, state = list(self.moves(state))[move]
            if event:
                events.append(event)
        _, violations = self.evaluate(state.shared_id)
        return events + violations[name]


class SearchResult(NamedTuple):
    """The results for one configuration."""

    properties: JsonObject
    state_count: int
    call_count: int  # the number of distinct store calls


def explore(
    config: ModelConfig, on_progress: Callable[[int], object] = lambda _: None
) -> SearchResult:
    """Check one configuration, periodically passing the number of states to `on_progress`."""
    in_memory = nullcontext((":memory:", ":memory:"))  # the same responses, without disk I/O
    locations = fresh(load_store(config.store)) if config.store else in_memory
    with locations as (leases, sink), closing(World(config, leases, sink)) as world:
        search = Search(config, world)
        gc.disable()  # collections free almost nothing here, and would take a third of the time
        try:
            properties = search.run(on_progress)
            return SearchResult(properties, search.state_count, len(world.cache))
        finally:
            gc.enable()
