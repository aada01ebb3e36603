"""Call a task's function for a job, and define the jobs that `on_give_up` adds.

A hook's job stores the failed job's name, state, reason and epoch. It reads the arguments from that
job, because both together could exceed the limits of a payload.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial, wraps
from inspect import iscoroutinefunction
from typing import Any, Final, cast

from leasekit.backends.base import Session
from leasekit.errors import GiveUp, Retry
from leasekit.holds.held import Held, gate_of
from leasekit.queue.tasks.arguments import TaskSignature
from leasekit.queue.tasks.task import Definition
from leasekit.queue.worker.handlers import NeverRan, check_has_run
from leasekit.records import generated_names
from leasekit.records.jobs import values
from leasekit.records.jobs.claims import Claim
from leasekit.records.jobs.new_jobs import JobOptions, NewJob
from leasekit.records.jobs.transitions import JobRecord, Origin
from leasekit.records.tasks.locks import change_lock
from leasekit.records.tasks.sql import GET_FAILED_JOB
from leasekit.util.synchronous import run_synchronously

SKIPPED_RESULT: Final = "skipped, because the job is no longer {state}"


def new_hook_job(hook: Definition, failed: JobRecord) -> NewJob:
    """Return the job that calls a hook for one that has become given up or unknown."""
    name, state, reason = failed.name, failed.state, failed.reason.text or ""
    payload = {"name": name, "state": state, "reason": reason, "epoch": failed.epoch}
    task = hook.name, _find_hook_lock(hook.signature, payload), Origin.HOOK.value
    options = JobOptions(hook.queue, hook.priority, 0, values.encode("the hook", payload), *task)
    return NewJob(generated_names.new_name(hook.name), options)


def new_handler(task: Definition) -> Callable[[Held], Any]:
    """Return a handler that passes its job's arguments to a task's function."""
    function, signature = task.function, task.signature

    def call(held: Held) -> object:
        if signature.has_lock:
            run_synchronously(_require_lock(signature, held, is_async=False))
        if _is_hook_job(held):
            result = run_synchronously(_call_hook(function, held, is_async=False))
        else:
            result = function(held, **held.payload or {})
        return _check_result(task, result)

    async def call_async(held: Held) -> object:
        if signature.has_lock:
            await _require_lock(signature, held, is_async=True)
        if _is_hook_job(held):
            result = await _call_hook(function, held, is_async=True)
        else:
            result = await function(held, **held.payload or {})
        return _check_result(task, result)

    return wraps(function)(call_async if iscoroutinefunction(function) else call)


def _check_result(task: Definition, result: object) -> object:
    """Give the job up if its function never ran. The worker must go on to serve the other tasks."""
    try:
        return check_has_run(result)
    except NeverRan:
        raise GiveUp(
            f"task {task.name!r} returned a coroutine or a generator that never ran; a decorator "
            "of a coroutine function must await it in an `async def` wrapper"
        ) from None


async def _require_lock(signature: TaskSignature, held: Held, *, is_async: bool) -> None:
    """Requeue a job that was added when its task had no lock, or another."""
    gate, job, payload = gate_of(held), cast(Claim, held._claim).job, held.payload or {}
    lock = (
        _find_hook_lock(signature, payload) if _is_hook_job(held) else signature.find_lock(payload)
    )
    if job.task.name is None:  # `leasekit.testing` runs a task as a plain job
        gate.lock_name = lock
    elif lock and lock != job.task.lock:
        await gate.call_database(partial(change_lock, job, lock), is_async=is_async)
        raise Retry(after=0, reason="its task's lock has changed")


def _find_hook_lock(signature: TaskSignature, payload: Mapping[str, object]) -> str | None:
    return signature.find_lock(signature.bind((payload["name"], payload["state"], "", {}), {}))


def _is_hook_job(held: Held) -> bool:
    return held._claim is not None and held._claim.job.task.origin == Origin.HOOK


async def _call_hook(function: Callable[..., Any], held: Held, *, is_async: bool) -> object:
    read = partial(_read_hook_arguments, held)
    arguments = await gate_of(held).call_database(read, is_async=is_async)
    if arguments is None:
        return SKIPPED_RESULT.format(state=held.payload["state"])
    result = function(held, *arguments)
    return await result if is_async else result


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
