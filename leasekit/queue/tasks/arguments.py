"""Check a task's arguments against its signature, and derive its job's lock from them."""

import hashlib
import inspect
import json
import re
import string
from collections.abc import Callable, Mapping, Sequence
from enum import Enum
from functools import cached_property, partial
from inspect import Parameter
from typing import Any, Final

from leasekit.queue.tasks.annotations import Enums, read_signature, takes_held
from leasekit.records.jobs import values
from leases import check_name, check_text, suppress_errors

MAX_LOCK_LENGTH: Final = 200  # characters; an index entry has the lock's name and the queue's
HOOK_PARAMETERS: Final = "name", "state", "reason", "arguments"
JSON_TYPE: Final = r"(bool|dict|float|int|list|str|tuple)\b"  # as an annotation


def to_canonical(value: object, *, keeps_floats: bool = False) -> Any:
    """Return the one form of equal arguments, whatever their order of keys or their types."""
    convert = partial(to_canonical, keeps_floats=keeps_floats)
    if isinstance(value, Enum):
        return convert(value.value)
    if isinstance(value, values.MAPPINGS):
        return dict(sorted((convert(key), convert(item)) for key, item in value.items()))
    if isinstance(value, list | tuple):
        return list(map(convert, value))
    return (
        int(value)
        if isinstance(value, float) and value.is_integer() and not keeps_floats
        else value
    )


def digest(*parts: object) -> str:
    """Return 32 digits that stand for JSON values. Jobs store them, so they must not change."""
    return hashlib.sha256(json.dumps(to_canonical(parts)).encode()).hexdigest()[:32]


def shorten_lock(lock: str) -> str:
    """Return the name that a job stores for a lock."""
    if 0 < len(lock) <= MAX_LOCK_LENGTH:
        return lock
    return f"{lock[:MAX_LOCK_LENGTH]}#{hashlib.sha256(lock.encode()).hexdigest()}"


class TaskSignature:
    """The parameters of a task's function, apart from any for the `Held`, and its lock's template.

    Attributes:
        takes_held: Whether the function's first parameter gets the job's `Held`.
        lock: The template, or None.
    """

    def __init__(self, task: str, function: Callable[..., object], lock: str | None) -> None:
        self._task = task
        self._an_argument = f"an argument of task {task!r}"  # as errors call it
        self._function = function
        self.lock = lock
        parameters = list(read_signature(function).parameters.values())
        self.takes_held = bool(parameters) and takes_held(function, parameters[0])
        self._held_name = None
        if self.takes_held:
            first = parameters.pop(0)
            if first.kind is Parameter.KEYWORD_ONLY:
                raise TypeError(f"task {task!r} must take the job's Held by position")
            self._held_name = first.name if first.kind is Parameter.POSITIONAL_OR_KEYWORD else None
        self._signature = inspect.Signature(parameters)
        self._variable_name = ""  # of its `**kwargs`
        for each in parameters:
            if each.kind in (Parameter.POSITIONAL_ONLY, Parameter.VAR_POSITIONAL):
                raise TypeError(f"task {task!r} cannot have {each}: a job stores arguments by name")
            if each.kind is Parameter.VAR_KEYWORD:
                self._variable_name = each.name
        named = [each for each in parameters if each.name != self._variable_name]
        self._defaults = {each.name: each.default for each in named}
        self._positional = [each.name for each in named if each.kind is not Parameter.KEYWORD_ONLY]
        self._required = {each.name for each in named if each.default is Parameter.empty}
        prefixes = (tuple(self._defaults)[:count] for count in range(len(named) + 1))
        self._complete_prefixes = {each for each in prefixes if self._required.issubset(each)}
        self._lock_fields = set[str]() if lock is None else self._parse_lock(lock)

    @cached_property
    def _enums(self) -> Enums:
        """Evaluate the annotations only now, when the names in them are defined."""
        return Enums(self._function)

    def _parse_lock(self, lock: str) -> set[str]:
        check_name("lock", lock)
        try:
            fields = [(field, spec) for _, field, spec, _ in string.Formatter().parse(lock)]
        except ValueError as error:
            raise ValueError(f"invalid lock {lock!r}: {error}") from None
        names = {re.split(r"\[", field)[0] for field, _ in fields if field is not None}
        self._has_format = any(spec for _, spec in fields)
        if unknown := names - self._defaults.keys():
            raise ValueError(
                f"the lock {lock!r} uses {{{min(unknown)}}}, which is not a parameter of task "
                f"{self._task!r}"
            )
        return names

    def describe(self) -> object:
        """Return JSON that differs between two releases if they accept different arguments."""
        members = [[*each.__members__] for each in self._enums.types]
        return [*self._signature.parameters], members

    def advise_renaming(self) -> str:
        """Return the end of an error that a first parameter such as `job` would explain."""
        first = next(iter(self._defaults), "")
        if (
            self.takes_held
            or not first
            or re.match(JSON_TYPE, str(self._signature.parameters[first].annotation))
        ):
            return ""
        return f"; if the parameter {first!r} is meant for the job's Held, rename it to 'held'"

    def bind(self, args: Sequence[object], kwargs: Mapping[str, object]) -> dict[str, Any]:
        """Return the arguments by name, without the defaults. Raise TypeError as a call would."""
        # Most calls give the first parameters in their order. `Signature.bind` takes longer.
        arguments: dict[str, Any] = dict(zip(self._positional, args, strict=False), **kwargs)
        has_all = len(arguments) == len(args) + len(kwargs)
        if has_all and tuple(arguments) in self._complete_prefixes:
            return arguments
        try:
            arguments = self._signature.bind(*args, **kwargs).arguments
        except TypeError as error:
            raise TypeError(f"task {self._task!r}: {error}{self._advise(args, kwargs)}") from None
        arguments.update(arguments.pop(self._variable_name, ()))
        if self._held_name in arguments:
            raise TypeError(f"task {self._task!r}: the worker passes {self._held_name!r}")
        return arguments

    def _advise(self, args: Sequence[object], kwargs: Mapping[str, object]) -> str:
        if self.takes_held:
            return " (its first parameter takes the job's Held)" if args or kwargs else ""
        with suppress_errors(TypeError):
            self._signature.bind(None, *args, **kwargs)
            return self.advise_renaming()
        return ""

    def encode(self, arguments: Mapping[str, object]) -> str | None:
        """Return a job's payload. Raise TypeError or ValueError if it cannot be stored."""
        what = self._an_argument
        if not self._enums.types:
            return values.encode(what, arguments, is_payload=True)
        payload = values.encode(what, self._enums.to_values(arguments), is_payload=True)
        for name, restored in self.restore(values.decode(what, payload)).items():
            if isinstance(given := arguments[name], Enum) and restored != given:
                raise TypeError(
                    f"{what} would become {restored!r}; annotate {name!r} with only its enum"
                )
        return payload

    def restore(self, payload: Mapping[str, object]) -> Mapping[str, object]:
        """Return the arguments for a payload. Raise ValueError if an enum lacks a value."""
        if not self._enums.types:
            return payload
        try:
            return self._enums.to_members(payload)
        except ValueError as error:
            raise ValueError(f"task {self._task!r}: {error}") from None

    def fits(self, payload: Mapping[str, object]) -> bool:
        """Return True only if neither `find_unknown` nor `check_has_first` has anything to say."""
        return tuple(payload) in self._complete_prefixes and not self._enums.types

    def find_unknown(self, payload: Mapping[str, object]) -> str:
        """Describe an argument that a later release of the function may accept, if there is one."""
        if not self._variable_name and (names := payload.keys() - self._defaults.keys()):
            return f"task {self._task!r} has no parameter {min(names)!r}"
        try:
            self.restore(payload)
        except ValueError:  # its message has the value, which the history must not store
            return f"task {self._task!r} has an enum that lacks a member"
        return ""

    def check_has_first(self, payload: Mapping[str, object]) -> None:
        """Explain a job that was added when the first parameter took the `Held`."""
        first = next(iter(self._defaults), "")
        if not self.takes_held and self._required - payload.keys() == {first}:
            self.bind((), payload)

    def omit_defaults(self, arguments: Mapping[str, object]) -> dict[str, object]:
        """Return the arguments that differ from their parameters' defaults."""
        return {
            name: value
            for name, value in arguments.items()
            if not _is_same(value, self._defaults.get(name, Parameter.empty))
        }

    def find_lock(self, arguments: Mapping[str, object]) -> str | None:
        """Return the lock that the template gives a job with these arguments, if there is one."""
        if self.lock is None:
            return None
        fields = {name: arguments.get(name, self._defaults[name]) for name in self._lock_fields}
        try:
            # A format such as `.3` would not take the integer that a whole number becomes.
            lock = self.lock.format_map(to_canonical(fields, keeps_floats=self._has_format))
        except (LookupError, AttributeError, TypeError, ValueError) as error:
            raise ValueError(f"cannot fill in the lock {self.lock!r}: {error!r}") from None
        check_text("lock", lock)
        return shorten_lock(lock)

    def check_is_hook(self) -> None:
        """Raise an exception unless `on_give_up` can name the task."""
        try:
            names = list(self._signature.bind(*HOOK_PARAMETERS).arguments)
        except TypeError:
            raise TypeError(
                f"task {self._task!r} must take ({', '.join(HOOK_PARAMETERS)}), because "
                f"on_give_up names it{self._advise(HOOK_PARAMETERS, {})}"
            ) from None
        if not self._lock_fields <= {*names[:2]}:
            raise ValueError(f"the lock of task {self._task!r} can use only its name and its state")
        self.find_lock(self.bind(HOOK_PARAMETERS, {}))  # the worker must not meet an error


def _is_same(argument: object, default: object) -> bool:
    with suppress_errors(TypeError, ValueError):  # a default need not be JSON
        return default is not Parameter.empty and digest(default) == digest(argument)
    return False
