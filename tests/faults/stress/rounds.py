"""Run and verify rounds for one combination of storage and journal mode."""

import itertools
import pprint
import shutil
import tempfile
import time
from dataclasses import replace
from pathlib import Path

from tests.faults.stress.config import HEARTBEAT_ROLES, IDLE_ROLES, ROLE_SETS, SERVICE_ROLES
from tests.faults.stress.databases import SQLiteDatabase, copy_of_files
from tests.faults.stress.faults import HeartbeatRound, StressRound
from tests.faults.stress.records import read_records
from tests.faults.stress.service_faults import ServiceRound
from tests.faults.stress.service_verifier import (
    LIST_ORDERS,
    check_counts,
    check_orders,
    read_files,
    read_jobs,
    verify_service,
)
from tests.faults.stress.verifier import verify

ROUND_SECONDS = 6
MIN_ROUND_SECONDS = 1
# How long a slow machine may run past its budget to reach every part of the workload.
MAX_OVERTIME_SECONDS = 300


class StressFailure(Exception):
    """A round failed. Its files are kept in `directory`."""

    def __init__(self, violations, directory):
        super().__init__(violations, directory)
        self.violations = violations
        self.directory = directory


def run_round(config, roles, seconds, tally):
    """Run one round and return its violations."""
    round_class = HeartbeatRound if tuple(roles) == HEARTBEAT_ROLES else StressRound
    violations = round_class(config).run(roles, seconds)
    records = list(read_records(config.directory))
    tally.add(records)
    with copy_of_files(config) as copy:
        violations.extend(verify(copy, records, config.journal_mode))
    return violations


def run_service_round(config, seconds, tally, server=None):
    """Run one service round, on a `postgres.FaultyServer` or on SQLite. Return its violations."""
    database = server.create_database() if server else SQLiteDatabase(config)
    config = replace(config, server_url=database.url)
    violations = ServiceRound(config, database).run(SERVICE_ROLES, seconds)
    records = list(read_records(config.directory))
    tally.add(records)
    with database.inspect(violations) as query:
        jobs = read_jobs(query)
        violations.extend(verify_service(records, jobs, read_files(config.output_directory)))
        violations.extend(check_orders(records, jobs, {name for (name,) in query(LIST_ORDERS)}))
        violations.extend(check_counts(records, query, config.directory))
        if violations:  # a temporary server does not outlive the run
            Path(config.directory, "jobs.txt").write_text(pprint.pformat(jobs), encoding="utf-8")
    return violations


def within_documented_limits(config, roles, number):
    """Return the settings and roles of a round without the one mix that is known to be unsafe.

    With a rollback journal, a copy from another thread can expose a partial commit to a plain
    SQLite client (see docs/operations/sqlite.md). Such rounds alternate between the two.
    """
    if config.journal_mode == "wal" or not config.copy_in_thread:
        return config, roles
    if number % 2:
        return replace(config, copy_in_thread=False), roles
    return config, ["single" if role in ("plain", "polling") else role for role in roles]


def run_rounds(base_config, tally, *, seconds, operations, only_roles=None, server=None):
    """Run until both budgets are spent and the whole workload has run, or raise StressFailure.

    Each round gets its own subdirectory of `base_config.directory`. With `only_roles`, every round
    has those workers, and only they are required to have run. A `server` requires SERVICE_ROLES.
    """
    role_sets = [*ROLE_SETS, SERVICE_ROLES]
    if base_config.has_idle_checkpoints:
        role_sets = [*role_sets, IDLE_ROLES]
    if only_roles:
        role_sets = [only_roles]
    deadline = time.monotonic() + seconds
    overtime_deadline = None
    for number, roles in enumerate(itertools.cycle(role_sets), 1):
        directory = tempfile.mkdtemp(prefix="leases-stress-", dir=base_config.directory)
        config = replace(base_config, directory=directory, seed=f"{base_config.seed}/{number}")
        config, roles = within_documented_limits(config, roles, number)
        duration = ROUND_SECONDS
        if seconds and overtime_deadline is None:
            available = min(seconds / len(role_sets), deadline - time.monotonic())
            duration = max(MIN_ROUND_SECONDS, min(duration, available))
        elif "delayed" in roles:
            duration = MIN_ROUND_SECONDS  # These rounds add little to an operation count.
        try:
            if tuple(roles) == SERVICE_ROLES:
                violations = run_service_round(config, duration, tally, server)
            else:
                violations = run_round(config, roles, duration, tally)
        except KeyboardInterrupt:
            shutil.rmtree(directory)
            raise

        now = time.monotonic()
        missing = tally.missing(base_config, only_roles)
        budget_spent = now >= deadline and tally.operations >= operations
        if budget_spent and overtime_deadline is None:
            overtime_deadline = now + MAX_OVERTIME_SECONDS
        if budget_spent and now >= overtime_deadline:
            violations.extend(f"never ran: {name}" for name in missing)
        if violations:
            Path(directory, "violations.txt").write_text("\n".join([repr(config), *violations, ""]))
            raise StressFailure(violations, directory)
        shutil.rmtree(directory)
        if budget_spent and not missing:
            return
