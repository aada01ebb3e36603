"""`Tasks`: the registry of an application's tasks, with its decorator and its worker."""

from collections.abc import Callable, Iterable, Sequence
from datetime import timedelta, tzinfo
from functools import update_wrapper
from typing import Any, Final, overload

from leasekit.queue.tasks.arguments import TaskSignature
from leasekit.queue.tasks.database import CurrentDatabase, DatabaseSource
from leasekit.queue.tasks.definition import Catalog, Definition
from leasekit.queue.tasks.task import Task
from leasekit.queue.tasks.timetables import check_schedule
from leasekit.records.jobs.names import check_job_name, check_queue_name
from leasekit.records.jobs.new_jobs import check_delay, check_priority
from leasekit.records.schema import DEFAULT_QUEUE
from leasekit.util.callables import check_function, check_takes_held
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
        around: The default of `around` in `work` and `work_async`, which `leases work --tasks`
            uses too.
    """

    _task_class: type[Task[..., Any]] = Task

    def __init__(
        self,
        db: DatabaseSource = None,
        *,
        keep: float | timedelta = timedelta(days=30),
        around: AsyncHook | None = None,
    ) -> None:
        self._database = CurrentDatabase(db)
        self._keep_seconds = wait_seconds(keep, "keep")
        if around is not None:
            check_function("around", around)
            check_takes_held("around", around)
        self._around = around
        self._catalog = Catalog()

    @overload
    def task[**Call, Result](self, function: Callable[Call, Result], /) -> Task[Call, Result]: ...

    @overload
    def task[**Call, Result](
        self,
        /,
        *,
        name: str | None = None,
        queue: str | None = None,
        priority: int = 0,
        attempts: int = 5,
        backoff: float | timedelta | Sequence[float | timedelta] | None = None,
        limit: float | timedelta | None = None,
        lock: str | None = None,
        unique: bool = False,
        cron: str | None = None,
        timezone: str | tzinfo | None = None,
        every: float | timedelta | None = None,
        on_give_up: Task[..., Any] | str | None = None,
        keep: float | timedelta | None = None,
    ) -> Callable[[Callable[Call, Result]], Task[Call, Result]]: ...

    def task(
        self,
        function: Callable[..., Any] | None = None,
        /,
        *,
        name: str | None = None,
        queue: str | None = None,
        priority: int = 0,
        attempts: int = 5,
        backoff: float | timedelta | Sequence[float | timedelta] | None = None,
        limit: float | timedelta | None = None,
        lock: str | None = None,
        unique: bool = False,
        cron: str | None = None,
        timezone: str | tzinfo | None = None,
        every: float | timedelta | None = None,
        on_give_up: Task[..., Any] | str | None = None,
        keep: float | timedelta | None = None,
    ) -> Any:
        """Register a function or a coroutine function, as `@tasks.task` or `@tasks.task(...)`.

        The function takes the arguments of `Task.add`. If its first parameter is named `held`,
        `_held` or `_`, or is annotated as `Held`, that gets the job's `Held`. It cannot have
        `*args` or other positional-only parameters. Its return value and its exceptions count as
        those of a handler of `leasekit.work`.

        Running workers serve the task too. A new definition of the same top-level function, as in
        a notebook, replaces its task. Stacked decorators make a task each, with its own options.

        Args:
            function: The function, if the decorator has no options.
            name: The name that the task's jobs store, of up to 200 printable characters. The
                default is the function's `__name__`. If you rename a function, pass its old name.
            queue: Name of the queue to which its jobs are added. The default is `"default"` or,
                when it runs as a hook, the queue of the failed job.
            priority: Of a queue's jobs that are due, those with the highest priority run first.
            attempts: Maximum number of attempts per job, counted across all workers.
            backoff: The seconds to wait after the first failed attempt, the second and so on. The
                last delay repeats, and a single one serves too. The default is 1, 4, 16 and so on,
                up to an hour.
            limit: Maximum run time of an attempt in seconds, or `None` for no limit.
            lock: Jobs with the same lock run one at a time, even those of different tasks. The
                text can contain parameters in braces, as in `"user/{user_id}"`.
            unique: Whether jobs with equal arguments share a run if they are due when it starts,
                and never run at the same time.
            cron: Adds a job without arguments at the times of this five-field expression, or of a
                name such as `"@daily"`.
            timezone: The IANA name or the `ZoneInfo` of the zone for `cron`. The default is UTC.
            every: Adds such a job at each multiple of this many seconds since the Unix epoch.
            on_give_up: A task, or its name, that runs when a job of this one is given up or
                becomes unknown. It takes `(name, state, reason, arguments)`, after any `Held`, and
                its lock can use only `name` and `state`.
            keep: Seconds after which a worker removes a job that is done, with its result, unless
                `Task.using` has named it. It can be `math.inf`. The default is that of `Tasks`.

        Returns:
            The `Task`, or a decorator that returns it.

        Raises:
            TypeError: The function's signature does not suit a task, its schedule or `on_give_up`.
            ValueError: Another task has the same name, or an option is invalid.
        """
        check_queue_name(DEFAULT_QUEUE if queue is None else queue)
        priority = check_priority(priority)
        check_int("attempts", attempts, 1)
        backoff_ms = _check_backoff(backoff)
        if not isinstance(unique, bool):
            raise TypeError(f"unique must be a bool, not {type(unique).__name__}")
        limit_seconds = check_limit(limit)
        timetable = check_schedule(cron, every, timezone)
        hook_name = None if on_give_up is None else self._find_hook(on_give_up)
        keep_seconds = self._keep_seconds if keep is None else wait_seconds(keep, "keep")

        def register(function: Callable[..., Any]) -> Task[..., Any]:
            check_function("a task", function)
            if isinstance(function, Task):
                function = _unstack(function, lock)
            task_name = getattr(function, "__name__", "") if name is None else name
            _check_task_name(task_name)
            signature = TaskSignature(task_name, function, lock)
            if timetable:
                _check_needs_no_arguments(signature)
            definition = Definition(
                name=task_name,
                function=function,
                signature=signature,
                queue=queue or DEFAULT_QUEUE,
                has_own_queue=queue is not None,
                priority=priority,
                max_attempts=attempts,
                backoff_ms=backoff_ms,
                limit_seconds=limit_seconds,
                is_unique=unique,
                timetable=timetable,
                on_give_up=hook_name,
                keep_seconds=keep_seconds,
            )
            self._catalog.add(definition)
            return self._new_task(definition)

        return register if function is None else register(function)

    def _new_task(self, definition: Definition) -> Task[..., Any]:
        """Return the object that stands for a decorated function."""
        task = self._task_class()
        update_wrapper(task, definition.function, updated=())
        task._definition, task._database = definition, self._database
        return task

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
        wait: bool = True,
        grace: float | timedelta | None = None,
        ttl: float | timedelta = 30.0,
        around: Hook | None = None,
    ) -> list[str]:
        """Run the jobs of the registered tasks, and add the runs of their schedules.

        The worker behaves as that of `leasekit.work`, and raises the same exceptions. It ignores
        plain jobs, and logs the tasks whose jobs it leaves because it does not know them. If any
        task is a coroutine function, the worker runs an event loop for those, and calls the others
        on threads.

        Args:
            queues: The names of the queues to serve. The default is those of all the tasks.
            concurrency: Maximum number of jobs to run at once, from 1 to 256.
            forever: Whether to wait for new jobs. Otherwise, the worker returns when none of its
                jobs is waiting or running. It adds scheduled runs at its start, and for as long as
                a job from before that is unfinished.
            wait: Whether to wait for delays, for retries and for jobs that other workers are
                running. Otherwise, the worker returns when it has run the jobs that are due, and
                waits only for their locks.
            grace: Seconds that running jobs get to finish after SIGTERM. It requires the main
                thread.
            ttl: Lease duration in seconds, at least 0.1. The lease is renewed automatically.
            around: A function that takes the `Held` and returns a context manager, in which the
                task then runs. The default is that of `Tasks`.

        Returns:
            The names of the jobs that this call gave up or made unknown.

        Raises:
            ValueError: No task is registered, or a queue has neither a task nor a job.
        """
        worker = self._new_worker(queues, concurrency, forever, grace, ttl, wait=wait)
        return worker.work(around or self._around)

    async def work_async(
        self,
        *,
        queues: Iterable[str] | None = None,
        concurrency: int = 1,
        forever: bool = False,
        wait: bool = True,
        grace: float | timedelta | None = None,
        ttl: float | timedelta = 30.0,
        around: AsyncHook | None = None,
    ) -> list[str]:
        """Like `work`, on the running event loop. It stops as `leasekit.coroutines.work` does.

        Args:
            queues: The names of the queues to serve.
            concurrency: Maximum number of jobs to run at once.
            forever: Whether to wait for new jobs.
            wait: Whether to wait for the jobs that are not due.
            grace: Seconds that running jobs get to finish after SIGTERM.
            ttl: Lease duration in seconds.
            around: Its context manager can be asynchronous if the task is a coroutine function.

        Returns:
            The names of the jobs that this call gave up or made unknown.
        """
        worker = self._new_worker(queues, concurrency, forever, grace, ttl, wait=wait)
        return await worker.work_async(around or self._around)

    def _new_worker(
        self,
        queues: Iterable[str] | None,
        concurrency: int,
        forever: bool,
        grace: float | timedelta | None,
        ttl: float | timedelta,
        *,
        wait: bool = True,
    ) -> TaskWorker:
        db = self._database.find()
        return TaskWorker(self._catalog, db, queues, concurrency, forever, grace, ttl, wait)


def _check_task_name(name: str) -> None:
    check_name("a task's name", name)
    check_job_name(f"{name}/")
    if len(name) > MAX_NAME_LENGTH or not name.isprintable():
        raise ValueError(f"a task's name must have up to {MAX_NAME_LENGTH} printable characters")


def _check_backoff(backoff: float | timedelta | Sequence[float | timedelta] | None) -> list[int]:
    if backoff is None:
        return []
    delays = backoff if isinstance(backoff, Sequence) else [backoff]
    if not (delays_ms := [check_delay(delay, "backoff") for delay in delays]):
        raise ValueError("backoff must not be empty")
    return delays_ms


def _unstack(inner: Task[..., Any], lock: str | None) -> Callable[..., Any]:
    """Return the function under stacked decorators."""
    if (inner_lock := inner._definition.signature.lock) not in (None, lock):
        raise ValueError(
            f"{inner!r} has the lock {inner_lock!r}; give the outer decorator the same"
        )
    return inner._definition.function


def _check_needs_no_arguments(signature: TaskSignature) -> None:
    try:
        signature.find_lock(signature.bind((), {}))
    except TypeError as error:
        raise TypeError(f"a scheduled run gets no arguments, but {error}") from None
