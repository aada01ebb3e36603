"""Reject a write from a worker whose lease has been taken over, using only leases.py.

    python3 -m examples.stale_write

The caller supplies the clock, so this program simulates a long pause without sleeping. A real
worker would pass `now=time.time_ns() // 1_000_000`.
"""

import tempfile
from pathlib import Path

from leases import FencedSink, Lease, LeaseTable, take_over

RESOURCE = "report"
TTL_MS = 30_000


def acquire(leases: LeaseTable, sink: FencedSink, owner: str, now: int) -> Lease:
    """Claim the resource, and make the sink reject writes from all earlier holders."""
    lease = take_over(leases, sink, RESOURCE, owner, now=now, ttl=TTL_MS)
    if lease is None:
        raise RuntimeError(f"{RESOURCE} is already leased or completed")
    print(f"{owner} holds epoch {lease.epoch}")
    return lease


def finish(leases: LeaseTable, sink: FencedSink, lease: Lease, now: int) -> None:
    """Write the report, with the epoch as the fencing token, and record the job as done."""
    outcome = sink.write(lease.resource, lease.epoch, f"report by {lease.owner}")
    print(f"{lease.owner} writes: {outcome}")
    if outcome == "written" and leases.complete(lease, "ok", now=now):
        print(f"{lease.owner} completes the job")


def main(database: Path) -> None:
    """Let worker B take over while worker A is paused."""
    with LeaseTable(database) as leases, FencedSink(database) as sink:
        lease_a = acquire(leases, sink, "A", now=0)

        # A is paused, for example by a suspended VM, and its lease expires.
        lease_b = acquire(leases, sink, "B", now=40_000)
        finish(leases, sink, lease_b, now=41_000)

        # A resumes, unaware that it has lost the lease.
        finish(leases, sink, lease_a, now=42_000)

        for row in sink.rows():
            print(f"stored: {row.value}")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        main(Path(directory, "jobs.db"))
