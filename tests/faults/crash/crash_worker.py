"""The worker process that crashes.py tests, and the expected result of each of its operations.

    python3 tests/faults/crash/crash_worker.py SOCKET WORKLOAD DIRECTORY JOURNAL SYNCHRONOUS

The worker acknowledges each operation by sending its return value to the parent. After an
exception, it waits while the parent inspects the files, and then retries the operation.
"""

import json
import os
import socket
import sqlite3
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[3]))

import leases
from leases import FencedSink, Lease, LeaseRow, LeaseTable, SinkRow
from run_experiment import ExperimentError, write_atomically

DEFAULT: Final = "default"  # keep the library's own setting
SET_JOURNAL_MODE: Final = "PRAGMA journal_mode = "
LARGE_VALUE: Final = "long " * 4_000  # spans several database pages
CLAIM_CYCLES: Final = 6
RENEWAL: Final = "renew"  # the only acknowledged operation that a power failure may undo
CHECKPOINT_FRAMES: Final = 12  # low enough that the WAL restarts during the workload
OLD_RESULTS: Final = json.dumps({"results": "old", "numbers": list(range(1_000))}, indent=1) + "\n"
NEW_RESULTS: Final = (
    json.dumps({"results": "new", "numbers": list(range(1_000, 6_000))}, indent=1) + "\n"
)

# The parent's replies to a reported exception.
RETRY: Final = b"!"
REOPEN_AND_RETRY: Final = b"O"

Rows = dict[str, dict[str, tuple[Any, ...]]]  # by table, then by resource


class WorkRow(NamedTuple):
    """A row of the application table that the worker writes under `guard`."""

    resource: str
    value: str


TABLE_NAMES: Final = {LeaseRow: "lease", SinkRow: "sink", WorkRow: "work"}


class CrashWorker:
    """The paths and open tables that the operations use."""

    table: LeaseTable
    sink: FencedSink

    def __init__(self, directory: str) -> None:
        self.database = os.path.join(directory, "leases.db")
        self.results = Path(directory, "results.json")
        self.in_user_sql = False  # errors from the caller's own SQL need not name the path

    def open_table(self) -> None:
        self.table = LeaseTable(self.database)

    def open_sink(self) -> None:
        self.sink = FencedSink(self.database)

    def close_table(self) -> None:
        self.table.close()

    def close_sink(self) -> None:
        self.sink.close()

    def reopen(self) -> None:
        self.close_table()
        self.close_sink()
        self.open_table()
        self.open_sink()

    def guard(self) -> bool:
        """Insert an application row and complete the lease in one transaction."""
        lease = Lease("next", "A", epoch=1, deadline=10)
        with self.table.guard(lease, now=1) as connection:
            self.in_user_sql = True
            connection.execute("CREATE TABLE IF NOT EXISTS work (resource PRIMARY KEY, value)")
            connection.execute("INSERT INTO work VALUES ('next', 'done')")
            self.in_user_sql = False
            return self.table.complete(lease, "done", now=1)

    def save_results(self) -> None:
        write_atomically(NEW_RESULTS, self.results)


class WorkloadStep(NamedTuple):
    """An operation, its expected return value after a JSON round trip, and the rows it stores."""

    name: str
    call: Callable[[CrashWorker], object]
    returns: object = None
    stores: Sequence[LeaseRow | SinkRow | WorkRow] = ()


def claim_and_release(epoch: int) -> tuple[WorkloadStep, WorkloadStep]:
    """Return the steps that claim the resource "hot" at `epoch` and release it."""
    lease = Lease("hot", "A", epoch, deadline=10)
    return (
        WorkloadStep(
            f"claim {epoch}",
            lambda worker: worker.table.claim("hot", "A", now=0, ttl=10),
            returns=list(lease),
            stores=[LeaseRow("hot", "A", epoch, deadline=10, result=None)],
        ),
        WorkloadStep(
            f"release {epoch}",
            lambda worker: worker.table.release(lease, now=0),
            returns=True,
            stores=[LeaseRow("hot", "A", epoch, deadline=0, result=None)],
        ),
    )


OPEN_STEPS: Final = (
    WorkloadStep("open the table", CrashWorker.open_table),
    WorkloadStep("open the sink", CrashWorker.open_sink),
)
CLOSE_STEPS: Final = (
    WorkloadStep("close the table", CrashWorker.close_table),
    WorkloadStep("close the sink", CrashWorker.close_sink),
)
DATABASE_STEPS: Final = (
    *OPEN_STEPS,
    WorkloadStep(
        "claim",
        lambda worker: worker.table.claim("job", "A", now=0, ttl=10),
        returns=["job", "A", 1, 10],
        stores=[LeaseRow("job", "A", epoch=1, deadline=10, result=None)],
    ),
    WorkloadStep(
        "write",
        lambda worker: worker.sink.write("job", 1, "value"),
        returns="written",
        stores=[SinkRow("job", fence=1, epoch=1, seq=0, value="value")],
    ),
    WorkloadStep(
        "complete",
        lambda worker: worker.table.complete(Lease("job", "A", 1, 10), "value", now=1),
        returns=True,
        stores=[LeaseRow("job", "A", epoch=1, deadline=10, result="value")],
    ),
    WorkloadStep(
        "claim a second resource",
        lambda worker: worker.table.claim("next", "A", now=0, ttl=10),
        returns=["next", "A", 1, 10],
        stores=[LeaseRow("next", "A", epoch=1, deadline=10, result=None)],
    ),
    WorkloadStep(
        RENEWAL,
        lambda worker: worker.table.renew(Lease("next", "A", 1, 10), now=0, ttl=20),
        returns=["next", "A", 1, 20],
        stores=[LeaseRow("next", "A", epoch=1, deadline=20, result=None)],
    ),
    WorkloadStep(
        "seal",
        lambda worker: worker.sink.seal("next", 1),
        returns="sealed",
        stores=[SinkRow("next", fence=1, epoch=0, seq=0, value=None)],
    ),
    WorkloadStep(
        "guard",
        CrashWorker.guard,
        returns=True,
        stores=[
            LeaseRow("next", "A", epoch=1, deadline=20, result="done"),
            WorkRow("next", "done"),
        ],
    ),
    WorkloadStep(
        "write a large value",
        lambda worker: worker.sink.write("long", 1, LARGE_VALUE),
        returns="written",
        stores=[SinkRow("long", fence=1, epoch=1, seq=0, value=LARGE_VALUE)],
    ),
    *(step for epoch in range(1, CLAIM_CYCLES + 1) for step in claim_and_release(epoch)),
    *CLOSE_STEPS,
    *OPEN_STEPS,
    *claim_and_release(CLAIM_CYCLES + 1),
    *CLOSE_STEPS,
)
WORKLOADS: Final = {
    "database": DATABASE_STEPS,
    "save": (WorkloadStep("save", CrashWorker.save_results),),
}


def expected_rows(step_count: int) -> Rows:
    """Return the rows after the first `step_count` database steps, without calling the library."""
    rows: Rows = {table: {} for table in TABLE_NAMES.values()}
    for step in DATABASE_STEPS[:step_count]:
        for row in step.stores:
            rows[TABLE_NAMES[type(row)]][row.resource] = tuple(row)
    return rows


def exception_name(error: BaseException) -> str:
    """Return the name of the error's documented base class, or else of its own class."""
    for base in (sqlite3.Error, ExperimentError, OSError):
        if isinstance(error, base):
            return base.__name__
    return type(error).__name__


def override_setting(name: str, value: object) -> None:
    """Replace an existing constant of leases.py. unittest.mock would slow every worker's start."""
    if not hasattr(leases, name):
        raise AttributeError(f"cannot override leases.{name}: it does not exist")
    setattr(leases, name, value)


def configure_library(journal_mode: str, synchronous: str) -> None:
    """Override the durability and checkpoint settings of leases.py in this process."""
    if journal_mode != DEFAULT:
        override_setting("WRITE_AHEAD", SET_JOURNAL_MODE + journal_mode)
        # Journal modes other than WAL apply per connection. FULL_FSYNC runs on every connection
        # and matters only on macOS, so it can be replaced.
        override_setting("FULL_FSYNC", SET_JOURNAL_MODE + journal_mode)
    if synchronous != DEFAULT:
        override_setting("DURABLE", f"PRAGMA synchronous = {synchronous}")
    if synchronous == "OFF":
        os.fsync = lambda _: None  # type: ignore[assignment]
    override_setting("CHECKPOINT_FRAMES", CHECKPOINT_FRAMES)
    override_setting("COMMITS_PER_WAL_CHECK", 1)


def send(parent: socket.socket, *message: object) -> None:
    parent.send(json.dumps(message).encode())


def main() -> None:
    """Run the workload, and report the outcome of each operation to the parent."""
    descriptor, workload, directory, journal_mode, synchronous = sys.argv[1:]
    configure_library(journal_mode, synchronous)
    worker = CrashWorker(directory)
    with socket.socket(fileno=int(descriptor)) as parent:
        send(parent, "started", os.getpid())
        for step in WORKLOADS[workload]:
            reply = b""
            while True:
                worker.in_user_sql = False
                try:
                    if reply == REOPEN_AND_RETRY:
                        worker.reopen()
                    result = step.call(worker)
                except BaseException as error:
                    send(parent, "raised", exception_name(error), str(error), worker.in_user_sql)
                    reply = parent.recv(1)
                    if not reply:
                        return
                else:
                    send(parent, "returned", result)
                    break
        send(parent, "finished")


if __name__ == "__main__":
    with suppress(ConnectionError):  # the parent closes the socket to stop the worker
        main()
