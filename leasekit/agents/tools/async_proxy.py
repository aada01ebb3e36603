"""A coroutine function that runs code when it is called, and not only when it is awaited.

`functools.wraps` would copy the mark of `inspect.markcoroutinefunction` to a synchronous
decorator. This proxy shows a framework the code object of an `async def` instead.
"""

from collections.abc import Callable, Coroutine
from types import MethodType
from typing import Any, Final

OWN_ATTRIBUTES: Final = "__call__", "__get__", "__reduce_ex__"


async def _model(*args: object, **kwargs: object) -> None:
    """Lend its code object to every proxy."""


class AsyncProxy:
    """Has the function's attributes, including `__class__`, which `isinstance` reads."""

    __slots__ = "__weakref__", "_function"

    def __init__(self, function: Callable[..., Coroutine[Any, Any, Any]]) -> None:
        object.__setattr__(self, "_function", function)

    def __call__(self, /, *args: object, **kwargs: object) -> Any:
        """Call the function now, and return its coroutine."""
        return _function_of(self)(*args, **kwargs)

    def __get__(self, instance: object, owner: type | None = None) -> Callable[..., Any]:
        return self if instance is None else MethodType(self, instance)

    def __getattribute__(self, name: str) -> Any:
        if name in OWN_ATTRIBUTES:
            return object.__getattribute__(self, name)
        return getattr(_model if name == "__code__" else _function_of(self), name)

    def __setattr__(self, name: str, value: object) -> None:
        setattr(_function_of(self), name, value)

    def __delattr__(self, name: str) -> None:
        delattr(_function_of(self), name)

    def __reduce_ex__(self, protocol: object) -> str:
        return str(_function_of(self).__qualname__)  # so a copy is the same object

    def __repr__(self) -> str:
        return repr(_function_of(self))


def _function_of(proxy: AsyncProxy) -> Any:
    return object.__getattribute__(proxy, "_function")
