"""Store a tool's result that is not JSON, and rebuild it from the tool's return annotation.

The annotation is the only source of types: nothing is unpickled, or imported by a stored name.
"""

import dataclasses
import datetime
import decimal
import importlib
import inspect
import json
import operator
import typing
import uuid
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from enum import Enum
from functools import cached_property, reduce
from types import NoneType, SimpleNamespace, UnionType
from typing import Annotated, Any, Final, Literal, cast, get_args, get_origin
lazy import zoneinfo

from leasekit.agents.tools.arguments import (
    find_unset,
    is_model,
    list_children,
    list_parts,
    read_attributes,
    read_fields,
)
from leasekit.holds.effects.functions import RETURN_VALUE, ResultType
from leasekit.records.jobs import values
from leasekit.records.jobs.outcomes import JobResult
from leasekit.records.steps.model import Effect, TypedResult
from leasekit.records.steps.stored_format import UNKNOWN_BINDING, Omitted
from leases import raise_if_interrupt, suppress_errors

JSON_TYPES: Final = NoneType, str, int, float, list, tuple, dict
UNIONS: Final = typing.Union, UnionType
# Without pydantic, these types can be rebuilt besides dataclasses and containers.
SCALAR_TYPES: Final = Enum, datetime.date, datetime.time, decimal.Decimal, uuid.UUID
# The base of LangGraph's Command and LangChain's ToolMessage, which refer to one run of a graph.
FRAMEWORK_OUTPUT: Final = "ToolOutputMixin"
# What a pydantic-ai agent returns while it waits for an approval. A replay would never ask again.
PENDING_OUTPUT: Final = "DeferredToolRequests"
_NOTHING = sentinel("_NOTHING")  # what remains of a type whose values all have a framework's output


class AnnotatedResultType(ResultType):
    """Converts the results of a tool. Creating it raises TypeError if no result could be stored."""

    def __init__(self, name: str, function: Callable[..., Any], annotation: object) -> None:
        self._annotation = _resolve(function, annotation)
        self._kind = _remove_outputs(self._annotation)
        is_union = get_origin(self._kind) in UNIONS
        kinds = [k for k in get_args(self._kind) if k is not NoneType] if is_union else [self._kind]
        # A decorator can convert the result, and still copy the annotation.
        can_work = hasattr(function, "__wrapped__") or any(_can_work(k, set()) for k in kinds)
        if not can_work or self._kind is _NOTHING:
            raise TypeError(
                f"{name} was not called, because a result of type {self._name_kind()} cannot be "
                "stored and replayed; wrap an inner function that acts and returns JSON, a "
                "dataclass or a pydantic object, and build the result outside it"
            )

    def store(self, value: object) -> JobResult:
        """Accept a value that is not JSON only if it comes back equal, and of the same type."""
        result = values.to_result(value)
        if result.error is None:
            return result
        if type(value).__name__ == PENDING_OUTPUT:
            return values.to_kept_result(value, f"{RETURN_VALUE}, which awaits an approval,")
        if _is_output(type(value)):
            return values.to_kept_result(value, f"{RETURN_VALUE}, which belongs to a graph's run,")
        for by_alias in True, False:
            with suppress_errors(Exception):  # validators and serializers can raise anything
                data, rest = self._dump(value, by_alias=by_alias), _find_omitted(value)
                if _is_same(value, _restore_omitted(self._build(data), rest)):
                    typed = TypedResult(*super().store(data))
                    typed.type_name, typed.omitted = type(value).__name__, rest
                    return typed
        what = f"{RETURN_VALUE}, which the annotation {self._name_kind()} cannot rebuild,"
        return values.to_kept_result(value, what)

    def rebuild(self, step: str, effect: Effect) -> Any:
        """Also build what an operator has supplied, if the annotation makes an object of it."""
        data = super().rebuild(step, effect)
        binding = effect.binding or UNKNOWN_BINDING
        type_name = binding.result_type
        if not (type_name or effect.is_supplied()):
            return data
        try:
            value = _restore_omitted(self._build(data), binding.omitted)
            if type_name and not binding.accepts_any:
                self._check_is_faithful(value, type_name, data)
        except Exception as error:
            raise_if_interrupt(error)
            if not type_name:
                return data
            raise TypeError(
                f"the result of step {step!r} is a {type_name}, which cannot be rebuilt as "
                f"{self._name_kind()}; restore the tool's return type, or let `leases resolve "
                "--accept` continue with the value that it builds now"
            ) from error
        return value if type_name or values.to_result(value).error else data

    def _check_is_faithful(self, value: object, type_name: str, data: object) -> None:
        """A constructor can replace a stored field, for example with the time."""
        if type(value).__name__ != type_name:
            raise TypeError(f"it would become a {type(value).__name__}")
        if not any(_contains(self._dump(value, by_alias=each), data) for each in (True, False)):
            raise TypeError("a field would be lost, or get another value")

    def _name_kind(self) -> str:
        return inspect.formatannotation(self._annotation)

    @cached_property
    def _adapter(self) -> Any:
        return _new_adapter(self._kind)

    def _dump(self, value: object, *, by_alias: bool) -> object:
        if self._adapter is None:
            return json.loads(json.dumps(value, default=_to_plain))
        text = self._adapter.dump_json(value, by_alias=by_alias, round_trip=True, warnings=False)
        return json.loads(text)

    def _build(self, data: object) -> Any:
        text = json.dumps(data)
        if self._adapter is None:
            return _build(self._kind, json.loads(text))  # a copy, which a constructor may change
        validate = self._adapter.validate_json
        has_names = "by_name" in inspect.signature(validate).parameters  # since pydantic 2.11
        return validate(text, by_name=True) if has_names else validate(text)


def _new_adapter(kind: Any) -> Any:
    """Return None unless pydantic 2 is installed."""
    try:
        adapter_class = importlib.import_module("pydantic").TypeAdapter  # optional
    except ImportError, AttributeError:
        return None
    return adapter_class(kind)


def _resolve(function: Callable[..., Any], annotation: object) -> Any:
    """Evaluate a return annotation. One that names a missing type allows only JSON."""
    function = inspect.unwrap(function)
    local_names = {}
    # A class that the handler defines is in the function's closure.
    with suppress_errors(Exception):
        local_names = dict(inspect.getclosurevars(function).nonlocals)
    with suppress_errors(Exception):
        owner = SimpleNamespace(__annotations__={"return": annotation})
        global_names = getattr(function, "__globals__", {})
        hints = typing.get_type_hints(owner, global_names, local_names, include_extras=True)
        return Any if annotation is inspect.Signature.empty else hints["return"]
    return Any


def _is_output(kind: object) -> bool:
    return isinstance(kind, type) and any(
        each.__name__ == FRAMEWORK_OUTPUT for each in kind.__mro__
    )


def _remove_outputs(kind: Any) -> Any:
    """Remove a framework's outputs from the unions in a type, so that no result can have one."""
    origin, arguments = get_origin(kind) or kind, get_args(kind)
    if _is_output(origin):
        return _NOTHING
    rest = tuple(each for each in map(_remove_outputs, arguments) if each is not _NOTHING)
    if rest == arguments:
        return kind
    if origin in UNIONS:
        return _NOTHING if rest in ((), (NoneType,)) else reduce(operator.or_, rest)
    return origin[rest] if len(rest) == len(arguments) else _NOTHING


def _can_work(kind: Any, seen: set[type]) -> bool:
    """Return False if it is certain that no value of a type can be stored."""
    origin, arguments = get_origin(kind) or kind, get_args(kind)
    if origin in UNIONS:
        return any(_can_work(each, seen) for each in arguments)
    if origin in (Any, Annotated) or not isinstance(origin, type) or origin in seen:
        return True
    is_open = typing.Protocol in origin.__bases__ or issubclass(origin, JSON_TYPES)
    if is_open or origin is object or inspect.isabstract(origin):
        return all(_can_work(each, seen) for each in arguments)
    try:
        if adapter := _new_adapter(kind):
            # A model can defer its schema. pydantic 2.9 and earlier raise an exception instead.
            return (
                not hasattr(adapter, "rebuild") or adapter.rebuild(raise_errors=False) is not False
            )
        if dataclasses.is_dataclass(origin):
            hints = typing.get_type_hints(origin)
            return all(
                _can_work(hints[f.name], seen | {origin}) for f in dataclasses.fields(origin)
            )
    except Exception as error:
        raise_if_interrupt(error)
        return False
    return issubclass(origin, (*SCALAR_TYPES, set, frozenset))


def _is_same(one: Any, other: Any) -> bool:
    """Unlike `==`, compare every attribute and every class, except that 5 is 5.0."""
    if type(one) is not type(other) and {type(one), type(other)} != {int, float}:
        return False
    if (attributes := read_attributes(one)) is not None:
        return _is_same(attributes, read_attributes(other))
    if isinstance(one, dict):
        return _is_same(set(one), set(other)) and all(_is_same(one[key], other[key]) for key in one)
    if isinstance(one, (list, tuple)):
        return len(one) == len(other) and all(map(_is_same, one, other, strict=True))
    if isinstance(one, (set, frozenset)):
        return {(type(each), each) for each in one} == {(type(each), each) for each in other}
    return bool(one == other)


def _contains(new: Any, stored: Any) -> bool:
    """Compare JSON, in which a release can have added fields, and a set can have any order."""
    if isinstance(new, dict) and isinstance(stored, dict):
        return all(key in new and _contains(new[key], stored[key]) for key in stored)
    if isinstance(new, list) and isinstance(stored, list) and len(new) == len(stored):
        return all(map(_contains, new, stored, strict=False)) or sorted(map(repr, new)) == sorted(
            map(repr, stored)
        )
    return bool(new == stored)


# ---- What neither JSON nor `==` shows
#
# A PATCH sends only a model's fields that are set, and adding a day to a time depends on its zone.


def _find_omitted(value: object) -> Omitted:
    """Return the argument with which `_restore_omitted` completes a copy of the value."""
    unset = {path: names for path, names in find_unset(value).items() if names}
    zones = {
        path: [zone]
        for path, part in list_parts(value)
        if isinstance(part, datetime.datetime) and (zone := getattr(part.tzinfo, "key", None))
    }
    return unset | zones


def _restore_omitted(value: Any, omitted: Omitted, path: str = "") -> Any:
    """Complete a value that was built from JSON, in place where its parts can be changed."""
    if path in omitted and isinstance(value, datetime.datetime) and value.tzinfo:
        with suppress(OverflowError):  # as for `datetime.max`
            return value.astimezone(zoneinfo.ZoneInfo(*omitted[path]))
    if path in omitted and is_model(value):
        value.model_fields_set.difference_update(omitted[path])
    for key, part in list_children(value) if omitted else ():
        if (restored := _restore_omitted(part, omitted, f"{path}/{key!r}")) is not part:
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


# ---- Without pydantic


def _to_plain(value: Any) -> object:
    if dataclasses.is_dataclass(value):
        return read_fields(value)
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, (datetime.date, datetime.time)):
        return value.isoformat().replace("+00:00", "Z")  # as pydantic writes it
    return list(value) if isinstance(value, (set, frozenset)) else str(value)


def _build(kind: Any, data: Any) -> Any:
    """Make a value of a type from its JSON. The caller compares it with the original."""
    origin, arguments = get_origin(kind) or kind, get_args(kind)
    if origin is Annotated:
        return _build(arguments[0], data)
    if origin in UNIONS:
        for each in arguments:
            with suppress_errors(Exception):
                return _build(each, data)
        raise TypeError(f"the value is no {kind}")
    if origin is Literal and data not in arguments:
        raise TypeError(f"the value is no {kind}")
    if origin in (Any, object) or not inspect.isclass(origin):
        return data
    if dataclasses.is_dataclass(origin):
        hints = typing.get_type_hints(origin)
        names = data.keys() - {field.name for field in dataclasses.fields(origin) if not field.init}
        return origin(**{name: _build(hints[name], data[name]) for name in names})
    if issubclass(origin, (datetime.date, datetime.time)):
        return origin.fromisoformat(data.replace("Z", "+00:00"))
    if issubclass(origin, SCALAR_TYPES):
        return kind(data)
    if isinstance(data, dict) and (issubclass(origin, dict) or issubclass(dict, origin)):
        return {key: _build(arguments[-1] if arguments else Any, data[key]) for key in data}
    if isinstance(data, list) and (origin in (tuple, set, frozenset) or issubclass(list, origin)):
        is_fixed = origin is tuple and arguments and ... not in arguments
        kinds = arguments if is_fixed else [arguments[0] if arguments else Any] * len(data)
        items = [_build(each, item) for each, item in zip(kinds, data, strict=True)]
        return items if issubclass(list, origin) else cast(Any, origin)(items)
    if isinstance(data, (int, float) if origin is float else origin):
        return data
    raise TypeError(f"the value is no {kind}")
