"""`Tasks`: the registry of an application's tasks, with its decorator and its worker."""

from collections.abc import Callable, Iterable
from datetime import timedelta, tzinfo
from typing import Any, Concatenate, Final, overload

from leasekit.holds.held import Held
from leasekit.queue.tasks.arguments import TaskSignature
from leasekit.queue.tasks.database import CurrentDatabase, DatabaseSource
from leasekit.queue.tasks.task import Definition, Task, new_task
from leasekit.queue.tasks.timetables import check_schedule
from leasekit.records.jobs.names import check_job_name
from leasekit.records.jobs.new_jobs import check_new_jobs
from leasekit.records.schema import DEFAULT_QUEUE
from leasekit.util.callables import check_function
from leasekit.util.durations import check_limit, wait_seconds
from leases import check_int, check_name
lazy from leasekit.queue.tasks.worker import TaskWorker
lazy from leasekit.queue.worker.dispatch import AsyncHook, Hook

MAX_NAME_LENGTH: Final = 200  # characters


class Tasks:
    """The tasks of an application. Creating it opens nothing, so a module can do so on import.

    Args:
        db: Database path, URL or handle, or a function that returns one. The function is called
            at each use, so a test can switch databases. The default is the value that the
            `LEASES_DB` environment variable has at each use. The object keeps its connections
            open, as a handle does.
        keep: The default of each task's `keep`.
    """

    def __init__(
        self, db: DatabaseSource = None, *, keep: float | timedelta = timedelta(days=30)
    ) -> None:
        self._database = CurrentDatabase(db)
        self._keep_seconds = wait_seconds(keep, "keep")
        self._definitions: dict[str, Definition] = {}

    @overload
    def task[**Arguments, Result](
        self, function: Callable[Concatenate[Held, Arguments], Result], /
    ) -> Task[Arguments, Result]: ...

    @overload
    def task[**Arguments, Result](
        self,
        /,
        *,
        name: str | None = None,
        queue: str = DEFAULT_QUEUE,
        priority: int = 0,
        attempts: int = 5,
        limit: float | timedelta | None = None,
        lock: str | None = None,
        cron: str | None = None,
        timezone: str | tzinfo | None = None,
        every: float | timedelta | None = None,
        on_give_up: Task[..., Any] | str | None = None,
        keep: float | timedelta | None = None,
    ) -> Callable[[Callable[Concatenate[Held, Arguments], Result]], Task[Arguments, Result]]: ...

    def task(
        self,
        function: Callable[..., Any] | None = None,
        /,
        *,
        name: str | None = None,
        queue: str = DEFAULT_QUEUE,
        priority: int = 0,
        attempts: int = 5,
        limit: float | timedelta | None = None,
        lock: str | None = None,
        cron: str | None = None,
        timezone: str | tzinfo | None = None,
        every: float | timedelta | None = None,
        on_give_up: Task[..., Any] | str | None = None,
        keep: float | timedelta | None = None,
    ) -> Any:
        """Register a function or a coroutine function, as `@tasks.task` or `@tasks.task(...)`.

        The function takes the job's `Held`, and then the arguments of `Task.add`. It cannot have
        `*args` or other positional-only parameters. Its return value and its exceptions count as
        those of a handler of `leasekit.work`.

        Args:
            function: The function, if the decorator has no options.
            name: The name that the task's jobs store, of up to 200 printable characters. The
                default is the function's `__name__`. If you rename a function, pass its old name.
            queue: Name of the queue to which its jobs are added.
            priority: Of a queue's jobs that are due, those with the highest priority run first.
            attempts: Maximum number of attempts per job, counted across all workers.
            limit: Maximum run time of an attempt in seconds, or `None` for no limit.
            lock: Jobs with the same lock run one at a time, even those of different tasks. The
                text can contain parameters in braces, as in `"user/{user_id}"`.
            cron: Adds a job without arguments at the times of this five-field expression.
            timezone: The IANA name or the `ZoneInfo` of the zone for `cron`. The default is UTC.
            every: Adds such a job at each multiple of this many seconds since the Unix epoch.
            on_give_up: A task, or its name, that runs when a job of this one is given up or
                becomes unknown. It takes `(held, name, state, reason, arguments)`, and its lock can
                use only `name` and `state`.
            keep: Seconds after which a worker removes a job that is done, with its result, unless
                `Task.using` has named it. It can be `math.inf`. The default is that of `Tasks`.

        Returns:
            The `Task`, or a decorator that returns it.

        Raises:
            TypeError: The function's signature does not suit a task, its schedule or `on_give_up`.
            ValueError: Another task has the same name, or an option is invalid.
        """
        check_new_jobs((), None, queue, 0, priority)
        check_int("attempts", attempts, 1)
        limit_seconds = check_limit(limit)
        timetable = check_schedule(cron, every, timezone)
        hook_name = None if on_give_up is None else self._find_hook(on_give_up)
        keep_seconds = self._keep_seconds if keep is None else wait_seconds(keep, "keep")

        def register(function: Callable[..., Any]) -> Task[..., Any]:
            check_function("a task", function)
            task_name = getattr(function, "__name__", "") if name is None else name
            self._check_new_name(task_name)
            signature = TaskSignature(task_name, function, lock)
            if timetable:
                _check_needs_no_arguments(signature)
            definition = self._definitions[task_name] = Definition(
                name=task_name,
                function=function,
                signature=signature,
                queue=queue,
                priority=int(priority),
                max_attempts=attempts,
                limit_seconds=limit_seconds,
                timetable=timetable,
                on_give_up=hook_name,
                keep_seconds=keep_seconds,
            )
            return new_task(definition, self._database)

        return register if function is None else register(function)

    def _check_new_name(self, name: str) -> None:
        check_name("a task's name", name)
        check_job_name(f"{name}/")
        if len(name) > MAX_NAME_LENGTH or not name.isprintable():
            raise ValueError(
                f"a task's name must have up to {MAX_NAME_LENGTH} printable characters"
            )
        if name in self._definitions:
            raise ValueError(f"there is already a task named {name!r}; pass another as name=")

    def _find_hook(self, hook: Task[..., Any] | str) -> str:
        """Return its name. The worker checks one that is given as text, and may come later."""
        if isinstance(hook, str):
            return hook
        if not (isinstance(hook, Task) and hook._database is self._database):
            raise TypeError(f"on_give_up must be a task of the same Tasks, not {hook!r}")
        hook._definition.signature.check_is_hook()
        return hook._definition.name

    def work(
        self,
        *,
        queues: Iterable[str] | None = None,
        concurrency: int = 1,
        forever: bool = False,
        grace: float | timedelta | None = None,
        ttl: float | timedelta = 30.0,
        around: Hook | None = None,
    ) -> list[str]:
        """Run the jobs of the registered tasks, and add the runs of their schedules.

        The worker behaves as that of `leasekit.work`, and raises the same exceptions. It ignores
        plain jobs, and those of tasks that it does not know. If any task is a coroutine function,
        the worker runs an event loop for those, and calls the others on threads.

        Args:
            queues: The names of the queues to serve. The default is those of all the tasks.
            concurrency: Maximum number of jobs to run at once, from 1 to 256.
            forever: Whether to wait for new jobs. Otherwise, the worker adds the scheduled runs
                that are due at its start, and returns when none of its jobs is waiting or running.
            grace: Seconds that running jobs get to finish after SIGTERM. It requires the main
                thread.
            ttl: Lease duration in seconds, at least 0.1. The lease is renewed automatically.
            around: A function that takes the `Held` and returns a context manager, in which the
                task then runs.

        Returns:
            The names of the jobs that this call gave up or made unknown.

        Raises:
            ValueError: No task is registered, or a queue has neither a task nor a job.
        """
        return self._new_worker(queues, concurrency, forever, grace, ttl).work(around)

    async def work_async(
        self,
        *,
        queues: Iterable[str] | None = None,
        concurrency: int = 1,
        forever: bool = False,
        grace: float | timedelta | None = None,
        ttl: float | timedelta = 30.0,
        around: AsyncHook | None = None,
    ) -> list[str]:
        """Like `work`, on the running event loop. It stops as `leasekit.coroutines.work` does.

        Args:
            queues: The names of the queues to serve.
            concurrency: Maximum number of jobs to run at once.
            forever: Whether to wait for new jobs.
            grace: Seconds that running jobs get to finish after SIGTERM.
            ttl: Lease duration in seconds.
            around: Its context manager can be asynchronous if the task is a coroutine function.

        Returns:
            The names of the jobs that this call gave up or made unknown.
        """
        return await self._new_worker(queues, concurrency, forever, grace, ttl).work_async(around)

    def _new_worker(
        self,
        queues: Iterable[str] | None,
        concurrency: int,
        forever: bool,
        grace: float | timedelta | None,
        ttl: float | timedelta,
    ) -> TaskWorker:
        definitions, db = self._definitions.copy(), self._database.find()
        return TaskWorker(definitions, db, queues, concurrency, forever, grace, ttl)


def _check_needs_no_arguments(signature: TaskSignature) -> None:
    try:
        signature.find_lock(signature.bind((), {}))
    except TypeError as error:
        raise TypeError(f"{error}; a scheduled run gets no arguments") from None
