"""Call a task's function for a job, and define the jobs that `on_give_up` adds.

A hook's job stores the failed job's name, state, reason and epoch. It reads the arguments from that
job, because both together could exceed the limits of a payload.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial, wraps
from inspect import iscoroutinefunction
from operator import methodcaller
from typing import Any, Final, cast

from leasekit.backends.base import Session
from leasekit.errors import GiveUp
from leasekit.holds.held import Held, gate_of
from leasekit.queue.tasks.arguments import TaskSignature
from leasekit.queue.tasks.definition import Definition
from leasekit.queue.worker.exits import Deferred
from leasekit.queue.worker.handlers import NeverRan, check_has_run
from leasekit.records import generated_names
from leasekit.records.events.logger import warn_once
from leasekit.records.jobs import values
from leasekit.records.jobs.claims import Claim
from leasekit.records.jobs.new_jobs import JobOptions, NewJob
from leasekit.records.jobs.transitions import JobRecord, Origin
from leasekit.records.tasks.locks import change_lock
from leasekit.records.tasks.sql import GET_FAILED_JOB, LEAVE_JOB
from leasekit.util.synchronous import run_synchronously

SKIPPED_RESULT: Final = "skipped, because the job is no longer {state}"
LEFT_WARNING: Final = "%s, so this worker leaves such jobs to a later release, for an hour each"


def new_hook_job(hook: Definition, failed: JobRecord) -> NewJob:
    """Return the job that calls a hook for one that has become given up or unknown."""
    name, state, reason = failed.name, failed.state, failed.reason.text or ""
    payload = {"name": name, "state": state, "reason": reason, "epoch": failed.epoch}
    queue = hook.queue if hook.has_own_queue else failed.task.queue
    task = hook.name, _find_hook_lock(hook.signature, payload), Origin.HOOK.value
    options = JobOptions(queue, hook.priority, 0, values.encode("the hook", payload), *task)
    return NewJob(generated_names.new_name(hook.name), options)


def new_handler(task: Definition, profile: str = "") -> Callable[[Held], Any]:
    """Return a handler that passes its job's arguments to a task's function.

    `profile` is that of the worker's `Selection`.
    """
    function, signature, may_have_lock = task.function, task.signature, task.may_have_lock()

    def call(held: Held) -> object:
        payload = held.payload or {}
        is_hook = held._claim and held._claim.job.task.origin == Origin.HOOK
        if not (is_hook or may_have_lock) and signature.fits(payload):  # nothing to prepare
            result = function(held, **payload) if signature.takes_held else function(**payload)
            return _check_result(task, result)
        prepared = run_synchronously(_prepare(task, profile, held, is_async=False))
        return _check_result(task, prepared())

    async def call_async(held: Held) -> object:
        prepared = await _prepare(task, profile, held, is_async=True)
        return _check_result(task, await prepared())

    return wraps(function)(call_async if iscoroutinefunction(function) else call)


async def _prepare(
    task: Definition, profile: str, held: Held, *, is_async: bool
) -> Callable[[], Any]:
    """Return the call to make for a job, or raise Deferred if this attempt must not make it."""
    signature, job = task.signature, cast(Claim, held._claim).job
    payload, first = held.payload or {}, [held] if signature.takes_held else []
    if job.task.origin == Origin.HOOK:
        await _require_lock(held, _find_hook_lock(signature, payload), is_async=is_async)
        read = partial(_read_hook_arguments, held)
        if arguments := await gate_of(held).call_database(read, is_async=is_async):
            return partial(task.function, *first, *arguments)
        return partial(_skip_async if is_async else _skip, payload["state"])
    if not signature.fits(payload):
        await _check_arguments(signature, profile, held, is_async=is_async)
    if task.may_have_lock():
        await _require_lock(held, task.find_lock(payload, job.name), is_async=is_async)
    return partial(task.function, *first, **signature.restore(payload))


def _skip(state: str) -> str:
    return SKIPPED_RESULT.format(state=state)


async def _skip_async(state: str) -> str:
    return _skip(state)


def _check_result(task: Definition, result: object) -> object:
    """Give the job up if its function never ran. The worker must go on to serve the other tasks."""
    try:
        return check_has_run(result)
    except NeverRan:
        raise GiveUp(
            f"task {task.name!r} returned a coroutine or a generator that never ran; a decorator "
            "of a coroutine function must await it in an `async def` wrapper"
        ) from None


async def _check_arguments(
    signature: TaskSignature, profile: str, held: Held, *, is_async: bool
) -> None:
    """Leave a recent job to another worker if a later release of the task may have added it."""
    payload = held.payload or {}
    if profile and (problem := signature.find_unknown(payload)):
        leave = methodcaller("write_unsynced", LEAVE_JOB, {"name": held.name, "profile": profile})
        if await gate_of(held).call_database(leave, is_async=is_async):
            warn_once(LEFT_WARNING, problem)
            raise Deferred(reason=f"left to another worker, because {problem}")
    signature.check_has_first(payload)


async def _require_lock(held: Held, lock: str | None, *, is_async: bool) -> None:
    """Requeue a job that was added when its task had no lock, or another."""
    gate, job = gate_of(held), cast(Claim, held._claim).job
    if job.task.name is None:  # `leasekit.testing` runs a task as a plain job
        gate.lock_name = lock
    elif lock and lock != job.task.lock:
        await gate.call_database(partial(change_lock, job, lock), is_async=is_async)
        raise Deferred(reason="its task's lock has changed")


def _find_hook_lock(signature: TaskSignature, payload: Mapping[str, object]) -> str | None:
    return signature.find_lock(signature.bind((payload["name"], payload["state"], "", {}), {}))


def _read_hook_arguments(held: Held, session: Session) -> Sequence[object] | None:
    """Return None if the failed job has left its state, even if it has failed again since."""
    name, state, reason, epoch = (held.payload[key] for key in ("name", "state", "reason", "epoch"))
    # A hook that cleans up cancels the job first, and its next attempt must finish that work.
    states = [state] if held._claim and held._claim.is_first else [state, "cancelled"]
    (rows,) = session.read((GET_FAILED_JOB, {"name": name})).results
    for stored_state, stored_epoch, payload in rows:
        if stored_state in states and stored_epoch == epoch:
            return name, state, reason, values.decode("the payload", payload)
    return None
