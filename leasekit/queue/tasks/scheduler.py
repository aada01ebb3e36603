"""Decide when a worker looks at the schedules, and what it has to say about each."""

from collections.abc import Collection, Iterator
from typing import Final

from leasekit.backends.base import Parameters, Session
from leasekit.queue.tasks.definition import Definition
from leasekit.queue.worker.settings import WorkerSettings
from leasekit.records.tasks import sql
from leasekit.records.tasks.schedules import OtherVersions, Schedule, add_due_runs

MAX_SCHEDULE_SECONDS: Final = 10.0  # between two looks at the database's clock, which can be set


class Scheduler:
    """One worker's part in the schedules.

    A worker without `forever` adds runs at its start, and then only as long as a job from before
    that is unfinished. Otherwise its own runs could keep it from ever exiting.
    """

    def __init__(self) -> None:
        self._tasks: Collection[Definition] = ()
        self._looked_at: dict[tuple[str, str, str], int] = {}  # by queue, task and version
        self._start: Parameters | None = None  # of a worker without `forever`
        self._has_looked = False
        self._must_add = True

    def serve(self, tasks: Collection[Definition], settings: WorkerSettings) -> None:
        """Set the tasks, at the start and after each change."""
        self._tasks, self._settings = tasks, settings
        self.look_again()

    def look_again(self) -> None:
        """Let the next call add runs in any case, as after a crash of an earlier run."""
        self._must_add = True

    def add_runs(self, session: Session) -> float:
        """Add the runs that are due. Return the seconds until the next call."""
        timetables = {
            (task.queue, task.name): task.timetable for task in self._tasks if task.timetable
        }
        may_add = bool(timetables) and (self._settings.forever or self._may_add(session))
        schedules = [each for each in self._list_schedules() if may_add or not each.timetable]
        now = add_due_runs(session, schedules)
        self._has_looked, self._must_add = True, False
        if not may_add:
            return MAX_SCHEDULE_SECONDS
        self._looked_at = {(*key, each.version): now for key, each in timetables.items()}
        delay_ms = min(each.find_times(now)[1] for each in timetables.values()) - now
        return min(delay_ms / 1000, MAX_SCHEDULE_SECONDS)

    def _may_add(self, session: Session) -> bool:
        """Decide for a worker without `forever`."""
        if self._start is None:
            now, (((last_number,),),) = session.read((sql.GET_LAST_NUMBER, {}))
            self._start = {"started_at": now, "last_number": last_number}
        selection = self._settings.selection
        template, parameters = (
            selection.adapt(sql.HAS_EARLY_JOB),
            {**selection.parameters, "digest": selection.digest, **self._start},
        )
        return self._must_add or any(
            session.poll((template, {**parameters, "queue": queue}))
            for queue in self._settings.queues
        )

    def _list_schedules(self) -> Iterator[Schedule]:
        """Any worker adds runs, but only one that serves their queue changes other versions."""
        stays = self._settings.forever or self._has_looked
        others = OtherVersions.DELETE if stays else OtherVersions.RESTART
        served = self._settings.queues
        for task in self._tasks:
            if timetable := task.timetable:
                looked_at = self._looked_at.get((task.queue, task.name, timetable.version))
                rule = others if task.queue in served else OtherVersions.KEEP
                yield Schedule(task.queue, task.name, timetable, task.new_run, rule, looked_at)
            for queue in served:
                if not (timetable and queue == task.queue):
                    yield Schedule(queue, task.name, None, task.new_run, others, None)
