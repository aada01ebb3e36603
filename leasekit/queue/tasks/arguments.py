"""Check a task's arguments against its signature, and derive its job's lock from them."""

import hashlib
import inspect
import re
import string
from annotationlib import Format
from collections.abc import Callable, Mapping, Sequence
from inspect import Parameter
from typing import Any, Final

from leases import check_name, check_text

MAX_LOCK_LENGTH: Final = 200  # characters; an index entry has the lock's name and the queue's
HOOK_PARAMETERS: Final = "name", "state", "reason", "arguments"
JSON_ANNOTATION: Final = r"(bool|dict|float|int|list|str|tuple)\b"


def _may_take_held(parameter: Parameter) -> bool:
    """If it were meant for an argument, the others would shift by one place."""
    is_positional = parameter.kind <= Parameter.POSITIONAL_OR_KEYWORD
    return is_positional and not re.match(JSON_ANNOTATION, str(parameter.annotation))


class TaskSignature:
    """The parameters of a task's function after its first, and the template of its lock."""

    def __init__(self, task: str, function: Callable[..., object], lock: str | None) -> None:
        self._task = task
        self._lock = lock
        self.has_lock = lock is not None
        # An annotation can use a name that only a type checker imports.
        signature = inspect.signature(function, annotation_format=Format.STRING)
        parameters = list(signature.parameters.values())
        if not parameters or not _may_take_held(first := parameters.pop(0)):
            raise TypeError(f"the first parameter of task {task!r} must take the job's Held")
        self._held_name = first.name if first.kind is Parameter.POSITIONAL_OR_KEYWORD else None
        self._signature = inspect.Signature(parameters)
        self._variable_name = ""  # of its `**kwargs`
        for each in self._signature.parameters.values():
            if each.kind in (Parameter.POSITIONAL_ONLY, Parameter.VAR_POSITIONAL):
                raise TypeError(f"task {task!r} cannot have {each}: a job stores arguments by name")
            if each.kind is Parameter.VAR_KEYWORD:
                self._variable_name = each.name
        self._lock_fields = set[str]() if lock is None else self._parse_lock(lock)

    def _parse_lock(self, lock: str) -> set[str]:
        check_name("lock", lock)
        try:
            fields = [field for _, field, _, _ in string.Formatter().parse(lock)]
        except ValueError as error:
            raise ValueError(f"invalid lock {lock!r}: {error}") from None
        names = {re.split(r"\[", field)[0] for field in fields if field is not None}
        if unknown := names - (self._signature.parameters.keys() - {self._variable_name}):
            raise ValueError(
                f"the lock {lock!r} uses {{{min(unknown)}}}, which is not a parameter of task "
                f"{self._task!r}"
            )
        return names

    def bind(self, args: Sequence[object], kwargs: Mapping[str, object]) -> dict[str, Any]:
        """Return the arguments by name, without the defaults. Raise TypeError as a call would."""
        try:
            arguments = self._signature.bind(*args, **kwargs).arguments
        except TypeError as error:
            hint = " (its first parameter takes the job's Held)" if args or kwargs else ""
            raise TypeError(f"task {self._task!r}: {error}{hint}") from None
        arguments.update(arguments.pop(self._variable_name, ()))
        if self._held_name in arguments:
            raise TypeError(f"task {self._task!r}: the worker passes {self._held_name!r}")
        return arguments

    def find_lock(self, arguments: Mapping[str, object]) -> str | None:
        """Return the lock of a job with these arguments, if the task has one."""
        if self._lock is None:
            return None
        parameters = self._signature.parameters
        values = {name: arguments.get(name, parameters[name].default) for name in self._lock_fields}
        try:
            lock = self._lock.format_map(values)
        except (LookupError, AttributeError, TypeError, ValueError) as error:
            raise ValueError(f"cannot fill in the lock {self._lock!r}: {error!r}") from None
        check_text("lock", lock)
        if 0 < len(lock) <= MAX_LOCK_LENGTH:
            return lock
        return f"{lock[:MAX_LOCK_LENGTH]}#{hashlib.sha256(lock.encode()).hexdigest()}"

    def check_is_hook(self) -> None:
        """Raise an exception unless `on_give_up` can name the task."""
        try:
            names = list(self._signature.bind(*HOOK_PARAMETERS).arguments)
        except TypeError:
            raise TypeError(
                f"task {self._task!r} must take (held, {', '.join(HOOK_PARAMETERS)}), because "
                "on_give_up names it"
            ) from None
        if not self._lock_fields <= {*names[:2]}:
            raise ValueError(f"the lock of task {self._task!r} can use only its name and its state")
        self.find_lock(self.bind(HOOK_PARAMETERS, {}))  # the worker must not meet an error
