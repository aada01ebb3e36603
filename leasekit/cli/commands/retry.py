"""`leases retry`: requeue jobs and reset their attempt counts."""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from leasekit.backends.pool import connect
from leasekit.backends.retry import DATABASE_ERRORS
from leasekit.backends.urls import locate
from leasekit.cli.display.causes import CauseKey, list_causes
from leasekit.cli.exits import for_each_name, usage_errors
from leasekit.cli.name_lists import NameListOptions, parse_with_stdin_option, read_names
from leasekit.cli.options import add_prefix_option, create_parser
from leasekit.queue import api
from leasekit.queue.status import Filters, read_report
from leasekit.records.jobs.sql import COUNT_UNKNOWN, with_prefix

USAGE: Final = """\
[--db PATH] [-q] [-v] [--queue Q] [--same-reason]
                    [--prefix TEXT] [--all | --stdin [-0] | NAME ...]"""
DESCRIPTION: Final = """\
Requeue jobs that were cancelled or given up, and reset their attempt counts.
A named job that is waiting for its retry delay becomes available immediately.
This does not run the jobs: start `leases work` if no worker is running."""
EPILOG: Final = """\
exit status (a rejected NAME does not stop the others from being processed):
    0  the jobs were requeued, or there were none
    2  invalid arguments, or a NAME is not in the queue or is an unknown job
  125  a NAME is already done, or a database error occurred"""


class RetryOptions(NameListOptions):
    """The arguments of `leases retry`."""

    queue: str | None
    all: bool
    same_reason: bool


def retry(argv: Sequence[str]) -> int:
    """Run `leases retry` and return its exit status."""
    options = _parse(argv)
    with usage_errors():
        if not (options.names or options.stdin):
            names = api.retry_given_up(options.queue, options.prefix, options.db)
            options.note(f"jobs requeued: {len(names)}")
            _note_unknown_jobs(options)
            return 0
        names = read_names(options) if options.stdin else options.names
        if options.same_reason:
            reasons = _list_with_same_reason(names, options)
            options.note(f"jobs to requeue: {len(reasons)}")
        db = connect(options.db)
    with db:
        if not options.same_reason:
            return for_each_name(api.retry_in_pages(names, db), partial(api.retry, db=db))
        for name, reason in reasons.items():
            api.retry_if_given_up(name, reason, db)
    return 0


def _note_unknown_jobs(options: RetryOptions) -> None:
    with suppress(*DATABASE_ERRORS):  # the other jobs are requeued
        query = with_prefix((COUNT_UNKNOWN, {"queue": options.queue}), options.prefix)
        (rows,) = locate(options.db).read(query).results
        if count := rows[0][0]:
            options.note(f"unknown jobs, which need `leases resolve`: {count}; see `leases status`")


def _list_with_same_reason(names: list[str], options: RetryOptions) -> dict[str, str | None]:
    """Return the reason of each given-up job that `leases status` groups with any of these."""
    report = read_report(Filters(queue=options.queue, prefix=options.prefix), options.db)
    unseen = set(names)
    keys: set[CauseKey] = set()
    for job in report.jobs("given up"):
        if job.name in unseen:
            unseen.remove(job.name)
            keys.update(dict(list_causes(report, job)))
    if unseen:
        raise ValueError(f"{min(unseen)!r} is not among the jobs that were given up")
    jobs = report.jobs("given up")
    return {
        job.name: job.reason for job in jobs if not keys.isdisjoint(dict(list_causes(report, job)))
    }


def _parse(argv: Sequence[str]) -> RetryOptions:
    parser = create_parser("retry", USAGE, DESCRIPTION, EPILOG, has_events=True)
    parser.add_argument("names", metavar="NAME", nargs="*", help="job to requeue")
    parser.add_argument("--all", action="store_true", help="requeue all jobs that were given up")
    parser.add_argument(
        "--queue", metavar="Q", help="requeue only the jobs of this queue that were given up"
    )
    add_prefix_option(parser, "requeue only the jobs that were given up and start with TEXT")
    parser.add_argument(
        "--same-reason",
        action="store_true",
        help="requeue all jobs that were given up for the same reason as NAME, as `leases status` "
        "groups them",
    )
    options = parse_with_stdin_option(parser, argv, RetryOptions())
    has_names = options.names or options.stdin
    if options.same_reason and not has_names:
        parser.error("--same-reason requires a NAME")
    has_filter = options.queue is not None or options.prefix
    if (has_names and options.all) or not (has_names or options.all or has_filter):
        parser.error("expected either a NAME, or else --queue Q, --prefix TEXT or --all")
    if options.prefix and has_names and not options.same_reason:
        parser.error("--prefix cannot be combined with names")
    if options.queue is not None and has_names and not options.same_reason:
        parser.error("--queue cannot be combined with names, which are unique across queues")
    return options
