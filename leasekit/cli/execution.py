"""Argument parsing and command execution shared by `run`, `edit` and `work`."""

from __future__ import annotations

import argparse
import os
import signal
from collections.abc import Sequence
from typing import Final

from leasekit.cli.child import run_child
from leasekit.cli.durations import seconds
from leasekit.cli.exits import CommandError, ExitStatus, Interrupted
from leasekit.cli.options import Options, leading, parser
from leasekit.cli.placeholders import fill, literal_placeholder_warning
from leasekit.cli.signals import Signals
from leasekit.lease.block import Held

COMMAND_ENVIRONMENT_HELP: Final = """\
environment passed to COMMAND:
  LEASE_NAME    name of the lease or job; placeholder: {name}
  LEASE_EPOCH   fencing token to send with writes to other systems
  LEASE_OUTPUT  with --output, the path to write to; placeholder: {output}"""
SYNTAX_HELP: Final = """\
COMMAND runs without a shell. A placeholder is substituted only if it is a whole
argument or everything after the argument's first "=". In sh -c '...', use the
variables instead. TIME is seconds or has units: 90, 500ms, 5min, 1h30m, 2d, 1w."""
REFUSALS: Final = f"""\
  {ExitStatus.NOT_EXECUTABLE:3}  COMMAND could not be executed
  {ExitStatus.NOT_FOUND:3}  COMMAND was not found"""
UNWRITTEN: Final = """\
COMMAND succeeded but did not create $LEASE_OUTPUT; try: sh -c '... > "$LEASE_OUTPUT"'"""


class CommandOptions(Options):
    """The arguments of a verb that runs a COMMAND."""

    command: list[str]
    output: str | None
    ttl: float
    limit: float | None


def command_parser(
    verb: str, usage: str, about: str, more: str, *, output: tuple[str, str] | None = None
) -> argparse.ArgumentParser:
    """Return the parser of such a verb; `output` says what its --output is, and does."""
    if os.name != "posix":
        called = {"run": "hold", "work": "work"}.get(verb)
        instead = f"; on this platform, use leasekit.{called} from Python" if called else ""
        raise CommandError(ExitStatus.FAILED, f"{verb} requires a POSIX system{instead}")
    made = parser(verb, usage, about, more)
    if output:
        made.add_argument("--output", metavar=output[0], help=output[1])
    made.add_argument(
        "--ttl",
        type=seconds,
        default=30.0,
        metavar="TIME",
        help="lease duration, renewed automatically; another worker can take over this long "
        "after the last renewal (default: 30s, minimum: 100ms)",
    )
    made.add_argument(
        "--limit",
        type=seconds,
        metavar="TIME",
        help="maximum run time of COMMAND, which then gets SIGTERM, and SIGKILL 10 seconds "
        "later (default: no limit)",
    )
    made.add_argument("words", nargs=argparse.REMAINDER, help=argparse.SUPPRESS)
    return made


def read_command(
    made: argparse.ArgumentParser, words: Sequence[str], options: CommandOptions, needed: str
) -> None:
    """Find the COMMAND at the end of the words."""
    options.command = leading(made, words, options)
    if not options.command and needed:
        made.error(f"expected {needed}")
    if options.output is None and fill(options.command, {"{output}": "-"}) != options.command:
        made.error("the {output} placeholder requires --output")
    if warning := literal_placeholder_warning(options.command):
        options.note(warning)


class CommandFailed(CommandError):
    """COMMAND ran, but exited with a non-zero status or did not create its output."""


def run_command(
    options: CommandOptions, held: Held, signals: Signals, *, reads: bool = True
) -> None:
    """Run COMMAND under a lease. Return if it succeeded, or if `held.lost` stopped it.

    Raise CommandError if it failed or could not be started, and Interrupted if SIGINT killed it.
    """
    command, environment = _prepare(options.command, held)
    status = run_child(command, environment, signals, held, options.note, reads=reads)
    if held.lost.is_set():
        return  # the hold or attempt reports the reason instead of publishing
    raise_for_status(status)
    if held.output and not os.path.lexists(held.output):
        raise CommandFailed(ExitStatus.FAILED, UNWRITTEN)


def raise_for_status(status: int) -> None:
    """Raise CommandFailed or Interrupted unless a status from `run_child` means success."""
    if status == -signal.SIGINT:
        raise Interrupted(signal.SIGINT)
    if status:
        raise CommandFailed(status if status > 0 else 128 - status)


def _prepare(command: Sequence[str], held: Held) -> tuple[list[str], dict[str, str]]:
    """Return COMMAND's words and its environment, which say what is held."""
    values = {"{name}": held.name}
    environment = {**os.environ, "LEASE_NAME": held.name, "LEASE_EPOCH": str(held.epoch)}
    for variable, name in ("LEASE_OUTPUT", "output"), ("LEASE_INPUT", "input"):
        environment.pop(variable, None)  # that of a `leases run` around this one
        if path := getattr(held, name, None):
            environment[variable] = values[f"{{{name}}}"] = str(path)
    return fill(command, values), environment
