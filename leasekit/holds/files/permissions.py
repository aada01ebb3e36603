"""Copy a file's ownership and permissions to the file that replaces it."""

import errno
import os
import stat
import sys
from pathlib import Path
from typing import Final

from leasekit.util.libc import call_libc
from leases import suppress_errors

COPYFILE_ACL: Final = 1  # see copyfile(3) of macOS
CHECK_ACL: Final = COPYFILE_ACL | 1 << 16  # with COPYFILE_CHECK
ACL_ATTRIBUTE: Final = "system.posix_acl_access"  # the mode bits are a summary of this ACL
LABEL_ATTRIBUTES: Final = "security.selinux", "security.SMACK64"


def copy_permissions(path: str | Path, file: str) -> None:
    """Give `path` the owner, group, mode, ACL and security label of `file`, if that exists.

    Extended attributes in the `user` namespace are copied unless `path` already has them. File
    capabilities are not: they apply to specific content, and an ordinary write also clears them.

    If `path` is a staging directory, it gets only the owner, group and label. That reveals a lack
    of permission before any work is done.

    Labels and extended attributes are copied on Linux only, and ACLs also on macOS.
    """
    try:
        old = os.stat(file)
    except FileNotFoundError:
        return
    has_other_acl = not hasattr(os, "listxattr") and _has_acl(file)
    if has_other_acl and sys.platform != "darwin":
        message = "cannot preserve the file's ACL on this system; remove the ACL, or the file"
        raise PermissionError(errno.EPERM, message, file)
    new = os.stat(path)
    is_file = not stat.S_ISDIR(new.st_mode)
    try:
        if is_file:
            os.chmod(path, 0o600)  # private until the ownership and ACL are in place
        if (old.st_uid, old.st_gid) != (new.st_uid, new.st_gid):
            os.chown(path, old.st_uid, old.st_gid)
        present = _preserved_attributes(path)
        wanted = _preserved_attributes(file)
        if ACL_ATTRIBUTE in present.keys() - wanted.keys():  # inherited from the directory
            os.removexattr(path, ACL_ATTRIBUTE)
        for name, value in wanted.items() - present.items():
            if name in LABEL_ATTRIBUTES or (
                is_file and (name == ACL_ATTRIBUTE or name not in present)
            ):
                os.setxattr(path, name, value)
        if is_file:
            os.chmod(path, stat.S_IMODE(old.st_mode))
            if has_other_acl:
                call_libc("copyfile", os.fsencode(file), os.fsencode(path), None, COPYFILE_ACL)
    except PermissionError as error:
        message = "no permission to preserve the file's owner and group, ACL or security label"
        raise PermissionError(error.errno, message, file) from None


def _has_acl(file: str) -> bool:
    """Return whether a file has an ACL. The caller has no `os.listxattr`, so this uses libc."""
    with suppress_errors(OSError):
        if sys.platform == "linux":
            return call_libc("getxattr", os.fsencode(file), ACL_ATTRIBUTE.encode(), None, 0) > 0
        if sys.platform == "darwin":
            return call_libc("copyfile", os.fsencode(file), None, None, CHECK_ACL) > 0
        if sys.platform.startswith("freebsd"):
            return call_libc("acl_extended_file_np", os.fsencode(file)) > 0
    return False


def _preserved_attributes(path: str | Path) -> dict[str, bytes]:
    """Return the extended attributes to preserve, or none where they are not supported."""
    try:
        names = os.listxattr(path) if hasattr(os, "listxattr") else []
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        return {}
    preserved = (
        name
        for name in names
        if name in (ACL_ATTRIBUTE, *LABEL_ATTRIBUTES) or name.startswith("user.")
    )
    return {name: os.getxattr(path, name) for name in preserved}
