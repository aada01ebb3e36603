"""Wake the waiting workers of a SQLite database when a job is added. This requires Linux.

After its commit, a producer opens the WAL for reading and closes it, which inotify reports to the
workers. That file has no locks to drop. A watch for writes would report every commit, and too soon.
"""

import os
import sys
from io import FileIO
from itertools import starmap
from typing import Final

from leasekit.backends.base import Wait
from leases import suppress_errors
lazy from leasekit.util.libc import call_libc

IN_CLOSE_NOWRITE: Final = 0x10  # see inotify(7)


class Announcements:
    """One session's end of that signal."""

    def __init__(self, wal_path: str) -> None:
        self._path = wal_path
        self._inotify: FileIO | None = None
        self._may_watch = sys.platform == "linux"

    def send(self) -> None:
        """Wake the workers of all queues."""
        # No interrupt can leak this descriptor. The `fstat` of `open` would slow the next sync.
        with suppress_errors(OSError):  # a rollback journal has no such file
            list(map(os.close, starmap(os.open, [(self._path, os.O_RDONLY)])))

    def wait(self, wait: Wait) -> bool:
        """Implement `Session.wait_for_job`."""
        if self._may_watch:
            self._may_watch = False
            with suppress_errors(OSError):  # each user has a limited number of instances
                self._inotify = FileIO(call_libc("inotify_init1", os.O_NONBLOCK | os.O_CLOEXEC))
                path = os.fsencode(self._path)
                call_libc("inotify_add_watch", self._inotify.fileno(), path, IN_CLOSE_NOWRITE)
            return False
        wait(self._inotify.fileno() if self._inotify else None)
        return bool(self._inotify and self._inotify.read(4096))

    def close(self) -> None:
        """Stop watching."""
        if self._inotify:
            self._inotify.close()
