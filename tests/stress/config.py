"""Settings and names shared by the supervisor, the workers and the verifier."""

from dataclasses import dataclass
from pathlib import Path

PROJECT_ROOT = Path(__file__).resolve().parents[2]

# Far longer than any delay that contention or a loaded machine can explain.
HANG_TIMEOUT_SECONDS = 60
MAX_JOB_ATTEMPTS = 2

# Rounds cycle through these sets of worker processes (see workloads.THREADS_BY_ROLE). Larger sets
# would mostly wait for the write lock.
ROLE_SETS = (
    # Narrow races: one writer competes for the lock while the others are delayed in mid-call.
    ("delayed", "delayed", "polling"),
    # The widest mix of operations.
    ("single", "background", "threaded", "queue", "queue", "plain"),
    # The highest commit rate.
    ("single", "background", "background", "background", "plain"),
)

# Every transaction block inserts a ledger row and increments the counter. A library block also
# creates a lease and a sink row of the same name. The prefix shows how it was meant to end.
COMMIT_PREFIX = "commit/"
ROLLBACK_PREFIX = "rollback/"
SCHEMA = """
CREATE TABLE ledger (name TEXT PRIMARY KEY);
CREATE TABLE counter (value INTEGER NOT NULL);
INSERT INTO counter VALUES (0);
"""


@dataclass(frozen=True)
class RoundConfig:
    """The settings of one round, which workers receive as JSON."""

    directory: str
    library: str
    journal_mode: str
    seed: str
    copy_in_block: bool
    copy_in_thread: bool

    @property
    def database(self):
        return Path(self.directory, "stress.db")
