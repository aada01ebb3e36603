"""What a tool's step remembers about its arguments, and the rule that compares a call with that."""

from __future__ import annotations

import json
from typing import Any, Final, NamedTuple

MAX_REFUSALS: Final = 100  # of one step; a replay of an earlier one is a conflict

Arguments = dict[str, str]  # maps each compared parameter to a digest of its value


class Refusal(NamedTuple):
    """A call that did nothing, and what is needed to raise its exception again."""

    arguments: Arguments
    type_name: str
    message: str
    state: list[Any] | None  # the exception's `args` and attributes, if it can be rebuilt


class Binding(NamedTuple):
    """The arguments of a step's calls."""

    arguments: Arguments  # of the latest intent; they bind the step while it is open or done
    refusals: tuple[Refusal, ...] = ()
    accepts_any: bool = False  # whether an operator has let other arguments replay the result

    def list_differences(self, arguments: Arguments) -> list[str]:
        """Return the names of the parameters whose values are not the bound ones."""
        return sorted({name for name, _ in self.arguments.items() ^ arguments.items()})

    def find_refusal(self, arguments: Arguments) -> Refusal | None:
        """Return how a call with these arguments was last refused, if it was."""
        return next((each for each in self.refusals if each.arguments == arguments), None)

    def with_refusal(self, refusal: Refusal) -> Binding:
        """Return the binding after a refused call."""
        others = (each for each in self.refusals if each.arguments != refusal.arguments)
        return self._replace(refusals=(*others, refusal)[-MAX_REFUSALS:])


# Of a step whose arguments are not known, for example because version 0.20.0 resolved it.
UNKNOWN_BINDING: Final = Binding({})


def encode(call_id: str, binding: Binding | None) -> str:
    """Return the value of the column `call_id`.

    Workers of 0.20.0 cannot write to the table if it has another column. A second table would need
    new privileges, and their `forget` would leave its rows behind.
    """
    return f"{call_id} {json.dumps(binding, separators=(',', ':'))}" if binding else call_id


def decode(column: str) -> tuple[str, Binding | None]:
    """Undo `encode`."""
    call_id, _, text = column.partition(" ")
    if not text:
        return call_id, None
    arguments, refusals, accepts_any = json.loads(text)
    return call_id, Binding(arguments, tuple(Refusal(*each) for each in refusals), accepts_any)
