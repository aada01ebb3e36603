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

See docs/concepts/model-checker.md for the results and the limits of the model.
"""

from __future__ import annotations

import gc
from collections.abc import Callable
from contextlib import closing, nullcontext
from functools import cache
from typing import NamedTuple

from experiment.adapters.stores import fresh, load_store
from experiment.checker.properties import PROPERTY_NAMES, SAFETY_PROPERTIES, stuck
from experiment.checker.state import Event, WorkerVariables
from experiment.checker.symmetry import WORKER_NAMES, rename_workers
from experiment.checker.transitions import Model, State
from experiment.checker.world import Row, Snapshot, World, document_value, recorded_result
from run_experiment import Document, plain


class PathNode(NamedTuple):
    """The shortest way to a state, or to one that is alike but for the workers' names."""

    places: tuple[int, ...]  # where in the state each of the movers stands who go this way
    before: PathNode | None = None
    move: int = 0  # which of the moves that were possible led here; first, which beginning it is
    length: int = 0


class Search(Model):
    """The search of one row of the tables."""

    def __init__(self, row: Row, world: World) -> None:
        super().__init__(row, world)
        self.states = 0
        self.counts = {
            name: [0, 0] for name in PROPERTY_NAMES
        }  # schedules (for stuck: states); the broken
        self.shortest: dict[str, PathNode] = {}
        self.namings = world.namings
        self.stuck, self.judged = cache(self.left_alone), cache(self.broken_in)
        self.named, self.chosen = cache(self.names_of), cache(self.lowest)

    def names_of(self, part: int) -> list[int]:
        """Return the numbers of a scene or a mover under each naming of the workers."""
        return [self.number(rename_workers(self.parts[part], one.names)) for one in self.namings]

    def lowest(self, scene: int) -> list[int]:
        """Return the namings under which a scene has its lowest number; none for its own alone."""
        numbers = self.named(scene)
        found = [one for one, number in enumerate(numbers) if number == min(numbers)]
        return found if found != [0] else []

    def under(self, naming: int, state: State) -> State:
        """Return a state as it is under another naming of the workers."""
        (scene, movers), places = state, self.namings[naming].places
        order = [self.named(movers[place])[naming] for place in places]
        return State(self.named(scene)[naming], tuple(order))

    def run(self, tell: Callable[[int], object]) -> Document:
        """Go through the states by age, and return the row's cells.

        When a state is reached, all that lead to it have been: the count of the schedules that do,
        and the shortest of them, are final.
        """
        start = PathNode(self.namings[0].places)
        ages: dict[int, dict[State, tuple[int, PathNode]]] = {0: {}}
        for number, state in enumerate(self.beginnings()):
            self.reach(ages[0], state, 1, start, number)
        while ages:
            age = min(ages)
            tell(self.states)
            for state, (count, node) in ages.pop(age).items():
                self.note(state, node)
                ended = True
                for move, (_, grown, after) in enumerate(self.moves(state, node.places)):
                    ended = False
                    self.reach(ages.setdefault(age + grown, {}), after, count, node, move)
                if ended:
                    broken = self.parts[state.scene].past.broken
                    for name in SAFETY_PROPERTIES:
                        self.counts[name][0] += count
                        self.counts[name][1] += count * (name in broken)
        return {name: self.cell(name) for name in PROPERTY_NAMES}

    def reach(
        self,
        ways: dict[State, tuple[int, PathNode]],
        state: State,
        count: int,
        node: PathNode,
        move: int,
    ) -> None:
        """Count the schedules that lead to a state by this move, and keep the shortest of all.

        Of states that are alike but for the workers' names, one stands for all.
        """
        naming = 0
        if namings := self.chosen(state.scene):
            state, naming = min([(self.under(naming, state), naming) for naming in namings])
        before, known = ways.get(state, (0, None))
        if known is None or node.length + 1 < known.length:
            places = node.places
            if naming:
                places = tuple(map(self.namings[naming].places.index, places))
            known = PathNode(places, node, move, node.length + 1)
        ways[state] = before + count, known

    def note(self, state: State, node: PathNode) -> None:
        """Note what is broken in a state, and the shortest way to it."""
        alike = len(self.namings)
        if namings := self.chosen(state.scene):  # some of them may change nothing
            alike //= [self.under(naming, state) for naming in namings].count(state)
        self.states += alike
        unfinished, broken = self.judged(state.scene)
        self.counts["stuck"][0] += alike * unfinished
        self.counts["stuck"][1] += alike * ("stuck" in broken)
        for name in broken:
            if name not in self.shortest or node.length < self.shortest[name].length:
                self.shortest[name] = node

    def broken_in(self, scene: int) -> tuple[bool, dict[str, list[Event]]]:
        """Return whether work is unfinished in a scene, and what is broken there.

        With "stuck" come the calls of a fresh worker, which show it.
        """
        _, leases, sink, past = self.parts[scene]
        broken: dict[str, list[Event]] = {name: [] for name in past.broken}
        unfinished = recorded_result({"leases": leases}) is None
        if unfinished and (alone := self.stuck(leases, sink)):
            broken["stuck"] = alone
        return unfinished, broken

    def left_alone(self, leases: Snapshot, sink: Snapshot) -> list[Event]:
        """Let a fresh worker do unfinished work, past every deadline; return its calls if stuck."""
        halves, events = {"leases": leases, "sink": sink}, list[Event]()
        fresh = WorkerVariables(name := WORKER_NAMES[self.row.workers], name.lower())
        self.world.live(fresh, self.program, halves, 100, events)
        return events if stuck(recorded_result(halves), document_value(halves), fresh.value) else []

    def cell(self, name: str) -> Document:
        """Return the verdict on a guarantee, its counts, and a shortest schedule that breaks it."""
        verdict = "holds" if self.stale else "unknown"  # where no stale write was ever tried
        events = list[Event]()
        if name in self.shortest:
            verdict, events = "broken", self.played(self.shortest[name], name)
        told = [plain(event._replace(arguments=dict(event.arguments))) for event in events]
        schedules, broken = self.counts[name]
        return {"verdict": verdict, "schedules": schedules, "broken": broken, "shortest": told}

    def played(self, node: PathNode, name: str) -> list[Event]:
        """Go a way again on which a guarantee is broken, and return what happens."""
        moves = list[int]()
        while node.before:
            moves.append(node.move)
            node = node.before
        state, events = [*self.beginnings()][moves.pop()], list[Event]()
        while moves:
            event, _, state = [*self.moves(state)][moves.pop()]
            events += [event] if event else []
        return events + self.judged(state.scene)[1][name]


def explore(row: Row, tell: Callable[[int], object] = lambda _: None) -> tuple[Document, int, int]:
    """Search a row; return its cells, how many states it has, and how many calls were made."""
    memory = nullcontext((":memory:", ":memory:"))  # the answers are the same, the disk is spared
    places = fresh(load_store(row.store)) if row.store else memory
    with places as (leases, sink), closing(World(row, leases, sink)) as world:
        search = Search(row, world)
        gc.disable()  # all that is made is kept; to look through it again and again takes a third
        try:
            return search.run(tell), search.states, len(world.known)
        finally:
            gc.enable()
