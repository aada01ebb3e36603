"""`leases resolve`: record what became of an effect whose outcome is unknown."""

from collections.abc import Sequence
from functools import partial
from typing import Any, Final

from leasekit.backends.pool import connect
from leasekit.cli.display.causes import digest_keys, list_causes
from leasekit.cli.exits import for_each_name, usage_errors
from leasekit.cli.options import NameOptions, add_prefix_option, create_parser
from leasekit.queue import api
from leasekit.queue.status import Filters, Report, read_report
from leasekit.records.jobs import values

USAGE: Final = """\
NAME [NAME ...] STEP --attempt N
                      (--done [JSON] | --again | --accept) [--db PATH] [-v]
                      [--same-reason --count N --keys DIGEST [--queue Q]
                       [--prefix TEXT]]"""
DESCRIPTION: Final = """\
Record what became of an effect whose outcome is unknown. `leases status` shows
the step, its key and the number of its latest call. Look for the key at the
receiver first.

Once a job has no such effect left, it is requeued with its attempt count reset,
unless it was cancelled. After resolving a `run --once`, run it again yourself.

Until the name is done, --done can also supply a result that was not stored, or
correct one that it supplied earlier. Neither permits another call."""
EPILOG: Final = """\
exit status (a rejected NAME does not stop the others from being processed):
    0  the outcome is recorded
    2  invalid arguments, --count or --keys does not match, the step was never
       started or has a result that cannot be replaced, or --attempt is not its
       latest call
  125  database error

example:
  leases resolve invoice/42 mail --attempt 1 --done '{"id": "m-17"}'"""


class ResolveOptions(NameOptions):
    """The arguments of `leases resolve`."""

    step: str
    attempt: int
    done: str | None
    again: bool
    accept: bool
    same_reason: bool
    count: int | None
    keys: str | None
    queue: str | None


def resolve(argv: Sequence[str]) -> int:
    """Run `leases resolve` and return its exit status."""
    options = _parse(argv)
    with usage_errors():
        decision: dict[str, Any] = {"again": options.again, "accept": options.accept}
        if options.done is not None:
            decision["done"] = values.parse("the value of --done", options.done)
        names = _list_with_same_reason(options) if options.same_reason else options.names
        db = connect(options.db)
    with db:
        decide = partial(api.resolve, step=options.step, attempt=options.attempt, db=db, **decision)
        return for_each_name(names, decide)


def _list_with_same_reason(options: ResolveOptions) -> list[str]:
    """Return the unknown jobs that `leases status` groups with NAME, if they were checked."""
    (name,) = options.names
    report = read_report(Filters(queue=options.queue, prefix=options.prefix), options.db)
    patterns = {
        job.name: key.pattern
        for job in report.jobs("unknown")
        for key, _ in list_causes(report, job)
        if (key.step, key.attempt) == (options.step, options.attempt)
    }
    if name not in patterns:
        raise ValueError(
            f"{name!r} is not among the unknown jobs whose step {options.step!r} is open at "
            f"attempt {options.attempt}; nothing was resolved"
        )
    names = [each for each, pattern in patterns.items() if pattern == patterns[name]]
    if len(names) != options.count:
        raise ValueError(
            f"the number of unknown jobs with the same reason as {name!r} is {len(names)}, not "
            f"{options.count}, so nothing was resolved; check their keys again with `leases status`"
        )
    if options.keys != _digest_group(report, names, options.step):
        raise ValueError(
            f"the keys of the unknown jobs with the same reason as {name!r} do not match --keys, "
            "so nothing was resolved; check them again with `leases status`"
        )
    return names


def _digest_group(report: Report, names: Sequence[str], step: str) -> str:
    group = set(names)
    jobs = (job for job in report.jobs("unknown") if job.name in group)
    return digest_keys(each for job in jobs for each in job.effects if each.step == step)


def _parse(argv: Sequence[str]) -> ResolveOptions:
    parser = create_parser("resolve", USAGE, DESCRIPTION, EPILOG, has_events=True)
    parser.add_argument(
        "names", metavar="NAME", nargs="+", help="name of the job, or of a `run --once`"
    )
    parser.add_argument("step", metavar="STEP", help="name of the step")
    parser.add_argument(
        "--attempt",
        type=int,
        required=True,
        metavar="N",
        help="the number of the step's latest call, from 1, so that repeating this command cannot "
        "resolve a later one",
    )
    decision = parser.add_mutually_exclusive_group(required=True)
    decision.add_argument(
        "--done",
        nargs="?",
        const="null",
        metavar="JSON",
        help="the step took effect, with this result (default: null); `leases effect` replays a "
        "JSON string as its standard output",
    )
    decision.add_argument(
        "--again",
        action="store_true",
        help="the step did not take effect, so it may run again; safe only if the earlier worker "
        "and its children are dead and no request is in flight; for a model's reply on which no "
        "tool has acted, discard it",
    )
    decision.add_argument(
        "--accept",
        action="store_true",
        help="after a tool's conflict, replay the step's recorded result whatever the arguments "
        "are; no call is repeated, so the new arguments never take effect; for a step that is "
        "owed, let the work finish without its call; for a model's conflict, replay its reply, or "
        "do without it if the work has taken another path; for a step that the replay rule has "
        "found skipped, let the new calls act in addition to it",
    )
    parser.add_argument(
        "--same-reason",
        action="store_true",
        help="resolve all unknown jobs that `leases status` groups with the one NAME; it requires "
        "--count, --keys, and either --again or --done without a result",
    )
    parser.add_argument(
        "--count",
        type=int,
        metavar="N",
        help="the number of those jobs whose keys you have checked; if the group has another size, "
        "nothing is resolved",
    )
    parser.add_argument(
        "--keys",
        metavar="DIGEST",
        help="the digest of those keys, as `leases status` prints it; if the group has other keys, "
        "nothing is resolved",
    )
    parser.add_argument(
        "--queue", metavar="Q", help="with --same-reason, resolve only the jobs of this queue"
    )
    add_prefix_option(parser, "with --same-reason, resolve only the jobs that start with TEXT")
    options = parser.parse_args(argv, ResolveOptions())
    if not isinstance(options.step, str):  # argparse may drop this name
        options.step = "--"
    if not options.same_reason:
        selection = options.count, options.keys, options.queue, options.prefix
        if any(each is not None for each in selection):
            parser.error("--count, --keys, --queue and --prefix require --same-reason")
    elif options.count is None or options.keys is None or len(options.names) != 1:
        parser.error("--same-reason requires one NAME, --count and --keys; see `leases status`")
    elif not (options.again or options.done == "null"):
        parser.error("--same-reason requires either --again, or --done without a result")
    return options
