"""Tell whether a SQLite database can grow by the pages that are still in its WAL."""

from __future__ import annotations

import os
import re
from typing import Final

from leasekit.backends.lock_holder import read_proc
from leases import raise_if_interrupt

STAT_BLOCK_BYTES: Final = 512
# Linux also opens root's reserve to a process with a capability, or to a user that a mount names.
RESERVE_PRIVILEGE: Final = r"CapEff:\s*0*[1-9a-f]|,res[ug]id=[1-9]"


def lacks_room(database: str, size_bytes: int) -> bool:
    """Return whether a database file is known to be unable to reach that size."""
    try:
        disk, wal = os.statvfs(database), os.stat(f"{os.path.realpath(database)}-wal")
        growth_bytes = size_bytes - os.path.getsize(database)
    except OSError as error:
        raise_if_interrupt(error)
        return False
    # btrfs hides its compression from `st_blocks`, but differs in that it counts no inodes.
    may_compress = wal.st_blocks * STAT_BLOCK_BYTES < wal.st_size or not disk.f_files
    if may_compress or not disk.f_blocks or growth_bytes <= disk.f_bavail * disk.f_frsize:
        return False
    return growth_bytes > disk.f_bfree * disk.f_frsize or not _may_use_reserve()


def _may_use_reserve() -> bool:
    settings = read_proc("/proc/self/status") + read_proc("/proc/self/mounts")
    return os.geteuid() == 0 or re.search(RESERVE_PRIVILEGE, settings) is not None
