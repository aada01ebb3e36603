"""The worker process that crashes.py tests, and the expected result of each of its operations.

    python3 tests/crash/crash_worker.py SOCKET PROGRAMME FOLDER JOURNAL SYNCHRONOUS

The worker acknowledges each operation by sending its return value to the parent. After an
exception, it waits while the parent inspects the files, and then retries the operation.
"""

from __future__ import annotations

import json
import os
import socket
import sqlite3
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

import leases
from leases import FencedSink, Lease, LeaseTable
from run_experiment import ExperimentError, save, text

OWN: Final = "own"  # the setting that leases.py makes itself
JOURNAL: Final = "PRAGMA journal_mode = "
LONG: Final = "long " * 4_000  # a few pages
TURNS: Final = 6
RENEWAL: Final = "renew"  # the one call that a power cut may undo after its answer
SHORT: Final = 12  # pages of a log that soon begins anew
OLD: Final = text({"results": "old", "numbers": list(range(1_000))}) + "\n"
NEW: Final = text({"results": "new", "numbers": list(range(1_000, 6_000))}) + "\n"

Rows = dict[str, dict[str, tuple[Any, ...]]]  # by table, by resource


class Worker:
    """The objects that the calls use."""

    def __init__(self, folder: str) -> None:
        self.database = os.path.join(folder, "leases.db")
        self.results = Path(folder, "results.json")
        self.own = False  # inside SQL of a block's own, whose errors are the caller's and SQLite's
        self.table: LeaseTable
        self.sink: FencedSink

    def open_table(self) -> None:
        """Open the lease table."""
        self.table = LeaseTable(self.database)

    def open_sink(self) -> None:
        """Open the sink in the same file."""
        self.sink = FencedSink(self.database)

    def open_anew(self) -> None:
        """Close what is open, and open it again."""
        self.table.close()
        self.sink.close()
        self.open_table()
        self.open_sink()

    def guard(self) -> bool:
        """Commit own rows and a result together."""
        lease = Lease("next", "A", 1, 10)
        with self.table.guard(lease, now=1) as connection:
            self.own = True
            connection.execute("CREATE TABLE IF NOT EXISTS work (resource PRIMARY KEY, value)")
            connection.execute("INSERT INTO work VALUES ('next', 'done')")
            self.own = False
            return self.table.complete(lease, "done", now=1)


class Step(NamedTuple):
    """A call, the answer that it owes, and the row that stands there once it has answered."""

    name: str
    call: Callable[[Worker], object]
    answer: object = None
    table: str = ""
    row: tuple[Any, ...] = ()


def turn(epoch: int) -> tuple[Step, Step]:
    """Claim one resource again and again, each time in a higher epoch, and give it back."""
    lease = Lease("hot", "A", epoch, 10)
    return (
        Step(
            f"claim {epoch}",
            lambda worker: worker.table.claim("hot", "A", now=0, ttl=10),
            [*lease],
            "lease",
            (*lease, None),
        ),
        Step(
            f"release {epoch}",
            lambda worker: worker.table.release(lease, now=0),
            True,
            "lease",
            ("hot", "A", epoch, 0, None),
        ),
    )


OPENING: Final = (
    Step("open the table", Worker.open_table),
    Step("open the sink", Worker.open_sink),
)
CLOSING: Final = (
    Step("close the table", lambda worker: worker.table.close()),
    Step("close the sink", lambda worker: worker.sink.close()),
)
CALLS: Final = (
    *OPENING,
    Step(
        "claim",
        lambda worker: worker.table.claim("job", "A", now=0, ttl=10),
        ["job", "A", 1, 10],
        "lease",
        ("job", "A", 1, 10, None),
    ),
    Step(
        "write",
        lambda worker: worker.sink.write("job", 1, "value"),
        "written",
        "sink",
        ("job", 1, 1, 0, "value"),
    ),
    Step(
        "complete",
        lambda worker: worker.table.complete(Lease("job", "A", 1, 10), "value", now=1),
        True,
        "lease",
        ("job", "A", 1, 10, "value"),
    ),
    Step(
        "claim a second resource",
        lambda worker: worker.table.claim("next", "A", now=0, ttl=10),
        ["next", "A", 1, 10],
        "lease",
        ("next", "A", 1, 10, None),
    ),
    Step(
        RENEWAL,
        lambda worker: worker.table.renew(Lease("next", "A", 1, 10), now=0, ttl=20),
        ["next", "A", 1, 20],
        "lease",
        ("next", "A", 1, 20, None),
    ),
    Step(
        "seal",
        lambda worker: worker.sink.seal("next", 1),
        "sealed",
        "sink",
        ("next", 1, 0, 0, None),
    ),
    Step("guard", Worker.guard, True, "guard"),
    Step(
        "write a large value",
        lambda worker: worker.sink.write("long", 1, LONG),
        "written",
        "sink",
        ("long", 1, 1, 0, LONG),
    ),
    *(step for epoch in range(1, TURNS + 1) for step in turn(epoch)),
    *CLOSING,
    *OPENING,
    *turn(TURNS + 1),
    *CLOSING,
)
SAVING: Final = (Step("save", lambda worker: save(NEW, worker.results)),)
PROGRAMMES: Final = {"calls": CALLS, "save": SAVING}


def owed(answered: int) -> Rows:
    """Give the rows that the first calls leave, by these rules and not by the library."""
    rows: Rows = {"lease": {}, "sink": {}, "work": {}}
    for step in CALLS[:answered]:
        if step.table == "guard":
            rows["lease"]["next"] = ("next", "A", 1, 20, "done")
            rows["work"]["next"] = ("next", "done")
        elif step.table:
            rows[step.table][step.row[0]] = step.row
    return rows


def kind(error: BaseException) -> str:
    """Name the family of an error, or its type if it is of none that is documented."""
    families = (sqlite3.Error, ExperimentError, OSError)
    return next((one.__name__ for one in families if isinstance(error, one)), type(error).__name__)


def main() -> None:
    """Make the programme's calls and report each."""
    channel, programme, folder, journal, synchronous = sys.argv[1:]
    if journal != OWN:
        leases.WRITE_AHEAD = JOURNAL + journal
        # Some of these are not the file's but each connection's, so they are set in place of a
        # pragma that the library runs wherever it opens one, and that matters only on macOS.
        leases.FULL_FSYNC = JOURNAL + journal
    if synchronous != OWN:
        leases.DURABLE = f"PRAGMA synchronous = {synchronous}"
    if synchronous == "OFF":
        os.fsync = lambda _: None  # type: ignore[assignment]
    leases.CHECKPOINT_FRAMES, leases.COMMITS_PER_WAL_CHECK = SHORT, 1
    worker = Worker(folder)
    with socket.socket(fileno=int(channel)) as parent:

        def tell(*message: object) -> None:
            parent.send(json.dumps(message).encode())

        tell("begin", os.getpid())
        for step in PROGRAMMES[programme]:
            order = b""
            while True:
                worker.own = False
                try:
                    if order == b"O":
                        worker.open_anew()
                    answer = step.call(worker)
                except BaseException as error:
                    tell("raised", kind(error), str(error), worker.own)
                    order = parent.recv(1)
                    if not order:
                        return
                else:
                    tell("answered", answer)
                    break
        tell("ended")


if __name__ == "__main__":
    with suppress(ConnectionError):  # the parent has heard enough
        main()
