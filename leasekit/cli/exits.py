"""Exit statuses, and the exceptions that end a subcommand."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from enum import IntEnum

from leasekit.cli.messages import say, told
from leasekit.errors import Done


class ExitStatus(IntEnum):
    """The exit statuses that are not COMMAND's own."""

    USAGE = 2  # arguments
    TAKEN = 75  # by others; "try again later" in sysexits.h
    LOST = 76
    GIVEN_UP = 123  # some of many, as xargs(1) has it
    TIMEOUT = 124  # this and the next three as timeout(1) has them
    FAILED = 125
    NOT_EXECUTABLE = 126
    NOT_FOUND = 127


class CommandError(Exception):
    """The command is over: its exit `status`, and the error that it has to tell, if any."""

    def __init__(self, status: int, text: str = "") -> None:
        super().__init__(status, text)
        self.status, self.text = status, text


class Interrupted(BaseException):
    """The signal `number` came while there was no COMMAND to pass it on to, or ended COMMAND."""

    def __init__(self, number: int) -> None:
        super().__init__(number)
        self.number = number


@contextmanager
def arguments() -> Iterator[None]:
    """Tell what a block refuses as what it is while arguments are looked at: the user's mistake."""
    try:
        yield
    except ValueError as error:
        raise CommandError(ExitStatus.USAGE, str(error)) from None


def each(names: list[str], do: Callable[[str], object]) -> int:
    """Do something with each name, and return the first exit status that says more than 0."""
    ended = 0
    for name in names:
        try:
            do(name)
        except Done as done:
            say(str(done))
            ended = ended or ExitStatus.FAILED
        except ValueError as error:
            say(str(error))
            ended = ended or ExitStatus.USAGE
        except PermissionError as error:  # another user's file: the lease alone shuts them out
            say(f"{name!r}: {told(error)}")
            ended = ended or ExitStatus.FAILED
    return ended


def die(number: int) -> int:
    """End by a signal, so that whoever started us knows; return a status if that can't be."""
    if os.name == "posix":  # on Windows, SIGINT would exit with status 2, a usage error
        signal.signal(number, signal.SIG_DFL)
        os.kill(os.getpid(), number)
    return 128 + number  # a container's first process does not die of what it sends itself
