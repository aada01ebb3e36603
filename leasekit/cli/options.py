"""The argument parser and the options that all subcommands share."""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from functools import partial
from typing import Final, NoReturn

from leasekit.backends.passwords import redact
from leasekit.backends.urls import check_command_line
from leasekit.cli.exits import arguments
from leasekit.cli.messages import say

ENVIRONMENT_HELP: Final = """\
environment:
  LEASES_DB   database to use without --db: the absolute path of a SQLite file,
              a sqlite:/// URL or a postgresql:// URL"""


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
