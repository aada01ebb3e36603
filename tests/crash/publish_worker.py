"""The worker process that publishing.py tests: consecutive jobs that publish the same file.

python3 tests/crash/publish_worker.py FOLDER RUNS synced|unsynced
"""

from __future__ import annotations

import os
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from leasekit import hold
from leases import LeaseLost


def text(number: int) -> str:
    """Return what a run writes: several sectors of a disk, each of which tells whose it is."""
    return f"{number}\n" * 1000


def main() -> None:
    """Do each run, and tell of each that has ended well."""
    folder, runs, how = sys.argv[1:]
    if how == "unsynced":
        os.fsync = lambda _: None  # type: ignore[assignment]
    file, database = Path(folder, "report.md"), Path(folder, "db")
    for number in range(1, int(runs) + 1):
        with hold(str(number), output=file, once=True, db=database) as held:
            held.output.write_text(text(number))
        os.write(1, f"done {number}\n".encode())


if __name__ == "__main__":
    try:
        main()
    except LeaseLost:
        os.write(1, b"lost\n")
