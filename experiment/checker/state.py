"""Immutable worker state, which lets the model checker compare and merge states."""

from typing import NamedTuple

from leases import Lease
from run_experiment import STRATEGIES, JsonObject, StoreProxy, Worker, to_json_types

CLOCK = "clock"  # the step that updates a worker's `now`
Program = tuple[str, ...]  # a sequence of steps
Arguments = tuple[tuple[str, object], ...]  # keyword arguments in hashable form


class WorkerVariables(NamedTuple):
    """The attributes that a `Worker` carries from one step to the next."""

    owner: str
    value: str
    ttl: int = 10
    now: int = 0
    lease: Lease | None = None


class Event(NamedTuple):
    """One call in a trace. The field names are keys in results.json."""

    tick: int
    actor: str
    call: str
    arguments: Arguments
    answer: object

    def as_json(self) -> JsonObject:
        """Return the event as it appears in results.json."""
        event: JsonObject = to_json_types({**self._asdict(), "arguments": dict(self.arguments)})
        return event


def program_of(strategy: str, omitted_calls: tuple[str, ...] = ()) -> Program:
    """Return a strategy's steps, without the final `complete` if the store lacks it."""
    steps = STRATEGIES[strategy]
    if "complete" in omitted_calls and steps[-2:] == (CLOCK, "complete"):
        return steps[:-2]
    return steps


def run_step(
    step: str, variables: WorkerVariables, leases: StoreProxy, sink: StoreProxy
) -> WorkerVariables:
    """Run one step of the real `Worker`, and return its updated variables."""
    worker = Worker(leases, sink, **variables._asdict())
    getattr(worker, step)()
    return WorkerVariables(worker.owner, worker.value, worker.ttl, worker.now, worker.lease)
