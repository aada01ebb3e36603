"""Start background threads that do not receive signals."""

from __future__ import annotations

import os
import signal
import threading
from functools import cache
from types import BuiltinFunctionType
from typing import Final

_all_signals: Final = cache(signal.valid_signals)  # as slow as starting a thread


def start_with_signals_blocked(thread: threading.Thread) -> None:
    """Start `thread` with all signals blocked, so that the main thread receives them."""
    # gevent and eventlet replace threads with greenlets, which all share one signal mask.
    is_greenlet = not isinstance(threading.get_ident, BuiltinFunctionType)
    if os.name != "posix" or is_greenlet:
        thread.start()
        return
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, _all_signals())
    try:
        thread.start()
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
