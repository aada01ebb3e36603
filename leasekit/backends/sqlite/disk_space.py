"""Tell whether a SQLite database can grow by the pages that are still in its WAL."""

import os
from typing import Final

from leases import raise_if_interrupt

STAT_BLOCK_BYTES: Final = 512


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
    return not may_compress and disk.f_blocks > 0 and growth_bytes > disk.f_bavail * disk.f_frsize
