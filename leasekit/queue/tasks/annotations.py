"""Read a task's annotations, for two facts: which parameter takes the `Held`, and which an enum.

An annotation can use a name that only a type checker imports, or that is imported lazily to avoid a
cycle. The decorator therefore evaluates none if it can avoid that.
"""

import builtins
import inspect
import re
from annotationlib import Format, ForwardRef
from collections.abc import Callable, Iterable, Mapping
from enum import Enum, EnumType
from functools import partial
from types import FunctionType, MethodType, NoneType
from typing import Annotated, Any, Final, Literal, TypeAliasType, Union, get_args, get_origin

from leasekit.records.jobs.values import MAPPINGS
from leases import suppress_errors

HELD_NAMES: Final = "held", "_held", "_"
# Finds `Held` in `"leasekit.Held"`, `None | Held`, `Optional[Held]` and `Annotated[Held, ...]`.
_FIRST_TYPE: Final = r"""(?:['" ]|None ?[|,]|(?:Annotated|Optional|Union)\[|\w+\.)*(\w+)"""

Restore = Callable[[Any], object]  # takes a JSON value; raises ValueError if no member has it


def read_signature(function: Callable[..., object]) -> inspect.Signature:
    """Return a signature whose annotations are text or, if that is not possible, values."""
    try:
        return inspect.signature(function, annotation_format=Format.STRING)
    except TypeError:  # that format supports no f-string, `**` or `str.join`
        return _evaluate_signature(function)


def _evaluate_signature(function: Callable[..., object]) -> inspect.Signature:
    try:
        return inspect.signature(function, annotation_format=Format.FORWARDREF)
    except TypeError:  # nor does this one, once a name is missing
        inner = inspect.unwrap(function)
        copy = _with_globals(inner, {})
        copy.__annotate__ = _with_globals(inner.__annotate__, _Names(inner.__globals__))
        return inspect.signature(MethodType(copy, inner) if inspect.ismethod(inner) else copy)


def _with_globals(function: Any, names: dict[str, object]) -> FunctionType:
    defaults, closure = function.__defaults__, function.__closure__
    return FunctionType(function.__code__, names, None, defaults, closure, function.__kwdefaults__)


class _Missing(type):
    """The type of the classes that stand for missing names."""

    def __getattr__(cls, name: str) -> object:
        return type.__getattribute__(cls, name) if name.startswith("_") else _Missing(name, (), {})

    def __getitem__(cls, _: object) -> object:
        return cls


class _Names(dict[str, object]):
    def __missing__(self, name: str) -> object:
        return getattr(builtins, name, _Missing(name, (), {}))


def _globals_of(function: Callable[..., object]) -> dict[str, Any]:
    return getattr(inspect.unwrap(function), "__globals__", {})


def takes_held(function: Callable[..., object], first: inspect.Parameter) -> bool:
    """Return whether the first parameter of `read_signature` is meant for the job's `Held`."""
    if first.kind in (first.VAR_POSITIONAL, first.VAR_KEYWORD):
        return False
    with suppress_errors(Exception):  # from the value of an alias
        return first.name in HELD_NAMES or _is_held(first.annotation, _globals_of(function))
    return False


def _is_held(annotation: Any, names: Mapping[str, object]) -> bool:
    if isinstance(annotation, str | ForwardRef):
        text = annotation if isinstance(annotation, str) else annotation.__forward_arg__
        name = found[1] if (found := re.match(_FIRST_TYPE, text)) else ""
        return name == "Held" or _is_held(names.get(name), names)
    if isinstance(annotation, TypeAliasType):
        return _is_held(annotation.__value__, names)
    if get_origin(annotation) in (Union, Annotated):
        return _is_held(next(each for each in get_args(annotation) if each is not NoneType), names)
    return isinstance(annotation, type) and annotation.__name__ == "Held"


class Enums:
    """Converts the arguments of the parameters whose annotations have an enum.

    Attributes:
        types: The enums in those annotations.
    """

    def __init__(self, function: Callable[..., object]) -> None:
        self.types: list[EnumType] = []
        self._globals = _globals_of(function)
        self._restorers: dict[str, Restore] = {}
        parameters: Mapping[str, inspect.Parameter] = {}
        with suppress_errors(Exception):  # Python itself would never evaluate them
            parameters = _evaluate_signature(function).parameters
        for name, parameter in parameters.items():
            with suppress_errors(Exception):
                if restore := self._find_restorer(parameter.annotation, ()):
                    is_variable = parameter.kind is parameter.VAR_KEYWORD
                    self._restorers["" if is_variable else name] = restore
        self._declared = parameters.keys()

    def to_values(self, arguments: Mapping[str, object]) -> dict[str, object]:
        """Return the arguments with values in place of members."""
        return {
            name: _to_value(value) if self._restorer_of(name) else value
            for name, value in arguments.items()
        }

    def to_members(self, arguments: Mapping[str, object]) -> dict[str, object]:
        """Undo `to_values`. Raise ValueError if no member has a value."""
        return {
            name: restore(value) if (restore := self._restorer_of(name)) else value
            for name, value in arguments.items()
        }

    def _restorer_of(self, name: str) -> Restore | None:
        return self._restorers.get(name if name in self._declared else "")

    def _find_restorer(self, annotation: Any, outer: tuple[object, ...]) -> Restore | None:
        if any(annotation is each for each in outer):  # an alias that refers to itself
            return None
        find = partial(self._find_restorer, outer=(*outer, annotation))
        origin, arguments = get_origin(annotation), get_args(annotation)
        match annotation:
            case EnumType() if annotation.__members__:
                self.types.append(annotation)
                return partial(_to_member, annotation)
            case TypeAliasType():
                return find(annotation.__value__)
            case str() | ForwardRef():
                text = annotation if isinstance(annotation, str) else annotation.__forward_arg__
                value = ForwardRef(text).evaluate(globals=self._globals, format=Format.FORWARDREF)
                return None if isinstance(value, ForwardRef) else find(value)
        if origin is Annotated:
            return find(arguments[0])
        if origin is Literal:
            arguments = tuple(map(type, arguments))
        inner = [find(each) for each in arguments if each is not NoneType or origin is tuple]
        if not any(inner):
            return None
        if origin in (Union, Literal):
            others = [get_origin(each) or each for each in arguments if each is not NoneType]
            plain = [each for each, restore in zip(others, inner, strict=True) if not restore]
            return partial(_restore_union, list(filter(None, inner)), plain)
        if not (isinstance(origin, type) and issubclass(origin, Iterable)):
            return None
        restorers = [each or _keep for each in inner]
        if issubclass(origin, Mapping):
            return partial(_restore_mapping, *[*restorers, _keep][:2])
        return partial(_restore_list, restorers[:1] if ... in arguments else restorers)


def _to_value(value: object) -> object:
    if isinstance(value, MAPPINGS):
        return {_to_value(key): _to_value(item) for key, item in value.items()}
    if isinstance(value, list | tuple) and not isinstance(value, Enum):
        return list(map(_to_value, value))
    return value.value if isinstance(value, Enum) else value


def _keep(value: object) -> object:
    return value


def _to_member(enum: EnumType, value: object) -> object:
    """None stays, as in `plan: Plan = None`. JSON has turned a tuple into a list."""
    members: Iterable[Enum] = enum
    for member in members if value is None or isinstance(value, list) else ():
        if _to_value(member.value) == value:
            return member
    return None if value is None else enum(value)


def _restore_union(restorers: list[Restore], plain_types: list[object], value: object) -> object:
    """A value that also has one of the plain types stays, unless a member can stand for it."""
    if isinstance(value, bool) and plain_types:
        return value
    is_plain = type(value) in plain_types or any(each in (Any, object) for each in plain_types)
    errors = []
    for restore in restorers:
        try:
            restored = restore(value)
        except ValueError as error:
            errors.append(error)
            continue
        if restored is not value and (restored == value or not is_plain):
            return restored
    if len(errors) == len(restorers) and not plain_types:
        raise errors[0]
    return value


def _restore_list(restorers: list[Restore], value: object) -> object:
    """Only a tuple has more than one type, which then belong to its places."""
    if not isinstance(value, list):
        return value
    return [restorers[index % len(restorers)](item) for index, item in enumerate(value)]


def _restore_mapping(restore_key: Restore, restore_item: Restore, value: object) -> object:
    if not isinstance(value, dict):
        return value
    return {restore_key(key): restore_item(item) for key, item in value.items()}
