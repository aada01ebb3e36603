#!/usr/bin/env python3
"""Check whether two processes can hold the same diskcache Lock after a fork.

    python3 diskcache_fork.py [opened|pickled]

The diskcache README lists the cache as "Forkable" and "Process-safe". Its tutorial says that a
Cache object does not survive a fork but may be pickled, that two Cache objects in separate
processes may use the same directory, and that each thread should close the cache it has used.

A parent process opens a Cache and forks a worker. The worker opens its own Cache ("opened", the
default) or unpickles the parent's ("pickled"). The parent closes its Cache and uses it again. The
worker then acquires a lock, and an independent third process tries to acquire the same lock.

All settings are the defaults, except that eviction is disabled as Lock requires. Exits with status
1 if two processes held the lock, or 0 if only one did.
"""

import multiprocessing
import pickle
import sys
import tempfile
from multiprocessing.connection import Connection

from diskcache import Cache, Lock  # type: ignore[import-untyped]

LIMIT = 60.0  # seconds, for each wait


def worker(orders: Connection, folder: str, pickled: bytes) -> None:
    """Open the cache, then acquire the lock at the parent's request."""
    cache = pickle.loads(pickled) if pickled else Cache(folder, eviction_policy="none")
    orders.send(len(cache))
    orders.recv()
    Lock(cache, "job").acquire()
    orders.send(Lock(cache, "job").locked())
    orders.recv()  # holds it until it is killed


def another(answers: Connection, folder: str) -> None:
    """Acquire the lock if it is free, and report whether it was."""
    lock = Lock(Cache(folder, eviction_policy="none"), "job")
    free = not lock.locked()
    if free:
        lock.acquire()
    answers.send(free)


def told(answers: Connection) -> bool:
    """Wait for a child process to respond."""
    if not answers.poll(LIMIT):
        sys.exit(f"child process did not respond within {LIMIT:g} s")
    return bool(answers.recv())


def main() -> int:
    """Run the scenario and return the exit status."""
    way = sys.argv[1] if len(sys.argv) > 1 else "opened"
    with tempfile.TemporaryDirectory() as folder:
        cache = Cache(folder, eviction_policy="none")
        cache["begun"] = True
        ours, theirs = multiprocessing.Pipe()
        pickled = pickle.dumps(cache) if way == "pickled" else b""
        forked = multiprocessing.get_context("fork").Process(
            target=worker, args=(theirs, folder, pickled), daemon=True
        )
        forked.start()
        told(ours)
        cache.close()
        print("the parent closed and reopened its cache, and read:", cache["begun"])
        ours.send("acquire")
        print("the forked worker acquired the lock; locked() returned:", told(ours))
        ours, theirs = multiprocessing.Pipe()
        third = multiprocessing.get_context("spawn").Process(target=another, args=(theirs, folder))
        third.start()
        twice = told(ours)
        third.join()
        forked.kill()
        forked.join()
    print(
        "reproduced: a third process acquired the same lock"
        if twice
        else "not reproduced: the third process could not acquire the lock"
    )
    return int(twice)


if __name__ == "__main__":
    sys.exit(main())
