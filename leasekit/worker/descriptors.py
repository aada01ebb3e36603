"""Notice that this process has run out of file descriptors, so that every job would fail."""

from __future__ import annotations

import errno
import gc
import os
from contextlib import ExitStack
from typing import Final

SPARE_DESCRIPTORS: Final = 8  # starting a child process with pipes takes as many
SHORTAGE_REASON: Final = "the worker has run out of file descriptors"


class DescriptorWatch:
    """One worker's view of its descriptors. Any thread can call `note_failure`.

    Attributes:
        is_short: Whether an attempt has failed without spare descriptors, and none came back since.
    """

    def __init__(self) -> None:
        self.is_short = False

    def note_failure(self) -> bool:
        """Return whether an earlier failure has shown that this one is not its job's fault."""
        was_short = self.is_short
        self.is_short = not _has_spare_descriptors()
        return was_short and self.is_short

    def check(self, *, is_idle: bool) -> None:
        """End a shortage that is over. Raise OSError if it lasts although no job is running."""
        if is_idle:
            gc.collect()  # which closes the files that only a traceback refers to
        self.is_short = not _has_spare_descriptors()
        if self.is_short and is_idle:
            raise OSError(
                errno.EMFILE,
                f"{SHORTAGE_REASON}, so it stops instead of failing more jobs; "
                "restart it, and find what leaks them or raise `ulimit -n`",
            )


def _has_spare_descriptors() -> bool:
    with ExitStack() as opened:
        try:
            for _ in range(SPARE_DESCRIPTORS):
                opened.callback(os.close, os.open(os.devnull, os.O_RDONLY))
        except OSError as error:
            return error.errno not in (errno.EMFILE, errno.ENFILE)
    return True
