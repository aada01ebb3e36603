"""A run without faults: many workers with `attempts=1` must run every job exactly once.

The workers use the default TTL. Their first jobs wait until each worker has one.
"""

import shutil
import tempfile
import time
from collections import Counter
from dataclasses import replace
from pathlib import Path

from tests.faults.stress.config import HANG_TIMEOUT_SECONDS, HEALTHY_ROLES
from tests.faults.stress.databases import SQLiteDatabase
from tests.faults.stress.faults import StressRound
from tests.faults.stress.records import facts_of, read_records
from tests.faults.stress.rounds import StressFailure

COUNT_DONE = "SELECT count(*) FROM leases_queue WHERE state = 'done'"
LIST_JOBS = "SELECT name, state, attempts, result FROM leases_queue"
LIST_OTHER_EVENTS = """
SELECT name, kind, detail FROM leases_event
WHERE kind NOT IN ('started', 'succeeded', 'effect_started', 'effect_done')
"""


class HealthyRound(StressRound):
    def __init__(self, config, database, jobs):
        super().__init__(config)
        self._database = database
        self._jobs = jobs

    def _run_workers(self, roles, seconds, log):
        self._wait_for_exit([self._supervisor.start("healthy", kind="producer", jobs=self._jobs)])
        workers = [self._supervisor.start("healthy", kind=role) for role in roles]
        self._wait_for_startup(workers)
        Path(self._config.directory, "go").touch()
        self._wait_for_exit(workers)

    def _wait_for_exit(self, workers):
        """Wait for as long as jobs are being completed."""
        done, deadline = None, time.monotonic() + HANG_TIMEOUT_SECONDS
        while self._supervisor.alive() and not self._supervisor.crashes():
            if time.monotonic() > deadline:
                previous, done = done, self._database.try_query(COUNT_DONE)
                if done == previous:
                    self._abort_hung(workers)
                deadline = time.monotonic() + HANG_TIMEOUT_SECONDS
            time.sleep(0.1)


def verify_healthy(records, query, jobs):
    """Yield all violations, in the form "kind: details"."""
    runs = Counter(name for (name,) in facts_of(records, "run"))
    stored = {name: tuple(rest) for name, *rest in query(LIST_JOBS)}
    for name in map(str, range(jobs)):
        if runs[name] != 1:
            yield f"job did not run exactly once: {name!r} ran {runs[name]} times"
        if stored.get(name) != ("done", 1, name):
            yield f"job is not done at its first attempt: {name!r} is {stored.get(name)}"
    for name, kind, detail in query(LIST_OTHER_EVENTS):
        yield f"unexpected {kind} event: {name!r} {detail}"


def run_healthy(base_config, tally, *, jobs, server=None):
    """Run that many jobs, on a temporary server or on SQLite, or raise StressFailure."""
    directory = tempfile.mkdtemp(prefix="leases-stress-", dir=base_config.directory)
    config = replace(base_config, directory=directory)
    database = server.create_database() if server else SQLiteDatabase(config)
    config = replace(config, server_url=database.url)
    violations = HealthyRound(config, database, jobs).run(HEALTHY_ROLES, seconds=0)
    records = list(read_records(directory))
    tally.add(records)
    with database.inspect(violations) as query:
        violations.extend(verify_healthy(records, query, jobs))
    if violations:
        raise StressFailure(violations, directory)
    shutil.rmtree(directory)
