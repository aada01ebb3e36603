"""Decide when a worker removes the jobs that have outlasted `keep`."""

import math
import time
from collections.abc import Collection, Sequence
from typing import Final

from leasekit.backends.base import Session
from leasekit.queue.tasks.definition import Definition
from leasekit.records.tasks.removal import Sweep, list_done_tasks, remove_lapsed_locks

MIN_PAUSE_SECONDS: Final = 1.0  # between two passes
MAX_PAUSE_SECONDS: Final = 60.0
SLICE_SECONDS: Final = 0.01  # after which the worker turns to its jobs
FULL_PAUSE_FACTOR: Final = 20  # many jobs that must stay then take little of the worker's time


class Cleaner:
    """Makes passes over the done jobs in a worker's queues.

    A pass skips the jobs that are locked or referenced, or whose parents are unfinished. Only a
    *full* pass reads those again. With a short `keep`, the passes in between read only the jobs
    that have expired since the previous one.
    """

    def __init__(self) -> None:
        self._keep_seconds: dict[str, float] = {}
        self._queues: Sequence[str] = ()
        self._sweeps: list[Sweep] | None = None  # that remain of the current pass
        self._cutoffs: dict[tuple[str, str], int] = {}  # of the previous one, by queue and task
        self._full_pass_at = -math.inf
        self._busy_seconds = 0.0  # since the latest full pass began

    def serve(self, tasks: Collection[Definition], queues: Sequence[str]) -> None:
        """Set the tasks and the queues, at the start and after each change."""
        self._keep_seconds = {
            task.name: task.keep_seconds for task in tasks if task.keep_seconds < math.inf
        }
        self._queues = queues

    def remove_old_jobs(self, session: Session) -> float:
        """Do a short part of a pass. Return the seconds until the next call."""
        started = time.monotonic()
        if self._sweeps is None:
            self._sweeps = self._plan(session)
        while self._sweeps:
            if not self._sweeps[-1].step(session):
                self._sweeps.pop()
            elif time.monotonic() - started > SLICE_SECONDS:
                break
        self._busy_seconds += time.monotonic() - started
        if self._sweeps:
            return 0.0
        self._sweeps = None
        return max(MIN_PAUSE_SECONDS, min([MAX_PAUSE_SECONDS, *self._keep_seconds.values()]))

    def _plan(self, session: Session) -> list[Sweep]:
        pause = max(MAX_PAUSE_SECONDS, FULL_PAUSE_FACTOR * self._busy_seconds)
        if time.monotonic() >= self._full_pass_at + pause:
            remove_lapsed_locks(session)
            self._cutoffs, self._full_pass_at, self._busy_seconds = {}, time.monotonic(), 0.0
        sweeps, cutoffs = [], {}
        for queue in self._queues if self._keep_seconds else ():
            now, tasks = list_done_tasks(session, queue)
            for task in self._keep_seconds.keys() & tasks:
                cutoff = cutoffs[queue, task] = now - round(
                    min(self._keep_seconds[task] * 1000, now)
                )
                sweeps.append(Sweep(queue, task, self._cutoffs.get((queue, task), 0), cutoff))
        self._cutoffs = cutoffs
        return sweeps
