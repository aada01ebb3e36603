"""Run the scenarios of the page's walkthrough, recording both stores after every call.

The scenarios differ in when worker A resumes. The last one must match `results.json`.
"""

from collections.abc import Iterator
from contextlib import closing

from experiment.checker.properties import History
from experiment.checker.state import Event, WorkerVariables, program_of
from experiment.checker.transitions import Model, SharedState, WorkerState
from experiment.checker.world import ModelConfig, World
from run_experiment import ExperimentError, JsonObject, to_json_types

WALKTHROUGH_STRATEGIES = ("unfenced", "fenced")  # nobody checks, or the file compares numbers
# Keyed by the minute at which A resumes. Each lists the minute and the worker of every call.
SCHEDULES = {  # when A wakes, in minutes after 12:00: who makes the next call, and when
    "5": "0 A, 5 A, 5 A, 10 B",
    "10": "0 A, 10 A, 10 A, 10 B, 10 B, 10 B",
    "11": "0 A, 10 B, 10 B, 10 B, 11 A, 11 A",
}
RECORDED_SCHEDULE = "11"  # the one that results.json contains


def record_walkthrough(scenarios: JsonObject) -> JsonObject:
    """Run each scenario without and with fencing, and check the last against `scenarios`."""
    walkthrough = {
        minute: {
            strategy: list(run_schedule(strategy, schedule)) for strategy in WALKTHROUGH_STRATEGIES
        }
        for minute, schedule in SCHEDULES.items()
    }
    for strategy, frames in walkthrough[RECORDED_SCHEDULE].items():
        expected = scenarios[strategy]["events"]
        actual = [{key: frame[key] for key in Event._fields} for frame in frames]
        if actual != expected:
            raise ExperimentError(
                f"cannot build the page: scenario {strategy} differs from results.json:"
                f" expected {expected}, got {actual}"
            )
    return walkthrough


def run_schedule(strategy: str, schedule: str) -> Iterator[JsonObject]:
    """Run the calls in `schedule`, and yield each event with the resulting rows."""
    config = ModelConfig(strategy)
    workers = {
        "A": WorkerState(WorkerVariables(owner="A", value="old"), program_of(strategy)),
        "B": WorkerState(WorkerVariables(owner="B", value="new"), program_of(strategy)),
    }
    with closing(World(config, ":memory:", ":memory:")) as world:
        model = Model(config, world)
        shared = SharedState(0, world.initial["leases"], world.initial["sink"], History())
        for entry in schedule.split(", "):
            tick, actor = entry.split()
            shared = shared._replace(tick=int(tick))
            event, shared, workers[actor] = run_next_call(model, shared, workers[actor])
            yield {
                **event.as_json(),
                "leases": to_json_types(list(shared.leases)),
                "sink": to_json_types(list(shared.sink)),
                "broken": list(shared.history.broken),
            }


def run_next_call(
    model: Model, shared: SharedState, worker: WorkerState
) -> tuple[Event, SharedState, WorkerState]:
    """Run a worker's next call, including any clock read that precedes it."""
    while worker.program:
        event, shared, worker = next(model.worker_moves(shared, worker))
        if event:
            return event, shared, worker
    raise ExperimentError(f"invalid schedule: worker {worker.variables.owner} has no calls left")
