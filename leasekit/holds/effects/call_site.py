"""Keep work from being done without a call that has no outcome, and that a retry can skip.

    async def delegate(key):
        asyncio.create_task(send_email("ada"))  # a tool, which nothing awaits
        return "delegated"

    await held.effect("delegate", delegate)

Suppose that the attempt ends before the email is sent. The next one replays "delegate" without
running its function, so the job would be done without the email. A LangGraph task that a saver has
recorded is skipped in the same way. The email's step is therefore stored as *owed*: it has an open
intent until some attempt makes the call. Such a call is owed if it:

- Was never awaited, or could not start.
- Has failed the attempt, or has raised the exception with which the handler ends.
- Was still running at a shutdown or at `limit`, or is an asynchronous tool that outlasted the wait.
- Was running when its caller was recorded, or started later, and has no result at a crash, a
  takeover or `cancel`.
- Has failed the attempt, or could not start, on a thread without the context, and any call that
  can enclose it is recorded.
- Is a tool with `key` and `repeat`, and has failed without a refusal.
- Is an act without a result, and its caller gets one from `check` or from an operator.

An attempt that crashes stores nothing more. A running call is therefore stored as owed in advance,
or *provisionally*, before its caller is recorded. If the work then turns out not to need the call,
for example because it cancels the call's task, the attempt *waives* the step, which undoes that.
"""

from collections.abc import Callable, Coroutine, Sequence
from typing import Any
lazy import inspect

from leasekit.backends.base import Session
from leasekit.errors import GiveUp
from leasekit.holds.calls import ORIGIN_ATTRIBUTE, ActiveCall, Phase
from leasekit.holds.effects import protocol
from leasekit.holds.effects.steps import caller_of
from leasekit.holds.gate import WriteGate
from leasekit.holds.participants import CheckList, Participant, Role
from leasekit.records.events.exceptions import walk_exceptions
from leasekit.records.jobs.operations import read_scope
from leasekit.records.steps import store
from leasekit.records.steps.model import Call

FindStep = Callable[[], str | None]  # returns None if the call is no longer needed


class CallSite:
    """The calls and the LangGraph task around one call, which can let a retry skip that call.

    Create it where the call is made. `is_task_recorded` tells whether a retry skips the calling
    task. It is None unless there is such a task, and that has a saver.

    The call *requires* its step while the work needs it, and *releases* the step afterwards. A step
    that is required when the work ends is stored as owed, if a retry would skip the call.

    Attributes:
        has_decided: Whether the call has decided the work.
    """

    def __init__(self, gate: WriteGate, is_task_recorded: Callable[[], bool] | None = None) -> None:
        self._gate = gate
        self._outer = gate.calls.list_enclosing()
        self._is_task_recorded = is_task_recorded
        self._was_recorded = False
        self.has_decided = False
        self._call: Call | None = None
        self._find_step: FindStep | None = None
        self._is_provisional = False

    def is_skipped_by_retry(self) -> bool:
        """Return whether a retry would skip this call, and no other owed step would lead to it.

        Suppose that the function of "outer" starts "middle" as a task and returns, and that
        "middle" calls "inner". A retry replays "outer", and skips both other steps. This is true
        for "middle". It is false for "inner" until "middle" has a result, because "middle" is then
        owed, and calling it again reaches "inner". If the work cancels "middle" instead, it needs
        neither step.
        """
        if not self._can_be_skipped():
            return False
        if self.has_decided or not self._outer or self._outer[-1].has_result:
            return True
        outer_site = self._outer[-1].site
        return outer_site is None or not outer_site._can_be_skipped()

    def _can_be_skipped(self) -> bool:
        """Return whether any enclosing call has a result, or the calling task is saved."""
        if not self._was_recorded:  # remembered, because `discard_result` can hide it later
            is_saved = self._is_task_recorded is not None and self._is_task_recorded()
            self._was_recorded = is_saved or any(each.has_result for each in self._outer)
        return self._was_recorded

    def require(self, find_step: FindStep) -> None:
        """Have the step owed if the work ends before `release`, and a retry would skip the call.

        This uses the backlog, which is stored before any ending, even that of a handler which is
        stuck.
        """
        if self._outer or self._is_task_recorded:
            self._find_step = find_step
            self._gate.backlog[self._store_owed_step] = self._gate.client.lease.resource

    def require_decider(self, step: str) -> None:
        """Require the step of a call that has decided the work, even after a cancellation."""
        self.has_decided = True
        self.require(lambda: step)

    def require_after_end(self, step: str, possible_callers: Sequence[ActiveCall]) -> None:
        """Require the step beyond the end of this call, until `release_ended_call`.

        The step is owed as soon as an enclosing call, or one of `possible_callers`, records a
        result.
        """
        outer = [*self._outer, *possible_callers]
        if outer or self._is_task_recorded:
            release_ended_call(self._gate, step)
            ended = _EndedSite(self._gate, self._is_task_recorded)
            ended._outer, ended._call = outer, self._call
            ended.require_decider(step)
            self._gate.participants.find_or_add(_EndedSites).by_step[step] = ended

    def require_if_work_fails_with(self, error: Exception, step: str) -> None:
        """Require the step again if the user's code ends with this call's exception.

        The work has then failed for want of the call, so a retry must not succeed by skipping it.
        """
        # Keep only the origin, because the exception would keep the call's arguments alive.
        origin = vars(error).get(ORIGIN_ATTRIBUTE)

        def watch(failure: BaseException) -> None:
            if any(vars(each).get(ORIGIN_ATTRIBUTE) is origin for each in walk_exceptions(failure)):
                self.require(lambda: step)

        if origin and (self._outer or self._is_task_recorded):
            self._gate.participants.find_or_add(_FailedCalls).watchers.append(watch)

    def track(self, call: Call) -> Call:
        """Remember a call that is about to begin. Return it, marked if it is already owed."""
        self._call = call
        if self.lacks_provisional_step():
            self._gate.backlog[self._waive] = call.caller.name
            self._is_provisional = True
        return call._replace(is_owed=self._is_provisional)

    def release(self) -> None:
        """Note that the call has an outcome, or that its caller has gone on without one."""
        self._gate.backlog.pop(self._store_owed_step, None)
        self._find_step = None

    def release_cancelled_call(self) -> None:
        """Release the step of a call that the user's code has cancelled, and store that now.

        If the step stayed provisionally owed, a crash at any later time would stop the job.
        """
        self.release()
        if self._call and self._was_recorded:
            self._gate.session.submit(self.update_provisional_step)  # the backlog repeats it

    def release_finished_call(self) -> None:
        """Note that the call has a result, so that it leaves nothing to waive."""
        self._call = None
        self.release()
        self._gate.backlog.pop(self._waive, None)

    def lacks_provisional_step(self) -> bool:
        """Return whether the step must be stored as provisionally owed, and is not yet."""
        return not self._is_provisional and self._is_owed_after_crash()

    def _is_owed_after_crash(self) -> bool:
        """Return whether the work needs the call's intent, but a retry can skip the call."""
        return self._call is not None and self.is_skipped_by_retry() and self._find_step is not None

    def update_provisional_step(self, session: Session) -> None:
        """Store the step as provisionally owed, or waive that, so that a crash leaves it right."""
        call = self._call
        if call is None or self._is_owed_after_crash() == self._is_provisional:
            return
        if self._is_provisional:
            store.waive(session, call)
            self._is_provisional = False
        else:
            self._gate.backlog[self._waive] = call.caller.name
            self._is_provisional = store.owe_provisionally(session, call)

    def watch_start(
        self, coroutine: Coroutine[Any, Any, Any], subject: str, find_step: FindStep
    ) -> Callable[[], None]:
        """Fail the work if it ends before the coroutine starts. Return what removes that check.

        async def delegate(key):
            held.effect("mail", send)  # the `await` is missing
        """

        def find_unstarted_step() -> str | None:
            is_unstarted = inspect.getcoroutinestate(coroutine) == inspect.CORO_CREATED
            return find_step() if is_unstarted else None

        def check() -> Exception | None:
            if find_unstarted_step() is None:
                return None
            error = unawaited_error(subject)
            # Give up in any saved task, because owing the step is not reliable there: an unfenced
            # saver does not show whether it has recorded the task around a subgraph.
            if self._is_task_recorded:
                return GiveUp(f"{error}; the node around it has finished, so a retry would skip it")
            return error

        def check_late_result() -> Exception | None:
            """Refuse an enclosing call's result if it is too late to store the step as owed."""
            has_ended = self._gate.stop.reason or calls.phase is Phase.ENDED
            return unawaited_error(subject) if has_ended and find_unstarted_step() else None

        def stop() -> None:
            for checks in end_checks, *(each.result_checks for each in self._outer):
                checks.pop(self, None)
            self.release()

        calls = self._gate.calls
        end_checks = self._gate.participants.find_or_add(_UnawaitedCalls).checks
        end_checks[self] = check
        for each in self._outer:
            each.result_checks[self] = check_late_result
        self.require(find_unstarted_step)
        return stop

    def _store_owed_step(self, session: Session) -> None:
        if (find_step := self._find_step) and self.is_skipped_by_retry() and (step := find_step()):
            store.owe(session, self._call or self._new_call(session, step))
        self.release()

    def _new_call(self, session: Session, step: str) -> Call:
        caller = caller_of(self._gate)
        return protocol.new_call(caller, read_scope(session, caller.name), step, repeat=False)

    def _waive(self, session: Session) -> None:
        self._store_owed_step(session)  # first, or a crash in between would lose the step
        if call := self._call:
            store.waive(session, call)


class _EndedSite(CallSite):
    """The site of a call that has ended without the outcome that the work needs."""

    def lacks_provisional_step(self) -> bool:
        """Return whether a retry can skip the call, but its step is not yet owed."""
        return self._find_step is not None and self.is_skipped_by_retry()

    def update_provisional_step(self, session: Session) -> None:
        """Owe the step for good, because the call has ended and so cannot be waived."""
        self._store_owed_step(session)


class _EndedSites(Participant):
    """Lets `list_skippable_sites` find each `_EndedSite` until the work has ended."""

    def __init__(self) -> None:
        self.by_step: dict[str, _EndedSite] = {}


class _UnawaitedCalls(CheckList):
    role = Role.UNAWAITED_CALL


class _FailedCalls(Participant):
    """Shows the exception of the user's code to the sites of the calls that have failed."""

    outlasts_work = True  # a stopping worker can end the work before its handler has ended

    def __init__(self) -> None:
        self.watchers: list[Callable[[BaseException], None]] = []

    def note_exit(self, error: BaseException | None) -> None:
        while self.watchers:
            watch = self.watchers.pop()
            if error is not None:
                watch(error)


def release_ended_call(gate: WriteGate, step: str) -> None:
    """Undo `CallSite.require_after_end`."""
    ended = gate.participants.find(_EndedSites)
    if ended and (site := ended.by_step.pop(step, None)):
        site.release()


def list_skippable_sites(gate: WriteGate) -> list[CallSite]:
    """Return the sites whose steps must be owed before a result or a checkpoint is stored."""
    sites = [each.site for each in gate.calls.list_running()]
    if ended := gate.participants.find(_EndedSites):
        sites += ended.by_step.copy().values()
    return [site for site in sites if site and site.lacks_provisional_step()]


def owe_provisionally(session: Session, sites: list[CallSite]) -> None:
    """Store the steps of the sites that `list_skippable_sites` has returned."""
    for site in sites:
        site.update_provisional_step(session)


def unawaited_error(subject: str) -> TypeError:
    """Return the error for a tool or a step whose coroutine has not started."""
    return TypeError(f"{subject} was never awaited, so its function was not called")
