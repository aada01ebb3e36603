"""Find the step in which an earlier attempt may have made a call that now names another one.

    refund(order="42")  # the first attempt
    refund(order=42)  # its retry, after a release has changed the parameter's type

These calls have two steps, so the second would refund again. A release can also change `once_per`,
and a factory can generate another value. Steps are therefore compared by their *outlines*: the JSON
of each value in `once_per`, with the name of each part's type.
"""

from __future__ import annotations

import datetime
import decimal
import json
from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import cached_property
from typing import Final, NamedTuple

from leasekit.effects.stored_format import UNKNOWN_BINDING, Arguments, Binding, BoundStep, Outlines
from leasekit.tools.arguments import GENERATED, VARYING, Outline, list_parts, parse_step
from leases import suppress_errors

SETS: Final = frozenset({"set", "frozenset"})
# The input from which a framework has built one of these cannot be told from its JSON.
OPAQUE: Final = frozenset({"timedelta", "Secret", "SecretStr", "SecretBytes"})
BOOLEANS: Final = {  # as pydantic reads them
    **dict.fromkeys(("true", "t", "yes", "y", "on"), "1"),
    **dict.fromkeys(("false", "f", "no", "n", "off"), "0"),
}


Path = tuple[str | int, ...]


class _Step(NamedTuple):
    """A tool's step that has, or may have, taken effect."""

    name: str
    epoch: int
    binding: Binding
    once_per: Outlines

    def can_replay(self, arguments: Arguments) -> bool:
        """Return whether the step has an outcome or a refusal for exactly these arguments."""
        is_equal = not self.binding.list_differences(arguments)
        return is_equal or self.binding.find_refusal(arguments) is not None

    def resembles(self, arguments: Arguments, once_per: Outlines) -> bool:
        """Return whether a call, which names another step, can be the same one."""
        old, new = self.binding.digests, arguments.digests
        compared = old.keys() & new.keys()
        if self.once_per.keys() != once_per.keys():
            if self.can_replay(arguments):
                return True
            compared &= {*self.once_per, *(() if self.binding.accepts_any else once_per)}
        for name in compared:
            if old[name] != new[name] and not self._is_alike(name, once_per.get(name)):
                return False
        # A renamed parameter keeps its value.
        removed = {old[name] for name in old.keys() - new.keys()}
        added = {new[name] for name in new.keys() - old.keys() - arguments.defaults}
        return not (removed and added) or added <= removed or removed <= added

    def _is_alike(self, name: str, new: Outline | None) -> bool:
        if (old := self.once_per.get(name)) is None:
            return False
        return is_generated(old) if new is None else is_alike(new, old)


_Types = frozenset[tuple[Path, str | None]]
_Contents = dict[Path, Hashable]


class _Group:
    """The steps of one tool whose values in `once_per` have the same summary."""

    def __init__(self, parameters: Iterable[str]) -> None:
        self.parameters = set(parameters)
        self.by_outline: dict[str, list[_Step]] = {}
        self._indexes: dict[Hashable, dict[Hashable, list[_Step]]] = {}

    def list_all(self) -> list[_Step]:
        """Return all the steps."""
        return [step for steps in self.by_outline.values() for step in steps]

    def list_candidates(self, types: _Types, contents: _Contents) -> Iterator[_Step]:
        """Yield the steps that can resemble a call with other types, such as a None."""
        kinds = dict(types)
        for own_types in self._by_types:
            must_be_equal = tuple(
                path
                for path, kind in own_types
                if path in kinds and (kind is None or kinds[path] in (kind, None))
            )
            index = self._get_index(own_types, must_be_equal)
            yield from index.get(tuple(map(contents.get, must_be_equal)), ())

    @cached_property
    def _by_types(self) -> dict[_Types, list[tuple[_Contents, _Step]]]:
        found = defaultdict(list)
        for step in self.list_all():
            types, contents = _split_types(step.once_per)
            found[types].append((contents, step))
        return found

    def _get_index(self, types: _Types, paths: tuple[Path, ...]) -> dict[Hashable, list[_Step]]:
        """Return the steps with those types, by their contents at the paths."""
        if (types, paths) not in self._indexes:
            index: dict[Hashable, list[_Step]] = defaultdict(list)
            for contents, step in self._by_types[types]:
                index[tuple(map(contents.get, paths))].append(step)
            self._indexes[types, paths] = index
        return self._indexes[types, paths]


def _split_types(once_per: Outlines) -> tuple[_Types, _Contents]:
    parts = list(flatten(["dict", once_per]))
    return frozenset(each[:2] for each in parts), {path: content for path, _, content in parts}


class EarlierSteps:
    """Any thread can use it."""

    def __init__(self, stored: Mapping[str, BoundStep]) -> None:
        self._stored = {k: v for k, v in stored.items() if v.binding is not UNKNOWN_BINDING}
        # By tool, and by the summary of `once_per`.
        self._index: dict[str, dict[Hashable, _Group]] = defaultdict(dict)
        self._renamed: dict[str, str] = {}  # by the name that a call has now
        self._used: set[str] = set()  # by this attempt
        for name, (state, epoch, *_, binding) in self._stored.items():
            if state != "cleared" and "(" in name:  # an effect can have a binding too
                once_per = binding.once_per or parse_step(name) or {}
                summary, whole = _keys_of(once_per)
                group = self._index[_tool_of(name)].setdefault(summary, _Group(once_per))
                group.by_outline.setdefault(whole, []).append(_Step(name, epoch, binding, once_per))

    def find(self, name: str, arguments: Arguments) -> tuple[str, str | None]:
        """Return the step of a call, and any other one that may have been the same call.

        The step is an earlier one if that has had equal arguments, and otherwise `name`.
        """
        if _tool_of(name) not in self._index:
            return name, None
        similar = list(self._list_similar(name, arguments))
        for step in similar:
            if step.can_replay(arguments):
                self._renamed[name] = step.name
        self._used.add(self._renamed.get(name, name))
        if name in self._renamed:
            return self._renamed[name], None
        return name, next((step.name for step in similar if step.name not in self._used), None)

    def is_done(self, name: str) -> bool:
        """Return whether an earlier attempt has recorded a step."""
        return name in self._stored and self._stored[name].state == "done"

    def _list_similar(self, name: str, arguments: Arguments) -> Iterator[_Step]:
        if self.is_done(name):
            return
        own = self._stored.get(name)
        once_per = arguments.once_per or parse_step(name) or {}
        summary, whole = _keys_of(once_per)
        types, contents = _split_types(once_per)
        for key, group in self._index[_tool_of(name)].items():
            if key == summary:
                steps = group.by_outline.get(whole, [])
            elif group.parameters == once_per.keys():
                steps = list(group.list_candidates(types, contents))
            else:
                steps = group.list_all()
            for step in steps:
                is_candidate = step.name != name and not _are_distinct(own, step)
                if is_candidate and step.resembles(arguments, once_per):
                    yield step


def _are_distinct(own: BoundStep | None, step: _Step) -> bool:
    """Return whether an attempt or an operator has allowed the call while `step` existed.

    A call that was stopped for its similarity leaves an intent that cannot be repeated. That can
    also be cleared without a call, for example after another tool's decision.
    """
    if own is None:
        return False
    if own.state == "open":
        return bool(own.may_repeat)
    was_refused = any(each.arguments == own.binding.digests for each in own.binding.refusals)
    was_allowed = bool(own.was_resolved) and not own.binding.is_owed
    return own.epoch >= step.epoch and (was_refused or was_allowed)


def _tool_of(step: str) -> str:
    return step.partition("(")[0]


def _keys_of(once_per: Outlines) -> tuple[Hashable, str]:
    return summarize(["dict", once_per]), json.dumps(once_per, sort_keys=True)


# ---- Comparing outlines


def is_generated(each: Outline) -> bool:
    """Return whether any part of a value can come from a factory."""
    return any(part == [GENERATED, None] for _, part in list_parts(each))


def summarize(each: Outline) -> Hashable:
    """Return a key that two outlines share if they have the same types and keys."""
    kind, content = each
    if isinstance(content, dict):
        return kind, frozenset((key, summarize(part)) for key, part in content.items())
    if isinstance(content, list):
        return kind, frozenset(map(summarize, content))
    return str(kind)


def flatten(each: Outline, path: Path = ()) -> Iterator[tuple[Path, str | None, Hashable]]:
    """Yield the path, the type and the content of each part that `is_alike` compares by its path.

    A null has no type, and the content of a container is `...`. If two outlines are alike, their
    parts with one path have equal contents, unless they have two different types.
    """
    kind, content = each
    if isinstance(content, (dict, list)):
        yield path, kind, ...
        if kind not in SETS:
            for key, part in content.items() if isinstance(content, dict) else enumerate(content):
                yield from flatten(part, (*path, key))
    elif kind != GENERATED:
        yield path, None if content is None else kind, content


def is_alike(one: Outline, other: Outline) -> bool:
    """Return whether the same input can have become both values."""
    (kind, content), (other_kind, other_content) = one, other
    kinds = {kind, other_kind}
    if GENERATED in kinds:
        return True
    if isinstance(content, dict) and isinstance(other_content, dict):
        shared = content.keys() & other_content.keys()
        # A class can gain or lose a field, and can replace a dictionary.
        can_differ = bool(shared) and len(kinds - {"dict"}) == 1 and VARYING not in kinds
        has_same_keys = can_differ or content.keys() == other_content.keys()
        return has_same_keys and all(is_alike(content[key], other_content[key]) for key in shared)
    if isinstance(content, list) and isinstance(other_content, list):
        if len(kinds) == 2 and kinds & SETS:
            return _includes(content, other_content) and _includes(other_content, content)
        return len(content) == len(other_content) and all(map(is_alike, content, other_content))
    if len(kinds) == 1 or isinstance(content, (dict, list)) or None in (content, other_content):
        return bool(content == other_content)
    is_timestamp = kinds & {"date", "datetime"} and kinds & {"int", "float"}
    return bool(is_timestamp or kinds & OPAQUE) or _normalize(content) == _normalize(other_content)


def _includes(whole: list[Outline], items: list[Outline]) -> bool:
    return all(any(is_alike(item, each) for each in whole) for item in items)


def _normalize(scalar: object) -> object:
    """Return what remains of a number, a time or an ID after a conversion to another type."""
    text = str(scalar).strip()
    with suppress(decimal.InvalidOperation):
        if (number := decimal.Decimal(BOOLEANS.get(text.lower(), text))).is_finite():
            return number
    for kind in datetime.datetime, datetime.time:
        with suppress_errors(ValueError):
            return kind.fromisoformat(text.replace("Z", "+00:00"))
    return text.casefold().replace("-", "").rstrip("/")  # as for a UUID, a URL or a path
