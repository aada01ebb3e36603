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

# Receives the first four arguments of an authorizer: the action code, two details such as a table
# and a column, and the database's name.
Listener = Callable[[int, str | None, str | None, str | None], None]


class Authorizer:
    """An authorizer callback that is installed on one connection.

    Only the connection has a strong reference to the callback. A weak reference therefore shows
    when the connection drops it, which is the only sign that `sqlite3` gives of being closed.

    Args:
        connection: The connection on which to install the callback.
        listener: Called for each action that SQLite compiles, unless the user's authorizer
            prevents it.
        on_release: Called if the connection is closed, or the user sets another authorizer.
    """

    def __init__(
        self, connection: sqlite3.Connection, listener: Listener, on_release: Callable[[], None]
    ) -> None:
        # A Python function would lose interrupts, as `_collect` explains, so the callback is built
        # from `max`. When SQLite calls it, `max` passes SQLITE_OK and then each of SQLite's five
        # arguments to its key function, which sends them to the generator. All the keys are False,
        # so `max` returns its first argument, SQLITE_OK.
        collector = _collect(listener)
        next(collector)
        callback: Any = partial(max, sqlite3.SQLITE_OK, key=collector.send)
        self._previous = _replace(connection, callback)
        if self._previous:
            callback = partial(_call_both, callback, self._previous)
            connection.set_authorizer(callback)
        self._callback: weakref.ref[Any] | None = weakref.ref(callback, lambda _: on_release())

    def expire_statements(self, connection: sqlite3.Connection) -> None:
        """Set the callback again, so that SQLite compiles and reports cached statements again."""
        if self._callback:
            connection.set_authorizer(self._callback())

    def remove(self, connection: sqlite3.Connection) -> None:
        """Restore the user's authorizer, if there was one."""
        self._callback = None
        connection.set_authorizer(self._previous)


def _replace(connection: sqlite3.Connection, callback: Any) -> Any:
    """Set an authorizer, and return the previous one or None.

    `sqlite3` has no getter for it, so compare the objects that the connection refers to before and
    after the change.
    """
    before = gc.get_referents(connection)
    connection.set_authorizer(callback)
    after = set(map(id, gc.get_referents(connection)))
    if id(callback) not in after:
        raise TypeError(MISSING_HOOK.format(type(connection), "set_authorizer"))
    return next((each for each in before if id(each) not in after and callable(each)), None)


def _call_both(own: Callable[..., int], users: Callable[..., int], *arguments: object) -> int:
    verdict = users(*arguments)
    # SQLite runs a DELETE that is "ignored", and only deletes its rows one at a time.
    is_ignored_delete = (arguments[0], verdict) == (sqlite3.SQLITE_DELETE, sqlite3.SQLITE_IGNORE)
    if verdict == sqlite3.SQLITE_OK or is_ignored_delete:
        own(*arguments)
    return verdict


def _collect(listener: Listener) -> Generator[bool, Any]:
    """Collect the arguments of each callback, which arrive one at a time, and call `listener`.

    This is a generator so that a signal handler's exception, such as KeyboardInterrupt, is not
    lost. `sqlite3` discards any exception that leaves a callback. A function can be interrupted
    before it has entered its `try`, whereas a generator is resumed inside one. `_raise_outside`
    raises the caught exception again once the callback has returned.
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
    """Raise `interrupt` at the first call or return outside this module.

    This is a profile function for `sys.setprofile`. Python uninstalls it when it raises.
    """
    while frame:
        if frame.f_globals is globals():
            return
        frame = frame.f_back
    raise interrupt
