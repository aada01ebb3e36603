"""Enumerate, randomly generate and minimize call sequences, called programs here.

A program is a list of steps. Each step is a call plus small numbers that select its arguments
relative to the oracle's current state, such as "one tick before the deadline". Most calls are
therefore near a boundary, and a step keeps its meaning when earlier steps are removed. Each step is
rendered as a line of Python.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable
from functools import cache
from random import Random
from typing import Any, NamedTuple

from leases import Lease, LeaseRow, SinkRow
from tests.conformance.oracle import DATABASES, MAX_INT, Oracle

CALLS = {
    "claim": (
        "{leases}.claim({resource}, {owner}, {now}, {ttl})",
        "{leases}.claim({resource}, {owner}, {now}, {ttl}, above={epoch})",
    ),
    "renew": ("{leases}.renew({lease}, {now}, {ttl})",),
    "complete": ("{leases}.complete({lease}, {value}, {now})",),
    "release": ("{leases}.release({lease}, {now})",),
    "advance": ("{leases}.advance({resource}, {epoch})",),
    "write": (
        "{sink}.write({resource}, {epoch}, {value})",
        "{sink}.write({resource}, {epoch}, {value}, seq=1)",
        "{sink}.write({resource}, {epoch}, {value}, seq=2)",
    ),
    "seal": ("{sink}.seal({resource}, {epoch})",),
    "take_over": (
        "take_over({leases}, {sink}, {resource}, {owner}, {now}, {ttl})",
        "take_over({leases}, before_seal({sink}, {same}), {resource}, {owner}, {now}, {ttl})",
        "take_over({leases}, before_seal({sink}, {newer}), {resource}, {owner}, {now}, {ttl})",
        "take_over({leases}, before_seal({sink}, crash), {resource}, {owner}, {now}, {ttl})",
    ),
    "reconcile": (
        "reconcile({leases}, {sink}, margin=1)",
        "reconcile({leases}, {sink}, margin=5)",
        "reconcile({leases}, {sink})",
    ),
    "guard": (
        "block({leases}.guard({lease}, {now}), swap, {resource}, {value})",
        "block({leases}.guard({lease}, {now}), swap, {resource}, {value}, crash)",
        "block({leases}.guard({lease}, {now}), swap, {resource}, {value}, {completing})",
        "block({leases}.guard({lease}, {now}), swap, {resource}, {value}, {completing}, crash)",
        "block({leases}.guard({lease}, {now}), swap, {resource}, {value}, {too_late})",
    ),
    "together": (
        "block({leases}.together(), swap, {resource}, {value}, {another})",
        "block({leases}.together(), swap, {resource}, {value}, {another}, crash)",
    ),
    "transaction": (
        "block({sink}.transaction({resource}, {epoch}), swap, {resource}, {value})",
        "block({sink}.transaction({resource}, {epoch}), swap, {resource}, {value}, crash)",
    ),
    "get": ("{leases}.get({resource}), {sink}.get({resource})",),
    "rows": ("[*{leases}.rows()], [*{sink}.rows()]",),
    "reopen": ("reopen()",),
    "copy": ("copy('leases')", "copy('sink')", "copy('leases', 'sink')"),
    "put_back": ("put_back('leases')", "put_back('sink')", "put_back('leases', 'sink')"),
}


class Step(NamedTuple):
    """A call, and for each argument an index into the choices in `render_step`.

    Index 0 is the simplest choice, so shrinking lowers the indexes.
    """

    call: str
    variant: int = 0
    resource: int = 0
    worker: int = 0
    epoch: int = 0
    tick: int = 0
    ttl: int = 0
    value: int = 0


BOUNDS = Step("", variant=12, resource=2, worker=2, epoch=7, tick=9, ttl=5, value=3)
BIASED_FIELDS = (
    "worker",
    "epoch",
    "tick",
    "ttl",
)  # half of the time 0, and the last choices are rare
CALL_WEIGHTS = {
    "claim": 6,
    "renew": 6,
    "write": 4,
    "guard": 4,
    "complete": 2,
    "release": 2,
    "seal": 2,
}
Program = list[Step]


def random_program(random: Random, calls: list[str]) -> Program:
    """Return a random program of these calls."""
    program, weights = Program(), [CALL_WEIGHTS.get(call, 1) for call in calls]
    for call in random.choices(calls, weights, k=random.randint(2, 40)):
        numbers = dict[str, int]()
        for name, bound in zip(Step._fields[1:], map(int, BOUNDS[1:]), strict=True):
            numbers[name] = random.randrange(bound)
            if name in BIASED_FIELDS:
                numbers[name] = random.choice((0, min(numbers[name], random.randrange(bound))))
        program.append(Step(call, **numbers))
    return program


def render_step(step: Step, oracle: Oracle) -> str:
    """Return a step as Python source, with arguments relative to the oracle's current state."""
    resource = "rs"[step.resource]
    leased, fenced = (oracle.databases[name].rows.get(resource) for name in DATABASES)
    row = leased or LeaseRow(resource, "", 0, 0, None)
    holder, last, deadline = row.owner, row.epoch, row.deadline
    fence = (fenced or SinkRow(resource, 0, 0, 0, None)).fence
    worker = ((holder or "A") + "AB".replace(holder or "A", ""))[step.worker]
    epochs = last, last - 1, last + 1, fence, fence + 1, fence - 1, MAX_INT
    ticks = deadline - 1, deadline, 0, deadline + 1, 1, 2, 3, 5, MAX_INT
    tick = clamp(0, ticks[step.tick])
    return render_call(
        CALLS[step.call][step.variant % len(CALLS[step.call])],
        resource=resource,
        worker=worker,
        epoch=clamp(1, epochs[step.epoch]),
        tick=tick,
        ttl=(2, 1, 3, 10, clamp(1, MAX_INT - tick))[step.ttl],
        value=("x", "y", "")[step.value],
        deadline=deadline,
        next_epoch=max(last, fence) + 1,
    )


def render_call(
    call: str,
    *,
    resource: str,
    worker: str,
    epoch: int,
    tick: int,
    ttl: int,
    value: str,
    deadline: int,
    next_epoch: int,
) -> str:
    """Fill in a template from `CALLS`. `next_epoch` is the epoch that a takeover would get."""
    lease, now = Lease(resource, worker, epoch, deadline), f"now={tick}"
    leases, seal = f"{worker}.leases", f"lambda: {worker}.sink.seal({resource!r}"
    return call.format(
        leases=leases,
        sink=f"{worker}.sink",
        resource=repr(resource),
        owner=repr(worker),
        epoch=epoch,
        lease=repr(lease),
        now=now,
        ttl=f"ttl={ttl}",
        value=repr(value),
        same=f"{seal}, {clamp(1, next_epoch)})",
        newer=f"{seal}, {clamp(1, next_epoch + 1)})",
        completing=f"lambda: {leases}.complete({lease!r}, 'x', {now})",
        too_late=f"lambda: {leases}.complete({lease!r}, 'x', now={deadline})",
        another=f"lambda: {leases}.release({lease!r}, {now})",
    )


def enumerate_calls(calls: str, **choices: Any) -> list[str]:
    """Render every variant of the space-separated `calls` with every combination of arguments.

    Each keyword gives the values to use for the `render_call` parameter of that name.
    """
    every: dict[str, Any] = {"resource": "r", "worker": "AB", "epoch": (1, 2), "tick": (0, 2)}
    every |= {"ttl": (2,), "value": "x", "deadline": (2,), "next_epoch": (2,), **choices}
    chosen = [dict(zip(every, one, strict=True)) for one in itertools.product(*every.values())]
    variants = [variant for call in calls.split() for variant in CALLS[call]]
    return [*dict.fromkeys(render_call(one, **some) for one in variants for some in chosen)]


def clamp(minimum: int, number: int) -> int:
    """Limit a number to the valid range of an argument."""
    return min(max(number, minimum), MAX_INT)


def shrink(program: Program, fails: Callable[[Program], bool]) -> Program:
    """Minimize a failing program until no step can be removed and no index lowered."""

    @cache
    def cached_fails(program: tuple[Step, ...]) -> bool:
        """Run each candidate only once, since the last round repeats earlier ones."""
        return fails([*program])

    def failing(program: Program) -> bool:
        return cached_fails(tuple(program))

    before = Program()
    while program != before:
        before = program
        program = with_smaller_numbers(with_fewer_calls(program, failing), failing)
    return program


def with_fewer_calls(program: Program, fails: Callable[[Program], bool]) -> Program:
    """Remove ever smaller runs of steps, keeping each removal after which the program fails."""
    size = len(program)
    while size := size // 2:
        start = 0
        while start < len(program):
            shorter = program[:start] + program[start + size :]
            if fails(shorter):
                program = shorter
            else:
                start += size
    return program


def with_smaller_numbers(program: Program, fails: Callable[[Program], bool]) -> Program:
    """Lower each index to the smallest value with which the program still fails."""
    for index, name in itertools.product(range(len(program)), Step._fields[1:]):
        for smaller in range(getattr(program[index], name)):
            changed: dict[str, Any] = {name: smaller}
            simpler = [*program[:index], program[index]._replace(**changed), *program[index + 1 :]]
            if fails(simpler):
                program = simpler
                break
    return program
