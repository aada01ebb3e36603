"""Warn when the output file of a job that is done has disappeared.

No fence stops another job from deleting it, as a build does that cleans its output directory. A
consumer may also have taken it, so the worker only reports what it sees, and only once.
"""

from __future__ import annotations

import os
import time
from collections import deque
from collections.abc import Callable
from typing import Final

from leasekit.jobs.names import quoted

MAX_FILES: Final = 1000  # the latest that are watched
CHECK_SECONDS: Final = 60.0


class PublishedFileWatch:
    """Watches the files that one worker has published."""

    def __init__(self, warn: Callable[[str], None]) -> None:
        self._warn = warn
        self._files: deque[tuple[str, str]] = deque(maxlen=MAX_FILES)
        self._has_warned = False
        self._next_check_at = time.monotonic() + CHECK_SECONDS

    def add(self, name: str, file: str) -> None:
        """Watch the file of a job that is done."""
        if len(self._files) == MAX_FILES:
            self._check_file(*self._files[0])  # before it is dropped
        self._files.append((name, file))

    def check_if_due(self) -> None:
        """Check the files from time to time."""
        if time.monotonic() >= self._next_check_at:
            self.check()

    def check(self) -> None:
        """Check the files now."""
        for name, file in self._files:
            self._check_file(name, file)
        self._next_check_at = time.monotonic() + CHECK_SECONDS

    def _check_file(self, name: str, file: str) -> None:
        if not self._has_warned and _is_missing(file):
            self._has_warned = True
            self._warn(
                f"{quoted(name)} is done, but its file {file!r} no longer exists; if another job "
                "deleted it, for example by cleaning the directory, its output is lost, and that "
                "of other jobs may be too"
            )


def _is_missing(file: str) -> bool:
    try:
        os.lstat(file)
    except OSError as error:
        return isinstance(error, (FileNotFoundError, NotADirectoryError))
    return False
