"""Count operations and find the parts of the workload that never ran."""

from collections import Counter

from tests.faults.stress.config import CONSUMER_ROLES, ROLE_SETS
from tests.faults.stress.records import BUSY, OPERATION_OUTCOMES, REFUSED, WRITE

REQUIRED = {
    *("claim", "take_over", "write", "renew", "release", "complete"),
    *("together", "guard", "transaction", "rollback"),
    *("hold", "hold completion", "add", "work", "queue drained"),
    *("plain write", "open and close", "SIGSTOP", "SIGKILL"),
    *(f"writes by {role} workers" for roles in ROLE_SETS for role in roles),
}


class Tally:
    def __init__(self):
        self.outcomes = Counter()
        self.successes = Counter()

    def add(self, records):
        for record in records:
            self.outcomes[record.outcome] += 1
            if record.outcome not in (REFUSED, BUSY):
                self.successes[record.operation] += 1
            if record.outcome == WRITE:
                role = record.source.partition("-")[0]
                self.successes[f"writes by {role} workers"] += 1

    @property
    def operations(self):
        return sum(self.outcomes[outcome] for outcome in OPERATION_OUTCOMES)

    def missing(self, config, only_roles=None):
        """Return the required parts of the workload that have not succeeded at least once."""
        if only_roles:
            required = {f"writes by {role} workers" for role in {*only_roles} - {"reader", "idle"}}
            if "heartbeat" in only_roles:
                required |= {"stale write rejected", "SIGKILL"}
            return sorted(required - self.successes.keys())
        required = set(REQUIRED)
        required.update(f"writes by {role} workers" for role in CONSUMER_ROLES)
        if config.has_idle_checkpoints:
            required.add("WAL restart beside idle workers")
        if config.copy_in_block:
            required.add("copy in block")
        if config.copy_in_thread:
            required.add("copy in thread")
        return sorted(required - self.successes.keys())

    def summary(self, seconds):
        counts = ", ".join(f"{self.outcomes[name]:,} {name}" for name in OPERATION_OUTCOMES)
        return (
            f"{self.operations:,} operations in {seconds:.0f} s "
            f"({self.operations / seconds:,.0f}/s): {counts}; "
            f"{self.outcomes[BUSY]:,} {BUSY} not counted"
        )

    def details(self):
        return ", ".join(f"{name} {count:,}" for name, count in sorted(self.successes.items()))
