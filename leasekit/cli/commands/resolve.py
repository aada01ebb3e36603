"""`leases resolve`: record what became of an effect whose outcome is unknown."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final

from leasekit.cli.exits import for_each_name, usage_errors
from leasekit.cli.options import NameOptions, create_parser
from leasekit.jobs import values
from leasekit.queue import api

USAGE: Final = """\
NAME [NAME ...] STEP --attempt N
                      (--done [JSON] | --again | --accept) [--db PATH] [-v]"""
DESCRIPTION: Final = """\
Record what became of an effect whose outcome is unknown. `leases status` shows
the step, its key and its attempt. Look for the key at the receiver first.

Once a job has no such effect left, it is requeued with its attempt count reset,
unless it was cancelled. After resolving a `run --once`, run it again yourself.

Until the name is done, --done can also supply a result that was not stored, or
correct one that it supplied earlier. Neither permits another call."""
EPILOG: Final = """\
exit status (a rejected NAME does not stop the others from being processed):
    0  the outcome is recorded
    2  invalid arguments, or the step was never started, is at another attempt
       or has a result that cannot be replaced
  125  database error

example:
  leases resolve invoice/42 mail --attempt 1 --done '{"id": "m-17"}'"""


class ResolveOptions(NameOptions):
    """The arguments of `leases resolve`."""

    step: str | list[str]
    attempt: int
    done: str | None
    again: bool
    accept: bool


def resolve(argv: Sequence[str]) -> int:
    """Run `leases resolve` and return its exit status."""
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
        "do without it if the work has taken another path; for a step that require_replay has "
        "found skipped, let the new calls act in addition to it",
    )
    options = parser.parse_args(argv, ResolveOptions())
    step = "--" if isinstance(options.step, list) else options.step  # which argparse may drop
    resolve_name = partial(api.resolve, step=step, attempt=options.attempt, db=options.db)
    if options.done is None:
        decide = partial(resolve_name, again=options.again, accept=options.accept)
        return for_each_name(options.names, decide)
    with usage_errors():
        value = values.decode("the value of --done", options.done)
    return for_each_name(options.names, partial(resolve_name, done=value))
