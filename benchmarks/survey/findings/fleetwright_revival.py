#!/usr/bin/env python3
"""Check whether fleetwright allows an expired lease to be renewed.

    python3 fleetwright_revival.py

Exits with status 1 if the late renewal is accepted before another worker's claim and rejected after
it, or 0 otherwise.
"""

import sys
import tempfile
import time
from pathlib import Path

import fleetwright  # type: ignore[import-untyped]

LEASE = 0.2  # seconds


def main() -> int:
    """Renew an expired lease twice: before and after another worker claims the unit."""
    with tempfile.TemporaryDirectory() as folder:
        connection = fleetwright.connect(Path(folder, "work.db"))
        fleetwright.add(connection, "job", ["unit"])
        (unit,) = fleetwright.claim(connection, "job", worker="A", lease=LEASE)
        renewed = []
        for claims in (False, True):
            time.sleep(2 * LEASE)
            if claims:
                fleetwright.claim(connection, "job", worker="B", lease=60)
            ours = {"worker": "A", "token": unit.token, "lease": LEASE}
            renewed.append(fleetwright.heartbeat(connection, [unit.unit_id], **ours) == 1)
            told = "after B's claim" if claims else "before any other claim"
            print(f"A renews its expired lease {told}: {'accepted' if renewed[-1] else 'rejected'}")
        connection.close()
    return int(renewed == [True, False])


if __name__ == "__main__":
    sys.exit(main())
