"""Replace a file only if it still has the content that an edit started from.

Text editors and other tools write the file without taking a lease, so a comparison before the
rename is not enough. This module atomically exchanges the new file with the old one, and then
compares the old one again. If its content has changed, the exchange is undone.
"""

import errno
import os
import signal
import stat
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from hashlib import sha256
from pathlib import Path
from typing import IO, Final
lazy import ctypes

from leasekit.util.libc import call_libc
from leases import NETWORK_FILE_SYSTEMS, mount_type, opened, raise_if_interrupt, suppress_errors

EMPTY_DIGEST: Final = sha256().digest()
# `file_digest` returns these in place of a digest.
NOT_A_FILE: Final = b"not a regular file"
OPEN_FOR_WRITING: Final = b"open for writing"
UNREADABLE: Final = b""
NO_LEASE: Final = (
    "no permission to see whether another user's file is open for writing; "
    "edit it as its owner, or with CAP_LEASE"
)
CHUNK_BYTES: Final = 1024 * 1024
SWAP: Final = 2  # RENAME_EXCHANGE on Linux, RENAME_SWAP on macOS
# Linux system call numbers, by machine and by the pointer width of this process.
SYS_RENAMEAT2: Final = {
    ("x86_64", 64): 316,
    ("x86_64", 32): 353,
    ("i686", 32): 353,
    ("aarch64", 64): 276,
    ("aarch64", 32): 382,
    ("armv6l", 32): 382,
    ("armv7l", 32): 382,
    ("armv8l", 32): 382,
    ("loongarch64", 64): 276,
    ("riscv64", 64): 276,
    ("ppc64le", 64): 357,
    ("s390x", 64): 347,
}


def replace_if_unchanged(
    new: str, file: str, expected_digest: bytes, check_turn: Callable[[], None]
) -> str:
    """Replace `file` with `new` if it still has the expected digest, and return "".

    Otherwise keep the other writer's version, and return the reason. A write made between the
    exchange and its reversal ends up in `new`, which is then kept and named in the reason.

    Without an atomic exchange, this is a plain rename, which `check_turn` can refuse by raising.
    """
    new_digest = require_digest(new)
    actual_digest = file_digest(file, check_writers=True)
    with suppress(FileNotFoundError, FileExistsError):  # concurrent deletion or creation
        if actual_digest == expected_digest == EMPTY_DIGEST and not os.path.lexists(file):
            os.link(new, file)
            return ""
        if actual_digest == expected_digest:
            if not exchange(new, file):
                check_turn()
                if (actual_digest := file_digest(file, check_writers=True)) == expected_digest:
                    os.replace(new, file)
                    return ""  # a plain rename leaves no old file to compare again
            else:
                actual_digest = file_digest(new, check_writers=True)  # `new` is now the old file
                if actual_digest == expected_digest:
                    return ""
                if not exchange(new, file):  # undo
                    os.replace(new, file)
    if actual_digest == OPEN_FOR_WRITING:
        reason = "another process has it open for writing"
    else:
        reason = "another process changed it"
    if file_digest(new, check_writers=True) != new_digest:
        return f"{reason}, and a simultaneous write was saved in {new!r}"
    os.unlink(new)
    return reason


def file_digest(path: str | Path, *, check_writers: bool = False) -> bytes:
    """Return a file's SHA-256 digest. Size and modification time can miss a change.

    A missing file counts as empty. Return NOT_A_FILE for a link, a directory or a special file, and
    UNREADABLE after any error. With `check_writers`, return OPEN_FOR_WRITING if a process has the
    file open for writing, because replacing the file would lose its later writes.
    """
    digest = sha256()
    flags = os.O_NOFOLLOW | os.O_NONBLOCK  # do not follow a symbolic link or block on a FIFO
    try:
        if not stat.S_ISREG(os.lstat(path).st_mode):
            return NOT_A_FILE
        with opened(path, flags) as descriptor, open(descriptor, "rb", closefd=False) as file:
            if not stat.S_ISREG(os.fstat(descriptor).st_mode):  # it has just been replaced
                return NOT_A_FILE
            if check_writers and has_writer(file):
                return OPEN_FOR_WRITING
            for chunk in iter(partial(file.read, CHUNK_BYTES), b""):
                digest.update(chunk)
            return OPEN_FOR_WRITING if check_writers and has_writer(file) else digest.digest()
    except FileNotFoundError:
        return EMPTY_DIGEST
    except OSError as error:
        raise_if_interrupt(error)
        return UNREADABLE


def require_digest(path: str | Path) -> bytes:
    """Like `file_digest`, but raise OSError for an unreadable file.

    Otherwise two unreadable files would both have the digest UNREADABLE, and seem to be equal.
    """
    if (digest := file_digest(path)) == UNREADABLE:
        raise OSError(errno.EIO, "cannot read the file", str(path))
    return digest


def exchange(new: str, file: str) -> bool:
    """Atomically exchange two files, given by absolute paths. Return False if unsupported."""
    libc = ctypes.CDLL(None, use_errno=True)
    rename = getattr(libc, "renameat2", None) or getattr(libc, "renameatx_np", None)
    if not rename and sys.platform == "linux" and hasattr(libc, "syscall"):  # older musl or glibc
        bits = sys.maxsize.bit_length() + 1
        if number := SYS_RENAMEAT2.get((os.uname().machine, bits)):
            rename = partial(libc.syscall, ctypes.c_long(number))
    if rename and rename(0, os.fsencode(new), 0, os.fsencode(file), SWAP) == 0:
        return True
    # The file was deleted. Returning False would lead to a plain rename, which could overwrite a
    # file that another process has created since.
    if rename and ctypes.get_errno() == errno.ENOENT:
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), file)
    return False


def can_exchange(directory: str) -> bool:
    """Return whether `exchange` works in `directory`, by trying it on two temporary files."""
    first, second = Path(directory, "first"), Path(directory, "second")
    try:
        # `Path.touch` leaks its descriptor if a signal handler raises an exception.
        with opened(first, os.O_CREAT), opened(second, os.O_CREAT):
            pass
        return exchange(str(first), str(second))
    finally:
        first.unlink(missing_ok=True)
        second.unlink(missing_ok=True)


def has_writer(file: IO[bytes]) -> bool:
    """Return whether a process has the file open for writing.

    This takes a kernel read lease (see fcntl(2)), so new writers block until `file` is closed, and
    a second call detects them. Outside Linux, the result is False. Raise PermissionError if this
    process may not take a lease on another user's file.
    """
    if sys.platform == "linux":
        from fcntl import F_RDLCK, F_SETLEASE, F_SETSIG, fcntl

        owner = os.fstat(file.fileno()).st_uid
        try:
            fcntl(file, F_SETSIG, signal.SIGURG)  # the default, SIGIO, would kill this process
            try:
                fcntl(file, F_SETLEASE, F_RDLCK)
            except PermissionError:  # root lacks CAP_LEASE in a container, but can act as the owner
                try:
                    call_libc("setfsuid", owner)  # for this thread only
                    fcntl(file, F_SETLEASE, F_RDLCK)
                finally:
                    call_libc("setfsuid", os.geteuid())
        except OSError as error:
            raise_if_interrupt(error)
            if isinstance(error, PermissionError) and owner != os.geteuid():
                raise PermissionError(error.errno, NO_LEASE, file.name) from None
            # NFSv4 and SMB also return EAGAIN whenever the server has not delegated the file.
            return error.errno == errno.EAGAIN and not _is_remote(file)
    return False


def _is_remote(file: IO[bytes]) -> bool:
    """Return whether Linux lists the file's device as an NFS or SMB mount."""
    status = os.fstat(file.fileno())
    with suppress_errors(OSError):  # /proc may not be mounted
        return mount_type(status.st_ino, status.st_dev) in NETWORK_FILE_SYSTEMS
    return False
