"""Look up a device in Linux's list of mounts."""

from __future__ import annotations

import os
from typing import Final

from leases import suppress_errors

MOUNTINFO: Final = "/proc/self/mountinfo"


def mount_type(device: int) -> str:
    """Return the name of the file system that has this `st_dev`, or "" if it is not listed."""
    number = b"%d:%d" % (os.major(device), os.minor(device))
    with suppress_errors(OSError), open(MOUNTINFO, "rb") as mounts:
        for line in mounts:
            # ID PARENT_ID MAJOR:MINOR ... - TYPE ...
            mount, _, file_system = line.partition(b" - ")
            if mount.split()[2:3] == [number]:
                return os.fsdecode(file_system.partition(b" ")[0])
    return ""
