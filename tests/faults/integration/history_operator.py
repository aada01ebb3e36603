"""An operator who cancels, retries and resolves work at random, and keeps a journal."""

from functools import partial
from typing import Final

import leasekit
from leasekit.backends.retry import is_transient
from tests.faults.integration.effect_worker import STEP

_FROM_HELD: Final = "FROM lease WHERE deadline > 0 AND result IS NULL AND resource LIKE"
LIST_HELD_JOBS: Final = f"""
SELECT resource {_FROM_HELD} 'job/%'
AND resource IN (SELECT name FROM leases_queue WHERE state = 'open')
"""
LIST_HELD_NAMES: Final = f"SELECT resource {_FROM_HELD} 'recurring/%'"
LIST_CLOSED_JOBS: Final = "SELECT name FROM leases_queue WHERE state IN ('cancelled', 'given up')"
LIST_UNKNOWN_STEPS: Final = """
SELECT name, attempt FROM leases_effect JOIN leases_queue USING (name)
WHERE leases_queue.state = 'unknown'
"""


class Operator:
    """Chooses targets in such a way that each acknowledged action has changed something.

    Only this operator cancels and retries. If a worker finishes the target first, the call raises.
    """

    def __init__(self, database, journal, rng):
        self._database = database
        self._journal = journal
        self._random = rng

    def cancel_job(self):
        self._act(LIST_HELD_JOBS, "cancelled", leasekit.cancel)

    def cancel_hold(self):
        self._act(LIST_HELD_NAMES, "cancelled", leasekit.cancel)

    def retry(self):
        self._act(LIST_CLOSED_JOBS, "retried", leasekit.retry)

    def resolve(self):
        def resolve(name, attempt):
            leasekit.resolve(name, STEP, attempt=attempt, done="resolved")

        self._act(LIST_UNKNOWN_STEPS, "resolved", resolve)

    def _act(self, query, event, action):
        targets = sorted(self._database.execute(query))
        if not targets:
            return
        target = self._random.choice(targets)
        record = partial(self._journal.write, "acted", name=target[0], event=event)
        try:
            action(*target)
        except leasekit.Done, ValueError:
            return
        except Exception as error:
            if not is_transient(error):
                raise
            record(is_certain=False)
        else:
            record(is_certain=True)
