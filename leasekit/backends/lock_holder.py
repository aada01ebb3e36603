"""Identify the process that holds the write lock of a SQLite database. Requires Linux's /proc.

This module never opens the database files, because closing one would drop this process's locks.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from glob import glob
from typing import Final

from leasekit.backends.retry import is_transient

# Where a writer's locks begin: in the index of the log, or in the file if there is no log.
WRITING: Final = {"-shm": (120,), "": (0x40000000, 0x40000001)}
MAX_LISTINGS: Final = 5
ATOMIC_LISTING_BYTES: Final = 2048  # safely less than a page


def explain_error(error: Exception) -> str:
    """Return an error's message; where a file is busy, with who has it locked, or a full disk."""
    text = str(error)
    path = text.partition("(database: ")[2]
    if not is_transient(error) or not path.endswith(")"):  # or it was explained before
        return text
    told = describe_lock_holder(path[:-1])
    if "I/O" in text:
        from shutil import disk_usage  # slow to import

        told = told if disk_usage(os.path.dirname(path)).free else "the disk is full"
    return "; ".join(filter(None, (text, told)))


def describe_lock_holder(database: str, *, stopped: bool = False) -> str:
    """Say which process has a database locked, or "" if none is known; or only a `stopped` one."""
    places = [*_places(os.path.realpath(database))]
    for lock in _list_locks():
        if " WRITE " not in lock or not any(place in lock for place in places):
            continue
        owner = lock.split()[4]  # -1 if the lock belongs to a descriptor
        for number in filter(str.isdigit, os.listdir("/proc")) if owner == "-1" else [owner]:
            is_stopped = _read(f"/proc/{number}/stat").rpartition(")")[2].startswith(" T ")
            if stopped > is_stopped or (owner == "-1" and not _has(number, lock)):
                continue
            told = f"process {number} ({_command(number)}) holds the write lock"
            more = f" and is stopped; resume it with `kill -CONT {number}`"
            return told + more * is_stopped
    return ""


def _list_locks() -> Iterator[str]:
    """Yield the lines of /proc/locks, possibly more than once.

    The kernel produces the list a page at a time, and omits entries if other locks are released
    between two pages. A long list is therefore read several times.
    """
    for _ in range(MAX_LISTINGS):
        listing = _read("/proc/locks")
        yield from listing.splitlines()
        if len(listing) < ATOMIC_LISTING_BYTES:
            return


def _places(path: str) -> Iterator[str]:
    """Return the places of a writer's locks, as the system lists them."""
    for ending, starts in WRITING.items():
        with suppress(OSError, AttributeError):  # Windows has no such numbers
            file = os.stat(path + ending)
            major, minor = os.major(file.st_dev), os.minor(file.st_dev)
            # Without a disk of its own a file may have another number there, as on btrfs.
            device = f" {major:02x}:{minor:02x}" if major else ""
            yield from (f"{device}:{file.st_ino} {start} " for start in starts)


def _has(number: str, lock: str) -> bool:
    """Tell whether a lock belongs to one of a process's descriptors."""
    _, _, same = lock.partition(" ")
    return any(same in _read(file) for file in glob(f"/proc/{number}/fdinfo/*"))


def _command(number: str) -> str:
    """Return the first words of a process's command, without the Python that runs `leases`."""
    words = _read(f"/proc/{number}/cmdline").replace("\0", " ").split()
    for place, word in enumerate(words[:3]):
        if os.path.basename(word) in ("leases", "leasekit"):
            words = ["leases", *words[place + 1 :]]
    return " ".join(words[:3])


def _read(path: str) -> str:
    """Return what the system tells; "" where it doesn't."""
    with suppress(OSError), open(path, encoding="utf-8", errors="replace") as file:
        return file.read()
    return ""
