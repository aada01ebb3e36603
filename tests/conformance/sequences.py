"""Enumerate, randomly generate and minimize call sequences, called programs here.

A program is a list of steps. Each step is a call plus small numbers that select its arguments
relative to the oracle's current state, such as "one tick before the deadline". Most calls are
therefore near a boundary, and a step keeps its meaning when earlier steps are removed. Each step is
rendered as a line of Python.
"""

import itertools
from collections.abc import Callable
from functools import cache
from random import Random
from typing import Any, NamedTuple

from leases import Lease
from tests.conformance.oracle import MAX_INT, Oracle, empty_lease_row, empty_sink_row

# The source templates for the variants of each call.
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
        "take_over({leases}, before_seal({sink}, {seal_same}), {resource}, {owner}, {now}, {ttl})",
        "take_over({leases}, before_seal({sink}, {seal_newer}), {resource}, {owner}, {now}, {ttl})",
        "take_over({leases}, before_seal({sink}, crash), {resource}, {owner}, {now}, {ttl})",
    ),
    "reconcile": (
        "reconcile({leases}, {sink}, margin=1)",
        "reconcile({leases}, {sink}, margin=5)",
        "reconcile({leases}, {sink}, margin=1000)",
    ),
    "guard": (
        "block({leases}.guard({lease}, {now}), swap, {resource}, {value})",
        "block({leases}.guard({lease}, {now}), swap, {resource}, {value}, crash)",
        "block({leases}.guard({lease}, {now}), swap, {resource}, {value}, {complete})",
        "block({leases}.guard({lease}, {now}), swap, {resource}, {value}, {complete}, crash)",
        "block({leases}.guard({lease}, {now}), swap, {resource}, {value}, {complete_late})",
    ),
    "together": (
        "block({leases}.together(), swap, {resource}, {value}, {release})",
        "block({leases}.together(), swap, {resource}, {value}, {release}, crash)",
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


# The number of choices for each field of a step. Reordering them changes what a seed generates.
CHOICE_COUNTS = {
    "variant": 12,
    "resource": 2,
    "worker": 2,
    "epoch": 7,
    "tick": 9,
    "ttl": 5,
    "value": 3,
}
# These are 0 at least half of the time, and rarely take their last choices.
BIASED_FIELDS = ("worker", "epoch", "tick", "ttl")
MIN_STEPS = 2
MAX_STEPS = 40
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
    weights = [CALL_WEIGHTS.get(call, 1) for call in calls]
    program = []
    for call in random.choices(calls, weights, k=random.randint(MIN_STEPS, MAX_STEPS)):
        indexes = {}
        for field, count in CHOICE_COUNTS.items():
            index = random.randrange(count)
            if field in BIASED_FIELDS:
                index = min(index, random.randrange(count))
                index = random.choice((0, index))
            indexes[field] = index
        program.append(Step(call, **indexes))
    return program


def render_step(step: Step, oracle: Oracle) -> str:
    """Return a step as Python source, with arguments relative to the oracle's current state."""
    resource = ("r", "s")[step.resource]
    lease_row = oracle.databases["leases"].rows.get(resource) or empty_lease_row(resource)
    sink_row = oracle.databases["sink"].rows.get(resource) or empty_sink_row(resource)
    epoch = lease_row.epoch
    deadline = lease_row.deadline
    fence = sink_row.fence

    variants = CALLS[step.call]
    workers = ("B", "A") if lease_row.owner == "B" else ("A", "B")  # the holder comes first
    epochs = (epoch, epoch - 1, epoch + 1, fence, fence + 1, fence - 1, MAX_INT)
    ticks = (deadline - 1, deadline, 0, deadline + 1, 1, 2, 3, 5, MAX_INT)
    tick = clamp(0, ticks[step.tick])
    ttls = (2, 1, 3, 10, clamp(1, MAX_INT - tick))
    values = ("x", "y", "")
    return render_call(
        variants[step.variant % len(variants)],
        resource=resource,
        worker=workers[step.worker],
        epoch=clamp(1, epochs[step.epoch]),
        tick=tick,
        ttl=ttls[step.ttl],
        value=values[step.value],
        deadline=deadline,
        next_epoch=max(epoch, fence) + 1,
    )


def render_call(
    template: str,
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
    lease = Lease(resource, worker, epoch, deadline)
    now = f"now={tick}"
    leases = f"{worker}.leases"
    return template.format(
        leases=leases,
        sink=f"{worker}.sink",
        resource=repr(resource),
        owner=repr(worker),
        epoch=epoch,
        lease=repr(lease),
        now=now,
        ttl=f"ttl={ttl}",
        value=repr(value),
        seal_same=f"lambda: {worker}.sink.seal({resource!r}, {clamp(1, next_epoch)})",
        seal_newer=f"lambda: {worker}.sink.seal({resource!r}, {clamp(1, next_epoch + 1)})",
        complete=f"lambda: {leases}.complete({lease!r}, 'x', {now})",
        complete_late=f"lambda: {leases}.complete({lease!r}, 'x', now={deadline})",
        release=f"lambda: {leases}.release({lease!r}, {now})",
    )


def enumerate_calls(calls: str, **choices: Any) -> list[str]:
    """Render every variant of the space-separated `calls` with every combination of arguments.

    Each keyword gives the values to use for the `render_call` parameter of that name.
    """
    defaults = {
        "resource": ("r",),
        "worker": ("A", "B"),
        "epoch": (1, 2),
        "tick": (0, 2),
        "ttl": (2,),
        "value": ("x",),
        "deadline": (2,),
        "next_epoch": (2,),
    }
    choices = defaults | choices
    lines = []
    for call in calls.split():
        for template in CALLS[call]:
            for values in itertools.product(*choices.values()):
                arguments = dict(zip(choices, values, strict=True))
                lines.append(render_call(template, **arguments))
    return list(dict.fromkeys(lines))  # arguments that a template ignores produce duplicates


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
    for position, field in itertools.product(range(len(program)), CHOICE_COUNTS):
        step = program[position]
        for smaller in range(getattr(step, field)):
            candidate = program.copy()
            candidate[position] = step._replace(**{field: smaller})
            if fails(candidate):
                program = candidate
                break
    return program
