"""Start COMMAND as a child process, forward signals to it, and terminate it.

With a controlling terminal, COMMAND stays in this process group, so it can read the terminal and
receives Ctrl-C directly. If `leases` has to terminate it, its descendants are terminated too.
Without a terminal, COMMAND gets its own process group, which is terminated after COMMAND exits.
"""

from __future__ import annotations

import errno
import os
import signal
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from leasekit.backends.suspension import allow_suspension
from leasekit.cli.exits import CommandError, ExitStatus, Interrupted
from leasekit.cli.signals import Signals, has_terminal
from leasekit.lease.block import Held

GRACE: Final = 10.0  # seconds from SIGTERM to SIGKILL
# How long background processes may outlive a successful COMMAND, with and without an output file.
WRITER_WAIT_SECONDS: Final = 10.0
BACKGROUND_WAIT_SECONDS: Final = 1.0
WAIT_ADVICE: Final = "make COMMAND wait for its background processes, or stop them itself"
TERMINATED: Final = f"warning: terminated processes that COMMAND left running; {WAIT_ADVICE}"
EXIT_POLL_SECONDS: Final = 0.01  # between checks for processes that COMMAND left running

Identity = tuple[int, str]  # of a process: its number, which another may have later, and its start


class InvalidArguments(CommandError):
    """The system cannot pass COMMAND its arguments or environment, which include the name."""


class _Process(NamedTuple):
    state: str
    parent: int
    group: int


class _Child:
    """COMMAND, or the group that it leads."""

    def __init__(self, number: int, *, grouped: bool) -> None:
        self._number, self.grouped = number, grouped
        self._asked, self._killed = 0.0, 0.0  # when
        self._family = set[Identity]()  # COMMAND and all below it, once it is to end in a terminal

    def send(self, number: int) -> None:
        """Send a signal, if that is allowed: `sudo` works as somebody else."""
        targets = [-self._number if self.grouped else self._number]  # a group's is negative
        if self._family:
            targets = [process for process, _ in self._family & _processes().keys()]
        for target in targets:
            with suppress(ProcessLookupError, PermissionError):
                os.kill(target, number)

    def end(self) -> None:
        """Ask it to end; asked again after ten seconds, end it."""
        if not self._asked:
            self._asked = time.monotonic()
            if not self.grouped:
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
        while self.is_running():
            if self._killed and time.monotonic() > self._killed + GRACE:
                break
            self.end()
            time.sleep(EXIT_POLL_SECONDS)

    def group_members(self) -> list[int]:
        """Return the live processes of COMMAND's group, which in a terminal is also ours."""
        group = self._number if self.grouped else os.getpgrp()
        return [
            pid
            for (pid, _), process in _processes().items()
            if process.group == group and process.state != "Z"
        ]

    def is_running(self) -> bool:
        """Return whether any process is left that `clear` would terminate."""
        if self.grouped:
            return _has_living(self._number)
        if not self._family:
            return False
        listed = _processes()
        return any(listed[process].state != "Z" for process in self._family & listed.keys())


def run_child(
    command: list[str],
    environment: Mapping[str, str],
    signals: Signals,
    held: Held,
    warn: Callable[[str], None],
    *,
    reads: bool = True,
) -> int:
    """Run COMMAND to its end and return its exit status, or minus the signal that ended it.

    Once `held.lost` is set, it gets SIGTERM, and SIGKILL ten seconds later. Unless it `reads` our
    standard input, it has an empty one; a terminal it has anyway. Raise Ended if it can't be
    started, or if a background process may have left its output incomplete.
    """
    signals.defer()
    grouped, reads = not has_terminal(), reads or os.isatty(0)
    number = _start(command, environment, signals.mask, grouped=grouped, reads=reads)
    child = _Child(number, grouped=grouped)
    while (status := child.status()) is None:
        if number := signals.next():
            child.send(number)
        if held.lost.is_set():
            child.end()
    try:
        if status == 0 and not held.lost.is_set():
            if held.output:
                _wait_for_writers(child, signals, held, warn)
            elif not _wait_while(child.is_running, BACKGROUND_WAIT_SECONDS, signals, held):
                warn(TERMINATED)
    finally:
        child.clear()
    with allow_suspension():  # COMMAND may have asked for it at its end
        pass
    return status


def _wait_for_writers(
    child: _Child, signals: Signals, held: Held, warn: Callable[[str], None]
) -> None:
    """Let background processes finish the output; raise Ended if they may not have.

    A process that outlasts the wait and shows no sign of writing, such as an SSH tunnel, does not
    fail the run.
    """
    from leasekit.cli.writers import OutputMonitor  # slow to import

    output = OutputMonitor(held.output)

    def _background_pids() -> list[int]:
        members = child.group_members()
        return members if child.grouped else list(filter(output.was_inherited_by, members))

    def _may_write() -> bool:
        is_running = child.is_running() if child.grouped else bool(_background_pids())
        return is_running or output.is_open_for_writing()

    if _wait_while(_may_write, WRITER_WAIT_SECONDS, signals, held) or held.lost.is_set():
        return
    was_open = output.is_open_for_writing() or output.may_be_open_in(_background_pids())
    child.clear()
    if was_open or not output.was_finished_at_exit():
        raise CommandError(
            ExitStatus.FAILED,
            f"a background process may still have been writing $LEASE_OUTPUT "
            f"{WRITER_WAIT_SECONDS:g} s after COMMAND exited, so nothing was published; "
            f"{WAIT_ADVICE}",
        )
    warn(TERMINATED if child.grouped else f"warning: COMMAND left processes running; {WAIT_ADVICE}")


def _wait_while(
    condition: Callable[[], bool], seconds: float, signals: Signals, held: Held
) -> bool:
    """Return True once `condition` is false, or False on a timeout or a lost lease.

    Raise Interrupted if a signal requests shutdown during the wait.
    """
    deadline = time.monotonic() + seconds
    earlier_signal = signals.received
    while condition():
        if held.lost.is_set() or time.monotonic() > deadline:
            return False
        signals.next()
        if signals.received != earlier_signal:
            raise Interrupted(signals.received)
    return True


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
    except UnicodeEncodeError as error:
        problem = f"its arguments or $LEASE_NAME cannot be encoded in {error.encoding}"
        raise InvalidArguments(
            ExitStatus.NOT_EXECUTABLE, f"{program!r} can't be run: {problem}"
        ) from None
    except (FileNotFoundError, ValueError):  # the latter if it is empty
        from shlex import quote  # these are slow to import, and rarely needed
        from shutil import which

        if not which(program):
            here = f" in $PATH; did you mean './{program}'?" if os.path.isfile(program) else ""
            if len(command) == 1 and any(c in program for c in " |&;<>$"):
                here = f"; to run a shell command, use: sh -c {quote(program)}"
            raise CommandError(ExitStatus.NOT_FOUND, f"{program!r} was not found{here}") from None
        told = "the interpreter in its first line was not found"
    except OSError as error:
        if error.errno == errno.ENOEXEC:  # a script without such a line
            from shutil import which

            script = [which(program) or program, *command[1:]]
            return spawn("/bin/sh", ["sh", *script], environment)
        told = os.strerror(error.errno or 0)
        if error.errno == errno.E2BIG:
            raise InvalidArguments(
                ExitStatus.NOT_EXECUTABLE, f"{program!r} can't be run: {told}"
            ) from None
    raise CommandError(ExitStatus.NOT_EXECUTABLE, f"{program!r} can't be run: {told}")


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
