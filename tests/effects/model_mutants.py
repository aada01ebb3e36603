"""The controls of the model check. Each wraps one real function so that it ignores one rule."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from functools import partial
from types import ModuleType
from typing import Any, NamedTuple
from unittest import mock

from leasekit.effects import protocol, store, transitions
from leasekit.errors import NotPerformed
from leasekit.jobs import transitions as job_transitions
from leasekit.jobs.transitions import OpenIntent
from tests.effects.model_database import NOW


class Mutant(NamedTuple):
    """A replacement for a function. It receives the real function as its first argument."""

    module: ModuleType
    name: str
    wrapper: Callable[..., Any]

    def applied(self) -> AbstractContextManager[object]:
        real = getattr(self.module, self.name)
        return mock.patch.object(self.module, self.name, partial(self.wrapper, real))


def _replaces(module: ModuleType, name: str) -> Callable[[Callable[..., Any]], Mutant]:
    return partial(Mutant, module, name)


# ---- Rule 1: an intent requires the fence, and an attempt that is still current


@_replaces(transitions, "is_current")
def no_fence(is_current, stored, caller):
    """Admit any caller while some attempt is current."""
    return is_current(stored, caller._replace(owner=stored.lease.owner, epoch=stored.sink.fence))


@_replaces(transitions, "is_current")
def fence_only(is_current, stored, caller):
    return stored.sink.fence <= caller.epoch


@_replaces(transitions, "is_current")
def requires_unexpired_lease(is_current, stored, caller):
    """Behave like `guard`."""
    lease = stored.lease
    return is_current(stored, caller) and lease.epoch == caller.epoch and lease.deadline > NOW


# ---- Rule 2: the first result stands


@_replaces(transitions, "record")
def last_result_stands(record, stored, now, *, key, result):
    if stored.effect and stored.effect.key == key:
        stored = stored._replace(effect=stored.effect._replace(state="open"))
    return record(stored, now, key=key, result=result)


# ---- Rule 3: only NotPerformed clears an intent, its own, and only if no other call is open


@_replaces(protocol, "perform")
async def any_exception_clears(perform, driver, call, function, check):
    async def convert_exception(key):
        try:
            return await function(key)
        except TimeoutError:
            raise NotPerformed from None

    return await perform(driver, call, convert_exception, check)


@_replaces(transitions, "withdraw")
def clears_intent_of_other_call(withdraw, stored, now, *, call):
    if stored.effect:
        call = call._replace(id=stored.effect.call_id)
    return withdraw(stored, now, call=call)


@_replaces(transitions, "withdraw")
def clears_while_other_call_is_open(withdraw, stored, now, *, call):
    if effect := stored.effect:
        stored = stored._replace(effect=effect._replace(first_open_attempt=effect.attempt))
    return withdraw(stored, now, call=call)


# ---- Rule 4: `check` can only confirm


@_replaces(protocol, "perform")
async def not_found_permits_call(perform, driver, call, function, check):
    async def clear_if_not_found(key):
        effect = await driver.run(partial(store.find, call=call))
        result = await check(key)
        if result is None and effect:
            await driver.run(partial(store.withdraw, call=call._replace(id=effect.call_id)))
        return result

    return await perform(driver, call, function, clear_if_not_found)


# ---- Rule 5: `resolve` names the attempt


@_replaces(transitions, "resolve")
def resolves_any_attempt(resolve, stored, now, *, attempt, result):
    attempt = stored.effect.attempt if stored.effect else attempt
    return resolve(stored, now, attempt=attempt, result=result)


# ---- Rule 7: the state unknown


def _ignore_intent(transition, job, now, **options):
    return transition(job._replace(open_intent=OpenIntent.NONE), now, **options)


success_ignores_intent = Mutant(job_transitions, "succeed", _ignore_intent)
claim_ignores_intent = Mutant(job_transitions, "claim", _ignore_intent)
retry_ignores_intent = Mutant(job_transitions, "retry", _ignore_intent)


@_replaces(job_transitions, "fail")
def unknown_at_first_failure(fail, job, now, **options):
    kind = OpenIntent.REPORTED if job.open_intent else OpenIntent.NONE
    return fail(job._replace(open_intent=kind), now, **options)


@_replaces(job_transitions, "resume")
def resume_grants_no_attempt(resume, job, now):
    return resume(job, now)._replace(attempts=job.attempts)


@_replaces(job_transitions, "reopen")
def withdrawal_leaves_job_unknown(reopen, job, now):
    return job
