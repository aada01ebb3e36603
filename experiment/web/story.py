"""Run the scenarios of the page's walkthrough, recording both stores after every call.

The scenarios differ in when worker A resumes. The last one must match `results.json`.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

from experiment.checker.properties import History
from experiment.checker.state import Event, WorkerVariables, program_of
from experiment.checker.transitions import Model, SharedState, WorkerState
from experiment.checker.world import Row, World
from run_experiment import Document, ExperimentError, plain

WALKTHROUGH_STRATEGIES = ("unfenced", "fenced")  # nobody checks, or the file compares numbers
SCHEDULES = {  # when A wakes, in minutes after 12:00: who makes the next call, and when
    "5": "0 A, 5 A, 5 A, 10 B",
    "10": "0 A, 10 A, 10 A, 10 B, 10 B, 10 B",
    "11": "0 A, 10 B, 10 B, 10 B, 11 A, 11 A",
}


def record_walkthrough(scenarios: Document) -> Document:
    """Run each scenario without and with fencing, and check the last against `scenarios`."""
    found = {
        wakes: {
            strategy: [*run_schedule(strategy, schedule)] for strategy in WALKTHROUGH_STRATEGIES
        }
        for wakes, schedule in SCHEDULES.items()
    }
    for strategy in WALKTHROUGH_STRATEGIES:
        events = scenarios[strategy]["events"]
        now = [{key: step[key] for key in events[0]} for step in found["11"][strategy]]
        if now != events:
            raise ExperimentError(
                f"cannot build the page: scenario {strategy} differs from results.json:"
                f" expected {events}, got {now}"
            )
    return found


def run_schedule(strategy: str, schedule: str) -> Iterator[Document]:
    """Run the calls in `schedule`, and yield each event with the resulting rows."""
    with closing(World(Row(strategy), ":memory:", ":memory:")) as world:
        moves, program = Model(Row(strategy), world), program_of(strategy)
        values = {"A": "old", "B": "new"}
        workers = {
            name: WorkerState(WorkerVariables(name, new), program) for name, new in values.items()
        }
        scene = SharedState(0, world.start["leases"], world.start["sink"], History())
        for tick, actor in (turn.split() for turn in schedule.split(", ")):
            now = scene._replace(tick=int(tick))
            event, scene, workers[actor] = run_next_call(moves, now, workers[actor])
            found = event._replace(arguments=dict(event.arguments))._asdict()
            rows = {"leases": [*scene.leases], "sink": [*scene.sink]}
            yield plain({**found, **rows, "broken": scene.past.broken})


def run_next_call(
    moves: Model, scene: SharedState, worker: WorkerState
) -> tuple[Event, SharedState, WorkerState]:
    """Run a worker's next call, including any clock read that precedes it."""
    for event, after, went_on in moves.worked(scene, worker):
        return (event, after, went_on) if event else run_next_call(moves, after, went_on)
    raise ExperimentError(f"invalid schedule: worker {worker.memory.owner} has no calls left")
