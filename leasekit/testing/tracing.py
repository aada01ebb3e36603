"""Follow a handler through the user's code, and find the points at which a fault can strike."""

import inspect
import os
import sys
import sysconfig
import threading
import traceback
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dis import opname
from functools import partial
from types import FrameType
from typing import Any, Final, Literal, NamedTuple, cast

import leases
from leasekit.holds.held import Held
from leasekit.queue.worker.dispatch import AsyncHandler, Handler

MAX_VISITS: Final = 3  # to each line; enough to get from one pass of a loop into the next
INSTALL_DIRECTORIES: Final = frozenset(("site-packages", "dist-packages"))
LEASEKIT_DIRECTORY: Final = os.path.dirname(os.path.dirname(os.path.realpath(__file__)))
CALLING_MODULES: Final = "leasekit.holds.effects.functions", "leasekit.agents.tools.wrapper"

# Before a line, after the function of an effect, or after the handler.
PointKind = Literal["line", "effect", "return"]


class Location(NamedTuple):
    """A line of the user's code."""

    file: str
    line: int
    function: str


class Point(NamedTuple):
    """A moment in a worker's run. It does not depend on how threads and tasks take turns."""

    kind: PointKind
    location: Location
    visit: int  # from 1


class Trace(NamedTuple):
    """The points of a run, in order."""

    points: list[Point]
    omitted_count: int  # visits after MAX_VISITS


class UserCode:
    """Tells the user's files from those of Python, installed packages and this project."""

    def __init__(self, handler: Handler) -> None:
        function = _find_definition(handler)
        self.handler_location = _locate(function)
        self._handler_globals = getattr(function, "__globals__", None)
        self._libraries = (
            os.path.realpath(sysconfig.get_path("stdlib")) + os.sep,
            LEASEKIT_DIRECTORY + os.sep,
            os.path.realpath(leases.__file__),
        )
        self._own_package = _installed_package(self.handler_location.file)
        self._known: dict[str, bool] = {}

    def __contains__(self, frame: FrameType) -> bool:
        file = frame.f_code.co_filename
        if file.startswith("<"):  # generated code, unless the handler is from `python -c` too
            is_handler_typed_in = self.handler_location.file.startswith("<")
            return is_handler_typed_in and frame.f_globals is self._handler_globals
        if file not in self._known:
            self._known[file] = self._is_users(file)
        return self._known[file]

    def _is_users(self, file: str) -> bool:
        if package := _installed_package(file):
            return package == self._own_package  # as when tox has installed the application
        return not os.path.realpath(file).startswith(self._libraries)


def _find_definition(handler: Any) -> object:
    """Return the definition behind any decorators and partial applications."""
    while isinstance(handler := inspect.unwrap(handler), partial):
        handler = handler.func
    return handler if inspect.isroutine(handler) else type(handler).__call__


def _locate(function: object) -> Location:
    if code := getattr(function, "__code__", None):
        return Location(code.co_filename, code.co_firstlineno, code.co_name)
    return Location("<unknown>", 0, "handler")


def _installed_package(file: str) -> str:
    """Return the top-level name under which a file is installed, or the empty string."""
    parts = file.split(os.sep)
    names = [parts[index + 1] for index, part in enumerate(parts) if part in INSTALL_DIRECTORIES]
    return names[-1] if names else ""


class Tracer:
    """Records the points that a handler passes, in all threads. Use it in a process of its own.

    Args:
        user_code: The files to trace.
        target: The point at which to call `on_target`. Without one, the tracer records all points.
        on_target: Receives the user's part of the call stack, outermost frame first.
    """

    def __init__(
        self,
        user_code: UserCode,
        target: Point | None,
        on_target: Callable[[list[Location]], None],
    ) -> None:
        self.has_reached_target = False
        self._user_code = user_code
        self._target = target
        self._on_target = on_target
        self._is_active = False
        self._lock = threading.RLock()  # protects `_visits`
        self._visits: Counter[tuple[PointKind, Location]] = Counter()
        self._points: list[Point] = []

    def wrap(self, handler: Handler) -> Handler:
        """Return a handler of the same kind that calls `handler` under the tracer."""
        threading.settrace(self._on_call)
        os.register_at_fork(after_in_child=self._stop)  # a process of the handler is not a worker

        def traced(held: Held) -> object:
            with self._tracing():
                return handler(held)

        async def traced_async(held: Held) -> object:
            with self._tracing():
                return await cast(AsyncHandler, handler)(held)

        return traced_async if inspect.iscoroutinefunction(handler) else traced

    def trace(self) -> Trace:
        """Return what has been recorded."""
        return Trace(self._points, sum(self._visits.values()) - len(self._points))

    @contextmanager
    def _tracing(self) -> Iterator[None]:
        self._is_active = True
        sys.settrace(self._on_call)
        try:
            yield
            self._visit("return", self._user_code.handler_location, None)
        finally:
            self._stop()

    def _stop(self) -> None:
        self._is_active = False
        sys.settrace(None)

    def _on_call(self, frame: FrameType, event: str, argument: object) -> Any:
        code = frame.f_code
        if self._target and code.co_name != self._target.location.function:
            return None  # other functions then run at nearly their full speed
        is_traced = frame in self._user_code and code.co_name != "<module>"
        return self._on_event if is_traced else None

    def _on_event(self, frame: FrameType, event: str, argument: object) -> Any:
        if not self._is_active:
            frame.f_trace = None
            return None
        if event == "line":
            self._visit("line", _location_of(frame), frame)
        elif event == "return" and _is_return_from_effect(frame):
            self._visit("effect", _location_of(frame), frame)
        return self._on_event

    def _visit(self, kind: PointKind, location: Location, frame: FrameType | None) -> None:
        with self._lock:
            visit = self._visits[kind, location] = self._visits[kind, location] + 1
        if visit > MAX_VISITS:
            return
        point = Point(kind, location, visit)
        self._points.append(point)
        if point == self._target:
            self.has_reached_target = True
            self._stop()
            self._on_target(self._stack(frame) or [location])

    def _stack(self, frame: FrameType | None) -> list[Location]:
        """Return the user's frames between the worker and `frame`."""
        stack = []
        while frame and frame.f_globals.get("__package__") != __package__:
            if frame in self._user_code:
                stack.append(_location_of(frame))
            frame = frame.f_back
        return stack[::-1]


def format_traceback(error: BaseException) -> str:
    """Return the traceback of `error`, without the frames that lead to the user's code."""
    entry = error.__traceback__
    while entry and entry.tb_frame.f_globals.get("__name__", "").startswith("leasekit."):
        entry = entry.tb_next
    return "".join(traceback.format_exception(type(error), error, entry)).rstrip()


def _location_of(frame: FrameType) -> Location:
    return Location(frame.f_code.co_filename, frame.f_lineno, frame.f_code.co_name)


def _is_return_from_effect(frame: FrameType) -> bool:
    """Return whether `Held.effect` is about to receive a result. No line stands for that moment."""
    if frame.f_back is None or frame.f_back.f_globals.get("__name__") not in CALLING_MODULES:
        return False
    # A frame also "returns" at an `await` and with an exception.
    return opname[frame.f_code.co_code[frame.f_lasti]] == "RETURN_VALUE"
