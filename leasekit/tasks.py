"""Tasks: decorated functions that run as jobs, with schedules, locks and a hook for failures.

    from leasekit.tasks import Tasks

    tasks = Tasks(db="jobs.db")

    @tasks.task(queue="mail", attempts=3, lock="user/{user_id}")
    def welcome(user_id: int) -> str: ...

    name = welcome.add(user_id=42)
    tasks.work(forever=True, concurrency=8)

A task's job is an ordinary one, so fences, effects, the history and the functions that manage the
queue apply to it. See docs/guides/tasks.md.
"""

from leasekit.queue.tasks.registry import Tasks
from leasekit.queue.tasks.task import Task

__all__ = ["Task", "Tasks"]
