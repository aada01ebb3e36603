"""Replace a file only if it still has the content that an edit started from.

Text editors and other tools write the file without taking a lease, so a comparison before the
rename is not enough. This module atomically exchanges the new file with the old one, and then
compares the old one again. If its content has changed, the exchange is undone.
"""

from __future__ import annotations

import errno
import os
import signal
import stat
import sys
from contextlib import suppress
from functools import partial
from hashlib import sha256
from pathlib import Path
from typing import IO, Final

EMPTY: Final = sha256().digest()
OPEN: Final = b"open to write"
SWAP: Final = 2  # RENAME_EXCHANGE of Linux, and RENAME_SWAP of macOS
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
MOUNTINFO: Final = Path("/proc/self/mountinfo")
NETWORK_FILE_SYSTEMS: Final = b"nfs", b"nfs4", b"cifs", b"smb3"


def replace(new: str, file: str, begun: bytes) -> str:
    """Put a new file in the place of one that still has the content `begun`, and return "".

    Otherwise say why not, and leave the file as others left it. What they wrote in the very same
    moment may be in `new`, which is told, too.
    """
    ours, found = content(new), content(file, alone=True)
    with suppress(FileNotFoundError, FileExistsError):  # others make and remove it at any moment
        if found == begun == EMPTY and not os.path.lexists(file):
            os.link(new, file)
            return ""
        if found == begun:
            if not exchange(new, file) or (found := content(new, alone=True)) == begun:
                return ""
            exchange(new, file)
    told = (
        "another process has it open for writing" if found == OPEN else "another process changed it"
    )
    if content(new, alone=True) != ours:
        return f"{told}, and a simultaneous write was saved in {new!r}"
    os.unlink(new)
    return told


def content(path: str | Path, *, alone: bool = False) -> bytes:
    """Return the digest of a file, as neither size nor time tells a change.

    One that is not there counts as empty, and what is no regular file as b"". If it has to be
    `alone`, return OPEN while others have it open to write: what comes then would be lost.
    """
    digest, itself = sha256(), os.O_NOFOLLOW | os.O_NONBLOCK  # no link, and no pipe is waited for
    try:
        # With an opener, open() closes the descriptor when it rejects a directory.
        with open(path, "rb", opener=lambda name, _: os.open(name, itself)) as file:
            if not stat.S_ISREG(os.fstat(file.fileno()).st_mode):
                return b""
            if alone and has_writer(file):
                return OPEN
            for chunk in iter(partial(file.read, 1 << 20), b""):
                digest.update(chunk)
            return OPEN if alone and has_writer(file) else digest.digest()
    except FileNotFoundError:
        return EMPTY
    except OSError:
        return b""


def exchange(new: str, file: str) -> bool:
    """Let two files change places in one step; or replace the second, and return False.

    What others write between the last look and that is lost then.
    """
    from ctypes import CDLL, c_long, get_errno  # slow to import

    system = CDLL(None, use_errno=True)
    call = getattr(system, "renameat2", None) or getattr(system, "renameatx_np", None)
    if not call and sys.platform == "linux" and hasattr(system, "syscall"):  # older musl or glibc
        bits = sys.maxsize.bit_length() + 1
        if number := SYS_RENAMEAT2.get((os.uname().machine, bits)):
            call = partial(system.syscall, c_long(number))
    if call and call(0, os.fsencode(new), 0, os.fsencode(file), SWAP) == 0:
        return True
    if call and get_errno() == errno.ENOENT:  # it may be there again by now
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), file)
    os.replace(new, file)
    return False


def has_writer(file: IO[bytes]) -> bool:
    """Tell whether others have a file open to write; from now on, they wait until we close it.

    Only Linux knows, and tells only the file's owner. Asked again, it tells whether somebody waits.
    """
    if sys.platform == "linux":
        from fcntl import F_RDLCK, F_SETLEASE, F_SETSIG, fcntl

        try:
            fcntl(file, F_SETSIG, signal.SIGURG)  # the usual signal would end this process
            fcntl(file, F_SETLEASE, F_RDLCK)
        except OSError as error:
            # NFSv4 and SMB also return EAGAIN whenever the server has not delegated the file.
            return error.errno == errno.EAGAIN and not _is_remote(file)
    return False


def _is_remote(file: IO[bytes]) -> bool:
    """Return whether Linux lists the file's device as an NFS or SMB mount."""
    device = os.fstat(file.fileno()).st_dev
    with suppress(OSError):
        for line in MOUNTINFO.read_bytes().split(b"\n"):
            mount, _, file_system = line.partition(b" - ")
            if mount.split()[2:3] == [b"%d:%d" % (os.major(device), os.minor(device))]:
                return file_system.split()[0] in NETWORK_FILE_SYSTEMS
    return False
