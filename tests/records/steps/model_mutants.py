"""The controls of the model check. Each wraps one real function so that it ignores one rule."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from functools import partial
from types import ModuleType
from typing import Any, NamedTuple
from unittest import mock

from leasekit.errors import NotPerformed
from leasekit.holds.effects import protocol
from leasekit.records.jobs import endings
from leasekit.records.jobs import transitions as job_transitions
from leasekit.records.jobs.outcomes import NO_REASON, WORKER_DIED, VerdictKind
from leasekit.records.jobs.transitions import AttemptState, OpenIntent
from leasekit.records.steps import resolutions, store, transitions
from tests.records.steps.model_database import NOW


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


# ---- An intent requires the fence, and an attempt that is still current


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


# ---- A step that is done or has an open call gets no new intent


def ignores_state(state):
    """Return a `begin` that treats another call's row in that state as cleared."""

    @_replaces(transitions, "begin")
    def mutant(begin, stored, now, *, call):
        effect = stored.effect
        if effect and effect.state == state and not effect.is_open_intent_of(call):
            stored = stored._replace(effect=effect._replace(state="cleared"))
        return begin(stored, now, call=call)

    return mutant


# ---- The first result stands


@_replaces(transitions, "record")
def last_result_stands(record, stored, now, *, intent, result):
    if stored.effect and stored.effect.key == intent.key:
        stored = stored._replace(effect=stored.effect._replace(state="open"))
    return record(stored, now, intent=intent, result=result)


# ---- Only NotPerformed clears an intent, its own, and only if no other call is open


@_replaces(protocol, "perform")
async def any_exception_clears(perform, driver, call, function, check):
    async def convert_exception(key):
        try:
            return await function(key)
        except TimeoutError:
            raise protocol.Withdrawn(NotPerformed()) from None

    return await perform(driver, call, convert_exception, check)


@_replaces(transitions, "withdraw")
def clears_intent_of_other_call(withdraw, stored, now, *, call, refusal):
    if stored.effect:
        call = call._replace(id=stored.effect.call_id)
    return withdraw(stored, now, call=call)


@_replaces(transitions, "withdraw")
def clears_while_other_call_is_open(withdraw, stored, now, *, call, refusal):
    if effect := stored.effect:
        stored = stored._replace(effect=effect._replace(first_open_attempt=effect.attempt))
    return withdraw(stored, now, call=call)


# ---- `check` can only confirm


@_replaces(protocol, "perform")
async def not_found_permits_call(perform, driver, call, function, check):
    async def clear_if_not_found(key):
        effect = await driver.run(partial(store.find, call=call))
        result = await check(key)
        if result is None and effect:
            await driver.run(partial(store.withdraw, call=call._replace(id=effect.call_id)))
        return result

    return await perform(driver, call, function, clear_if_not_found)


# ---- `resolve` names the attempt


@_replaces(resolutions, "resolve")
def resolves_any_attempt(resolve, stored, now, *, attempt, result):
    attempt = stored.effect.attempt if stored.effect else attempt
    return resolve(stored, now, attempt=attempt, result=result)


# ---- The state unknown


def _ignore_intent(transition, job, *arguments, **options):
    return transition(job._replace(open_intent=OpenIntent.NONE), *arguments, **options)


success_ignores_intent = Mutant(endings, "weigh", _ignore_intent)
claim_ignores_intent = Mutant(job_transitions, "claim", _ignore_intent)
retry_ignores_intent = Mutant(job_transitions, "retry", _ignore_intent)


@_replaces(endings, "apply_rule")
def unknown_at_first_failure(apply_rule, job, *arguments):
    kind = OpenIntent.REPORTED if job.open_intent else OpenIntent.NONE
    return apply_rule(job._replace(open_intent=kind), *arguments)


@_replaces(job_transitions, "resume")
def resume_grants_no_attempt(resume, job, now):
    return resume(job, now)._replace(attempts=job.attempts)


@_replaces(job_transitions, "reopen")
def withdrawal_leaves_job_unknown(reopen, job, now):
    return job


# ---- The rules of attempts. Version 0.20.0 has the faults of all but the last two.


@_replaces(endings, "decide")
def superseded_attempt_uncounts_itself(decide, job, now, ending, evidence):
    decision = decide(job, now, ending, evidence)
    has_successor = job and job.epoch > ending.claimed.epoch and job.attempts
    if not (has_successor and ending.verdict.kind is VerdictKind.OUTAGE):
        return decision
    state = "open" if job.state == "given up" else job.state
    return decision._replace(job=job._replace(state=state, attempts=job.attempts - 1))


def _as_if_counted(job):
    if job.attempt is not AttemptState.UNCOUNTED:
        return job
    return job._replace(attempt=AttemptState.COUNTED, worker=job.lease.owner)


def _ignore_early_uncount(transition, job, now, **options):
    return transition(_as_if_counted(job), now, **options)


claim_ignores_early_uncount = Mutant(job_transitions, "claim", _ignore_early_uncount)
cancel_ignores_early_uncount = Mutant(job_transitions, "cancel", _ignore_early_uncount)


@_replaces(job_transitions, "retry")
def retry_ignores_early_uncount(retry, job, now):
    new = retry(job, now)
    return new._replace(attempts=1) if new.attempt is AttemptState.UNCOUNTED else new


@_replaces(job_transitions, "resume")
def resume_ignores_early_uncount(resume, job, now):
    new = resume(job, now)
    return new._replace(attempt=job.attempt, worker=job.worker) if new.worker else new


@_replaces(job_transitions, "claim")
def claim_blames_a_death_for_any_failure(claim, job, now, **options):
    new = claim(job, now, **options)
    return new._replace(reason=WORKER_DIED) if new.state == "given up" else new


@_replaces(job_transitions, "cancel")
def cancel_revokes_again(cancel, job, now):
    return cancel(job._replace(state="open") if job.state == "cancelled" else job, now)


@_replaces(endings, "apply_rule")
def lost_output_is_requeued_at_once(apply_rule, job, now, verdict, *arguments):
    new = apply_rule(job, now, verdict, *arguments)
    return new._replace(due=0) if verdict.kind is VerdictKind.OUTPUT_LOST else new


@_replaces(job_transitions, "uncount")
def uncounts_twice(uncount, job):
    return uncount(_as_if_counted(job))


@_replaces(endings, "weigh")
def timeout_in_outage_never_counts(weigh, job, ending, *arguments):
    claimed = ending.claimed._replace(reason=NO_REASON)
    return weigh(job, ending._replace(claimed=claimed), *arguments)
