"""Find the processes that were given an output file as $LEASE_OUTPUT. This requires /proc."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

from leases import raise_if_interrupt

PREFIX: Final = b"LEASE_OUTPUT="


def read_output_path(pid: int) -> str:
    """Return the $LEASE_OUTPUT with which a process started, or nothing if it cannot be read."""
    try:
        variables = Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")
    except OSError as error:
        raise_if_interrupt(error)
        return ""
    paths = (each.removeprefix(PREFIX) for each in variables if each.startswith(PREFIX))
    return os.fsdecode(next(paths, b""))


def list_output_paths() -> dict[int, str]:
    """Return the $LEASE_OUTPUT of each process that has one, by PID."""
    try:
        pids = sorted(map(int, filter(str.isdigit, os.listdir("/proc"))))
    except OSError as error:
        raise_if_interrupt(error)
        return {}
    return {pid: path for pid in pids if (path := read_output_path(pid))}
