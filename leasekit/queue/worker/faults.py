"""Notice that the worker has run out of file descriptors, with which every job would fail."""

import errno
import gc
import os
from contextlib import ExitStack
from typing import Final

from leases import raise_if_interrupt

SPARE_DESCRIPTORS: Final = 8  # starting a child process with pipes takes as many
SHORTAGE_REASON: Final = "the worker has run out of file descriptors"


class FaultWatch:
    """Any thread can call `explains_failure`.

    Attributes:
        has_fault: Whether there is a shortage, during which the worker claims no jobs.
    """

    has_fault = False

    def explains_failure(self) -> bool:
        """Return whether a shortage preceded a failure. The first one is always the job's own."""
        had_fault, self.has_fault = self.has_fault, _lacks_descriptors()
        return had_fault and self.has_fault

    def check(self, *, is_idle: bool) -> None:
        """End a shortage that is over. Raise it if it lasts although all attempts are recorded."""
        if is_idle:
            gc.collect()  # which closes the files that only a traceback refers to
        self.has_fault = _lacks_descriptors()
        if self.has_fault and is_idle:
            raise OSError(
                errno.EMFILE,
                f"{SHORTAGE_REASON}, so it stops instead of failing more jobs; "
                "restart it, and find what leaks them or raise `ulimit -n`",
            )


def _lacks_descriptors() -> bool:
    with ExitStack() as opened:
        try:
            for _ in range(SPARE_DESCRIPTORS):
                opened.callback(os.close, os.open(os.devnull, os.O_RDONLY))
        except OSError as error:
            raise_if_interrupt(error)
            return error.errno in (errno.EMFILE, errno.ENFILE)
    return False
