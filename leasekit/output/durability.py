"""Flush files and directories to stable storage."""

from __future__ import annotations

import errno
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def syncing(path: str | Path) -> Iterator[None]:
    """Sync a file or directory after the block.

    It is opened first, because the block may remove the permission to read it.
    """
    if os.name == "nt" and os.path.isdir(path):  # Windows cannot open a directory
        yield
        return
    descriptor = os.open(path, os.O_RDWR if os.name == "nt" else os.O_RDONLY)
    try:
        yield
        os.fsync(descriptor)
        _flush_drive_cache(descriptor)
    finally:
        os.close(descriptor)


def _flush_drive_cache(descriptor: int) -> None:
    """On macOS, where fsync stops at the drive's cache, flush it if the file system can."""
    if sys.platform == "darwin":
        from fcntl import F_FULLFSYNC, fcntl

        try:
            fcntl(descriptor, F_FULLFSYNC)
        except OSError as error:
            if error.errno not in (errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY, errno.EINVAL):
                raise
