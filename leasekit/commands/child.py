"""COMMAND as a child process: its terminal, its signals, and its end.

Where a terminal controls this process, COMMAND stays in the group that was started there, as under
a shell: it can read the terminal, and Ctrl-C reaches it directly; where we end it, all that it has
started ends, too. Without a terminal it has a group of its own, of which nothing is left running.
"""

from __future__ import annotations

import errno
import os
import signal
import sys
import time
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from threading import Event
from types import FrameType
from typing import Final, NamedTuple

from leasekit.commands.options import Ended, Interrupted, Status
from leasekit.stores.stopping import deferred, stop, stoppable

GRACE: Final = 10.0  # seconds from SIGTERM to SIGKILL
SIGNAL_POLL_SECONDS: Final = 0.025  # between checks for signals and for a lost lease
EXIT_POLL_SECONDS: Final = 0.01  # between checks for processes that COMMAND left running
TYPED: Final = "SIGINT", "SIGQUIT"  # by keys, which reach all of the terminal's foreground
# Each of these would end `leases` alone, and COMMAND would work on without a lease.
ENDING: Final = *TYPED, "SIGHUP", "SIGTERM"
PASSED_ON: Final = *ENDING, "SIGALRM", "SIGUSR1", "SIGUSR2"

Identity = tuple[int, str]  # of a process: its number, which another may have later, and its start


class _Process(NamedTuple):
    state: str
    parent: int
    group: int


class Signals:
    """The signals that end a process: they raise Interrupted, or go to COMMAND while it runs.

    From COMMAND's start on they wait, so that none cuts short what is done after its end; one that
    came then raises Interrupted as the block ends well. What was ignored from the start, as under
    `nohup`, stays so, for COMMAND too. Where they are waited for, Ctrl-Z stops this process.
    """

    _asked = 0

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
        self._asked = self.asked()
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
        return self._asked or min(waiting, default=0)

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
        if number in self._heeded or self._asked:
            raise Interrupted(self._asked or number)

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
            self._asked = self._asked or number
        return 0 if typed and name in TYPED else number


class _Child:
    """COMMAND, or the group that it leads."""

    def __init__(self, number: int, *, grouped: bool) -> None:
        self._number, self._grouped = number, grouped
        self._asked, self._killed = 0.0, 0.0  # when
        self._family = set[Identity]()  # COMMAND and all below it, once it is to end in a terminal

    def send(self, number: int) -> None:
        """Send a signal, if that is allowed: `sudo` works as somebody else."""
        targets = [-self._number if self._grouped else self._number]  # a group's is negative
        if self._family:
            targets = [process for process, _ in self._family & _processes().keys()]
        for target in targets:
            with suppress(ProcessLookupError, PermissionError):
                os.kill(target, number)

    def end(self) -> None:
        """Ask it to end; asked again after ten seconds, end it."""
        if not self._asked:
            self._asked = time.monotonic()
            if not self._grouped:
                self._family = _family(self._number)
            self.send(signal.SIGTERM)
            self.send(signal.SIGCONT)  # what is stopped can't hear
        elif time.monotonic() > self._asked + GRACE:
            self._killed = self._killed or time.monotonic()
            self.send(signal.SIGKILL)

    def status(self) -> int | None:
        """Return its exit status, minus the signal that ended it, or None while it runs."""
        ended, status = os.waitpid(self._number, os.WNOHANG)
        return os.waitstatus_to_exitcode(status) if ended else None

    def clear(self) -> None:
        """End what it has left, and wait for that, but not for what can't be ended.

        In a terminal that is what was below it as it was asked to end; else, its group.
        """
        while self._is_at_work():
            if self._killed and time.monotonic() > self._killed + GRACE:
                break
            self.end()
            time.sleep(EXIT_POLL_SECONDS)

    def _is_at_work(self) -> bool:
        if self._grouped:
            return _has_living(self._number)
        listed = _processes()
        return any(listed[process].state != "Z" for process in self._family & listed.keys())


def run_child(
    command: list[str],
    environment: Mapping[str, str],
    signals: Signals,
    lost: Event,
    *,
    reads: bool = True,
) -> int:
    """Run COMMAND to its end and return its exit status, or minus the signal that ended it.

    Once `lost` is set, it gets SIGTERM, and SIGKILL ten seconds later. Unless it `reads` our
    standard input, it has an empty one; a terminal it has anyway. Raise Ended if it can't be
    started.
    """
    signals.defer()
    grouped, reads = not has_terminal(), reads or os.isatty(0)
    number = _start(command, environment, signals.mask, grouped=grouped, reads=reads)
    child = _Child(number, grouped=grouped)
    while (status := child.status()) is None:
        if number := signals.next():
            child.send(number)
        if lost.is_set():
            child.end()
    child.clear()
    with stoppable():  # COMMAND may have asked for it at its end
        pass
    return status


def has_terminal() -> bool:
    """Tell whether a terminal controls this process, whatever its standard streams are."""
    try:
        os.close(os.open("/dev/tty", os.O_RDWR | os.O_NOCTTY))
    except OSError:
        return False
    return True


def _interrupt(number: int, _: FrameType | None) -> None:
    raise Interrupted(number)


def _start(
    command: list[str],
    environment: Mapping[str, str],
    mask: set[int],
    *,
    grouped: bool,
    reads: bool,
) -> int:
    """Start a program as a shell would, with all descriptors that were inherited."""
    spawn = partial(os.posix_spawnp, setpgroup=0) if grouped else os.posix_spawnp
    if not reads:
        spawn = partial(spawn, file_actions=[(os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0)])
    # Python ignores these two, and a child would inherit it.
    spawn = partial(spawn, setsigmask=mask, setsigdef=(signal.SIGPIPE, signal.SIGXFSZ))
    program = command[0]
    try:
        return spawn(program, command, environment)
    except (FileNotFoundError, ValueError):  # the latter if it is empty
        from shlex import quote  # these are slow to import, and rarely needed
        from shutil import which

        if not which(program):
            here = f" in $PATH; did you mean './{program}'?" if os.path.isfile(program) else ""
            if len(command) == 1 and any(c in program for c in " |&;<>$"):
                here = f"; a shell runs it so: sh -c {quote(program)}"
            raise Ended(Status.MISSING, f"{program!r} was not found{here}") from None
        told = "the interpreter in its first line was not found"
    except OSError as error:
        if error.errno == errno.ENOEXEC:  # a script without such a line
            from shutil import which

            script = [which(program) or program, *command[1:]]
            return spawn("/bin/sh", ["sh", *script], environment)
        told = os.strerror(error.errno or 0)
    raise Ended(Status.REFUSED, f"{program!r} can't be run: {told}")


def _has_living(group: int) -> bool:
    """Tell whether a group has processes left that are not dead."""
    try:
        os.killpg(group, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        return True
    # A container's first process may never ask after the dead, and they stay as zombies.
    at_work = {each.state for each in _processes().values() if each.group == group} != {"Z"}
    with suppress(ChildProcessError):  # a container's first process inherits them
        while os.waitpid(-group, os.WNOHANG)[0]:
            pass
    return at_work


def _family(number: int) -> set[Identity]:
    """Return a process and all that stand below it."""
    listed, found = _processes(), {number}
    while more := {each for (each, _), (_, parent, _) in listed.items() if parent in found} - found:
        found |= more
    return {process for process in listed if process[0] in found}


def _processes() -> dict[Identity, _Process]:
    """Return all processes, as far as /proc tells them."""
    found = {}
    for number in filter(str.isdigit, os.listdir("/proc") if os.path.isdir("/proc") else ()):
        with suppress(OSError), open(f"/proc/{number}/stat", encoding="latin-1") as file:
            words = file.read().rpartition(")")[2].split()
            found[int(number), words[19]] = _Process(words[0], int(words[1]), int(words[2]))
    return found
