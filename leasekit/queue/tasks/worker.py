"""The queue's worker, set up to serve the tasks of one registry."""

from collections.abc import Iterable, Mapping
from datetime import timedelta
from functools import partial
from inspect import iscoroutinefunction
from typing import Any, cast
lazy import asyncio

from leasekit.backends.handle import Database
from leasekit.holds.held import Held
from leasekit.queue.tasks.calls import new_handler, new_hook_job
from leasekit.queue.tasks.chores import Chores
from leasekit.queue.tasks.task import Definition
from leasekit.queue.work import run_handlers
from leasekit.queue.worker.attempt import Attempt
from leasekit.queue.worker.dispatch import AsyncHook, Hook, combine, combine_async
from leasekit.queue.worker.loop import Worker
from leasekit.queue.worker.reporting import Reporter
from leasekit.queue.worker.settings import check_settings
from leasekit.queue.worker.sigterm import handle_sigterm
from leasekit.records.jobs.claims import Claim
from leasekit.records.jobs.queues import has_jobs
from leasekit.records.jobs.selection import JobRules, Selection
lazy from leasekit.queue.worker.mixed_executor import MixedExecutor


class TaskWorker(Worker):
    """`Tasks.work` describes the arguments."""

    def __init__(
        self,
        tasks: Mapping[str, Definition],
        db: Database,
        queues: Iterable[str] | None,
        concurrency: int,
        forever: bool,
        grace: float | timedelta | None,
        ttl: float | timedelta,
    ) -> None:
        if not tasks:
            raise ValueError("no task is registered; import the modules that define the tasks")
        if isinstance(queues, str):
            raise TypeError(f"queues must be a list of names, as in queues=[{queues!r}]")
        own_queues = [task.queue for task in tasks.values()]
        settings = check_settings(
            queues=own_queues if queues is None else list(queues),
            concurrency=concurrency,
            forever=forever,
            grace=grace,
            output=None,
            attempts=1,  # each task has its own rules
            ttl=ttl,
            limit=None,
            db=db,
        )
        if not settings.queues:
            raise ValueError("queues must not be empty")
        for queue in settings.queues:  # it can have the jobs of a task whose queue has changed
            if queue not in own_queues and not has_jobs(settings.backend, queue):
                raise ValueError(f"neither a task nor a job is in a queue named {queue!r}")
        selection = Selection({name: _to_rules(task, tasks) for name, task in tasks.items()})
        super().__init__(settings._replace(selection=selection), Reporter())
        chores = Chores(tasks.values(), forever=settings.forever)
        self.chores = dict.fromkeys((chores.add_runs, chores.remove_old_jobs), 0.0)
        self._handlers: dict[str | None, Any] = {
            name: new_handler(task) for name, task in tasks.items()
        }
        self._coroutines = {
            name for name, task in tasks.items() if iscoroutinefunction(task.function)
        }

    def work(self, around: Hook | None) -> list[str]:
        """Implement `Tasks.work`."""
        if not self._coroutines:
            return run_handlers(self, combine(self._call, around), has_hook=around is not None)
        if asyncio._get_running_loop():
            raise RuntimeError("an event loop is already running; await tasks.work_async()")
        return asyncio.run(self.work_async(around))

    async def work_async(self, around: AsyncHook | None) -> list[str]:
        """Implement `Tasks.work_async`."""
        call = combine(self._call, cast(Hook, around))
        call_async = combine_async(self._call, around)
        with handle_sigterm(
            self, by_default=self.settings.forever or self.settings.concurrency > 1
        ):
            return await MixedExecutor(self, call_async, call, self._is_coroutine).run()

    def _call(self, held: Held) -> Any:
        return self._handlers[cast(Claim, held._claim).job.task.name](held)

    def _is_coroutine(self, attempt: Attempt) -> bool:
        return attempt.claimed.task.name in self._coroutines


def _to_rules(task: Definition, tasks: Mapping[str, Definition]) -> JobRules:
    if task.on_give_up is None:
        return JobRules(task.max_attempts, task.limit_seconds)
    if (hook := tasks.get(task.on_give_up)) is None:
        raise ValueError(f"on_give_up of task {task.name!r} names no task: {task.on_give_up!r}")
    hook.signature.check_is_hook()
    return JobRules(task.max_attempts, task.limit_seconds, partial(new_hook_job, hook))
