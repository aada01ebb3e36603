"""Find all that COMMAND has started, except under `setsid`. This requires /proc.

A process belongs to COMMAND if its parent or its group's leader does. That misses one whose parent
has ended, so each COMMAND also passes on a random mark in its environment.
"""

import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from typing import Final

from leasekit.backends.sqlite.lock_holder import read_proc
from leasekit.cli.process.process_table import (
    ZOMBIE,
    ProcessId,
    ProcessInfo,
    ProcessTable,
    list_session,
    read_environment,
    read_processes,
)

MARKS_VARIABLE: Final = "LEASE_MARKS"  # also has those of the enclosing commands
MAX_EXEC_SECONDS: Final = 0.2
EXEC_POLL_SECONDS: Final = 0.001


def _read_marks(pid: int) -> str:
    """A process shows neither its arguments nor its environment while it is in `exec`."""
    if environment := read_environment(pid):
        return environment.get(MARKS_VARIABLE, "")
    deadline = time.monotonic() + MAX_EXEC_SECONDS
    while not read_proc(f"/proc/{pid}/cmdline") and time.monotonic() < deadline:
        if all(info.state == ZOMBIE for info in read_processes(pid).values()):
            break
        time.sleep(EXEC_POLL_SECONDS)
    return read_environment(pid).get(MARKS_VARIABLE, "")


def _scan_session() -> dict[ProcessId, tuple[ProcessInfo, str]]:
    """Return the other live processes of this session, each with its marks."""
    return {
        process: (info, _read_marks(process.pid))
        for process, info in list_session().items()
        if info.state != ZOMBIE and process.pid != os.getpid()
    }


_scanners: Final[list[Callable[[], dict[ProcessId, tuple[ProcessInfo, str]]]]] = [_scan_session]


@contextmanager
def sharing_one_scan() -> Iterator[None]:
    """Search for the descendants of all commands in one scan of /proc. The block must be brief."""
    _scanners.append(cache(_scan_session))
    try:
        yield
    finally:
        _scanners.pop()


class Descendants:
    """One COMMAND and its descendants. A process that was found once is remembered."""

    def __init__(self, pid: int, mark: str) -> None:
        self._mark = mark
        self._known = {*read_processes(pid)}

    def find(self, *, shares_scan: bool = True) -> ProcessTable:
        """Return those that are running. Also call this before a signal, which kills parents."""
        session = _scanners[-1]() if shares_scan else _scan_session()
        found: ProcessTable = {}
        while True:
            pids = {process.pid for process in found}
            new = {
                process: info
                for process, (info, marks) in session.items()
                if process in self._known or self._mark in marks or {info.parent, info.group} & pids
            }
            if len(new) == len(found):
                self._known.update(found)
                return found
            found = new
