"""Entry points for child processes. This module imports little, so that they start quickly."""

import itertools
import multiprocessing
import os
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

from experiment.adapters.stores import load_store
from leases import FencedSink, LeaseTable
from test_leases import CREATE_DOCUMENTS, SPAWN, TIMEOUT_SECONDS

__all__ = ["SPAWN", "TIMEOUT_SECONDS"]

# A fork server starts children faster than spawning does, and they inherit no open databases.
FAST_CONTEXT: Any = SPAWN
if "forkserver" in multiprocessing.get_all_start_methods():
    FAST_CONTEXT = multiprocessing.get_context("forkserver")
    FAST_CONTEXT.set_forkserver_preload([__name__])

NEW_FILE_COUNT = 20
CRASH_EXIT_STATUS = 9

pool_barrier: Any = None


def set_barrier(barrier: Any) -> None:
    """Initialize a pool process with the barrier that the pool shares."""
    global pool_barrier
    pool_barrier = barrier


def open_new_files(directory: str, owner: str) -> None:
    """Create and write to a series of databases, each at the same time as the rest of the pool."""
    for number in range(NEW_FILE_COUNT):
        pool_barrier.wait(TIMEOUT_SECONDS)
        with LeaseTable(Path(directory, f"fresh{number}"), timeout=TIMEOUT_SECONDS) as table:
            table.claim(owner, owner, now=0, ttl=1)
        with FencedSink(Path(directory, f"fresh{number}"), timeout=TIMEOUT_SECONDS) as sink:
            sink.write(owner, 1, owner)


def work_until_killed(pipe: Connection, path: str, seed: int) -> None:
    """Run jobs forever, and send the result of each call as soon as it returns."""
    with (
        LeaseTable(path, timeout=TIMEOUT_SECONDS) as table,
        FencedSink(path, timeout=TIMEOUT_SECONDS) as sink,
    ):
        pipe.recv()  # wait until the previous worker has been killed
        for number in itertools.count():
            for name in ("hot", f"job {seed} {number}"):
                value = f"{seed} {number}"
                lease = table.claim(name, f"worker {seed}", now=1, ttl=10)
                assert lease is not None
                pipe.send(("claimed", name, lease.epoch))
                pipe.send((sink.write(name, lease.epoch, value), name, lease.epoch, value))
                if name == "hot":
                    table.release(lease, now=1)
                else:
                    with table.guard(lease, now=1) as connection:
                        connection.execute("INSERT INTO work VALUES (?, ?)", (name, value))
                        completed = table.complete(lease, value, now=1)
                    pipe.send((completed, name, value))


def write_and_crash(name: str, location: str) -> None:
    """Write a value, then exit without cleanup, inside a transaction block if the store has any."""
    sink: Any = load_store(name).FencedSink(location)
    sink.write("r", 1, "acknowledged")
    if hasattr(sink, "transaction"):
        block = sink.transaction("r", 2)  # keep a reference, or the block would roll back
        block.__enter__().execute(CREATE_DOCUMENTS)
    os._exit(CRASH_EXIT_STATUS)
