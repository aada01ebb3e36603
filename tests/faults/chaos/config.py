"""The settings, clock and job names that the supervisor and its workers share."""

import time
from dataclasses import dataclass
from pathlib import Path

TIMEOUT_SECONDS = 30.0  # for retries, progress and process exit
NEVER = 2**63 - 1  # a time that is later than any other


@dataclass(frozen=True)
class ChaosConfig:
    """The settings of one run.

    Attributes:
        directory: The temporary directory for the workers' logs.
        lease_location: The first argument of the store's `LeaseTable`.
        sink_location: The first argument of the store's `FencedSink`.
        max_jobs: The number of jobs, or `sys.maxsize` if the run is limited by time.
        deadline_ms: The time after which no new job starts, or `NEVER`.

    The other attributes are the command-line options of the same names.
    """

    directory: Path
    lease_location: str
    sink_location: str
    max_jobs: int
    deadline_ms: int = NEVER
    store: str = "leases"
    unfenced: bool = False
    workers: int = 1
    chaos: bool = False
    seed: int = 0

    def wants_more_jobs(self, job_count: int) -> bool:
        """Return whether the run should continue after `job_count` jobs."""
        return job_count < self.max_jobs and now() < self.deadline_ms


def job_name(number: int) -> str:
    """Return a job's resource name, zero-padded so that names sort numerically."""
    return f"run-{number:06}"


def now() -> int:
    """Return the Unix time in milliseconds."""
    return time.time_ns() // 1_000_000
