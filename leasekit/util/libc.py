"""Call the functions of the C library that the standard library does not wrap."""

import os
from typing import Final

from leases import mount_type

V9FS_MAGIC: Final = 0x01021997


def call_libc(function: str, *args: int | bytes | bytearray | None) -> int:
    """Call a function, which may write to a bytearray argument.

    Raise OSError if it fails, or if the function or `ctypes` is missing.
    """
    try:
        from ctypes import CDLL, c_char  # some builds lack it

        call = getattr(CDLL(None), function)
    except (ImportError, AttributeError) as error:
        raise OSError(f"{function} is unavailable") from error
    result: int = call(
        *((c_char * len(a)).from_buffer(a) if isinstance(a, bytearray) else a for a in args)
    )
    if result < 0:
        raise OSError(f"{function} failed")
    return result


def file_system_type(path: str) -> int:
    """Return `f_type`, the first field of `struct statfs`. Raise OSError if it is unknown."""
    file = os.stat(path)
    if mount_type(file.st_ino, file.st_dev) == "9p":  # statfs can report the server's file system
        return V9FS_MAGIC
    status = bytearray(512)  # larger than the structure on any architecture
    call_libc("statfs", os.fsencode(path), status)
    return memoryview(status).cast("L")[0]
