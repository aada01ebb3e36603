"""Notice the faults of a worker that would fail every job: no descriptors, or no code to import."""

import errno
import gc
import os
from contextlib import ExitStack
from typing import Final

from leasekit.records.events.exceptions import walk_exceptions
from leases import raise_if_interrupt, suppress_errors

SPARE_DESCRIPTORS: Final = 8  # starting a child process with pipes takes as many
SHORTAGE_REASON: Final = "the worker has run out of file descriptors"
REPLACED_REASON: Final = (
    "an import has failed, and the release that this worker runs was deleted or replaced; "
    "start a worker of the new release"
)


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


def find_replaced_release(error: BaseException | None) -> RuntimeError | None:
    """Return the error that stops the worker, if a deploy can explain a handler's exception."""
    has_failed_import = any(isinstance(each, ImportError) for each in walk_exceptions(error))
    if not has_failed_import or _identify_release() == _release:
        return None
    replaced = RuntimeError(REPLACED_REASON)
    replaced.__cause__ = error
    return replaced


def _identify_release() -> tuple[int, int] | None:
    """Return what changes if this file is deleted or installed again, unless it is archived."""
    with suppress_errors(OSError):
        status = os.stat(__file__)
        return status.st_ino, status.st_mtime_ns
    return None


_release: Final = _identify_release()


def _lacks_descriptors() -> bool:
    with ExitStack() as opened:
        try:
            for _ in range(SPARE_DESCRIPTORS):
                opened.callback(os.close, os.open(os.devnull, os.O_RDONLY))
        except OSError as error:
            raise_if_interrupt(error)
            return error.errno in (errno.EMFILE, errno.ENFILE)
    return False
