"""Validate and inspect the functions that users pass as handlers and effects."""

from __future__ import annotations

import inspect
from contextlib import suppress
from functools import partial
from typing import Any


def check_function(argument: str, function: object) -> None:
    """Raise TypeError if `function` is not callable, or is a generator function."""
    if not callable(function):
        raise TypeError(f"{argument} must be callable, not {type(function).__name__}")
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError(f"{argument} must not be a generator function: its body would never run")


def list_closure_values(function: object) -> list[object]:
    """Return the values of a function's free variables."""
    values = []
    for cell in getattr(function, "__closure__", None) or ():
        with suppress(ValueError):  # it is empty
            values.append(cell.cell_contents)
    return values


def list_bound_values(function: Any) -> list[object]:
    """Return what a method, a partial or a closure has besides its arguments."""
    if isinstance(function, partial):
        return [*function.args, *list_bound_values(function.func)]
    return [getattr(function, "__self__", None), *list_closure_values(inspect.unwrap(function))]
