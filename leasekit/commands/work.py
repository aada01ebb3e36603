"""`leases work`: run a command for each job in the queue."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Final

from leasekit.commands.child import InvalidArguments
from leasekit.commands.options import Ended, Interrupted, Status, arguments, say
from leasekit.commands.run_and_work import (
    REFUSALS,
    CommandOptions,
    carry_out,
    command_parser,
    read_command,
)
from leasekit.commands.signals import Signals
from leasekit.holding.block import Held
from leasekit.queue.attempt import Attempt, Failure, FatalFailure, Notice, Over, Unable
from leasekit.queue.names import NAME
from leasekit.queue.worker import Worker

USAGE: Final = """\
[--output PATTERN] [--attempts 5] [--ttl 30s] [--limit TIME]
                   [--db PATH] [-q] [--] COMMAND [ARGUMENT ...]"""
MORE: Final = f"""
A name is done once COMMAND has ended with 0. Otherwise it is tried again after
1 s, 4 s, 16 s and so on. Start as many workers as you like: each ends when all
names are done, given up or cancelled. COMMAND reads nothing but a terminal.

exit status
    0  nothing was given up here
  {Status.GIVEN_UP:3}  some names were given up
{REFUSALS}"""


class WorkOptions(CommandOptions):
    """The arguments of `leases work`."""

    attempts: int


def work(words: Sequence[str]) -> int:
    """Do `leases work`, and return its exit status."""
    options = _parse(words)
    signals = Signals()
    with arguments():
        worker = Worker(
            output=options.output,
            attempts=options.attempts,
            ttl=options.ttl,
            limit=options.limit,
            db=options.db,
            tell=partial(_report, options),
            sleep=signals.sleep,
        )

    def run(attempt: Attempt) -> None:
        """Run COMMAND for one job, and end the worker if it was asked to end meanwhile."""
        try:
            judged = _judge(attempt, signals, options.command[0])
            carry_out(options, judged, attempt.confirm, signals, reads=False)
        finally:
            if number := signals.asked():
                raise Interrupted(number)

    try:
        with signals:
            signals.defer()  # for good, so that none cuts short what a worker has to record
            is_there = worker.ask(worker.database.is_there)
            given_up = worker.work(run)
    except Unable as unable:
        raise Ended(*unable.args) from None
    if not is_there:
        options.note(f"nothing was ever added to {worker.database.address!r}")
    return Status.GIVEN_UP if given_up else 0


def _parse(words: Sequence[str]) -> WorkOptions:
    about = "Run COMMAND for each name in the queue."
    output = "PATTERN", "replace this file, with {name} in it, by what COMMAND has written"
    made = command_parser("work", USAGE, about, MORE, output=output)
    told = "how often a name is tried, by all workers together"
    made.add_argument("--attempts", type=int, default=5, help=told)
    options = WorkOptions()
    read_command(made, words, options, "a COMMAND")
    return options


def _report(options: WorkOptions, over: Over) -> None:
    if isinstance(over, Notice):
        options.note(over.told)
    elif over.told:
        say(over.told)


@contextmanager
def _judge(attempt: Attempt, signals: Signals, program: str) -> Iterator[Held]:
    """Hold a job, and tell a failure of COMMAND from an end that is no fault of the job."""
    with attempt.hold() as held:
        try:
            yield held
        except Interrupted as interrupted:
            if signals.asked():
                raise
            # Only COMMAND received SIGINT, and it could do so again after every restart.
            raise FatalFailure("killed by SIGINT") from interrupted
        except Ended as ended:
            if number := signals.asked():
                raise Interrupted(number) from None
            cannot_start = ended.status in (Status.MISSING, Status.REFUSED) and ended.text
            depends_on_job = program == NAME or isinstance(ended, InvalidArguments)
            if cannot_start and not depends_on_job:
                raise Unable(ended.status, ended.text) from None  # it would be so for every job
            raise Failure(ended.text or f"exit status {ended.status}") from None
