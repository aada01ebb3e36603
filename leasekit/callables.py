"""Validate and inspect the functions that users pass as handlers and effects."""

from __future__ import annotations

import inspect
import threading
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from types import (
    BuiltinMethodType,
    FunctionType,
    GetSetDescriptorType,
    MemberDescriptorType,
    MethodType,
)
from typing import Any


def check_function(argument: str, function: object) -> None:
    """Raise TypeError if `function` is not callable, or is a generator function."""
    if not callable(function):
        raise TypeError(f"{argument} must be callable, not {type(function).__name__}")
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError(f"{argument} must not be a generator function: its body would never run")


# ---- These functions run none of the user's code, which could evaluate a lazy object.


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
        with suppress(ValueError):  # it is empty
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
