"""Check that no acknowledged write is lost under contention, file copies, SIGSTOP and SIGKILL."""

import argparse
import itertools
import platform
import random
import signal
import sqlite3
import sys
import textwrap
import time
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path

from tests.faults.stress.config import (
    HEALTHY_ROLES,
    HEARTBEAT_ROLES,
    IDLE_ROLES,
    ROLE_SETS,
    SERVICE_ROLES,
    SLOTS,
    RoundConfig,
)
from tests.faults.stress.healthy import run_healthy
from tests.faults.stress.rounds import StressFailure, run_rounds
from tests.faults.stress.tally import Tally

JOURNAL_MODES = {"wal": "wal", "rollback": "delete"}
EXAMPLES_PER_KIND = 2
MIN_HEALTHY_JOBS = len(HEALTHY_ROLES) * SLOTS


def positive_integer(text):
    if not text.isdecimal() or int(text) == 0:
        raise argparse.ArgumentTypeError(f"expected a positive integer, got {text!r}")
    return int(text)


def parse_arguments():
    parser = argparse.ArgumentParser(
        prog="python3 -m tests.faults.stress",
        description=__doc__,
        epilog="The budget is split evenly between the combinations of storage and journal mode. "
        "Each stops at its first failed round and keeps that round's files.",
    )
    budget = parser.add_mutually_exclusive_group()
    budget.add_argument(
        "--seconds", type=positive_integer, metavar="N", help="total duration (default: 120)"
    )
    budget.add_argument(
        "--operations",
        type=positive_integer,
        metavar="N",
        help="minimum total of acknowledged writes, refusals and rollbacks",
    )
    budget.add_argument(
        "--no-faults",
        type=positive_integer,
        metavar="JOBS",
        help="inject no fault, and check that workers with one attempt run each of that many jobs "
        "exactly once; on SQLite, or with --postgres",
    )
    parser.add_argument(
        "--seed", default=random.randrange(2**32), metavar="S", help="default: random"
    )
    parser.add_argument("--storage", choices=("ram", "disk"), help="default: both")
    parser.add_argument("--journal", choices=JOURNAL_MODES, help="default: both")
    parser.add_argument(
        "--copies",
        choices=("all", "block", "thread", "none"),
        default="all",
        help="copy the database files inside blocks, from a separate thread, or both (default)",
    )
    workload = parser.add_mutually_exclusive_group()
    workload.add_argument(
        "--service",
        action="store_true",
        help="run only service rounds: producers, concurrent queue workers and readers of results",
    )
    workload.add_argument(
        "--postgres",
        action="store_true",
        help="run service rounds on a temporary PostgreSQL server that loses replies, drops "
        "connections and crashes (requires psycopg)",
    )
    workload.add_argument(
        "--heartbeats",
        action="store_true",
        help="run heartbeat rounds: long jobs on the low-level API, whose workers are suspended "
        "until others take over",
    )
    workload.add_argument(
        "--unfenced",
        action="store_true",
        help="the same without fencing, as a control that must fail",
    )
    workload.add_argument(
        "--roles",
        nargs="+",
        choices=sorted({role for roles in (*ROLE_SETS, IDLE_ROLES) for role in roles}),
        metavar="ROLE",
        help="run one worker per ROLE instead of the full mix (%(choices)s)",
    )
    for option, default, description in (
        ("--ram-dir", "/dev/shm", "directory on a RAM disk (default: %(default)s)"),
        ("--disk-dir", "/var/tmp", "directory on a disk (default: %(default)s)"),
    ):
        parser.add_argument(option, type=Path, default=default, metavar="DIR", help=description)

    options = parser.parse_args()
    if sys.platform != "linux":
        parser.error("the stress test requires Linux")
    if options.postgres and options.journal:
        parser.error("--journal does not apply to --postgres")
    if {*IDLE_ROLES} & {*(options.roles or ())} and options.journal != "wal":
        parser.error("the roles bulk and idle require --journal wal")
    if options.heartbeats or options.unfenced:
        options.roles = HEARTBEAT_ROLES
    if options.no_faults and (options.service or options.roles):
        parser.error("--no-faults has its own workers")
    if options.no_faults and options.no_faults < MIN_HEALTHY_JOBS:
        parser.error(f"--no-faults needs at least {MIN_HEALTHY_JOBS} jobs, to fill every slot")
    if options.service or options.postgres:
        options.roles = SERVICE_ROLES
    if options.no_faults:
        options.storage = options.storage or "disk"
        options.journal = options.journal or "wal"
    if options.postgres:
        options.storage = options.storage or "disk"  # of the logs and the output files
    if not options.seconds and not options.operations:
        options.seconds = 120
    options.directories = {"ram": options.ram_dir, "disk": options.disk_dir}
    if options.storage:
        options.directories = {options.storage: options.directories[options.storage]}
    for directory in options.directories.values():
        if not directory.is_dir():
            parser.error(f"not a directory: {directory}")
    return options


def print_failure(failure):
    details_by_kind = defaultdict(list)
    for violation in failure.violations:
        kind, _, details = violation.partition(": ")
        details_by_kind[kind].append(details)
    for kind, details in details_by_kind.items():
        print(f"  {kind} ({len(details):,}):")
        for example in details[:EXAMPLES_PER_KIND]:
            print(f"    {textwrap.shorten(example, 240)}")
    print(f"  evidence kept in {failure.directory}")


def main():
    options = parse_arguments()
    with ExitStack() as stack:
        server = None
        if options.postgres:
            from tests.faults.stress.postgres import faulty_server, healthy_server  # needs psycopg

            server = stack.enter_context(healthy_server() if options.no_faults else faulty_server())
        return run_combinations(options, server)


def run_combinations(options, server):
    journals = [options.journal] if options.journal else JOURNAL_MODES
    if server:
        journals = ["wal"]  # unused
    combinations = list(itertools.product(options.directories, journals))
    print(
        f"Python {platform.python_version()}, SQLite {sqlite3.sqlite_version}, "
        f"seed {options.seed}, copies: {options.copies}"
    )

    total = Tally()
    failed = False
    run_started = time.monotonic()
    for storage, journal in combinations:
        label = "postgres" if server else f"{storage}/{journal}"
        config = RoundConfig(
            directory=str(options.directories[storage].resolve()),
            journal_mode=JOURNAL_MODES[journal],
            seed=f"{options.seed}/{label}",
            copy_in_block=options.copies in ("all", "block"),
            copy_in_thread=options.copies in ("all", "thread"),
            is_fenced=not options.unfenced,
        )
        tally = Tally()
        started = time.monotonic()
        try:
            if options.no_faults:
                run_healthy(config, tally, jobs=options.no_faults, server=server)
            else:
                run_rounds(
                    config,
                    tally,
                    seconds=(options.seconds or 0) / len(combinations),
                    operations=(options.operations or 0) / len(combinations),
                    only_roles=options.roles,
                    server=server,
                )
        except StressFailure as failure:
            failed = True
            print(f"{label}: FAILED, {tally.summary(time.monotonic() - started)}")
            print_failure(failure)
        else:
            print(f"{label}: ok, {tally.summary(time.monotonic() - started)}")
            print(textwrap.indent(textwrap.fill(tally.details(), 98), "  "))
        total.outcomes.update(tally.outcomes)

    print(f"{'FAILED' if failed else 'PASSED'}: {total.summary(time.monotonic() - run_started)}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.stdout.reconfigure(line_buffering=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit("interrupted")
