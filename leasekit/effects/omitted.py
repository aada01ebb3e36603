"""Find and restore what neither JSON nor `==` shows: a model's unset fields, and time zones.

A PATCH sends only the fields that are set, and adding a day to a time depends on its zone.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import datetime
from typing import Any

from leasekit.effects.encoding import hides, is_model, read_attributes

# By the path of a part: the names of a model's unset fields, or of a datetime's zone.
Omitted = Mapping[str, list[Any]]


def list_parts(
    value: Any, path: str = "", owners: tuple[int, ...] = ()
) -> Iterator[tuple[str, Any]]:
    """Yield the paths and the values of all that is part of a value's JSON, starting with it."""
    yield path, value
    owners = (*owners, id(value))
    for key, part in _list_children(value):
        if id(part) not in owners:  # a model's own serializer can cut a cycle
            yield from list_parts(part, f"{path}/{key!r}", owners)


def _list_children(value: Any) -> list[tuple[Any, Any]]:
    if (attributes := read_attributes(value)) is not None:
        return [(name, part) for name, part in attributes.items() if not hides(value, name)]
    if isinstance(value, dict):
        return list(value.items())
    if isinstance(value, (set, frozenset)):
        return [(each, each) for each in value]
    return list(enumerate(value)) if isinstance(value, (list, tuple, deque)) else []


def find_unset(value: object) -> Omitted:
    """Return, for each model, the fields that its creator has not set."""
    models = ((path, part) for path, part in list_parts(value) if is_model(part))
    return {path: sorted({*type(m).model_fields} - m.model_fields_set) for path, m in models}


def find(value: object) -> Omitted:
    """Return the argument with which `restore` completes a copy of the value."""
    unset = {path: names for path, names in find_unset(value).items() if names}
    zones = {
        path: [zone]
        for path, part in list_parts(value)
        if isinstance(part, datetime) and (zone := getattr(part.tzinfo, "key", None))
    }
    return unset | zones


def restore(value: Any, omitted: Omitted, path: str = "") -> Any:
    """Complete a value that was built from JSON, in place where its parts can be changed."""
    if path in omitted and isinstance(value, datetime) and value.tzinfo:
        from zoneinfo import ZoneInfo  # slow to import

        with suppress(OverflowError):  # as for `datetime.max`
            return value.astimezone(ZoneInfo(*omitted[path]))
    if path in omitted and is_model(value):
        value.model_fields_set.difference_update(omitted[path])
    for key, part in _list_children(value) if omitted else ():
        if (restored := restore(part, omitted, f"{path}/{key!r}")) is not part:
            value = _replace(value, key, restored)
    return value


def _replace(owner: Any, key: Any, part: object) -> Any:
    if isinstance(owner, tuple):
        return tuple.__new__(type(owner), (*owner[:key], part, *owner[key + 1 :]))
    if isinstance(owner, (dict, list, deque)):
        owner[key] = part
    else:
        object.__setattr__(owner, key, part)  # it can be frozen
    return owner
