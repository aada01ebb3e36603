"""Options, message output and exit statuses shared by all subcommands."""

from __future__ import annotations

import argparse
import os
import signal
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from enum import IntEnum
from functools import partial
from typing import Final, NoReturn

from leasekit.backends.lock_holder import explain_error
from leasekit.backends.passwords import redact
from leasekit.backends.urls import check_command_line
from leasekit.errors import Done

JOINERS: Final = "\u200c\u200d"  # Persian and Hindi are spelled with them; they steer nothing
ENVIRONMENT_HELP: Final = """\
environment:
  LEASES_DB   database to use without --db: the absolute path of a SQLite file,
              a sqlite:/// URL or a postgresql:// URL"""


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


class Options(argparse.Namespace):
    """The options that all verbs have, and the words that follow them."""

    db: str | None
    quiet: bool
    words: list[str]

    def note(self, text: str) -> None:
        """Say what is no error, unless that was not wanted."""
        if not self.quiet:
            say(text)


class NameOptions(Options):
    """The arguments of a verb that is given names."""

    names: list[str]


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


class _Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        """Report a usage error, which may quote a misplaced database URL."""
        super().error(redact(message))


def _database(value: str) -> str:
    with arguments():  # argparse would print the value along with a ValueError
        check_command_line(value)
    return value


def parser(verb: str, usage: str, description: str, more: str = "") -> argparse.ArgumentParser:
    """Return a verb's parser, with the options that all verbs have."""
    made = _Parser(
        prog=f"leases {verb}",
        usage=f"leases {verb} {usage}",
        description=description,
        epilog=f"{ENVIRONMENT_HELP}\n\n{more}",
        # Asked for the terminal's width, it would import more than all the rest of this start.
        formatter_class=partial(argparse.RawDescriptionHelpFormatter, width=80),
        allow_abbrev=False,  # a later option could make a short form ambiguous
    )
    made.add_argument(
        "--db", type=_database, metavar="PATH", help="database path or URL (default: $LEASES_DB)"
    )
    made.add_argument("-q", "--quiet", action="store_true", help="suppress informational messages")
    return made


def leading(made: argparse.ArgumentParser, words: Sequence[str], options: Options) -> list[str]:
    """Parse the options before the first other word, and return the words from there on.

    `made` puts them into `words`. What follows a COMMAND is its own, though it may look like an
    option of ours.
    """
    made.parse_args(words, options)
    return options.words[1:] if options.words[:1] == ["--"] else options.words


@contextmanager
def arguments() -> Iterator[None]:
    """Tell what a block refuses as what it is while arguments are looked at: the user's mistake."""
    try:
        yield
    except ValueError as error:
        raise CommandError(ExitStatus.USAGE, str(error)) from None


def say(text: str) -> None:
    """Write one line to standard error; no name in it can steer a terminal."""
    if sys.stderr is None:  # closed from the start: its number may be another file's by now
        return
    line = f"leases: {plain(text)}\n".encode(sys.stderr.encoding, "backslashreplace")
    with suppress(OSError):  # the terminal may be gone
        os.write(2, line)


def told(error: Exception) -> str:
    """Return an error's message without the numbers of the system's own."""
    if isinstance(error, OSError) and error.strerror:
        return f"{error.strerror}: {error.filename!r}" if error.filename else error.strerror
    return explain_error(error)


def plain(text: str) -> str:
    """Return a text in which nothing can steer a terminal."""
    return "".join(c if c.isprintable() or c in JOINERS else ascii(c)[1:-1] for c in text)


def die(number: int) -> int:
    """End by a signal, so that whoever started us knows; return a status if that can't be."""
    if os.name == "posix":  # on Windows, SIGINT would exit with status 2, a usage error
        signal.signal(number, signal.SIG_DFL)
        os.kill(os.getpid(), number)
    return 128 + number  # a container's first process does not die of what it sends itself
