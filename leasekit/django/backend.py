"""A backend for `django.tasks`, which requires Django 6.0 or later.

    TASKS = {"default": {"BACKEND": "leasekit.django.backend.Backend"}}

Each task of Django becomes a task of `leasekit.django.tasks` when it is defined. A job stores that
task's name, so a worker calls only the functions that it has imported itself.
"""

import sys
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime
from functools import partial
from typing import Any, Final, NamedTuple, cast

from django.apps import apps
from django.core import checks
from django.tasks import DEFAULT_TASK_BACKEND_ALIAS, task_backends
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.base import Task, TaskContext, TaskResult, TaskResultStatus
from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist
from django.tasks.signals import task_enqueued, task_finished, task_started
from django.utils import timezone
from django.utils.json import normalize_json
from django.utils.module_loading import autodiscover_modules, import_string

from leasekit.backends.retry import DATABASE_ERRORS, is_transient
from leasekit.backends.urls import locate_pooled
from leasekit.django import database, tasks
from leasekit.django.results import (
    DjangoResult,
    change_task,
    find_enqueue_time,
    read_result,
    to_id,
    to_id_prefix,
)
from leasekit.holds.held import Held, gate_of
from leasekit.queue.tasks.definition import Definition, is_redefinition
from leasekit.queue.worker.django_connections import DjangoConnections
from leasekit.queue.worker.exits import Deferred
from leasekit.records.events.logger import get_logger
from leasekit.records.generated_names import MARK, has_generated_form
from leasekit.records.jobs import values
from leasekit.tasks import Tasks

__all__ = ["Backend"]


class _Registered(NamedTuple):
    task: Task[..., Any]
    options: Mapping[str, Any]
    definition: Definition


# By the start of their results' IDs. Django creates a backend for each thread, and they share it.
_registered: Final[dict[str, _Registered]] = {}


class Backend(BaseTaskBackend):
    """Runs the tasks of `django.tasks` as jobs, which `manage.py leases work` serves.

    `OPTIONS` has arguments of `Tasks.task` for all tasks, except `name`, `queue` and `priority`.
    The default of `attempts` is 1. A key that is a task's dotted path has those of that task alone:

        "OPTIONS": {"limit": 600, "shop.tasks.clean_up": {"attempts": 3, "cron": "@daily"}}

    A task with one attempt does not start twice, unless it raises `Retry`, finds its fence locked
    or is retried by an operator. After SIGTERM, its worker lets it finish, even beyond `grace`. It
    has failed if Ctrl-C or a crash cuts it short. If it returns during a database outage, it has
    succeeded, even if `held.lost` is set.

    A worker serves the queues in `QUEUES` and those that its tasks name. Any other needs `--queue`.
    A job's payload is `{"args": [...], "kwargs": {...}}`, and its task is the dotted path.
    The ID of a result ends as the name of its job does. A job that was cancelled or is unknown
    counts as failed, and `get_result` finds a job until `keep` removes it. The worker sends
    `task_finished` after it has recorded the last attempt, so a receiver delays its other jobs.
    If a stalled worker completes a job that another has given up, the signal comes again. A job
    that `unique` has absorbed gets neither that nor `task_started`.
    """

    supports_async_task = supports_defer = supports_get_result = supports_priority = True

    def validate_task(self, task: Task[..., Any]) -> None:
        """Check a task, and register it. Django calls this for each task that it creates."""
        super().validate_task(task)
        self._register(task)
        tasks._catalog.other_queues.add(task.queue_name)

    def _register(self, task: Task[..., Any]) -> Definition:
        path = task.module_path
        name = path if self.alias == DEFAULT_TASK_BACKEND_ALIAS else f"{self.alias}:{path}"
        shared = {key: value for key, value in self.options.items() if "." not in key}
        options = {"attempts": 1, **shared, **self.options.get(path, {})}
        old = _registered.get(prefix := to_id_prefix(name))
        if old and old.task.func is task.func:
            if old.options == options:
                return old.definition
        elif old and not is_redefinition(old.task.func, task.func):
            raise InvalidTask(f"Two task functions have the path {path!r}.")

        def run(held: Held, args: Sequence[Any] = (), kwargs: Any = frozendict()) -> object:
            return _run(held, args, kwargs, must_run_once=options["attempts"] == 1)

        try:
            queue, priority = task.queue_name, int(task.priority)
            decorator = Tasks().task(name=name, queue=queue, priority=priority, **options)
            definition = decorator(run)._definition._replace(on_end=_send_finished)
        except (TypeError, ValueError) as error:
            raise InvalidTask(f"Invalid task {path!r}, or invalid OPTIONS: {error}") from None
        tasks._catalog.add(definition, replaces=old is not None)
        tasks._catalog.other_queues.update(self.queues)
        own = change_task(task, backend=self.alias, run_after=None)
        _registered[prefix] = _Registered(own, options, definition)
        return definition

    def _register_foreign_tasks(self) -> None:
        """Register the apps' tasks that have other backends, because `using` can send them here."""
        for app in apps.get_app_configs():
            module = sys.modules.get(f"{app.name}.tasks")
            for member in list(vars(module).values()) if module else ():
                if issubclass(type(member), Task):  # `isinstance` would evaluate a lazy object
                    self._register(member)

    def enqueue[**Call, Result](
        self, task: Task[Call, Result], args: Any, kwargs: Any
    ) -> TaskResult[Call, Result]:
        """Add a job, in the current `atomic` block if there is one."""
        self.validate_task(task)
        at = task.run_after
        at = timezone.make_aware(at) if at and timezone.is_naive(at) else at
        own = tasks._new_task(self._register(task)._replace(queue=task.queue_name))
        args, kwargs = normalize_json(args), normalize_json(kwargs)
        name = own.using(at=at, priority=int(task.priority)).add(args, kwargs)
        result = TaskResult(
            task=task,
            id=to_id(name),
            status=TaskResultStatus.READY,
            enqueued_at=find_enqueue_time(name, datetime.now(UTC)),
            started_at=None,
            last_attempted_at=None,
            finished_at=None,
            args=args,
            kwargs=kwargs,
            backend=self.alias,
            errors=[],
            worker_ids=[],
        )
        task_enqueued.send(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> DjangoResult:
        """Read a result on Django's connection, so that the caller's transaction shows its jobs."""
        start, _, rest = str(result_id).partition("-")
        if f"{start}-" not in _registered:
            autodiscover_modules("tasks")
            self._register_foreign_tasks()
        if entry := _registered.get(f"{start}-"):
            name = f"{entry.definition.name}{MARK}{rest}"
            if has_generated_form(name) and name.isprintable():
                result = _read_as_worker(name) if database.find_temporary_queue() else None
                if result := result or read_result(database.read, entry.task, name):
                    return result
        raise TaskResultDoesNotExist(result_id)

    def check(self, **kwargs: object) -> list[checks.CheckMessage]:
        """Report a path in `OPTIONS` that names no task, and a missing app."""
        problems = []
        if not apps.is_installed("leasekit.django"):
            problems.append("Add 'leasekit.django' to INSTALLED_APPS.")
        for path in (key for key in self.options if "." in key):
            try:
                self._register(import_string(path))
            except (ImportError, AttributeError, InvalidTask) as error:
                problems.append(f"OPTIONS has the key {path!r}, which must be a task: {error}")
        return [checks.Error(each, obj=self.alias, id="leasekit.E005") for each in problems]


def register_project_tasks() -> None:
    """Let each of the project's backends of this kind know the tasks of all apps."""
    for backend in task_backends.all():
        if isinstance(backend, Backend):
            backend._register_foreign_tasks()


def _read_as_worker(name: str) -> DjangoResult | None:
    """Read a result on the library's connections, which is faster and works on any thread."""
    entry = _registered[to_id_prefix(name.rpartition(MARK)[0])]
    return read_result(locate_pooled(tasks._database.find()).read, entry.task, name)


def _run(held: Held, args: Sequence[Any], kwargs: Any, *, must_run_once: bool) -> object:
    """Call the task. A coroutine function gets an event loop of its own."""
    try:
        result = cast(DjangoResult, _read_as_worker(held.name))
    except DATABASE_ERRORS as error:
        if not is_transient(error):
            raise
        raise Deferred(reason="the database is unavailable") from error
    stop = gate_of(held).stop
    if stop.is_interrupted:
        raise Deferred(reason="its worker is stopping")
    stop.must_run_once = must_run_once
    task_started.send(Backend, task_result=result)
    context = [TaskContext(task_result=result)] if result.task.takes_context else []
    value = normalize_json(result.task.call(*context, *args, **kwargs))
    values.encode("the task's return value", value)  # or it would succeed with None in its place
    return value


def _send_finished(name: str, error: BaseException | None) -> None:
    """Send `task_finished` only now that the outcome is recorded, so no stale worker sends it."""
    connections = DjangoConnections()
    try:
        connections.prepare()
        if result := _read_as_worker(name):
            send = partial(task_finished.send_robust, Backend, task_result=result)
            _call_while_handling(error, send) if error else send()
    except Exception:
        get_logger().exception("cannot send task_finished for %r", name)
    finally:
        connections.release()


def _call_while_handling(error: BaseException, function: Callable[[], object]) -> None:
    """Let Django's own receiver, which logs a failure, find the exception in `sys.exc_info()`."""
    try:
        raise error
    except BaseException:
        function()
