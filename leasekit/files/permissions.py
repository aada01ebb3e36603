"""Copy a file's ownership and permissions to the file that replaces it."""

from __future__ import annotations

import errno
import os
import stat
from pathlib import Path
from typing import Final

ACCESS: Final = "system.posix_acl_access"  # the access list, of which a mode is the short form
LABELS: Final = "security.selinux", "security.SMACK64"


def copy_permissions(path: str | Path, file: str) -> None:
    """Give a new file the owner, group, access rules and security label of an old one.

    The user's attributes stay, too, but for those that the writer has set. Capabilities vouch for
    a content, and each write into a file drops them. A folder for new files is given owner, group
    and label, which shows what can't be kept before there is anything to lose.

    ACLs, labels and extended attributes are copied on Linux only.
    """
    try:
        old = os.stat(file)
    except FileNotFoundError:
        return
    new = os.stat(path)
    try:
        if is_file := not stat.S_ISDIR(new.st_mode):
            os.chmod(path, 0o600)  # nobody else is let in before all is as it was
        if (old.st_uid, old.st_gid) != (new.st_uid, new.st_gid):
            os.chown(path, old.st_uid, old.st_gid)
        given, wanted = _attributes(path), _attributes(file)
        if ACCESS in given.keys() - wanted.keys():  # as its folder gives to each
            os.removexattr(path, ACCESS)
        for name, value in wanted.items() - given.items():
            if name in LABELS or (is_file and (name == ACCESS or name not in given)):
                os.setxattr(path, name, value)
        if is_file:
            os.chmod(path, stat.S_IMODE(old.st_mode))
    except PermissionError as error:
        told = "no permission to preserve the file's owner and group, ACL or security label"
        raise PermissionError(error.errno, told, file) from None


def _attributes(path: str | Path) -> dict[str, bytes]:
    """Return what is to be kept, as far as Linux and the file system know such attributes."""
    try:
        names = os.listxattr(path) if hasattr(os, "listxattr") else []
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        return {}
    kept = (name for name in names if name in (ACCESS, *LABELS) or name.startswith("user."))
    return {name: os.getxattr(path, name) for name in kept}
