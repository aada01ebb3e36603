"""Start background threads that do not receive signals."""

from __future__ import annotations

import os
import signal
import threading
from functools import cache
from types import BuiltinFunctionType
from typing import Final

_all_signals: Final = cache(signal.valid_signals)  # as slow as starting a thread


def are_threads_greenlets() -> bool:
    """Return whether gevent or eventlet has replaced threads. Greenlets share their signals."""
    return not isinstance(threading.get_ident, BuiltinFunctionType)


def start_with_signals_blocked(thread: threading.Thread) -> None:
    """Start `thread` with all signals blocked, so that the main thread receives them."""
    if os.name != "posix" or are_threads_greenlets():
        thread.start()
        return
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, ())
    try:
        signal.pthread_sigmask(signal.SIG_BLOCK, _all_signals())  # can raise a pending interrupt
        thread.start()
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
