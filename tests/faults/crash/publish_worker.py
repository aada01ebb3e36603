"""The worker process that publishing.py tests: consecutive jobs that publish the same file.

python3 tests/faults/crash/publish_worker.py DIRECTORY JOBS synced|unsynced
"""

import os
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[3]))

from leasekit import hold
from leases import LeaseLost


def job_output(job: int) -> str:
    """Return the output of a job. It spans several disk sectors, and each identifies the job."""
    return f"{job}\n" * 1000


def main() -> None:
    """Run the jobs, and acknowledge each on standard output."""
    directory, job_count, sync_mode = sys.argv[1:]
    if sync_mode == "unsynced":
        os.fsync = lambda _: None  # type: ignore[assignment]
    output = Path(directory, "report.md")
    database = Path(directory, "db")
    for job in range(1, int(job_count) + 1):
        with hold(str(job), output=output, once=True, db=database) as held:
            held.output.write_text(job_output(job))
        os.write(sys.stdout.fileno(), f"done {job}\n".encode())


if __name__ == "__main__":
    try:
        main()
    except LeaseLost:
        os.write(sys.stdout.fileno(), b"lost\n")
