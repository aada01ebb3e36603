"""A task's function and options, and the jobs that follow from them."""

import inspect
import threading
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from leasekit.queue.tasks.arguments import TaskSignature, digest, shorten_lock
from leasekit.records import generated_names
from leasekit.records.jobs.new_jobs import JobOptions, NewJob
from leasekit.records.jobs.transitions import Origin
lazy from leasekit.records.tasks.schedules import Timetable

GENERATED: Final = Origin.GENERATED.value  # as plain text, which any driver takes


class Definition(NamedTuple):
    """A function with the validated arguments of its decorator."""

    name: str
    function: Callable[..., Any]
    signature: TaskSignature
    queue: str
    has_own_queue: bool  # otherwise, its jobs as a hook go to the queue of the failed job
    priority: int
    max_attempts: int
    backoff_ms: Sequence[int]  # empty for the default
    limit_seconds: float | None
    is_unique: bool
    timetable: Timetable | None
    on_give_up: str | None  # the name of a task
    keep_seconds: float
    # The worker calls it once it has recorded that a job is done, given up or unknown. It takes the
    # job's name and any exception of its last attempt.
    on_end: Callable[[str, BaseException | None], None] | None = None

    def new_options(self, arguments: Mapping[str, object], origin: str | None) -> JobOptions:
        """Return those of a job. Raise TypeError or ValueError if it cannot be stored."""
        payload = self.signature.encode(arguments)
        key = self._find_key(arguments) if self.is_unique else None
        lock = self.find_lock(arguments, key=key)
        return JobOptions(self.queue, self.priority, 0, payload, self.name, lock, origin, key)

    def new_run(self, name: str) -> NewJob:
        """Return a run of the task's schedule."""
        options = self.new_options({}, GENERATED)
        return NewJob(name, options._replace(lock=self.find_lock({}, name)))

    def may_have_lock(self) -> bool:
        """Return whether `find_lock` can return one."""
        return bool(self.signature.lock or self.is_unique or self.timetable)

    def find_lock(
        self, arguments: Mapping[str, object], job_name: str = "", *, key: str | None = None
    ) -> str | None:
        """Return a job's lock. The task's own also keeps equal jobs and scheduled runs apart."""
        if self.signature.lock:
            return self.signature.find_lock(arguments)
        if self.is_unique:
            return shorten_lock(f"unique {self.name} {key or self._find_key(arguments)}")
        if job_name and self.timetable and generated_names.is_scheduled(job_name):
            return shorten_lock(f"schedule of {self.name} in {self.queue}")
        return None

    def _find_key(self, arguments: Mapping[str, object]) -> str:
        return digest(self.queue, self.name, self.signature.omit_defaults(arguments))


class Catalog:
    """The definitions of one registry. Any thread can use it.

    Attributes:
        tasks: The definitions by name. Each change replaces the mapping, which a worker notices.
        other_queues: Those that can get jobs although no definition names them.
    """

    def __init__(self) -> None:
        self.tasks: Mapping[str, Definition] = {}
        self.other_queues = set[str]()
        self._lock = threading.RLock()

    def list_queues(self) -> list[str]:
        """Return the queues that a worker serves by default. A name can appear more than once."""
        return [task.queue for task in self.tasks.values()] + sorted(self.other_queues)

    def add(self, new: Definition, *, replaces: bool = False) -> None:
        """Register a task. Raise ValueError if another has its name, unless it `replaces` that."""
        with self._lock:
            old = self.tasks.get(new.name)
            if old and not (replaces or is_redefinition(old.function, new.function)):
                module = getattr(old.function, "__module__", None)  # a traceback shows the other
                raise ValueError(
                    f"there is already a task named {new.name!r}, in module {module!r}; pass "
                    "another as name="
                )
            self.tasks = {**self.tasks, new.name: new}


def is_redefinition(old: Callable[..., Any], new: Callable[..., Any]) -> bool:
    """Return whether a module has compiled the same top-level `def` again, as a notebook does.

    The functions of a factory or a loop share their code, and stacked decorators their function.
    """
    old, new = inspect.unwrap(old), inspect.unwrap(new)
    if not (inspect.isfunction(old) and inspect.isfunction(new)):
        return False
    name = new.__code__.co_qualname
    is_same_place = (old.__module__, old.__code__.co_qualname) == (new.__module__, name)
    return is_same_place and name.isidentifier() and old.__code__ is not new.__code__
