"""`leases work`: run a command for each job in the queue."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final

from leasekit.cli.child import InvalidArguments
from leasekit.cli.execution import (
    COMMAND_ENVIRONMENT_HELP,
    SPAWN_STATUS_HELP,
    SYNTAX_HELP,
    CommandOptions,
    create_command_parser,
    parse_command,
    run_command,
)
from leasekit.cli.exits import CommandError, ExitStatus, Interrupted, usage_errors
from leasekit.cli.messages import print_message
from leasekit.cli.signals import Signals
from leasekit.lease.block import Held
from leasekit.queue.names import NAME_PLACEHOLDER
from leasekit.queue.outcomes import Failure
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
EPILOG: Final = f"""\
{COMMAND_ENVIRONMENT_HELP}

{SYNTAX_HELP}

exit status: 128 + N if signal N stopped the worker, or:
    0  no jobs are left to run, and this worker gave up none
  {ExitStatus.USAGE:3}  invalid arguments
  {ExitStatus.GIVEN_UP:3}  this worker gave up at least one job; see `leases status`
  {ExitStatus.FAILED:3}  database or file error; a database outage is first retried for an hour
{SPAWN_STATUS_HELP}

example:
  leases add monday tuesday
  leases work --output '{{name}}.md' -- sh -c 'date > "$LEASE_OUTPUT"'"""


class WorkOptions(CommandOptions):
    """The arguments of `leases work`."""

    attempts: int


def work(argv: Sequence[str]) -> int:
    """Run `leases work` and return its exit status."""
    options = _parse(argv)
    signals = Signals()
    with usage_errors():
        worker = Worker(
            output=options.output,
            attempts=options.attempts,
            ttl=options.ttl,
            limit=options.limit,
            db=options.db,
            reporter=_StderrReporter(options),
            sleep=signals.sleep,
        )

    with signals:
        signals.defer()  # for the whole run, so that no signal interrupts a transaction
        exists = worker.retry.call(worker.backend.exists)
        given_up = worker.run(
            partial(_execute, options, signals), after_attempt=partial(_stop_if_requested, signals)
        )
    if not exists:
        options.note(f"no jobs have been added to {worker.backend.address!r}")
    return ExitStatus.GIVEN_UP if given_up else 0


def _parse(argv: Sequence[str]) -> WorkOptions:
    output = (
        "PATTERN",
        (
            "path of each job's output file, which must contain {name}; it is atomically replaced "
            "with $LEASE_OUTPUT if COMMAND exits with status 0"
        ),
    )
    parser = create_command_parser("work", USAGE, DESCRIPTION, EPILOG, output=output)
    parser.add_argument(
        "--attempts",
        type=int,
        default=5,
        metavar="N",
        help="attempts per job, across all workers, before it is given up (default: %(default)s)",
    )
    options = WorkOptions()
    parse_command(parser, argv, options, "a COMMAND")
    return options


class _StderrReporter:
    """Prints a worker's messages without tracebacks. --quiet suppresses the notices."""

    def __init__(self, options: WorkOptions) -> None:
        self._options = options

    def notice(self, message: str) -> None:
        self._options.note(message)

    def warning(self, message: str, error: BaseException | None = None) -> None:
        print_message(message)


def _execute(options: WorkOptions, signals: Signals, held: Held) -> Failure | None:
    """Run COMMAND for one job. Return the job's own failure; raise what must stop the worker."""
    try:
        run_command(options, held, signals, inherit_stdin=False)
    except Interrupted as interrupted:
        _stop_if_requested(signals)
        # Only COMMAND received SIGINT, and it could do so again after every restart.
        return Failure("killed by SIGINT", interrupted, stops_worker=True)
    except CommandError as error:
        _stop_if_requested(signals)
        cannot_start = (
            error.status in (ExitStatus.NOT_FOUND, ExitStatus.NOT_EXECUTABLE) and error.message
        )
        depends_on_job = options.command[0] == NAME_PLACEHOLDER or isinstance(
            error, InvalidArguments
        )
        if cannot_start and not depends_on_job:
            raise  # every other job would fail in the same way
        return Failure(error.message or f"exit status {error.status}")
    except Exception as error:
        return Failure.from_exception(error)
    return None


def _stop_if_requested(signals: Signals) -> None:
    if signum := signals.shutdown_signal():
        raise Interrupted(signum) from None
