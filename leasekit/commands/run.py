"""`leases run`: run a command under a lease, and publish its output file."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Sequence
from typing import Final

from leasekit.commands.durations import seconds_or_forever
from leasekit.commands.options import Ended, Status, arguments, leading, told
from leasekit.commands.run_and_work import (
    REFUSALS,
    CommandOptions,
    carry_out,
    command_parser,
    read_command,
)
from leasekit.commands.signals import Signals
from leasekit.holding.hold import Done, Holding, Taken, hold
from leasekit.holding.keeping import AWAY, Cancelled
from leases import LeaseLost

USAGE: Final = """\
NAME [--output FILE] [--once] [--ttl 30s] [--wait 0]
                  [--limit TIME] [--db PATH] [-q] [--] COMMAND [ARGUMENT ...]"""
MORE: Final = f"""
After "kill -9" of leases itself, COMMAND works on, also beside whoever comes
next, but can't replace FILE.

exit status: COMMAND's, or 128 + n where signal n ended it; and of leases itself
  {Status.TAKEN:3}  others held NAME for all of --wait
  {Status.LOST:3}  it was lost to others or cancelled, and nothing was published
  {Status.LATE:3}  COMMAND took longer than --limit, and nothing was published
{REFUSALS}"""


class RunOptions(CommandOptions):
    """The arguments of `leases run`."""

    name: str
    once: bool
    wait = 0.0


def run(words: Sequence[str]) -> int:
    """Do `leases run`, and return its exit status."""
    options = _parse(words)
    with arguments():
        holding = hold(
            options.name,
            output=options.output,
            once=options.once,
            ttl=options.ttl,
            wait=options.wait,
            limit=options.limit,
            db=options.db,
        )
    return run_held(options, holding)


def run_held(options: CommandOptions, holding: Holding) -> int:
    """Run COMMAND while something is held, and return the exit status."""
    holding.tell = lambda reason: options.note(f"{told(reason)}; waiting")
    try:
        with Signals() as signals:
            holding.sleep, holding.patience = signals.sleep, AWAY
            carry_out(options, holding, holding.confirm, signals)
    except Done as done:
        options.note(str(done))
    except Taken as taken:
        options.note(str(taken))
        return Status.TAKEN
    except LeaseLost as lost:
        what = str(lost) if isinstance(lost, Cancelled) else f"{lost.resource!r} was lost to others"
        raise Ended(Status.LOST, f"{what}; nothing was published") from None
    return 0


def _parse(words: Sequence[str]) -> RunOptions:
    about = "Run COMMAND while nobody else holds NAME."
    output = "FILE", "replace FILE by what COMMAND has written"
    made = command_parser("run", USAGE, about, MORE, output=output)
    made.add_argument("--once", action="store_true", help="never again, once it has succeeded")
    options = RunOptions()
    read_held(made, words, options, "a NAME and a COMMAND")
    return options


def read_held(
    made: ArgumentParser, words: Sequence[str], options: RunOptions, needed: str = ""
) -> None:
    """Find the name of what is held, and the COMMAND behind it."""
    made.add_argument(
        "--wait", type=seconds_or_forever, help="how long to wait for others, or 'forever'"
    )
    options.name, *rest = leading(made, words, options) or [""]
    if options.words[:1] == ["--"] and rest[:1] != ["--"]:  # else COMMAND's own name would be held
        made.error(
            "there is no NAME before --; one that begins with - stands so: -- NAME -- COMMAND"
        )
    read_command(made, rest, options, needed)
