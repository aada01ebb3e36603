"""Settings and names shared by the supervisor, the workers and the verifier."""

from dataclasses import dataclass
from pathlib import Path

PROJECT_ROOT = Path(__file__).resolve().parents[3]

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
# Only the idle workers checkpoint, so this set needs a WAL. They do so without the write lock.
IDLE_ROLES = ("bulk", "idle", "idle")

# A heartbeat round shares numbered jobs, each of which has its last value as its result.
HEARTBEAT_ROLES = ("heartbeat",) * 4
HEARTBEAT_PREFIX = "heartbeat/"
HEARTBEAT_TTL_MS = 1000

# A service round uses the queue as a service would (see `service`). Each kind of consumer runs once
# for each queue. Only one queue has output files, because publishing verifies the lease, and would
# hide a completion that does not.
CLIENT_ROLES = ("producer", "web", "shop", "reader")
PRODUCER_ROLES = CLIENT_ROLES[:-1]
CONSUMER_ROLES = ("threads", "asyncio", "command")
SERVICE_ROLES = (*CLIENT_ROLES, *CONSUMER_ROLES)
FILE_QUEUE = "files"
QUEUES = (FILE_QUEUE, "values")
SLOTS = 3
SERVICE_TTL_SECONDS = 0.5
SERVICE_ATTEMPTS = 3
CREATE_ORDERS = "CREATE TABLE shop_order (name text)"  # a row for each job that a shop adds

# A run without faults (see `healthy`) has two workers of each kind.
HEALTHY_ROLES = ("inline", *CONSUMER_ROLES) * 2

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
    journal_mode: str
    seed: str
    copy_in_block: bool
    copy_in_thread: bool
    server_url: str | None = None  # replaces the SQLite file, in service rounds only
    is_fenced: bool = True  # False only in the control of the heartbeat rounds

    @property
    def database(self):
        return Path(self.directory, "stress.db")

    @property
    def address(self):
        return self.server_url or str(self.database)

    @property
    def output_directory(self):
        return Path(self.directory, "published")

    @property
    def has_idle_checkpoints(self):
        return self.journal_mode == "wal"
