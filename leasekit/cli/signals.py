"""Defer the signals that `leases` receives, so that it can forward them to COMMAND."""

from __future__ import annotations

import os
import signal
import sys
import time
from types import FrameType
from typing import Final

from leasekit.backends.suspension import deferred, stop
from leasekit.cli.exits import Interrupted

SIGNAL_POLL_SECONDS: Final = 0.025  # between checks for signals and for a lost lease
TYPED: Final = "SIGINT", "SIGQUIT"  # by keys, which reach all of the terminal's foreground
# Each of these would end `leases` alone, and COMMAND would work on without a lease.
ENDING: Final = *TYPED, "SIGHUP", "SIGTERM"
PASSED_ON: Final = *ENDING, "SIGALRM", "SIGUSR1", "SIGUSR2"


class Signals:
    """The signals that end a process: they raise Interrupted, or go to COMMAND while it runs.

    From COMMAND's start on they wait, so that none cuts short what is done after its end; one that
    came then raises Interrupted as the block ends well. What was ignored from the start, as under
    `nohup`, stays so, for COMMAND too. Where they are waited for, Ctrl-Z stops this process.
    """

    received = 0  # the first shutdown signal that `next` has consumed

    def __enter__(self) -> Signals:
        numbers = [signal.Signals[name] for name in PASSED_ON]
        self._heeded = {n for n in numbers if signal.getsignal(n) != signal.SIG_IGN}
        self._awaited = self._heeded | deferred
        # With which we were started, and COMMAND is.
        self.mask = signal.pthread_sigmask(signal.SIG_BLOCK, ()) - deferred
        # Where whoever started us ignores SIGCHLD, a child's status would be thrown away.
        self._handlers = {signal.SIGCHLD: signal.signal(signal.SIGCHLD, signal.SIG_DFL)}
        for number in self._heeded:
            self._handlers[number] = signal.signal(number, _interrupt)
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self.received = self.asked()
        late = [signal.sigwait({n}) for n in signal.sigpending() & self._heeded]
        for number, handler in self._handlers.items():
            signal.signal(number, handler)
        signal.pthread_sigmask(signal.SIG_SETMASK, self.mask)
        if late and kind is None:
            raise Interrupted(min(late))

    def asked(self) -> int:
        """Return a signal that asked for an end since COMMAND began, whatever it did, or 0."""
        waiting = {
            n for n in signal.sigpending() & self._heeded if signal.Signals(n).name in ENDING
        }
        return self.received or min(waiting, default=0)

    def sleep(self, seconds: float) -> None:
        """Wait while there is no COMMAND; raise Interrupted for a signal that comes or has come."""
        if sys.platform == "linux":
            deadline = time.monotonic() + seconds
            while not (found := signal.sigtimedwait(self._awaited, 0)):  # no timeout: see `next`
                if (remaining := deadline - time.monotonic()) <= 0:
                    break
                time.sleep(min(remaining, SIGNAL_POLL_SECONDS))
            number = found.si_signo if found else 0
        else:
            time.sleep(seconds)
            number = min(signal.sigpending() & self._awaited, default=0)
        if number in deferred:
            stop(number)
        if number in self._heeded or self.received:
            raise Interrupted(self.received or number)

    def defer(self) -> None:
        """Let signals wait until `next` or `sleep` asks for them, or the block ends."""
        signal.pthread_sigmask(signal.SIG_BLOCK, {*self._heeded, signal.SIGCHLD})

    def next(self) -> int:
        """Wait a moment, less if a child ends; return a signal that is to be passed on, or 0."""
        if sys.platform == "linux":
            # If the process is stopped during sigtimedwait() and resumed after the timeout, CPython
            # returns uninitialized memory, which can read as SIGHUP. So use only the result of a
            # call that does not block.
            signal.sigtimedwait({signal.SIGCHLD}, SIGNAL_POLL_SECONDS)
            found = signal.sigtimedwait(self._awaited, 0)
            number = found.si_signo if found else 0
            typed = found is not None and found.si_code > 0  # by the kernel: sigaction(2)
        else:  # macOS neither waits for a time nor says who sent it
            time.sleep(SIGNAL_POLL_SECONDS)
            pending = signal.sigpending() & self._awaited
            number = signal.sigwait(pending) if pending else 0
            typed = has_terminal()
        if number in deferred:
            stop(number)
        if number not in self._heeded:
            return 0
        name = signal.Signals(number).name
        if name in ENDING:
            self.received = self.received or number
        return 0 if typed and name in TYPED else number


def has_terminal() -> bool:
    """Tell whether a terminal controls this process, whatever its standard streams are."""
    try:
        os.close(os.open("/dev/tty", os.O_RDWR | os.O_NOCTTY))
    except OSError:
        return False
    return True


def _interrupt(number: int, _: FrameType | None) -> None:
    raise Interrupted(number)
