"""Stop the process groups that GNU `timeout` has made for COMMAND.

`timeout` leaves COMMAND's group, so a signal to that group misses it and the program that it runs.
Any other program makes a group in order to detach its child or to supervise it. Such a group is
left alone, and so is everything that it starts.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from typing import Final

from leasekit.cli.process.process_table import (
    ZOMBIE,
    ProcessId,
    ProcessTable,
    group_is_running,
    list_processes,
    read_processes,
)

PROGRAM_NAME: Final = "timeout"

_scanners: Final[list[Callable[[], ProcessTable]]] = [list_processes]  # the last one is in use


@contextmanager
def sharing_one_scan() -> Iterator[None]:
    """Search for the groups of all commands in one scan of /proc. The block must be brief."""
    _scanners.append(cache(list_processes))
    try:
        yield
    finally:
        _scanners.pop()


class TimeoutGroups:
    """The groups of one COMMAND. Each has the PID of its leader as its ID."""

    def __init__(self) -> None:
        self._leaders = set[ProcessId]()
        self._stopping = set[int]()  # the groups that were terminated, and have not ended

    def find(self, command_group: int) -> None:
        """Remember the groups. Call this before a signal, which can kill their leaders' parents."""
        self._leaders |= _find_leaders({command_group})

    def terminate(self) -> None:
        """Send SIGTERM to the leaders that still run, except those of another user.

        `timeout` passes only its first SIGTERM on to its group. If COMMAND has already sent one, a
        signal to the whole group would interrupt the cleanup.
        """
        current = read_processes(*(leader.pid for leader in self._leaders))
        for leader in self._leaders & current.keys():
            if current[leader].state != ZOMBIE:
                with suppress(ProcessLookupError, PermissionError):
                    os.kill(leader.pid, signal.SIGTERM)
                    self._stopping.add(leader.pid)
                    os.killpg(leader.pid, signal.SIGCONT)  # a stopped process cannot handle SIGTERM

    def kill(self) -> None:
        """Send SIGKILL to the terminated groups, and to those that they have made since."""
        self._stopping |= {leader.pid for leader in _find_leaders(self._stopping)}
        for group in self._stopping:
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(group, signal.SIGKILL)

    def is_running(self) -> bool:
        """Return whether a terminated group is left. Forget the others, whose IDs can be reused."""
        self._stopping = set(filter(group_is_running, self._stopping))
        return bool(self._stopping)


def _find_leaders(groups: set[int]) -> set[ProcessId]:
    """Return the leaders that members of `groups` have started, and those nested in them."""
    processes = _scanners[-1]()
    leaders = set[ProcessId]()
    while groups:
        members = {process.pid for process, info in processes.items() if info.group in groups}
        found = {
            process
            for process, info in processes.items()
            if info.parent in members
            and info.name == PROGRAM_NAME
            and info.group == process.pid
            and info.session != process.pid  # `setsid` detaches it
        }
        groups = {leader.pid for leader in found - leaders}
        leaders |= found
    return leaders
