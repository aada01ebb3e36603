"""Validate and inspect the functions that users pass as handlers and effects."""

import inspect
import threading
from collections.abc import Mapping
from functools import Placeholder, partial
from types import (
    BuiltinMethodType,
    FunctionType,
    GetSetDescriptorType,
    MemberDescriptorType,
    MethodType,
)
from typing import Any

from leases import suppress_errors


def check_function(argument: str, function: object) -> None:
    """Raise TypeError if `function` is not callable, or is a generator function."""
    if not callable(function):
        raise TypeError(f"{argument} must be callable, not {type(function).__name__}")
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError(f"{argument} must not be a generator function: its body would never run")


# ---- These functions run none of the user's code, which could evaluate a lazy object.


def check_takes_held(subject: str, function: object) -> None:
    """Raise TypeError if a handler or a hook would fail every job before its first line."""
    if not may_take_one_argument(function):
        raise TypeError(
            f"{subject} must take one argument, the job's Held, as in `def handle(held)`; "
            "bind any others with functools.partial"
        )


def may_take_one_argument(function: Any) -> bool:
    """Return False only if `function(argument)` is certain to raise TypeError.

    `inspect.signature` is slow, and believes `__wrapped__` and `__signature__`, although a
    decorator can supply an argument. A class or a built-in function always passes.
    """
    count, keywords = 1, set[str]()
    while (kind := type(function)) is not FunctionType:
        if kind is MethodType:
            count, function = count + 1, function.__func__
        elif kind is partial:
            count += sum(each is not Placeholder for each in function.args)
            keywords.update(function.keywords)
            function = function.func
        else:
            classes = map(vars, kind.__mro__)
            method = next((each["__call__"] for each in classes if "__call__" in each), None)
            return type(method) is not FunctionType or _can_bind(method, count + 1, keywords)
    return _can_bind(function, count, keywords)


def _can_bind(function: FunctionType, count: int, keywords: set[str]) -> bool:
    """Return whether that many positional arguments and those keywords fill each parameter once."""
    code = function.__code__
    positional = code.co_varnames[: code.co_argcount]
    if count > len(positional) and not code.co_flags & inspect.CO_VARARGS:
        return False
    if not keywords.isdisjoint(positional[code.co_posonlyargcount : count]):
        return False
    required_count = max(0, len(positional) - len(function.__defaults__ or ()))
    keyword_only = code.co_varnames[code.co_argcount : code.co_argcount + code.co_kwonlyargcount]
    unfilled = {*positional[count:required_count], *keyword_only}
    return not unfilled.difference(keywords, function.__kwdefaults__ or ())


def has_type(value: object, *kinds: type) -> bool:
    """Like `isinstance`, which also asks the value for its `__class__`."""
    return issubclass(type(value), kinds)


def read_own_attributes(value: object) -> Mapping[str, object]:
    """Like `vars`, but return nothing for a proxy, or for a value that has no `__dict__`."""
    if type(value) is threading.local:  # whose attributes only its own lookup finds
        return vars(value)
    for members in map(vars, type(value).__mro__[:-1]):
        is_computed = "__dict__" in members and not has_type(
            members["__dict__"], GetSetDescriptorType, MemberDescriptorType
        )
        if is_computed or "__class__" in members:
            return {}
    try:
        attributes: Mapping[str, object] = object.__getattribute__(value, "__dict__")
    except AttributeError:
        return {}
    return attributes


def list_closure_values(function: object) -> list[object]:
    """Return the values of a function's free variables."""
    if type(function) is not FunctionType:
        return []
    values = []
    for cell in function.__closure__ or ():
        with suppress_errors(ValueError):  # it is empty
            values.append(cell.cell_contents)
    return values


def list_bound_values(function: Any) -> list[object]:
    """Return what a method, a partial or a closure has besides its arguments."""
    if has_type(function, partial):
        return [*function.args, *list_bound_values(function.func)]
    owner = function.__self__ if has_type(function, MethodType, BuiltinMethodType) else None
    return [owner, *list_closure_values(_unwrap(function))]


def _unwrap(function: object) -> object:
    seen = set()
    while id(function) not in seen:
        seen.add(id(function))
        if type(function) is MethodType:
            function = function.__func__
        else:
            function = read_own_attributes(function).get("__wrapped__", function)
    return function
