"""Exit statuses, and the exceptions that end a subcommand."""

import os
import signal
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from enum import IntEnum
from typing import Final

from leasekit.cli.display.messages import describe_error, print_message
from leasekit.errors import Done

SIGNAL_STATUS_BASE: Final = 128  # shells report death by signal N as 128 + N


class ExitStatus(IntEnum):
    """The exit statuses that are not COMMAND's own."""

    CHECK_FAILED = 1
    USAGE = 2
    NO_RESULT = 65  # EX_DATAERR in sysexits.h
    TAKEN = 75  # EX_TEMPFAIL in sysexits.h
    LOST = 76
    UNKNOWN = 77
    GIVEN_UP = 123  # as in xargs(1) when some invocations fail
    TIMEOUT = 124  # this and the next three match timeout(1)
    FAILED = 125
    NOT_EXECUTABLE = 126
    NOT_FOUND = 127
    BROKEN_PIPE = 141  # 128 + SIGPIPE, which Windows does not define


class CommandError(Exception):
    """Ends the subcommand with exit status `status`. A non-empty `message` is printed."""

    def __init__(self, status: int, message: str = "") -> None:
        super().__init__(status, message)
        self.status = status
        self.message = message

    def __str__(self) -> str:
        return self.message or f"exit status {self.status}"


class Interrupted(BaseException):
    """Signal `signum` killed COMMAND, or arrived while there was no COMMAND to forward it to."""

    def __init__(self, signum: int) -> None:
        super().__init__(signum)
        self.signum = signum


@contextmanager
def usage_errors() -> Iterator[None]:
    """Report a ValueError raised in the block as invalid arguments."""
    try:
        yield
    except ValueError as error:
        raise CommandError(ExitStatus.USAGE, str(error)) from None


def for_each_name(names: Iterable[str], action: Callable[[str], object]) -> int:
    """Call `action` for each name, even if some are rejected; return the first failure status."""
    status = 0
    for name in names:
        try:
            action(name)
        except Done as done:
            print_message(str(done))
            status = status or ExitStatus.FAILED
        except ValueError as error:
            print_message(str(error))
            status = status or ExitStatus.USAGE
        except PermissionError as error:  # another user's file: only the lease fences them off
            print_message(f"{name!r}: {describe_error(error)}")
            status = status or ExitStatus.FAILED
    return status


def exit_by_signal(signum: int) -> int:
    """Die from a signal, so that the parent sees the cause. Failing that, return a status."""
    if os.name == "posix":  # on Windows, SIGINT would exit with status 2, a usage error
        signal.signal(signum, signal.SIG_DFL)
        os.kill(os.getpid(), signum)
    return SIGNAL_STATUS_BASE + signum  # PID 1, as in a container, is not killed by its own signal
