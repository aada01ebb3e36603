"""Decide whether the processes that outlive a successful COMMAND can still be doing its work.

A `sleep` cannot: whatever follows it needs another process, such as its shell. One remains whenever
a script kills a loop or a timer.
"""

import os
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from leasekit.cli.process.process_table import ProcessNames, list_writers
from leasekit.util.text import abbreviate
lazy from leasekit.holds.files.swap import has_writer

IDLE_PROGRAM: Final = "sleep"
LEFT_RUNNING: Final = (
    "COMMAND left processes running{}; make it `wait` for them or `kill` them, or pass "
    "--allow-background if they do none of its work"
)


def are_idle(found: ProcessNames, list_again: Callable[[], ProcessNames]) -> bool:
    """Return whether each process is a `sleep`. One scan can miss the child of one that exits."""
    return not _without_idle(found) and list_again() == found


def may_be_written(output: os.PathLike[str]) -> bool:
    """Return whether the kernel reports a writer, even in another session, that is not idle."""
    if not _is_open_for_writing(output):
        return False
    writers = list_writers(output)  # a `sleep` inherits the output of --stdout
    return not (writers and are_idle(writers, partial(list_writers, output)))


def describe_leftovers(group: ProcessNames, output: os.PathLike[str] | None) -> str:
    """Return the refusal, with each process that /proc shows."""
    working = _without_idle(group | (list_writers(output) if output else {}))
    return LEFT_RUNNING.format(f": {format_processes(working)}" if working else "")


def format_processes(processes: ProcessNames) -> str:
    """Return a list for a message."""
    return abbreviate([f"{pid} ({name})" for pid, name in processes.items()])


def _without_idle(processes: ProcessNames) -> ProcessNames:
    return {pid: name for pid, name in processes.items() if name != IDLE_PROGRAM}


def _is_open_for_writing(path: os.PathLike[str]) -> bool:
    with suppress(OSError):
        if os.path.isfile(path):
            with open(path, "rb") as file:
                return has_writer(file)
    return False
