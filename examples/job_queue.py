"""Compress the files in a directory, with one queue job per file.

    python3 -m examples.job_queue docs/guides /tmp/leases-queue

Start the same command several times to share the work, or again later to resume it. A job is
identified by its file name, so a file that changes after its job is done is not compressed again.
"""

import argparse
import gzip
import shutil
import signal
import sys
from functools import partial
from pathlib import Path

from leasekit import Held, add, work


def compress(source: Path, held: Held) -> None:
    """Run one job. If this raises an exception, the output is discarded and the job is retried."""
    print(f"compressing {held.name}")
    with open(source / held.name, "rb") as original, gzip.open(held.output, "wb") as compressed:
        shutil.copyfileobj(original, compressed)


def main() -> None:
    """Add a job for each new file, and work until no jobs remain."""
    parser = argparse.ArgumentParser(description="Compress the files in a directory.")
    parser.add_argument("source", type=Path, help="the directory to read")
    parser.add_argument("target", type=Path, help="where to keep the .gz files and the database")
    args = parser.parse_args()
    if not args.source.is_dir():
        parser.error(f"not a directory: {args.source}")
    args.target.mkdir(parents=True, exist_ok=True)
    database = args.target / "jobs.db"

    names = sorted(path.name for path in args.source.iterdir() if path.is_file())
    added = add(*names, db=database)  # ignores names that are already in the queue
    print(f"jobs added: {added}")

    # On SIGTERM, requeue the running job without counting the attempt.
    signal.signal(signal.SIGTERM, lambda signum, _frame: sys.exit(128 + signum))
    handler = partial(compress, args.source)
    failed = work(handler, output=args.target / "{name}.gz", attempts=2, db=database)
    if failed:
        sys.exit(f"given up: {', '.join(failed)}")


if __name__ == "__main__":
    main()
