"""Run a function at each point of a call where Python can run a signal handler or a finalizer."""

import inspect
import itertools
import sys
from typing import NamedTuple

MIN_POINTS = 10


class Outcomes(NamedTuple):
    """The result or the exception of each call, and where one interrupted the other."""

    outer: object
    inner: object
    place: str


def call_at_each_point(outer, inner, *, prepare=lambda: None, depth=None):
    """Call `prepare` and `outer` repeatedly, with `inner` at a new point. Yield the `Outcomes`.

    A point is an entry to a function of the library, or a return to it. Two points are the same if
    the innermost `depth` frames are, by default all of them.
    """
    visited = set()
    while True:
        prepare()
        outcomes = _call_at_new_point(outer, inner, visited, depth)
        if outcomes is None:
            assert len(visited) >= MIN_POINTS, "the call does not use the library"
            return
        yield outcomes


def _call_at_new_point(outer, inner, visited, depth):
    interruptions = []

    def profile(frame, event, _):
        is_yield = event == "return" and frame.f_code.co_flags & inspect.CO_GENERATOR
        if event not in ("call", "return", "c_return") or is_yield or not is_library(frame):
            return
        frames = list(filter(is_library, _stack(frame)))
        point = event, *((each.f_code, each.f_lasti) for each in itertools.islice(frames, depth))
        if point not in visited:
            visited.add(point)
            sys.setprofile(previous_profile)
            place = " in ".join(f"{each.f_code.co_name}:{each.f_lineno}" for each in frames)
            interruptions.append((_outcome_of(inner), place))

    previous_profile = sys.getprofile()
    sys.setprofile(profile)
    try:
        outcome = _outcome_of(outer)
    finally:
        sys.setprofile(previous_profile)
    return Outcomes(outcome, *interruptions[0]) if interruptions else None


def _outcome_of(call):
    try:
        return call()
    except Exception as error:
        return error


def _stack(frame):
    while frame:
        yield frame
        frame = frame.f_back


def is_library(frame):
    return frame.f_globals.get("__name__", "").partition(".")[0] in ("leases", "leasekit")
