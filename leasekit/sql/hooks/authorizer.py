"""Listen to what SQLite compiles on a `sqlite3` connection, and keep the user's own authorizer.

A trace callback would be simpler, but `sqlite3` gives it each statement with all its parameters,
once for every row and every trigger. An authorizer is called only while a statement is compiled.
Setting one expires the cached statements, so that each is compiled again at its next use.
"""

import gc
import sqlite3
import sys
import weakref
from collections.abc import Callable, Generator
from functools import partial
from types import FrameType
from typing import Any, Final

from leasekit.sql.hooks.base import MISSING_HOOK

ARGUMENT_COUNT: Final = 5

# Gets an action's code, its two details and its database.
Listener = Callable[[int, str | None, str | None, str | None], None]


class Authorizer:
    """An installed callback, which only its connection keeps alive.

    Args:
        connection: Gets the callback.
        listener: Gets each action.
        on_release: Called if the connection is closed, or the user sets another authorizer.
    """

    def __init__(
        self, connection: sqlite3.Connection, listener: Listener, on_release: Callable[[], None]
    ) -> None:
        # `max` sends SQLITE_OK and then SQLite's arguments to the generator, and returns the first.
        collector = _collect(listener)
        next(collector)
        callback: Any = partial(max, sqlite3.SQLITE_OK, key=collector.send)
        self._previous = _replace(connection, callback)
        if self._previous:
            callback = partial(_call_both, callback, self._previous)
            connection.set_authorizer(callback)
        self._callback: weakref.ref[Any] | None = weakref.ref(callback, lambda _: on_release())

    def expire_statements(self, connection: sqlite3.Connection) -> None:
        """Make SQLite report the cached statements again."""
        if self._callback:
            connection.set_authorizer(self._callback())

    def remove(self, connection: sqlite3.Connection) -> None:
        """Restore the user's authorizer, if there was one."""
        self._callback = None
        connection.set_authorizer(self._previous)


def _replace(connection: sqlite3.Connection, callback: Any) -> Any:
    """Set an authorizer and return the previous one, which only the garbage collector shows."""
    before = gc.get_referents(connection)
    connection.set_authorizer(callback)
    after = set(map(id, gc.get_referents(connection)))
    if id(callback) not in after:
        raise TypeError(MISSING_HOOK.format(type(connection), "set_authorizer"))
    return next((each for each in before if id(each) not in after and callable(each)), None)


def _call_both(own: Callable[..., int], users: Callable[..., int], *arguments: object) -> int:
    verdict = users(*arguments)
    if verdict == sqlite3.SQLITE_OK:
        own(*arguments)
    return verdict


def _collect(listener: Listener) -> Generator[bool, Any]:
    """Pass on the arguments of each call, and let no exception of a signal handler get lost.

    `sqlite3` discards a callback's exception. A function can be interrupted before it has entered
    its `try`, whereas a generator is resumed inside one.
    """
    arguments: list[Any] = []
    while True:
        try:
            while True:
                value = yield False
                arguments = [] if value == sqlite3.SQLITE_OK else [*arguments, value]
                if len(arguments) == ARGUMENT_COUNT:
                    (action, first, second, database, _), arguments = arguments, []
                    listener(action, first, second, database)
        except GeneratorExit:
            raise
        except BaseException as interrupt:
            sys.setprofile(partial(_raise_outside, interrupt))


def _raise_outside(interrupt: BaseException, frame: FrameType | None, *_: object) -> None:
    """Raise an exception at the first call or return after the callback. That ends the profile."""
    while frame:
        if frame.f_globals is globals():
            return
        frame = frame.f_back
    raise interrupt
