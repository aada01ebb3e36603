"""Tell a request to stop the process from an exception of the code that it interrupts.

    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    work(handle)

That `SystemExit` must stop the worker and requeue its job, whereas the handler's own is a failure
of the job. `is_shutdown` tells them apart by the frames of the traceback.
"""

import signal
from traceback import walk_tb
from types import FrameType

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
            frames = (frame for frame, _ in walk_tb(error.__traceback__))
            members = getattr(error, "exceptions", ())  # of a BaseExceptionGroup
            if any(map(_handles_signal, frames)) or any(map(is_shutdown, members)):
                return True
        error = error.__context__
    return False


def _handles_signal(frame: FrameType) -> bool:
    """Recognize a signal handler by its arguments or, if it has deleted those, by its code."""
    if frame.f_back and is_signal_handler(frame, frame.f_back):
        return True
    handlers = map(signal.getsignal, signal.valid_signals())
    return any(getattr(handler, "__code__", None) is frame.f_code for handler in handlers)
