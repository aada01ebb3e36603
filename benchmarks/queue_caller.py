"""The child process that repeats one call at a time for `queue_calls`.

A round begins with a line of JSON: a case, a database and the seconds. The process prepares the
calls, times them and verifies them, and then answers with the calls per second.
"""

import importlib
import itertools
import json
import os
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import cache
from typing import Any, Final

import leasekit

Call = Callable[[], bool]  # returns whether its result was correct
Case = Callable[[str], AbstractContextManager[Call]]  # takes a database

_handles: Final = ExitStack()
_names: Final = map(f"{os.getpid()}/{{:08}}".format, itertools.count())


@cache
def _handle(address: str) -> leasekit.Database:
    return _handles.enter_context(leasekit.connect(address))


@contextmanager
def _hold(db: str | leasekit.Database) -> Iterator[Call]:
    epochs = [0]

    def call() -> bool:
        with leasekit.hold("lock", db=db) as held:
            epochs.append(held.epoch)
        return epochs[-1] > epochs[-2]

    yield call


@contextmanager
def _filelock(path: str) -> Iterator[Call]:
    lock = importlib.import_module("filelock").FileLock(path)

    def call() -> bool:
        with lock:
            return bool(lock.is_locked)

    yield call


@contextmanager
def _add(db: str | leasekit.Database) -> Iterator[Call]:
    names = []

    def call() -> bool:
        names.append(next(_names))
        return leasekit.add(names[-1], payload=1, db=db) == 1

    yield call
    if leasekit.add(*names, payload=1, db=db):
        raise SystemExit("leasekit did not store every job")


@cache
def _huey_task(path: str) -> Any:
    return importlib.import_module("huey").SqliteHuey(filename=path, fsync=True).task()(abs)


@contextmanager
def _enqueue(path: str) -> Iterator[Call]:
    task = _huey_task(path)
    counts = itertools.count(task.huey.pending_count())

    def call() -> bool:
        next(counts)
        return task(1) is not None

    yield call
    if task.huey.pending_count() != next(counts):
        raise SystemExit("huey did not store every job")


def _with_handle(case: Callable[[leasekit.Database], AbstractContextManager[Call]]) -> Case:
    return lambda address: case(_handle(address))


CASES: Final[dict[str, Case]] = {
    "hold": _hold,
    "hold, handle": _with_handle(_hold),
    "filelock": _filelock,
    "add": _add,
    "add, handle": _with_handle(_add),
    "huey": _enqueue,
}


def _repeat(call: Call, seconds: float) -> float:
    """Call for `seconds`, but at least once. Return the calls per second."""
    count = 0
    started = now = time.monotonic()
    while not count or now < started + seconds:
        if not call():
            raise SystemExit("a call returned the wrong result")
        count += 1
        now = time.monotonic()
    return count / (now - started)


def main() -> None:
    """Run rounds until standard input ends."""
    with _handles:
        while line := sys.stdin.readline():
            case, address, seconds = json.loads(line)
            with CASES[case](address) as call:
                rate = _repeat(call, seconds)
            print(rate, flush=True)


if __name__ == "__main__":
    main()
