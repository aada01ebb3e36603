"""Run the scenarios of the page's walkthrough, recording both stores after every call.

The scenarios differ in when worker A resumes. The last one must match `results.json`.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

from experiment.checker.properties import Past
from experiment.checker.state import Event, Memory, program_of
from experiment.checker.transitions import Moves, Scene, Worker
from experiment.checker.world import Row, World
from run_experiment import Document, ExperimentError, plain

ARCHIVED = ("unfenced", "fenced")  # nobody checks, or the file compares numbers
NIGHTS = {  # when A wakes, in minutes after 12:00: who makes the next call, and when
    "5": "0 A, 5 A, 5 A, 10 B",
    "10": "0 A, 10 A, 10 A, 10 B, 10 B, 10 B",
    "11": "0 A, 10 B, 10 B, 10 B, 11 A, 11 A",
}


def nights(scenarios: Document) -> Document:
    """Run each scenario without and with fencing, and check the last against `scenarios`."""
    found = {
        wakes: {strategy: [*played(strategy, schedule)] for strategy in ARCHIVED}
        for wakes, schedule in NIGHTS.items()
    }
    for strategy in ARCHIVED:
        events = scenarios[strategy]["events"]
        now = [{key: step[key] for key in events[0]} for step in found["11"][strategy]]
        if now != events:
            raise ExperimentError(
                f"cannot build the page: scenario {strategy} differs from results.json:"
                f" expected {events}, got {now}"
            )
    return found


def played(strategy: str, schedule: str) -> Iterator[Document]:
    """Run the calls in `schedule`, and yield each event with the resulting rows."""
    with closing(World(Row(strategy), ":memory:", ":memory:")) as world:
        moves, program = Moves(Row(strategy), world), program_of(strategy)
        values = {"A": "old", "B": "new"}
        workers = {name: Worker(Memory(name, new), program) for name, new in values.items()}
        scene = Scene(0, world.start["leases"], world.start["sink"], Past())
        for tick, actor in (turn.split() for turn in schedule.split(", ")):
            now = scene._replace(tick=int(tick))
            event, scene, workers[actor] = called(moves, now, workers[actor])
            found = event._replace(arguments=dict(event.arguments))._asdict()
            rows = {"leases": [*scene.leases], "sink": [*scene.sink]}
            yield plain({**found, **rows, "broken": scene.past.broken})


def called(moves: Moves, scene: Scene, worker: Worker) -> tuple[Event, Scene, Worker]:
    """Run a worker's next call, including any clock read that precedes it."""
    for event, after, went_on in moves.worked(scene, worker):
        return (event, after, went_on) if event else called(moves, after, went_on)
    raise ExperimentError(f"invalid schedule: worker {worker.memory.owner} has no calls left")
