"""`leases work`: run a command for each job in the queue, or an application's tasks."""

import signal
from collections.abc import Sequence
from importlib import import_module
from typing import Final

from leasekit.cli.display.messages import print_message
from leasekit.cli.display.verbose import logging_events
from leasekit.cli.exits import ExitStatus, Interrupted, usage_errors
from leasekit.cli.options import default_tasks
from leasekit.cli.process.attempt_logs import log_dir_error, prepare_directory
from leasekit.cli.process.child import watchdog
from leasekit.cli.process.command_executor import CommandExecutor
from leasekit.cli.process.execution import (
    COMMAND_ENVIRONMENT_HELP,
    SPAWN_STATUS_HELP,
    SYNTAX_HELP,
    CommandOptions,
    create_command_parser,
    parse_command,
)
from leasekit.cli.process.signals import Signals
from leasekit.queue.worker.loop import Worker
from leasekit.queue.worker.reporting import Reporter
from leasekit.queue.worker.settings import MAX_CONCURRENCY, check_settings
from leasekit.records.events.logger import log_event
from leasekit.records.events.model import NO_RESULT_DETAIL, NewEvent
from leasekit.records.schema import DEFAULT_QUEUE
from leasekit.util.suspension import stop_deferring
lazy from leasekit.cli.task_import import import_tasks

# A job would import these lazily, by when a deploy can have deleted them.
JOB_MODULES: Final = (
    "leasekit.cli.process.command_rule",
    "leasekit.cli.process.command_watch",
    "leasekit.holds.files.publish",
    "leasekit.holds.files.swap",
)

DEFAULT_ATTEMPTS: Final = 5
USAGE: Final = """\
[--queue Q]... [-j N] [--forever] [--grace TIME]
                   [--output PATTERN [--stdout]] [--attempts N] [--ttl TIME]
                   [--limit TIME] [--allow-background] [--log-dir DIR]
                   [--db PATH] [-q] [-v] [--] COMMAND [ARGUMENT ...]
       leases work --tasks MODULE:NAME [--queue Q]... [-j N] [--forever]
                   [--grace TIME] [--ttl TIME] [--db PATH] [-v]"""
DESCRIPTION: Final = """\
Run COMMAND for each job in a queue, highest priority first. Any number of
workers can share a queue. Without --forever, each exits when no job is waiting
or running. Shows its progress if standard error is a terminal.
Requires a POSIX system.

A job is done when COMMAND exits with status 0 and its --output, if any, is
published. If COMMAND fails or exceeds --limit, or the worker dies, the job is
retried with exponential backoff: 1s, 4s, 16s and so on, up to 1h.

Execution is at-least-once; completion is recorded once. An attempt that is cut
short by Ctrl-C, SIGTERM to the worker or a database outage is not counted, so
a job can run again even with --attempts 1. If COMMAND exits with status 0 after
a shutdown signal, or leaves processes running, its job is given up.

With --tasks, the worker runs Python tasks instead, as `Tasks.work` does.
Neither kind of worker takes the other's jobs.

positional arguments:
  COMMAND           program to run, followed by its arguments; its standard
                    input is /dev/null, unless the worker's is a terminal and
                    it runs one job at a time"""
EPILOG: Final = f"""\
{COMMAND_ENVIRONMENT_HELP}
  LEASE_ATTEMPT number of this attempt, from 1
  LEASE_QUEUE   name of the job's queue
  LEASE_PAYLOAD path of a file that contains the job's payload as JSON
  LEASE_RESULT  path to which COMMAND may write the job's result as JSON

{SYNTAX_HELP}

exit status: 128 + N if signal N stopped the worker, or:
    0  no jobs are left to run, and neither 77 nor 123 applies
  {ExitStatus.USAGE:3}  invalid arguments
  {ExitStatus.UNKNOWN:3}  this worker made at least one job unknown; see `leases status`
  {ExitStatus.GIVEN_UP:3}  this worker gave up at least one job; see `leases status`
  {ExitStatus.FAILED:3}  database or file error; a database outage is first retried for an hour
{SPAWN_STATUS_HELP}
  {ExitStatus.BROKEN_PIPE:3}  three jobs in a row ended by SIGPIPE, and their output has no reader

example:
  leases add monday tuesday
  leases work -j 2 --output '{{name}}.md' --stdout -- date"""


class WorkOptions(CommandOptions):
    """The arguments of `leases work`."""

    queue: list[str] | None
    concurrency: int
    forever: bool
    attempts: int | None
    tasks: str | None
    log_dir: str | None


def work(argv: Sequence[str]) -> int:
    """Run `leases work` and return its exit status."""
    options = _parse(argv)
    worker = _run_commands(options) if options.tasks is None else _run_tasks(options.tasks, options)
    if worker.unknown_count:
        return ExitStatus.UNKNOWN
    return ExitStatus.GIVEN_UP if worker.given_up else 0


def _run_tasks(reference: str, options: WorkOptions) -> Worker:
    stop_deferring()
    with logging_events():
        tasks = import_tasks(reference, options.db)
        with usage_errors():
            worker = tasks._new_worker(
                options.queue, options.concurrency, options.forever, options.grace, options.ttl
            )
        worker.work(tasks._around)
    if options.forever:  # nothing else ends it
        raise Interrupted(signal.SIGTERM)
    return worker


def _run_commands(options: WorkOptions) -> Worker:
    with usage_errors():
        settings = check_settings(
            queues=options.queue or [DEFAULT_QUEUE],
            concurrency=options.concurrency,
            forever=options.forever,
            grace=options.grace,
            output=options.output,
            attempts=DEFAULT_ATTEMPTS if options.attempts is None else options.attempts,
            ttl=options.ttl,
            limit=options.limit,
            db=options.db,
        )
    try:
        log_dir = None if options.log_dir is None else prepare_directory(options.log_dir)
    except OSError as error:
        raise log_dir_error(error) from None
    for module in JOB_MODULES:
        import_module(module)
    worker = Worker(settings, _StderrReporter(options))
    with Signals(settings.grace_seconds) as signals, watchdog:
        signals.defer()  # for the whole run, so that no signal interrupts a transaction
        # Start the helpers now, or each job would fail if they cannot be started.
        watchdog.start()
        signals.start_witness()
        executor = CommandExecutor(worker, options, signals, log_dir)
        if not worker.wait_for_database():
            options.note(f"no jobs have been added to {settings.backend.address!r}")
        worker.run(executor)
        executor.progress.finish()
        if signum := signals.shutdown_signal():
            raise Interrupted(signum)
        if signals.grace_deadline is not None:
            raise Interrupted(signal.SIGTERM)
    if executor.broken_pipes.error:
        raise executor.broken_pipes.error
    return worker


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
        "--queue",
        action="append",
        metavar="Q",
        help=f"queue to serve; repeat it to serve several in turn (default: {DEFAULT_QUEUE}, or "
        "the queues of all tasks)",
    )
    parser.add_argument(
        "-j",
        "--concurrency",
        type=int,
        default=1,
        metavar="N",
        help=f"number of jobs to run at once, up to {MAX_CONCURRENCY} (default: %(default)s)",
    )
    parser.add_argument(
        "--forever", action="store_true", help="wait for new jobs instead of exiting"
    )
    parser.add_argument(
        "--attempts",
        type=int,
        metavar="N",
        help="attempts per job, across all workers, before it is given up "
        f"(default: {DEFAULT_ATTEMPTS})",
    )
    parser.add_argument(
        "--log-dir",
        metavar="DIR",
        help="write the output of each attempt to DIR/NAME.EPOCH.out and .err, and add the last "
        "line of standard error to the reason of a failure",
    )
    parser.add_argument(
        "--tasks",
        metavar="MODULE:NAME",
        help="run the tasks of this Tasks object instead of a COMMAND; MODULE can be in the "
        "current directory",
    )
    options = WorkOptions()
    parse_command(parser, argv, options, "")
    if options.tasks is None and not options.command:
        options.tasks = default_tasks.get() or parser.error("expected a COMMAND, or --tasks")
    for_commands = options.output, options.log_dir, options.attempts, options.limit
    if options.tasks is not None and (options.command or any(x is not None for x in for_commands)):
        parser.error(
            "--tasks cannot be combined with COMMAND, --output or --log-dir; "
            "attempts and limit are options of each task"
        )
    if options.tasks is not None and options.allow_background:
        parser.error("--allow-background requires a COMMAND")
    if options.log_dir == "":
        parser.error("--log-dir must not be empty")
    return options


class _StderrReporter(Reporter):
    """Prints a worker's messages without tracebacks. --quiet suppresses the notices."""

    def __init__(self, options: WorkOptions) -> None:
        self._options = options

    def event(self, event: NewEvent, message: str = "", error: BaseException | None = None) -> None:
        log_event(event)  # for -v
        if message:
            is_routine = event.kind in ("taken_over", "succeeded")
            is_notice = is_routine and NO_RESULT_DETAIL not in event.detail
            (self._options.note if is_notice else print_message)(message)

    def warning(self, message: str) -> None:
        print_message(message)
