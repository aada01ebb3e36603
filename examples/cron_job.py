"""Publish a daily disk usage report, however often the scheduler starts this program.

    python3 -m examples.cron_job /tmp/leases-cron

Schedule it every few minutes. If a run fails or crashes, a later run repeats the work. After one
has succeeded, the others do nothing until the next day (in UTC).
"""

import argparse
import shutil
import signal
import sys
from datetime import UTC, datetime
from pathlib import Path

from leasekit import Done, LeaseLost, Taken, hold


def publish_report(directory: Path, day: str) -> None:
    """Replace report.txt, unless the report for `day` is done or in progress."""
    name = f"report/{day}"  # a completed name cannot be held again, so each day has its own
    try:
        with hold(
            name, once=True, output=directory / "report.txt", db=directory / "jobs.db"
        ) as held:
            # held.output is a private file. It replaces report.txt atomically if the block
            # succeeds and no other worker has taken over.
            usage = shutil.disk_usage(directory)
            held.output.write_text(f"{day}: {usage.free} bytes free\n", encoding="utf-8")
    except Done:
        print(f"{name}: already done")
    except Taken:
        print(f"{name}: running elsewhere")
    except LeaseLost:
        sys.exit(f"{name}: the lease was lost")
    else:
        print(f"{name}: published")


def main() -> None:
    """Publish today's report."""
    parser = argparse.ArgumentParser(description="Publish a daily disk usage report.")
    parser.add_argument("directory", type=Path, help="where to keep the report and the database")
    directory = parser.parse_args().directory
    directory.mkdir(parents=True, exist_ok=True)

    # Release the lease on SIGTERM, so that the next run need not wait for it to expire.
    signal.signal(signal.SIGTERM, lambda signum, _frame: sys.exit(128 + signum))
    publish_report(directory, datetime.now(UTC).date().isoformat())


if __name__ == "__main__":
    main()
