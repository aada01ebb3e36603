"""What spawned processes run at once: little is imported, since each of them starts anew."""

from __future__ import annotations

import itertools
import multiprocessing
import os
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

from experiment.adapters.stores import load_store
from leases import FencedSink, LeaseTable
from test_leases import CREATE_DOCUMENTS, FOREVER, SPAWN

__all__ = ["FOREVER", "SPAWN"]

# Where there is one, a process that has imported all this forks them, and has nothing else open.
QUICK: Any = SPAWN
if "forkserver" in multiprocessing.get_all_start_methods():
    QUICK = multiprocessing.get_context("forkserver")
    QUICK.set_forkserver_preload([__name__])


together: Any = None  # the barrier of a pool's processes


def set_barrier(barrier: Any) -> None:
    """Begin as a process of a pool in which all go on together."""
    global together
    together = barrier


def open_new_files(folder: str, owner: str) -> None:
    """Open a fresh file together with the others, 20 times over."""
    for number in range(20):
        together.wait(FOREVER)
        with LeaseTable(Path(folder, f"fresh{number}"), timeout=FOREVER) as table:
            table.claim(owner, owner, now=0, ttl=1)
        with FencedSink(Path(folder, f"fresh{number}"), timeout=FOREVER) as sink:
            sink.write(owner, 1, owner)


def work_until_killed(pipe: Connection, path: str, seed: int) -> None:
    """Do one job after the other, and tell each answer as soon as it is there."""
    with LeaseTable(path, timeout=FOREVER) as table, FencedSink(path, timeout=FOREVER) as sink:
        pipe.recv()  # until the one before has been killed
        for number in itertools.count():
            for name in ("hot", f"job {seed} {number}"):
                value = f"{seed} {number}"
                granted = table.claim(name, f"worker {seed}", now=1, ttl=10)
                assert granted is not None
                pipe.send(("claimed", name, granted.epoch))
                pipe.send((sink.write(name, granted.epoch, value), name, granted.epoch, value))
                if name == "hot":
                    table.release(granted, now=1)
                else:
                    with table.guard(granted, now=1) as connection:
                        connection.execute("INSERT INTO work VALUES (?, ?)", (name, value))
                        completed = table.complete(granted, value, now=1)
                    pipe.send((completed, name, value))


def write_and_crash(name: str, location: str) -> None:
    """Write, and then end as a process that is killed; in a block, if it has them."""
    sink: Any = load_store(name).FencedSink(location)
    sink.write("r", 1, "answered")
    if hasattr(sink, "transaction"):
        block = sink.transaction("r", 2)  # which ends when nobody has it any more
        block.__enter__().execute(CREATE_DOCUMENTS)
    os._exit(9)
