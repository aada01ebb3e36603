"""Recognize a value in `once_per` although a release, or a factory, has changed its JSON.

An outline is that JSON with the name of each part's type: a list of the name and the content.
"""

from __future__ import annotations

import dataclasses
import datetime
import decimal
import json
import re
from collections.abc import Hashable, Iterator, Mapping
from contextlib import suppress
from typing import Any, Final

from leasekit.effects.encoding import hides, is_model, read_attributes, shorten
from leasekit.effects.omitted import list_parts

GENERATED: Final = "generated"  # replaces the type of a value that a factory may have made
VARYING: Final = "varying"  # replaces the type of a model whose keys depend on its value
SETS: Final = frozenset({"set", "frozenset"})
# The input from which a framework has built one of these cannot be told from its JSON.
OPAQUE: Final = frozenset({"timedelta", "Secret", "SecretStr", "SecretBytes"})
BOOLEANS: Final = {  # as pydantic reads them
    **dict.fromkeys(("true", "t", "yes", "y", "on"), "1"),
    **dict.fromkeys(("false", "f", "no", "n", "off"), "0"),
}
PARAMETER: Final = re.compile(r"(?:, )?(\w+)=")  # in the name of a step

Outline = list[Any]
Path = tuple[str | int, ...]
Outlines = Mapping[str, Outline]  # by the parameters in `once_per`


def outline(value: object, data: object) -> Outline:
    """Return the outline of a value whose JSON is `data`."""
    generated = {name for _, part in list_parts(value) for name in _list_generated_fields(part)}
    return _outline(value, data, generated)


def _outline(value: Any, data: Any, generated: set[str]) -> Outline:
    kind = type(value).__name__
    if isinstance(data, dict):
        parts = read_attributes(value) or (value if isinstance(value, dict) else {})
        content = {k: _outline(parts.get(k, item), item, generated) for k, item in data.items()}
        for name in generated & data.keys():
            content[name] = as_generated(content[name])
        return [_name_mapping(value, data), content]
    if isinstance(data, list):
        items = value if isinstance(value, (list, tuple)) and len(value) == len(data) else data
        return [kind, [_outline(*pair, generated) for pair in zip(items, data, strict=True)]]
    return [kind, shorten(data) if isinstance(data, str) else data]


def has_factory(field: object) -> bool:
    """Return whether a value is a field, of a dataclass or of pydantic, with a default_factory."""
    return callable(getattr(field, "default_factory", None)) and not isinstance(field, dict)


def as_generated(each: Outline) -> Outline:
    """Return the outline of a value that can come from a factory. A container is still compared."""
    return each if isinstance(each[1], (dict, list)) else [GENERATED, None]


def is_generated(each: Outline) -> bool:
    """Return whether any part of a value can come from a factory."""
    return any(part == [GENERATED, None] for _, part in list_parts(each))


def _name_mapping(value: Any, data: dict[str, Any]) -> str:
    """Use the name of a class only if all its instances have the same keys."""
    if isinstance(value, dict):
        return "dict"
    kind = type(value)
    if is_model(value):
        declared = [name for name in kind.model_fields if not hides(value, name)]
        if (
            value.model_extra is not None
            or kind.__pydantic_root_model__
            or len(data) < len(declared)
        ):
            return VARYING
    return kind.__name__


def _list_generated_fields(value: Any) -> set[str]:
    """Unlike a model, a dataclass does not record which fields its creator has set."""
    if not dataclasses.is_dataclass(type(value)):
        return set()
    return {
        field.name
        for field in dataclasses.fields(value)
        if has_factory(field)
        or has_factory(field.default)
        or (not field.init and field.default is dataclasses.MISSING)
    }


def parse(step: str) -> Outlines | None:
    """Return the outlines that the name of a tool's step shows, or None if it is shortened."""
    outlines, position = {}, step.find("(") + 1
    with suppress(ValueError):
        while match := PARAMETER.match(step, position):
            data, position = json.JSONDecoder().raw_decode(step, match.end())
            outlines[match[1]] = outline(data, data)
    return outlines if step[position:] == ")" else None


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
        with suppress(ValueError):
            return kind.fromisoformat(text.replace("Z", "+00:00"))
    return text.casefold().replace("-", "").rstrip("/")  # as for a UUID, a URL or a path
