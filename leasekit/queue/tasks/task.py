"""`Task`: a decorated function, and the adding of its jobs."""

import copy
from collections.abc import Callable, Mapping
from datetime import timedelta
from functools import partial, update_wrapper
from typing import Any, Concatenate, NamedTuple, Self

from leasekit.backends.handle import Database
from leasekit.backends.urls import locate_pooled
from leasekit.errors import mark_final
from leasekit.holds.calls import Phase, enclosing_calls
from leasekit.holds.effects.replay_rule import OPT_OUT, ReplayRule
from leasekit.holds.held import Held, enclosing_work, gate_of
from leasekit.queue import api
from leasekit.queue.tasks.arguments import TaskSignature
from leasekit.queue.tasks.database import CurrentDatabase
from leasekit.records import generated_names
from leasekit.records.jobs import values
from leasekit.records.jobs.names import check_job_name
from leasekit.records.jobs.new_jobs import JobOptions, NewJob, check_delay
from leasekit.records.jobs.transitions import Origin
from leasekit.util.synchronous import run_synchronously
lazy from leasekit.queue.shared_threads import add_in_thread
lazy from leasekit.records.tasks.schedules import Timetable
lazy from leasekit.sql import adding
lazy from leasekit.sql.adapters import adapt


class Definition(NamedTuple):
    """A function with the validated arguments of its decorator."""

    name: str
    function: Callable[..., Any]
    signature: TaskSignature
    queue: str
    priority: int
    max_attempts: int
    limit_seconds: float | None
    timetable: Timetable | None
    on_give_up: str | None  # the name of a task
    keep_seconds: float

    def new_job(
        self,
        name: str,
        arguments: Mapping[str, object],
        origin: Origin | None,
        delay_ms: int = 0,
    ) -> NewJob:
        """Return a job of this task. Raise TypeError or ValueError if it cannot be stored."""
        payload = values.encode(f"an argument of task {self.name!r}", arguments, is_payload=True)
        task = self.name, self.signature.find_lock(arguments), origin and origin.value
        return NewJob(name, JobOptions(self.queue, self.priority, delay_ms, payload, *task))


class Task[**Arguments, Result]:
    """A function that `Tasks.task` has decorated.

    Calling it runs the function at once, and requires a `Held` as the first argument. That lets
    one task use another as a part of its own job. If the task has a lock, the call raises
    `RuntimeError` unless that job has the same one. The attribute `__wrapped__` is the function
    itself.
    """

    _definition: Definition
    _database: CurrentDatabase
    _job_name: str | None = None
    _delay_ms = 0
    _connection: object = None
    _schema: str | None = None

    def __repr__(self) -> str:
        return f"<Task {self._definition.name!r}>"

    def __call__(self, held: Held, /, *args: Arguments.args, **kwargs: Arguments.kwargs) -> Result:
        """Run the function now."""
        if not isinstance(held, Held):
            raise TypeError(f"calling {self!r} requires a Held; to add a job, call its method add")
        signature = self._definition.signature
        if signature.has_lock:
            lock = signature.find_lock(signature.bind(args, kwargs))
            if lock != gate_of(held).lock_name:
                raise RuntimeError(
                    f"calling {self!r} requires the lock {lock!r}; give the calling task the same "
                    "lock, or add a job"
                )
        function: Callable[Concatenate[Held, Arguments], Result] = self._definition.function
        return function(held, *args, **kwargs)

    def add(self, /, *args: Arguments.args, **kwargs: Arguments.kwargs) -> str:
        """Add a job that calls the function with these arguments.

        Args:
            *args: The function's arguments after its first.
            **kwargs: Its keyword arguments. The job stores all arguments by name, as its payload,
                so the limits of `leasekit.add` apply: they are JSON, and a tuple becomes a list.

        Returns:
            The name of the job, as `result`, `status` and `cancel` take it.

        Raises:
            TypeError: The arguments do not fit the signature, or are not JSON. No job is added.
            JobConflict: The name from `using` belongs to a job with another task, queue or
                arguments.
            ValueError: A retry would add a second job, because the call has neither a name nor a
                connection, and is in a job or a hold with `once=True`, outside any effect or tool.
                `Held.allow_skipping` permits that.
        """
        job = self._new_job(args, kwargs)
        if self._connection is None:
            _add_job(job, self._database.find())
        else:
            adapter = adapt(self._connection, is_async=False)
            run_synchronously(adding.add(adapter, [job.name], job.options, self._schema))
        return job.name

    async def add_async(self, /, *args: Arguments.args, **kwargs: Arguments.kwargs) -> str:
        """Like `add`, without blocking the event loop. A cancelled call may still add its job.

        Args:
            *args: The function's arguments after its first.
            **kwargs: Its keyword arguments.

        Returns:
            The name of the job.
        """
        job = self._new_job(args, kwargs)
        if self._connection is None:
            db = self._database.find()
            await add_in_thread(db, partial(_add_job, job, db))
        else:
            adapter = adapt(self._connection, is_async=True)
            await adding.add_in_turn(adapter, [job.name], job.options, self._schema)
        return job.name

    def using(
        self,
        *,
        name: str | None = None,
        delay: float | timedelta | None = None,
        connection: object = None,
        schema: str | None = None,
    ) -> Self:
        """Return a copy of the task, whose `add` and `add_async` have these options.

        Args:
            name: The job's name, in place of a generated one. Adding the same job again then has
                no effect, even if it is done, and `keep` does not remove it.
            delay: Seconds until the job becomes due.
            connection: Adds the job in the current transaction of this connection or session, as
                `leasekit.sql.add` does. The job goes to that connection's database, whatever the
                `db` of `Tasks` is. `add_async` requires an asynchronous connection.
            schema: The PostgreSQL schema of the queue, if that connection's search path omits it.

        Returns:
            The copy. The task itself does not change.
        """
        task = copy.copy(self)
        if name is not None:
            check_job_name(name)
            task._job_name = name
        if delay is not None:
            task._delay_ms = check_delay(delay)
        if connection is not None:
            task._connection = connection
        if schema is not None:
            if task._connection is None:
                raise ValueError("schema requires a connection")
            task._schema = schema
        return task

    def _new_job(self, args: tuple[object, ...], kwargs: Mapping[str, object]) -> NewJob:
        definition = self._definition
        arguments = definition.signature.bind(args, kwargs)
        if self._job_name:
            return definition.new_job(self._job_name, arguments, None, self._delay_ms)
        if self._connection is None:
            _check_cannot_repeat(definition.name)
        name = generated_names.new_name(definition.name)
        return definition.new_job(name, arguments, Origin.GENERATED, self._delay_ms)


def new_task(definition: Definition, database: CurrentDatabase) -> Task[..., Any]:
    """Return the object that stands for a decorated function."""
    task: Task[..., Any] = Task()
    update_wrapper(task, definition.function, updated=())
    task._definition, task._database = definition, database
    return task


def _check_cannot_repeat(task_name: str) -> None:
    """Refuse to generate a name in code that a retry runs again."""
    gate = work[-1]._gate if (work := enclosing_work.get()) else None
    if gate is None or gate.calls.phase is Phase.ENDED:
        return
    is_in_step = any(call.calls is gate.calls for call in enclosing_calls.get())
    rule = gate.states.get(ReplayRule)
    if not (is_in_step or (rule and rule.allows_skipping)):
        message = (
            f"a retry would add a second job of task {task_name!r}; name the job with "
            f"using(name=...), add it inside held.effect or, if it can safely run twice, {OPT_OUT}"
        )
        raise mark_final(ValueError(message))


def _add_job(job: NewJob, db: Database) -> None:
    locate_pooled(db).call(partial(api.add_jobs, [job.name], job.options, ()))
