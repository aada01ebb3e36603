"""Identify the process that holds the write lock of a SQLite database. Requires Linux's /proc.

This module never opens the database files, because closing one would drop this process's locks.
"""

import os
import sqlite3
from collections.abc import Iterator
from typing import Final
lazy import glob
lazy import shutil

from leasekit.backends.retry import is_transient
from leases import result_code, suppress_errors

# Byte offsets of SQLite's write locks, by file suffix: in the WAL index or, without a WAL, in the
# database file (the PENDING and RESERVED bytes).
WRITE_LOCK_OFFSETS: Final = {"-shm": (120,), "": (0x40000000, 0x40000001)}
SUMMARY_ARGUMENTS: Final = 3  # how much of the holder's command line is shown
MAX_LISTINGS: Final = 5
ATOMIC_LISTING_BYTES: Final = 2048  # safely less than a page


def explain_error(error: Exception) -> str:
    """Return an error's message, with the lock holder or a full disk added as its cause."""
    message = str(error)
    path = message.partition("(database: ")[2]
    if not is_transient(error) or not path.endswith(")"):  # no path, or already explained
        return message
    path = path.removesuffix(")")
    cause = describe_lock_holder(path)
    if result_code(error) == sqlite3.SQLITE_IOERR:
        with suppress_errors(OSError):  # the same fault can affect this call
            if shutil.disk_usage(os.path.dirname(path)).free == 0:
                cause = "the disk is full"
    return f"{message}; {cause}" if cause else message


def describe_lock_holder(database: str, *, only_stopped: bool = False) -> str:
    """Describe the process that holds the write lock, or return "" if none is found.

    With `only_stopped`, ignore a holder that is running.
    """
    pid = find_lock_holder(database, only_stopped=only_stopped)
    return describe_process(pid) if pid else ""


def find_lock_holder(database: str, *, only_stopped: bool = False) -> int | None:
    """Return the ID of that process, or None."""
    files = dict(_list_lock_locations(os.path.realpath(database)))
    for lock in _list_locks():
        status = next((files[location] for location in files if location in lock), None)
        if " WRITE " not in lock or status is None:
            continue
        _index, _kind, _mode, _access, owner, *_ = lock.split()
        has_same_device = f" {os.major(status.st_dev):02x}:{os.minor(status.st_dev):02x}:" in lock
        is_descriptor_lock = owner == "-1"  # an open file description lock has no PID
        candidates = filter(str.isdigit, os.listdir("/proc")) if is_descriptor_lock else [owner]
        for pid in candidates:
            if only_stopped and not _is_stopped(pid):
                continue
            if is_descriptor_lock and not _owns_lock(pid, lock):
                continue
            # On btrfs or an overlay, /proc/locks can show another device than `stat` does.
            if has_same_device or _has_open(pid, status):
                return int(pid)
    return None


def describe_process(pid: int) -> str:
    """Describe the process that holds the write lock."""
    description = f"process {pid} ({_command_summary(str(pid))}) holds the write lock"
    if _is_stopped(str(pid)):
        description += f" and is stopped; resume it with `kill -CONT {pid}`"
    return description


def _is_stopped(pid: str) -> bool:
    return read_proc(f"/proc/{pid}/stat").rpartition(")")[2].startswith(" T ")


def _list_locks() -> Iterator[str]:
    """Yield the lines of /proc/locks, possibly more than once.

    The kernel produces the list a page at a time, and omits entries if other locks are released
    between two pages. A long list is therefore read several times.
    """
    for _ in range(MAX_LISTINGS):
        listing = read_proc("/proc/locks")
        yield from listing.splitlines()
        if len(listing) < ATOMIC_LISTING_BYTES:
            return


def _list_lock_locations(path: str) -> Iterator[tuple[str, os.stat_result]]:
    """Yield the inode and offset of each write lock, as in /proc/locks, with its file's status."""
    for suffix, offsets in WRITE_LOCK_OFFSETS.items():
        with suppress_errors(OSError):
            status = os.stat(path + suffix)
            yield from ((f":{status.st_ino} {offset} ", status) for offset in offsets)


def _has_open(pid: str, status: os.stat_result) -> bool:
    with suppress_errors(OSError):
        for descriptor in os.listdir(f"/proc/{pid}/fd"):
            with suppress_errors(OSError):  # it was closed meanwhile
                if os.path.samestat(os.stat(f"/proc/{pid}/fd/{descriptor}"), status):
                    return True
    return False


def _owns_lock(pid: str, lock: str) -> bool:
    """Return whether a line of /proc/locks belongs to one of a process's descriptors."""
    _, _, description = lock.partition(" ")
    return any(description in read_proc(file) for file in glob.glob(f"/proc/{pid}/fdinfo/*"))


def _command_summary(pid: str) -> str:
    """Return the start of a process's command line, without the interpreter of `leases`."""
    argv = read_proc(f"/proc/{pid}/cmdline").split("\0")
    for index, argument in enumerate(argv[:SUMMARY_ARGUMENTS]):
        if os.path.basename(argument) in ("leases", "leasekit"):
            argv = ["leases", *argv[index + 1 :]]
    # Count words, because one argument can be a whole script, or a title that the process has set.
    program = argv[:1] if os.path.isfile(argv[0]) else argv[0].split()
    return " ".join([*program, *" ".join(argv[1:]).split()][:SUMMARY_ARGUMENTS])


def read_proc(path: str) -> str:
    """Return the text of a file in /proc, or "" if it cannot be read."""
    with suppress_errors(OSError), open(path, "rb") as file:
        return os.fsdecode(file.read())
    return ""
