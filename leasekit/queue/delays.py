"""Explain why a job or a schedule is overdue, from what the workers have stored."""

from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from functools import cached_property
from typing import NamedTuple

from leasekit.backends.base import Backend, Query
from leasekit.queue.activity import ScheduleStatus, WorkerStatus
from leasekit.queue.job_status import OPEN_STATES, Job, StatusRow, read_lock_holders
from leasekit.records.events.model import format_seconds
from leasekit.records.jobs import report_sql
from leasekit.records.jobs.names import quoted
from leasekit.util.times import from_unix_ms


class Explanation(NamedTuple):
    """A value of `Problem.cause`, and the text for people."""

    cause: str | None
    text: str


class OverdueJobs(NamedTuple):
    """What decides why some jobs have not started."""

    queue: str
    task: str | None
    held_lock: str | None = None
    were_left: bool = False  # by a worker whose function could not take their arguments
    were_set_aside: bool = False  # because their lock was held


class Delays:
    """Explains the delays in one report. `workers` is None if this role may not read them."""

    def __init__(
        self, backend: Backend, now: int, workers: Sequence[WorkerStatus] | None, max_age: timedelta
    ) -> None:
        self._backend = backend
        self._now = from_unix_ms(now)
        self._workers = workers
        self._max_age = max_age

    @cached_property
    def _running(self) -> list[Job]:
        """The running jobs of all queues, the oldest attempt first."""
        now, (rows,) = self._backend.scan((report_sql.STATUS_OF_RUNNING_JOBS, {}))
        return [StatusRow._make(row).to_job(now) for row in rows]

    @cached_property
    def lock_holders(self) -> Mapping[str, Job]:
        """The job that has each lock."""
        return read_lock_holders(self._backend)

    def explain_jobs(self, jobs: OverdueJobs) -> Explanation:
        """Explain why jobs have not started."""
        queue, task, held_lock, were_left, were_set_aside = jobs
        if absence := self._explain_absence(queue, task):
            return absence
        if were_left:
            text = f"no live worker has a version of task {task!r} that takes these arguments"
            return Explanation("unknown task", f"{text}; `leases log NAME` shows why")
        if held_lock:
            holder = self._describe_job(self.lock_holders[held_lock])
            return Explanation("lock", f"the lock {held_lock!r} is held by {holder}")
        return self._explain_load(queue, task, has_lock=were_set_aside)

    def explain_schedule(self, schedule: ScheduleStatus) -> Explanation:
        """Explain why a schedule has not got its run."""
        if absence := self._explain_absence(schedule.queue, schedule.task):
            return absence
        run = self._read_job(schedule.last_run) if schedule.last_run else None
        if run is None or run.state not in OPEN_STATES:
            return self._explain_load(schedule.queue, schedule.task)
        if not run.due_seconds:
            text = f"its last run has not ended: {self._describe_job(run)}"
            return Explanation("unfinished run", text)
        held_lock = run.lock if run.lock in self.lock_holders else None
        cause, text = self.explain_jobs(OverdueJobs(schedule.queue, schedule.task, held_lock))
        return Explanation(cause, f"its last run is waiting, because {text}")

    def _read_job(self, name: str) -> Job | None:
        query: Query = report_sql.STATUS_OF_JOB, {"name": name, "queue": None}
        now, (rows,) = self._backend.read(query)
        return StatusRow._make(rows[0]).to_job(now) if rows else None

    def _explain_absence(self, queue: str, task: str | None) -> Explanation | None:
        """Return None if a live worker could take the job, or if the workers are not known."""
        if self._workers is None or self._list_capable(queue, task):
            return None
        of_queue = [worker for worker in self._workers if queue in worker.queues]
        absent = [worker for worker in of_queue if _knows(worker, task)]
        note = ""
        if latest := max(absent, key=lambda worker: worker.seen_at, default=None):
            note = f" ({latest.id} is {latest.state}, last seen {self._age(latest.seen_at)} ago)"
        heard = {worker.id for worker in self._workers if worker.state != "lost"}
        unheard = (job for job in self._running if job.owner not in heard)
        if job := next((job for job in unheard if job.queue == queue), None):
            note += (
                f"; {self._describe_job(job)}, still has its lease, so that worker can also be "
                "alive and unable to write its row, as during a long transaction on SQLite"
            )
        if not any(worker.state == "live" for worker in of_queue):
            return Explanation("no worker", f"no live worker serves queue {queue!r}{note}")
        lack = f"knows task {task!r}" if task else "takes plain jobs, which belong to no task"
        return Explanation("unknown task", f"no live worker of queue {queue!r} {lack}{note}")

    def _explain_load(self, queue: str, task: str | None, *, has_lock: bool = False) -> Explanation:
        if not (workers := self._list_capable(queue, task)):
            return Explanation(None, "the cause is unknown, because the workers cannot be read")
        served = {(worker.id, each) for worker in workers for each in worker.queues}
        running = [job for job in self._running if (job.owner, job.queue) in served]
        latest = max(workers, key=lambda worker: worker.seen_at)
        seen = f"{latest.id} was last seen {self._age(latest.seen_at)} ago"
        slot_count = sum(worker.slots for worker in workers)
        if has_lock and len(running) < slot_count:  # which is between two holders
            return Explanation("lock", f"they take turns on a lock ({seen})")
        if not running:  # which also happens just before a worker counts as lost
            text = f"no worker of queue {queue!r} takes jobs; {seen}, and may be dead or paused"
            return Explanation("no worker", text)
        old = [job for job in running if self._now - (job.started_at or self._now) > self._max_age]
        if len(old) >= slot_count:
            text = f"every slot has a run that has not ended, such as {self._describe_job(old[0])}"
            return Explanation("unfinished run", text)
        load = f"{len(running)} of {slot_count} slots busy"
        return Explanation("backlog", f"queue {queue!r} has a backlog, with {load} ({seen})")

    def is_abandoned(self, schedule: ScheduleStatus) -> bool:
        """Return whether no worker looks at a schedule any longer, or is about to."""
        is_served = self._list_capable(schedule.queue, schedule.task)
        return not is_served and self._now - schedule.next_at > self._max_age

    def _list_capable(self, queue: str, task: str | None) -> list[WorkerStatus]:
        """Return the live workers that could run a job."""
        live = (worker for worker in self._workers or () if worker.state == "live")
        return [worker for worker in live if queue in worker.queues and _knows(worker, task)]

    def _describe_job(self, job: Job) -> str:
        if job.state == "waiting" and job.seconds:
            return f"{quoted(job.name)}, which is due again in {format_seconds(job.seconds)}"
        if job.state != "running" or job.started_at is None:
            return f"{quoted(job.name)}, which is {job.state}, but whose handler may be running"
        return f"{quoted(job.name)}, running on {job.owner} for {self._age(job.started_at)}"

    def _age(self, time: datetime) -> str:
        return format_seconds(max(1, round((self._now - time).total_seconds())))


def _knows(worker: WorkerStatus, task: str | None) -> bool:
    return task is None if worker.tasks is None else task in worker.tasks
