"""`leases forget`: remove the records of finished jobs, so that their names can be reused."""

from collections.abc import Sequence
from functools import partial
from typing import Final

from leasekit.backends.pool import connect
from leasekit.cli.exits import for_each_name, usage_errors
from leasekit.cli.options import NameOptions, add_prefix_option, create_parser, parse_duration
from leasekit.queue import forgetting
from leasekit.records.schema import DEFAULT_QUEUE

USAGE: Final = """\
[--db PATH] [-q] [-v] [--before TIME]
                     [--prefix TEXT | NAME ...]
       leases forget [--db PATH] [-v] --schedule TASK [--queue Q]"""
DESCRIPTION: Final = """\
Remove the records of finished work, so that its names can be used again.
Output files and the history are not affected. Each name's epoch and fence stay
in the database, so that no epoch is granted twice. A task's job with a
generated name needs neither if it has had only one epoch, and is removed whole.

With --schedule, remove the schedule of a task that no worker knows any longer,
so that it is not reported as overdue. A worker that has it restores it."""
EPILOG: Final = """\
exit status (a rejected NAME does not stop the others from being processed):
    0  the names were forgotten, or none was old enough
    2  invalid arguments, or a NAME does not exist, is unfinished or needs
       `leases resolve`, or TASK has no schedule in that queue
  125  database error

example:
  leases forget --before 30d"""


class ForgetOptions(NameOptions):
    """The arguments of `leases forget`."""

    before: float | None
    schedule: str | None
    queue: str | None


def forget(argv: Sequence[str]) -> int:
    """Run `leases forget` and return its exit status."""
    parser = create_parser("forget", USAGE, DESCRIPTION, EPILOG, has_events=True)
    parser.add_argument(
        "names", metavar="NAME", nargs="*", help="name that is done, given up or cancelled"
    )
    parser.add_argument(
        "--before",
        type=parse_duration,
        metavar="TIME",
        help="forget every name that is done and whose last lease deadline is more than TIME "
        "ago, such as 12h or 30d; 0 selects any age",
    )
    add_prefix_option(
        parser,
        "forget the jobs whose names start with TEXT and that are done, given up or cancelled; "
        "with --before, only those that it selects",
    )
    parser.add_argument("--schedule", metavar="TASK", help="remove the schedule of this task")
    parser.add_argument(
        "--queue", metavar="Q", help=f"the queue of that schedule (default: {DEFAULT_QUEUE})"
    )
    options = parser.parse_args(argv, ForgetOptions())
    if options.schedule is not None:
        if options.names or options.prefix or options.before is not None:
            parser.error("--schedule cannot be combined with names, --before or --prefix")
        queue = DEFAULT_QUEUE if options.queue is None else options.queue
        with usage_errors():
            forgetting.forget_schedule(options.schedule, queue, options.db)
        return 0
    if options.queue is not None:
        parser.error("--queue requires --schedule")
    if not (options.names or options.prefix) and options.before is None:
        parser.error("expected at least one NAME, --before, --prefix or --schedule")
    if options.names and options.prefix:
        parser.error("--prefix cannot be combined with names")
    if options.before is not None or options.prefix:
        with usage_errors():
            if options.prefix:
                count = forgetting.forget_with_prefix(options.prefix, options.before, options.db)
            else:
                count = forgetting.forget(before=options.before, db=options.db)
        options.note(f"names forgotten: {count}")
    with usage_errors():
        db = connect(options.db)
    with db:
        return for_each_name(
            forgetting.forget_in_pages(options.names, db), partial(forgetting.forget, db=db)
        )
