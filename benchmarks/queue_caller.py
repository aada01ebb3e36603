"""The child process that repeats one call at a time for `queue_calls`.

It runs with any checkout on its PYTHONPATH, so it imports only the public API of leasekit, and no
other module of the benchmarks.

A round begins with a line of JSON: a case, a database, the seconds and the choice of thread. The
process then prepares the calls, times them and verifies them. It answers after each step, and waits
for a line before the next, so that one process does not disturb the timing of another.
"""

import importlib
import itertools
import json
import os
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import cache, partial
from typing import Any, Final

import leasekit

RESULT_COUNT: Final = 20
WORKER_TIMEOUT_SECONDS: Final = 60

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
def _add(db: str | leasekit.Database, *, has_worker: bool = False) -> Iterator[Call]:
    names = []

    def call() -> bool:
        names.append(next(_names))
        return leasekit.add(names[-1], payload=1, db=db) == 1

    yield call
    if leasekit.add(*names, payload=1, db=db):
        raise SystemExit("leasekit did not store every job")
    for name in reversed(names) if has_worker else ():
        leasekit.result(name, wait=WORKER_TIMEOUT_SECONDS, db=db)  # raises unless it is done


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


@contextmanager
def _effect(db: leasekit.Database) -> Iterator[Call]:
    def call() -> bool:
        step = next(_names)
        return bool(held.effect(step, lambda key: step) == step)

    with leasekit.hold(next(_names), once=True, db=db) as held:
        yield call


@cache
def _finished_jobs(db: leasekit.Database) -> Iterator[str]:
    """Run jobs that return their names, and return an endless iterator over those."""
    names = list(itertools.islice(_names, RESULT_COUNT))
    leasekit.add(*names, db=db)
    leasekit.work(lambda held: held.name, db=db)
    return itertools.cycle(names)


@contextmanager
def _result(db: leasekit.Database) -> Iterator[Call]:
    names = _finished_jobs(db)

    def call() -> bool:
        name = next(names)
        return bool(leasekit.result(name, db=db) == name)

    yield call


def _with_handle(case: Callable[[leasekit.Database], AbstractContextManager[Call]]) -> Case:
    return lambda address: case(_handle(address))


CASES: Final[dict[str, Case]] = {
    "hold": _hold,
    "hold, handle": _with_handle(_hold),
    "filelock": _filelock,
    "add": _add,
    "add, handle": _with_handle(_add),
    "add for a worker, handle": _with_handle(partial(_add, has_worker=True)),
    "huey": _enqueue,
    "effect": _with_handle(_effect),
    "result, handle": _with_handle(_result),
}


def _repeat(call: Call, seconds: float) -> tuple[int, float, float]:
    """Call for `seconds`, but at least once. Return the count, the start and the end."""
    count = 0
    started = now = time.monotonic()
    while not count or now < started + seconds:
        if not call():
            raise SystemExit("a call returned the wrong result")
        count += 1
        now = time.monotonic()
    return count, started, now


def _answer(value: object = None) -> None:
    print(json.dumps(value), flush=True)


def main() -> None:
    """Run rounds until standard input ends."""
    with _handles, ThreadPoolExecutor(1) as thread:
        while line := sys.stdin.readline():
            case, address, seconds, is_on_other_thread = json.loads(line)
            with CASES[case](address) as call:
                _answer()
                sys.stdin.readline()
                repeat = partial(_repeat, call, seconds)
                _answer(thread.submit(repeat).result() if is_on_other_thread else repeat())
                sys.stdin.readline()
            _answer()


if __name__ == "__main__":
    main()
