"""The argument parser and the options that all subcommands share."""

import argparse
import re
from argparse import ArgumentTypeError
from collections.abc import Sequence
from contextvars import ContextVar
from functools import partial
from typing import Any, Final, NoReturn

from leasekit.backends.urls import DB_VARIABLE, check_command_line
from leasekit.cli.display.messages import print_message
from leasekit.cli.display.verbose import add_verbose_option
from leasekit.cli.exits import usage_errors
from leasekit.util.redaction import redact_message
from leases import check_name

ENVIRONMENT_HELP: Final = """\
environment:
  LEASES_DB   database to use without --db: the absolute path of a SQLite file,
              a sqlite:/// URL or a postgresql:// URL"""
UNIT_MILLISECONDS: Final = {
    **dict.fromkeys(("ms", "msec", "msecs", "millisecond", "milliseconds"), 1),
    **dict.fromkeys(("s", "sec", "secs", "second", "seconds"), 1000),
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), 60_000),
    **dict.fromkeys(("h", "hr", "hrs", "hour", "hours"), 3_600_000),
    **dict.fromkeys(("d", "day", "days"), 86_400_000),
    **dict.fromkeys(("w", "week", "weeks"), 604_800_000),
}
NUMBER: Final = r"[0-9]{1,9}(?:\.[0-9]{1,9})?|\.[0-9]{1,9}"
TERM: Final = rf"({NUMBER})\s*([A-Za-z]+)\s*"

# The value of --tasks for a call that needs one and has none. `manage.py leases` sets it.
default_tasks: Final[ContextVar[str | None]] = ContextVar("default_tasks", default=None)


def parse_duration(text: str) -> float:
    """Return the seconds in a duration such as "90", "30 s" or "1h30m"."""
    duration = text.strip()
    if re.fullmatch(NUMBER, duration):
        return float(duration)
    invalid = ArgumentTypeError(f"invalid duration {text!r} (examples: 90, 500ms, 5min, 1h30m, 1w)")
    if not re.fullmatch(f"(?:{TERM})+", duration):
        raise invalid
    milliseconds = 0.0
    for number, unit in re.findall(TERM, duration):
        # Other tools read "M" as months, and `forget --before 1M` must not mean one minute.
        if unit == "M" or unit.lower() not in UNIT_MILLISECONDS:
            raise invalid
        milliseconds += float(number) * UNIT_MILLISECONDS[unit.lower()]
    return milliseconds / 1000


def parse_duration_or_forever(text: str) -> float:
    """Return the seconds in a duration, or infinity for "forever"."""
    return float("inf") if text.strip().lower() == "forever" else parse_duration(text)


class Options(argparse.Namespace):
    """The options that all subcommands accept, and the arguments that follow them."""

    db: str | None
    quiet: bool
    remainder: list[str]

    def note(self, message: str) -> None:
        """Print an informational message, unless --quiet was given."""
        if not self.quiet:
            print_message(message)


class NameOptions(Options):
    """The arguments of a subcommand that takes a list of names."""

    names: list[str]
    prefix: str | None = None


class _RedactingParser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        """Report a usage error, which may quote a misplaced database URL."""
        super().error(redact_message(message))


def _database_argument(value: str) -> str:
    with usage_errors():  # argparse would print the value along with a ValueError
        check_command_line(value)
    return value


def create_parser(
    subcommand: str,
    usage: str,
    description: str,
    epilog: str = "",
    *,
    variable: str = DB_VARIABLE,
    has_events: bool = False,
) -> argparse.ArgumentParser:
    """Return a subcommand's parser, with the shared options.

    `variable` is the default of --db. `has_events` adds -v.
    """
    parser = _RedactingParser(
        prog=f"leases {subcommand}",
        usage=f"leases {subcommand} {usage}",
        description=description,
        epilog=f"{ENVIRONMENT_HELP}\n\n{epilog}" if variable == DB_VARIABLE else epilog,
        # Without a fixed width, argparse imports shutil, which slows down startup.
        formatter_class=partial(argparse.RawDescriptionHelpFormatter, width=80),
        allow_abbrev=False,  # a later option could make a short form ambiguous
    )
    parser.add_argument(
        "--db",
        type=_database_argument,
        metavar="PATH",
        help=f"database path or URL (default: ${variable})",
    )
    parser.add_argument(
        "-q", "--quiet", action="store_true", help="suppress informational messages"
    )
    if has_events:
        add_verbose_option(parser)
    return parser


def add_prefix_option(parser: argparse.ArgumentParser, help_text: str) -> None:
    """Add --prefix, which selects jobs by the start of their names."""
    parser.add_argument("--prefix", action=_StorePrefix, metavar="TEXT", help=help_text)


class _StorePrefix(argparse.Action):
    def __call__(
        self,
        parser: argparse.ArgumentParser,
        namespace: argparse.Namespace,
        value: Any,
        option_string: str | None = None,
    ) -> None:
        if namespace.prefix:
            parser.error("--prefix can be given only once")
        with usage_errors():
            check_name("--prefix", value)  # an unset variable must not select every job
        namespace.prefix = value


def add_remainder(parser: argparse.ArgumentParser) -> None:
    """Collect the arguments from the first positional one onwards in `remainder`."""
    parser.add_argument("remainder", nargs=argparse.REMAINDER, help=argparse.SUPPRESS)


def parse_leading_name(
    parser: argparse.ArgumentParser, argv: Sequence[str], options: Options, missing_message: str
) -> tuple[str, list[str]]:
    """Parse `[OPTIONS] NAME` before a COMMAND, and return the name and the rest of `argv`."""
    name, *rest = parse_leading_options(parser, argv, options) or [""]
    # In `leases run -- COMMAND ARGUMENT`, COMMAND would otherwise be mistaken for NAME.
    if options.remainder[:1] == ["--"] and rest[:1] != ["--"]:
        parser.error(missing_message)
    return name, rest


def parse_leading_options(
    parser: argparse.ArgumentParser, argv: Sequence[str], options: Options
) -> list[str]:
    """Parse the options before the first positional argument, and return the rest of `argv`.

    `parser` must be prepared with `add_remainder`. Arguments after COMMAND belong to COMMAND, even
    if they look like options of `leases`.
    """
    parser.parse_args(argv, options)
    return options.remainder[1:] if options.remainder[:1] == ["--"] else options.remainder
