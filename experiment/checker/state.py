"""Immutable worker state, which lets the model checker compare and merge states."""

from __future__ import annotations

from typing import Any, NamedTuple

from run_experiment import STRATEGIES, Worker

CLOCK = "clock"  # reading the clock is a step of its own: `now` is what the worker last read
Program = tuple[str, ...]


class WorkerVariables(NamedTuple):
    """What a worker keeps in mind from one step to the next."""

    owner: str
    value: str
    ttl: int = 10
    now: int = 0
    lease: Any = None


class Event(NamedTuple):
    """One call of a worker: what it asked and what it was told."""

    tick: int
    actor: str
    call: str
    arguments: Any
    answer: Any


def program_of(strategy: str, without: str = "") -> Program:
    """Return a strategy's steps, but for those that its store doesn't have."""
    steps = STRATEGIES[strategy]
    if "complete" in without:
        steps = steps.removesuffix("clock complete")
    return tuple(steps.split())


def run_step(step: str, memory: WorkerVariables, leases: Any, sink: Any) -> WorkerVariables:
    """Take a step on these stores; return what the worker has in mind after it."""
    worker = Worker(leases, sink, **memory._asdict())
    getattr(worker, step)()
    return WorkerVariables(*(getattr(worker, name) for name in WorkerVariables._fields))
