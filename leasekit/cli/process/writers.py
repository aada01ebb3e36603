"""Detect background processes that may still write COMMAND's output after it has exited."""

from __future__ import annotations

import os
import stat
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from leasekit.files.swap import has_writer
from leasekit.output.commands import read_output_path


class OutputMonitor:
    """Observe an output file from the moment that COMMAND exits."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._version_at_exit = self._version()

    def _version(self) -> tuple[int, int, int] | None:
        """Return a value that changes with each write, or None for a missing or empty file."""
        try:
            status = self._path.stat()
        except OSError:
            return None
        return (status.st_ino, status.st_size, status.st_mtime_ns) if status.st_size else None

    def was_finished_at_exit(self) -> bool:
        """Return whether the file had content when COMMAND exited, and has not changed since."""
        return self._version_at_exit is not None and self._version() == self._version_at_exit

    def is_open_for_writing(self) -> bool:
        """Return whether the kernel reports a writer, even one in another session."""
        with suppress(OSError):
            if self._path.is_file():
                with open(self._path, "rb") as file:
                    return has_writer(file)
        return False

    def may_be_open_in(self, pids: Collection[int]) -> bool:
        """Return False only if none of these processes writes in the staging directory."""
        if not os.path.isdir("/proc/self/fd"):
            return True
        try:
            return any(map(self._is_open_in, pids))
        except PermissionError:
            return True

    def _is_open_in(self, pid: int) -> bool:
        with suppress(FileNotFoundError, ProcessLookupError):  # the process has exited
            for link in Path(f"/proc/{pid}/fd").iterdir():
                with suppress(FileNotFoundError):  # it has closed this descriptor
                    is_writable = link.lstat().st_mode & stat.S_IWUSR
                    if is_writable and link.readlink().is_relative_to(self._path.parent):
                        return True
        return False

    def was_inherited_by(self, pid: int) -> bool:
        """Return whether a process has this file as its $LEASE_OUTPUT."""
        return read_output_path(pid) == str(self._path)
