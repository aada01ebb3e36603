"""`leases work`: run a command for each job in the queue."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Final

from leasekit.cli.child import InvalidArguments
from leasekit.cli.execution import (
    COMMAND_ENVIRONMENT_HELP,
    REFUSALS,
    SYNTAX_HELP,
    CommandOptions,
    carry_out,
    command_parser,
    read_command,
)
from leasekit.cli.options import CommandError, ExitStatus, Interrupted, arguments, say
from leasekit.cli.signals import Signals
from leasekit.lease.block import Held
from leasekit.queue.attempt import Attempt, Failure, FatalFailure, Notice, Over, Unable
from leasekit.queue.names import NAME
from leasekit.queue.worker import Worker

USAGE: Final = """\
[--output PATTERN] [--attempts N] [--ttl TIME] [--limit TIME]
                   [--db PATH] [-q] [--] COMMAND [ARGUMENT ...]"""
DESCRIPTION: Final = """\
Run COMMAND for each job in the queue, one job at a time. Start several workers
to run jobs in parallel. Each exits when all jobs are done, given up or
cancelled. Requires a POSIX system.

A job is done when COMMAND exits with status 0 and its --output, if any, is
published. If COMMAND fails or exceeds --limit, or the worker dies, the job is
retried with exponential backoff: 1s, 4s, 16s and so on, up to 1h.

Execution is at-least-once; completion is recorded once. An attempt that is cut
short by Ctrl-C, SIGTERM to the worker or a database outage is not counted, so
a job can run again even with --attempts 1.

positional arguments:
  COMMAND           program to run, followed by its arguments; its standard
                    input is /dev/null unless the worker's is a terminal"""
MORE: Final = f"""\
{COMMAND_ENVIRONMENT_HELP}

{SYNTAX_HELP}

exit status: 128 + N if signal N stopped the worker, or:
    0  no jobs are left to run, and this worker gave up none
  {ExitStatus.USAGE:3}  invalid arguments
  {ExitStatus.GIVEN_UP:3}  this worker gave up at least one job; see `leases status`
  {ExitStatus.FAILED:3}  database or file error; a database outage is first retried for an hour
{REFUSALS}

example:
  leases add monday tuesday
  leases work --output '{{name}}.md' -- sh -c 'date > "$LEASE_OUTPUT"'"""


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
            exists = worker.ask(worker.database.exists)
            given_up = worker.work(run)
    except Unable as unable:
        raise CommandError(*unable.args) from None
    if not exists:
        options.note(f"no jobs have been added to {worker.database.address!r}")
    return ExitStatus.GIVEN_UP if given_up else 0


def _parse(words: Sequence[str]) -> WorkOptions:
    output = (
        "PATTERN",
        (
            "path of each job's output file, which must contain {name}; it is atomically replaced "
            "with $LEASE_OUTPUT if COMMAND exits with status 0"
        ),
    )
    made = command_parser("work", USAGE, DESCRIPTION, MORE, output=output)
    made.add_argument(
        "--attempts",
        type=int,
        default=5,
        metavar="N",
        help="attempts per job, across all workers, before it is given up (default: %(default)s)",
    )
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
        except CommandError as ended:
            if number := signals.asked():
                raise Interrupted(number) from None
            cannot_start = (
                ended.status in (ExitStatus.NOT_FOUND, ExitStatus.NOT_EXECUTABLE) and ended.text
            )
            depends_on_job = program == NAME or isinstance(ended, InvalidArguments)
            if cannot_start and not depends_on_job:
                raise Unable(ended.status, ended.text) from None  # it would be so for every job
            raise Failure(ended.text or f"exit status {ended.status}") from None
