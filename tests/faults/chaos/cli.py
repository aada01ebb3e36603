"""The options and exit statuses that both harnesses share."""

import argparse
import sys
from collections.abc import Callable, Sequence
from typing import NoReturn


def run_and_report(program: str, run: Callable[[], list[str]]) -> int:
    """Call `run`, print its failures or exception, and return the exit status."""
    try:
        failures = run()
    except KeyboardInterrupt:
        print(f"{program}: interrupted", file=sys.stderr)
        return 130
    except Exception as error:  # each store has its own exception types
        one_line = " ".join(f"{type(error).__name__}: {error}".split())
        print(f"{program}: {one_line}", file=sys.stderr)
        return 2
    for failure in failures:
        print(failure)
    return 1 if failures else 0


class OneLineErrorParser(argparse.ArgumentParser):
    """An argument parser that reports usage errors on one line."""

    def error(self, message: str) -> NoReturn:
        """Print the message without the usage text, and exit with status 2."""
        self.exit(2, f"{self.prog}: {message} (see --help)\n")


def build_parser(program: str, description: str, workers: int, jobs: int) -> OneLineErrorParser:
    """Build a parser for the shared options, with defaults for `workers` and `jobs`."""
    parser = OneLineErrorParser(
        program, description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--workers",
        type=int,
        default=workers,
        metavar="N",
        help=f"number of worker processes (default: {workers})",
    )
    length = parser.add_mutually_exclusive_group()
    length.add_argument(
        "--jobs", type=int, default=jobs, metavar="N", help=f"number of jobs (default: {jobs})"
    )
    length.add_argument(
        "--seconds", type=int, metavar="S", help="start jobs for S seconds, then finish them"
    )
    parser.add_argument(
        "--chaos", action="store_true", help="pause, resume and kill workers at random"
    )
    parser.add_argument(
        "--seed", type=int, default=0, help="random seed for faults and job lengths (default: 0)"
    )
    return parser


def parse_arguments(
    parser: OneLineErrorParser, arguments: Sequence[str] | None
) -> argparse.Namespace:
    """Parse the arguments and validate the numeric options."""
    options = parser.parse_args(arguments)
    if min(options.workers, options.jobs, options.seconds or 1) < 1:
        parser.error("--workers, --jobs and --seconds must be at least 1")
    return options
