"""What a worker of tasks does between its jobs: add the scheduled runs, and remove old jobs."""

import math
from collections.abc import Collection
from functools import partial
from typing import Final

from leasekit.backends.base import Session
from leasekit.queue.tasks.task import Definition
from leasekit.records.jobs.transitions import Origin
from leasekit.records.tasks.removal import remove_expired
from leasekit.records.tasks.schedules import Schedule, add_due_runs

MAX_SCHEDULE_SECONDS: Final = 10.0  # between two looks at the database's clock, which can be set
MIN_REMOVAL_SECONDS: Final = 1.0  # between two searches for old jobs
MAX_REMOVAL_SECONDS: Final = 60.0


class Chores:
    """Each method does a short piece of its work, and returns the seconds until its next call."""

    def __init__(self, tasks: Collection[Definition], *, forever: bool) -> None:
        self._forever = forever
        self._schedules = {
            task.name: Schedule(
                task.timetable,
                task.queue,
                partial(task.new_job, arguments={}, origin=Origin.GENERATED),
            )
            for task in tasks
            if task.timetable
        }
        self._expiring = [task for task in tasks if task.keep_seconds < math.inf]
        self._unsearched: list[Definition] = []

    def add_runs(self, session: Session) -> float:
        """Add the scheduled runs that are due. A worker that exits does so only at its start."""
        if not self._schedules:
            return math.inf
        delay_ms = add_due_runs(session, self._schedules)
        return min(delay_ms / 1000, MAX_SCHEDULE_SECONDS) if self._forever else math.inf

    def remove_old_jobs(self, session: Session) -> float:
        """Remove the jobs that have outlasted `keep`, but stop after one full page."""
        self._unsearched = self._unsearched or self._expiring.copy()
        while self._unsearched:
            task = self._unsearched[-1]
            if remove_expired(session, task.name, task.keep_seconds):
                return 0.0
            self._unsearched.pop()
        shortest_keep = min((task.keep_seconds for task in self._expiring), default=math.inf)
        return min(max(shortest_keep, MIN_REMOVAL_SECONDS), MAX_REMOVAL_SECONDS)
