"""Run and verify rounds for one combination of storage and journal mode."""

import itertools
import shutil
import tempfile
import time
from dataclasses import replace
from pathlib import Path

from tests.stress.config import ROLE_SETS
from tests.stress.records import read_records
from tests.stress.supervisor import Supervisor
from tests.stress.verifier import verify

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
    violations = Supervisor(config).run(roles, seconds)
    records = list(read_records(config.directory))
    tally.add(records)

    # Opening a database can recover or checkpoint it. Verify a copy to preserve the evidence.
    with tempfile.TemporaryDirectory(dir=config.directory) as scratch:
        for path in Path(config.directory).glob(f"{config.database.name}*"):
            shutil.copy(path, scratch)
        violations.extend(verify(Path(scratch, config.database.name), records, config.journal_mode))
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


def run_rounds(base_config, tally, *, seconds, operations, only_roles=None):
    """Run until both budgets are spent and the whole workload has run, or raise StressFailure.

    Each round gets its own subdirectory of `base_config.directory`. With `only_roles`, every round
    has those workers, and only they are required to have run.
    """
    role_sets = [only_roles] if only_roles else ROLE_SETS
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
