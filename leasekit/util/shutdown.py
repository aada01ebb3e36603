"""Tell a request to stop the process from an exception of the code that it interrupts.

    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    work(handle)

That `SystemExit` must stop the worker and requeue its job, whereas the handler's own is a failure
of the job. `is_shutdown` tells them apart by the frames of the traceback.
"""

import signal
from types import FrameType, TracebackType

from leases import is_signal_handler


class LimitExceeded(SystemExit):
    """Ends a stuck handler on the main thread.

    psycopg cancels its query, and an event loop stops, only for SystemExit and KeyboardInterrupt.
    Many programs catch the second, and would take it for Ctrl-C.
    """


def is_shutdown(error: BaseException | None) -> bool:
    """Return whether `error`, or one that it replaced or contains, came from outside the job."""
    while error is not None:
        if isinstance(error, (KeyboardInterrupt, GeneratorExit)):
            return True
        if type(error).__name__ == "GreenletExit":  # how gevent kills a worker
            return True
        if not isinstance(error, (Exception, LimitExceeded)):
            members = getattr(error, "exceptions", ())  # of a BaseExceptionGroup
            if _has_signal_handler(error.__traceback__) or any(map(is_shutdown, members)):
                return True
        error = error.__context__
    return False


def _has_signal_handler(entry: TracebackType | None) -> bool:
    while entry and not _handles_signal(entry.tb_frame):  # `traceback` imports slowly
        entry = entry.tb_next
    return entry is not None


def _handles_signal(frame: FrameType) -> bool:
    """Recognize a signal handler by its arguments or, if it has deleted those, by its code."""
    if frame.f_back and is_signal_handler(frame, frame.f_back):
        return True
    handlers = map(signal.getsignal, signal.valid_signals())
    return any(getattr(handler, "__code__", None) is frame.f_code for handler in handlers)
