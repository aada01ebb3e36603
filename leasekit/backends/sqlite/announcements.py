"""Wake the waiting workers of a SQLite database when a job is added. This requires Linux.

A producer touches the -shm file after its commit, and workers watch that file with inotify. Neither
opens it, so no lock is dropped. A watch on the WAL would report every commit, and before its sync.
"""

import os
import sys
from io import FileIO
from typing import Final

from leasekit.backends.base import Wait
from leases import suppress_errors
lazy from leasekit.util.libc import call_libc

IN_ATTRIB: Final = 0x4  # see inotify(7)


class Announcements:
    """One session's end of that signal."""

    def __init__(self, real_path: str) -> None:
        self._path = os.fsencode(f"{real_path}-shm")
        self._inotify: FileIO | None = None
        self._may_watch = sys.platform == "linux"

    def send(self) -> None:
        """Wake the workers of all queues."""
        with suppress_errors(OSError):  # a rollback journal has no such file
            os.utime(self._path)

    def wait(self, wait: Wait) -> bool:
        """Implement `Session.wait_for_job`."""
        if self._may_watch:
            self._may_watch = False
            with suppress_errors(OSError):  # each user has a limited number of instances
                flags = os.O_NONBLOCK | os.O_CLOEXEC
                self._inotify = FileIO(call_libc("inotify_init1", flags))
                call_libc("inotify_add_watch", self._inotify.fileno(), self._path, IN_ATTRIB)
            return False
        wait(self._inotify.fileno() if self._inotify else None)
        return bool(self._inotify and self._inotify.read(4096))

    def close(self) -> None:
        """Stop watching."""
        if self._inotify:
            self._inotify.close()
