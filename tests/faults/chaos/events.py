"""The record of a run: the events that workers log, and the faults that they suffered."""

import json
import os
from enum import Enum
from io import FileIO
from pathlib import Path
from typing import NamedTuple

from leases import Lease

ACCEPTED = ("written", "replay")  # the outcomes of a successful write


class WorkerEvent(NamedTuple):
    """One line of a worker's log.

    `kind` is "claimed", "writing", the outcome of a write, "completed" or "lost".
    """

    kind: str
    job: str
    owner: str
    epoch: int
    deadline_ms: int
    value: str


class Cause(Enum):
    """Why a lease was lost. Each value completes the phrase "leases lost" in the summary."""

    PAUSE = "to a pause"
    KILL = "to a kill"
    LOCKED_DATABASE = "to a locked database"
    MACHINE_STALL = "to a machine stall"
    UNKNOWN = "for no known reason"


class Fault(NamedTuple):
    """A fault and its time span. `worker` is None if the fault affected all workers."""

    cause: Cause
    worker: str | None
    start_ms: int
    end_ms: int

    def overlaps(self, start_ms: float, end_ms: float) -> bool:
        """Return whether the fault was active at any time in the given interval."""
        return self.start_ms <= end_ms and start_ms <= self.end_ms


def log_event(log: FileIO, kind: str, lease: Lease, value: str = "") -> None:
    """Append an event to a worker's log and sync it to disk."""
    event = WorkerEvent(kind, lease.resource, lease.owner, lease.epoch, lease.deadline, value)
    log.write(f"{json.dumps(event)}\n".encode())
    os.fsync(log.fileno())


def complete_lines(path: Path) -> bytes:
    """Read a log without the partial last line that a killed or running process can leave."""
    lines, newline, _partial = path.read_bytes().rpartition(b"\n")
    return lines + newline


def read_events(directory: Path) -> list[WorkerEvent]:
    """Return the events of all workers. Only events of the same worker are in order."""
    return [
        WorkerEvent(*json.loads(line))
        for path in directory.glob("*.log")
        for line in complete_lines(path).splitlines()
    ]


def count_completions(directory: Path) -> int:
    """Count the logged completions. The supervisor polls this, so it avoids parsing JSON."""
    return sum(complete_lines(path).count(b'["completed"') for path in directory.glob("*.log"))
