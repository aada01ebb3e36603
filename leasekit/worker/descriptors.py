"""Notice that this process has run out of file descriptors, so that every job would fail."""

from __future__ import annotations

import errno
import gc
import os
from contextlib import ExitStack
from typing import Final

SPARE_DESCRIPTORS: Final = 8  # starting a child process with pipes takes as many


def has_spare_descriptors() -> bool:
    """Return whether a handler could open a few files."""
    with ExitStack() as opened:
        try:
            for _ in range(SPARE_DESCRIPTORS):
                opened.callback(os.close, os.open(os.devnull, os.O_RDONLY))
        except OSError as error:
            return error.errno not in (errno.EMFILE, errno.ENFILE)
    return True


def require_spare_descriptors() -> None:
    """Raise OSError if no handler is running, and yet the descriptors have not come back."""
    gc.collect()  # which closes the files that only a traceback refers to
    if not has_spare_descriptors():
        raise OSError(
            errno.EMFILE,
            "the worker has run out of file descriptors, so it stops instead of failing more "
            "jobs; restart it, and find what leaks them or raise `ulimit -n`",
        )
