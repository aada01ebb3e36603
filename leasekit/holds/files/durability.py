"""Flush files and directories to stable storage."""

import errno
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from leases import UNSUPPORTED_SYNC, opened, raise_if_interrupt, scoped, sync_to_disk

REFUSED: Final = *UNSUPPORTED_SYNC, errno.ENOSYS, errno.EACCES, errno.EPERM


@scoped
def syncing(path: str | Path) -> Iterator[None]:
    """Sync a file or directory after the block.

    The path is opened before the block, which may remove the permission to read it.
    """
    if os.name == "nt" and os.path.isdir(path):  # Windows cannot open a directory
        yield
        return
    with opened(path, os.O_RDWR if os.name == "nt" else os.O_RDONLY) as descriptor:
        yield
        sync_to_disk(descriptor)


def sync_where_possible(*paths: str | Path) -> None:
    """Sync files and directories, and skip those that cannot be synced.

    Any error for a directory is ignored, because a user may be unable to open it, and some file
    systems cannot sync directories. For a file, only the errors in REFUSED are ignored, which mean
    that syncing is unsupported or not permitted. Any other OSError is raised.
    """
    for path in paths:
        try:
            with syncing(path):
                pass
        except OSError as error:
            raise_if_interrupt(error)
            if error.errno not in REFUSED and not os.path.isdir(path):
                raise
