"""`leases result`: print the result of a job."""

import json
import os
import time
from collections.abc import Sequence
from contextlib import closing
from typing import Any, Final

from leasekit.cli.exits import CommandError, ExitStatus, usage_errors
from leasekit.cli.options import Options, create_parser, parse_duration_or_forever
from leasekit.errors import JobFailed, JobNotFound, JobUnfinished, ResultUnavailable
from leasekit.queue import results
from leasekit.util.suspension import allow_suspension
lazy from leasekit.cli.display.progress_bar import ProgressBar

DESCRIPTION: Final = """\
Print the result of a job as one line of JSON: what its command wrote to
$LEASE_RESULT, or null if it wrote nothing. While it waits, it draws the job's
progress if standard error is a terminal. Does not modify the database."""
EPILOG: Final = f"""\
exit status:
    0  the result was printed
  {ExitStatus.USAGE:3}  invalid arguments, or NAME is not a job
  {ExitStatus.NO_RESULT:3}  the job is done, but its result was not JSON or was too large to store
  {ExitStatus.TAKEN:3}  the job had not finished after --wait, or is unknown
  {ExitStatus.GIVEN_UP:3}  the job was given up or cancelled
  {ExitStatus.FAILED:3}  the database is missing or cannot be read

example:
  leases result summary/42 --wait 1min"""

ERROR_STATUSES: Final = {
    JobNotFound: ExitStatus.USAGE,
    ResultUnavailable: ExitStatus.NO_RESULT,
    JobUnfinished: ExitStatus.TAKEN,
    JobFailed: ExitStatus.GIVEN_UP,
}


class ResultOptions(Options):
    """The arguments of `leases result`."""

    name: str
    wait: float


@allow_suspension()  # it takes no write lock
def result(argv: Sequence[str]) -> int:
    """Run `leases result` and return its exit status."""
    parser = create_parser("result", "[--db PATH] [--wait TIME] NAME", DESCRIPTION, EPILOG)
    parser.add_argument("name", metavar="NAME", help="name of the job, in any queue")
    parser.add_argument(
        "--wait",
        type=parse_duration_or_forever,
        default=0.0,
        metavar="TIME",
        help="how long to wait for the job to finish, such as 90, 5min or 'forever' (default: 0s)",
    )
    options = parser.parse_args(argv, ResultOptions())
    try:
        with usage_errors():
            value = _wait_for_result(options)
    except (JobNotFound, ResultUnavailable, JobUnfinished, JobFailed) as error:
        raise CommandError(ERROR_STATUSES[type(error)], str(error)) from None
    print(json.dumps(value))  # ASCII, so that it cannot send commands to a terminal
    return 0


def _wait_for_result(options: ResultOptions) -> Any:
    poller = results.ResultPoller(options.name, options.wait, options.db)
    if options.quiet or not (options.wait and os.isatty(2)):
        return poller.wait(time.sleep)

    def draw_and_sleep(seconds: float) -> None:
        bar.update()
        time.sleep(seconds)

    with closing(ProgressBar(poller.backend, options.name)) as bar:
        return poller.wait(draw_and_sleep)
