"""Derive a tool's step from its arguments, and refuse those that could not identify it again."""

from __future__ import annotations

import dataclasses
import datetime
import json
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final

from leasekit.effects import encoding, graph_runs, omitted, outlines, tool_schemas
from leasekit.effects.binding import Arguments, detail_key, unset_key
from leasekit.effects.store import MAX_STEP_BYTES
from leasekit.events.logger import warn_once

SECONDS_PER_DAY: Final = 86_400


def identify(
    tool: str,
    values: Mapping[str, object],
    defaults: Mapping[str, object],
    once_per: Collection[str],
    started_at: float,
) -> tuple[str, Arguments]:
    """Return the step and the digests of a call, or raise TypeError.

    `started_at` is when the work began, by `time.monotonic`.
    """
    encoded = {name: _encode_argument(tool, name, value) for name, value in values.items()}
    for name in once_per:
        _check_is_stable(tool, name, values[name], started_at)
    step = name_step(tool, {name: encoded[name] for name in once_per})
    unchanged, schema = set(), tool_schemas.find_fields(values)
    for name, default in *defaults.items(), *((k, default_of_field(v)) for k, v in schema.items()):
        with suppress(Exception):  # no argument that can be compared equals such a default
            if encoding.encode(default) == encoded[name]:
                unchanged.add(name)
    digests = {name: each.digest for name, each in encoded.items()}
    details = {
        detail_key(k, each.digest): each.detail for k, each in encoded.items() if each.detail
    }
    may_be_restored = False
    for name, each in encoded.items():
        if not each.is_plain and (unset := omitted.find_unset(values[name])):
            details[unset_key(name, each.digest)] = encoding.digest(repr(sorted(unset.items())))
            if not all(unset.values()) and graph_runs.is_resuming():
                may_be_restored |= not (name in schema and graph_runs.has_tool_call(tool, name))
    fields = {**defaults, **schema}
    outlined = {k: _outline(values[k], encoded[k], fields.get(k)) for k in once_per}
    stored = None if outlined == outlines.parse(step) else outlined
    return step, Arguments(digests, details, frozenset(unchanged), stored, may_be_restored)


def default_of_field(field: Any) -> object:
    """Return the default of a pydantic field, or the field itself if its default can vary."""
    if field.default_factory in (list, dict, set):
        return field.default_factory()
    return field if field.default_factory else field.default


def name_step(tool: str, once_per: Mapping[str, encoding.Encoded]) -> str:
    """Return the step of a call, given its arguments in `once_per`."""
    shown = (f"{name}={encoding.shorten(once_per[name].text)}" for name in sorted(once_per))
    step = f"{tool}({', '.join(shown)})"
    return encoding.shorten(step) if len(step.encode()) > MAX_STEP_BYTES else step


def _outline(value: object, encoded: encoding.Encoded, field: object) -> outlines.Outline:
    """A framework may have called the factory of a parameter's field."""
    outline = outlines.outline(value, json.loads(encoded.text))
    return outlines.as_generated(outline) if outlines.has_factory(field) else outline


def _encode_argument(tool: str, name: str, value: object) -> encoding.Encoded:
    try:
        return encoding.encode(value)
    except Exception as error:  # a model's own serializer can raise anything
        raise TypeError(
            f"{tool} was not called, because its argument {name!r} cannot be compared: {error}; "
            f"if it is a framework's context, pass ignore=[{name!r}] to the decorator"
        ) from None


def _check_is_stable(tool: str, name: str, value: object, started_at: float) -> None:
    """A value in `once_per` that differs in the next attempt would get a second call."""
    for _, owner in omitted.list_parts(value):
        if encoding.read_attributes(owner) is None:
            continue
        for field in _list_unstable_fields(owner, started_at):
            raise TypeError(
                f"{tool} was not called, because the default_factory of {type(owner).__name__}."
                f"{field} would give {name!r} another value in the next attempt; put plain values "
                "in once_per, such as an ID, and leave that field out of the tool's arguments"
            )
        warn_once(
            "the argument %r of the tool %s is in once_per, but has a model or a dataclass: a new "
            "field or a generated value would stop unfinished jobs, or repeat calls; prefer plain "
            "values, such as an ID",
            name,
            tool,
        )


def _list_unstable_fields(owner: Any, started_at: float) -> Iterator[str]:
    """Yield each field that a factory is known to have filled with a value that varies."""
    if encoding.is_model(owner):
        for name, field in type(owner).model_fields.items():
            if field.default_factory and not field.exclude and name not in owner.model_fields_set:
                takes_data = getattr(field, "default_factory_takes_validated_data", False)
                if _varies(partial(field.default_factory, *([dict(owner)] if takes_data else []))):
                    yield name
        return
    for each in dataclasses.fields(owner):  # which do not record whether the caller has set them
        if (factory := each.default_factory) is not dataclasses.MISSING:
            value = getattr(owner, each.name)
            if _is_recent(value, factory, started_at) if each.init else _varies(factory):
                yield each.name


def _is_recent(value: Any, factory: Callable[[], Any], started_at: float) -> bool:
    """Return whether the factory is a clock, and has shown that value since the work began."""
    with suppress(Exception):
        if isinstance(value, datetime.datetime):
            age = (factory() - value).total_seconds()
        elif factory is time.time:
            age = factory() - value
        else:
            return False
        return bool(0 <= age <= time.monotonic() - started_at)  # read last, in case of a pause
    return False


def _varies(factory: Callable[[], object]) -> bool:
    with suppress(Exception):
        first, second = factory(), factory()
        return encoding.describe(first) != encoding.describe(second) or _is_now(first)
    return False


def _is_now(value: object) -> bool:
    """Recognize a clock that is too coarse to have ticked."""
    if isinstance(value, (int, float)):
        return abs(value - time.time()) < SECONDS_PER_DAY
    days = (time.strftime("%Y-%m-%d", now) for now in (time.localtime(), time.gmtime()))
    return any(day in str(value) for day in days)
