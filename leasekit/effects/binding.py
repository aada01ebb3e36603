"""What a tool's step remembers about its calls, and the rule that compares a call with that."""

from __future__ import annotations

import json
from collections.abc import Mapping
from types import MappingProxyType
from typing import Any, Final, NamedTuple

MAX_REFUSALS: Final = 100  # of one step; a replay of an earlier one is a conflict
MAX_QUESTIONS: Final = 100  # of one step
RESULT_TYPE: Final = "return"  # which no parameter can be named

Digests = Mapping[str, str]  # maps each compared parameter to a digest of its value


class Arguments(NamedTuple):
    """The compared arguments of one call."""

    digests: Digests  # of their JSON
    details: Digests  # of what some have besides, such as a class; see `detail_key`
    defaults: frozenset[str]  # the parameters whose values equal their defaults

    def list_differences(self, stored: Digests) -> set[str]:
        """Return the parameters that differ, except for new ones that have their default."""
        names = {name for name, _ in stored.items() ^ self.digests.items()}
        return names - (self.defaults - stored.keys())


def detail_key(name: str, digest: str) -> str:
    """Tie a detail to its value, because a worker of 0.21.0 replaces only the digests."""
    return f"{name} {digest}"


class Refusal(NamedTuple):
    """A call that did nothing, and what is needed to raise its exception again."""

    arguments: Digests
    type_name: str
    message: str
    state: list[Any] | None  # the exception's `args` and attributes, if it can be rebuilt


class Question(NamedTuple):
    """An interrupt of LangGraph that has passed through a step's function."""

    task: str
    asker: str  # the step whose own code has asked; it can be nested in this one
    digest: str


class Binding(NamedTuple):
    """The arguments of a step's calls, and what else a replay depends on."""

    digests: Digests  # of the latest intent; they bind the step while it is open or done
    refusals: tuple[Refusal, ...] = ()
    accepts_any: bool = False  # whether an operator has let other arguments replay the result
    result_type: str | None = None  # the name of the result's class, unless the result is JSON
    details: Digests = MappingProxyType({})
    conflict_epoch: int = 0  # of the latest caller that had other arguments
    questions: tuple[Question, ...] = ()

    def list_differences(self, arguments: Arguments) -> list[str]:
        """Return the names of the parameters whose values are not the bound ones."""
        names = arguments.list_differences(self.digests)
        for name, digest in self.digests.items():
            key = detail_key(name, digest)
            if key in self.details and arguments.details.get(key) not in (None, self.details[key]):
                names.add(name)
        return sorted(names)

    def find_refusal(self, arguments: Arguments) -> Refusal | None:
        """Return how a call with these arguments was last refused, if it was."""
        latest_first = reversed(self.refusals)
        return next((r for r in latest_first if not arguments.list_differences(r.arguments)), None)

    def with_refusal(self, refusal: Refusal) -> Binding:
        """Return the binding after a refused call."""
        others = (each for each in self.refusals if each.arguments != refusal.arguments)
        return self._replace(refusals=(*others, refusal)[-MAX_REFUSALS:])

    def with_question(self, question: Question) -> Binding:
        """Return the binding after an interrupt."""
        questions = dict.fromkeys((*self.questions, question))
        return self._replace(questions=tuple(questions)[-MAX_QUESTIONS:])


# Of a step whose arguments are not known, for example because version 0.20.0 resolved it.
UNKNOWN_BINDING: Final = Binding({})
_NOTES: Final = "details", "conflict_epoch", "questions"


def encode(call_id: str, binding: Binding | None) -> str:
    """Return the value of the column `call_id`.

    Workers of 0.20.0 cannot write to the table if it has another column. A second table would need
    new privileges, and their `forget` would leave its rows behind.

    Workers of 0.21.0 read three fields. The result's type is therefore stored as an argument, which
    stops them with a conflict, and the other fields as a refusal that matches no call.
    """
    if binding is None:
        return call_id
    digests = dict(binding.digests)
    if binding.result_type is not None:
        digests[RESULT_TYPE] = binding.result_type
    notes = {name: value for name in _NOTES if (value := getattr(binding, name))}
    refusals = [*binding.refusals, (None, "", "", notes)] if notes else binding.refusals
    text = json.dumps([digests, refusals, binding.accepts_any], separators=(",", ":"))
    return f"{call_id} {text}"


def decode(column: str) -> tuple[str, Binding | None]:
    """Undo `encode`."""
    call_id, _, text = column.partition(" ")
    if not text:
        return call_id, None
    digests, entries, accepts_any = json.loads(text)
    result_type = digests.pop(RESULT_TYPE, None)
    refusals = tuple(Refusal(*each) for each in entries if each[0] is not None)
    notes: dict[str, Any] = next((each[-1] for each in entries if each[0] is None), {})
    notes["questions"] = tuple(Question(*each) for each in notes.get("questions", ()))
    known = {name: notes[name] for name in _NOTES if name in notes}
    return call_id, Binding(digests, refusals, accepts_any, result_type, **known)
