"""Pause and kill the workers of tasks at random."""

import time
from collections import Counter

SECONDS = 8
TTL_SECONDS = 0.4


def inject_faults(workers, add_jobs, rng):
    """Return what `add_jobs(rng)` has listed meanwhile, and the number of faults of each kind."""
    added, faults, deadline = [], Counter(), time.monotonic() + SECONDS
    while time.monotonic() < deadline:
        added += add_jobs(rng)
        time.sleep(rng.uniform(0.02, 0.15))
        victim, fault = rng.choice(workers.current), rng.choice(["pause", "kill"])
        faults[fault] += 1
        if fault == "kill":
            victim.kill()
            workers.replace(victim)
        else:
            victim.pause()
            time.sleep(rng.uniform(1, 3.5) * TTL_SECONDS)
            victim.resume()
    return added, faults
