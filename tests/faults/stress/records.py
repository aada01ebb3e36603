"""The acknowledgement log: one file per thread, one JSON line per finished operation.

A record is written after the operation has returned, without buffering, so it survives SIGKILL.
An operation that is killed before its record is complete counts as unacknowledged: it may or may
not be stored.
"""

import json
import os
import time
from collections import Counter
from pathlib import Path
from typing import NamedTuple

# Outcomes that count as operations. A block counts once, however many calls it contains.
WRITE = "acknowledged writes"
REFUSED = "refusals"
ROLLED_BACK = "rollbacks"
OPERATION_OUTCOMES = (WRITE, REFUSED, ROLLED_BACK)

# Outcomes that do not count. Events are copies, signals, opening, closing and the like.
BUSY = "busy timeouts"
EVENT = "events"


def now_ms():
    """Return the time on a clock that all processes share."""
    return time.monotonic_ns() // 1_000_000


class Record(NamedTuple):
    """An operation and the facts it acknowledged, each of the form (kind, name, *details)."""

    operation: str
    outcome: str
    facts: list
    source: str


class Log:
    """The log of one thread."""

    def __init__(self, directory, name):
        self.name = name
        self._file = Path(directory, f"{name}.jsonl").open("xb", buffering=0)  # noqa: SIM115

    def record(self, operation, outcome, *facts):
        line = json.dumps([operation, outcome, facts]).encode() + b"\n"
        if self._file.write(line) != len(line):
            raise OSError(f"short write to {self._file.name}")

    def close(self):
        self._file.close()


class LogFollower:
    """Reads the logs of a directory, or those whose names have one of `prefixes`, as they grow."""

    def __init__(self, directory, prefixes=("",)):
        self._directory = Path(directory)
        self._prefixes = prefixes
        self._offsets = Counter()
        self._line_counts = Counter()

    def read_new(self):
        """Yield the records since the last call, except a last line that is still incomplete."""
        for path, line in self._new_lines():
            yield Record(*json.loads(line), source=f"{path.name}:{self._line_counts[path]}")

    def skip_existing(self):
        """Pass over the records that have been written so far, without decoding them."""
        for _ in self._new_lines():
            pass

    def _new_lines(self):
        for name in sorted(os.listdir(self._directory)):
            if not (name.startswith(self._prefixes) and name.endswith(".jsonl")):
                continue
            path = self._directory / name
            if path.stat().st_size == self._offsets[path]:
                continue
            with path.open("rb") as file:
                file.seek(self._offsets[path])
                complete_lines = file.read().split(b"\n")[:-1]
            for line in complete_lines:
                self._offsets[path] += len(line) + 1
                self._line_counts[path] += 1
                yield path, line


def read_records(directory):
    """Yield the records of all logs, ignoring a last line that SIGKILL has truncated."""
    return LogFollower(directory).read_new()


def facts_of(records, kind):
    """Yield the name and the details of each fact of one kind."""
    for record in records:
        for fact_kind, *arguments in record.facts:
            if fact_kind == kind:
                yield arguments
