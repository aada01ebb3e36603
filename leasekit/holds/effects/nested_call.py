"""An effect that a retry can skip, because the function of another effect has called it.

    def check_out(key):
        held.effect("charge", charge)  # a `NestedCall`
    held.effect("check out", check_out)

Once "check out" has a result, a retry replays that result and never reaches "charge". If "charge"
has no outcome by then, its step is stored as *owed*, so that the job cannot be done without it.
This class tells its `CallSite` what becomes of the call, and the site stores that.

An effect on a thread that lacks the work's context is a `NestedCall` too, because nothing shows
whether another effect has started that thread.
"""

from collections.abc import Callable
from typing import Any

from leasekit.backends.base import Session
from leasekit.holds.calls import Phase
from leasekit.holds.effects.call_site import CallSite
from leasekit.holds.effects.functions import FunctionCall, StepUse
from leasekit.holds.gate import WriteGate
from leasekit.records.steps.model import Call
from leasekit.records.steps.stored_format import ANY_SAVER, ANY_STEP, Act
from leases import raise_if_interrupt


class NestedCall(FunctionCall):
    """A `FunctionCall` that has a site. By default, that is the site of the running code."""

    site: CallSite
    _stop_watching_start: Callable[[], object] | None = None

    def __init__(
        self, gate: WriteGate, source: str, use: StepUse, site: CallSite | None = None
    ) -> None:
        self.site = site or CallSite(gate)
        super().__init__(gate, source, use)

    def hand_over(self) -> Any:
        """Also owe the step if the enclosing call is recorded, and nothing awaits the coroutine."""
        step = self.step
        subject = f"step {step!r}"
        self._stop_watching_start = self.site.watch_start(self.coroutine, subject, lambda: step)
        return self.coroutine

    def decide(self, error: Exception) -> None:
        """Also keep a retry from skipping the call, if its thread hides what encloses it."""
        self._require_if_hidden()
        super().decide(error)

    def _require_if_hidden(self) -> None:
        """Owe the step if any call that can have started this thread records a result.

        Such a call may have nothing to do with this one, so its result is not discarded. If it is
        the caller, a retry skips this step, which stays owed. If not, the retry calls the step
        again.

        Until the function has started, the calls in the same thread pool do not count. Otherwise,
        stopping the work would owe every call that is waiting in that pool's queue.
        """
        find = self.list_possible_callers if self._has_started else self.list_hidden_ancestors
        if callers := find():
            self.site.require_after_end(self.step, callers)

    async def _perform_while_running(self) -> Any:
        if stop_watching := self._stop_watching_start:
            stop_watching()
            del self._stop_watching_start
        self.site.require(self._find_owed_step)
        try:
            with self.running(is_async=self._is_async):
                value = await self._perform_step()
                self.site.release_finished_call()
                return value
        except Exception as error:
            self._note_exception(error)
            raise
        except BaseException:
            self._note_cancellation()
            raise

    def _find_owed_step(self) -> str | None:
        """Return the step to owe if the work ends now, or None if it can do without the call.

        Work that ends by itself has abandoned a function that is still running, as it does after
        `future.result(timeout=5)`. Work that was stopped has not.
        """
        return self.step if not self._has_started or self.is_stopping() else None

    def _note_exception(self, error: Exception) -> None:
        """Stop owing the step if the caller can handle the exception, and the work goes on."""
        self.site.require_if_work_fails_with(error, self.step)
        if (
            not self.site.is_skipped_by_retry()
        ):  # so the caller is still there, and gets the exception
            self.site.release()
        try:
            self.gate.check_may_call(self)
        except Exception as stop:
            raise_if_interrupt(stop)
            self._note_stop(stop)
        else:
            self.site.release()

    def _note_stop(self, error: Exception) -> None:
        """Keep the callers from recording a result, if the work stopped before the function ran.

            def notify(key):  # with repeat=True
                with suppress(Exception):
                    return held.effect("mail", send)  # refused, because the worker is stopping
                return "could not send"

        A retry would replay "could not send", and never send the mail.
        """
        if not self._has_started:
            for ancestor in self.list_ancestors():
                ancestor.note_stopped_descendant(error)
            self._require_if_hidden()

    def _note_cancellation(self) -> None:
        """Stop owing the step if the user's code has cancelled the call, and so does without it."""
        if not (self.site.has_decided or (self._is_cut_off() and self.site.is_skipped_by_retry())):
            self.site.release_cancelled_call()

    def _is_cut_off(self) -> bool:
        """Return whether the end of the work, and not the user's code, has cancelled the call."""
        return self.is_stopping() or self.calls.phase >= Phase.HALTED

    async def new_call(self, *, repeat: bool) -> Call:
        """Also mark the call as owed if its caller is already recorded."""
        return self.site.track(await super().new_call(repeat=repeat))

    async def _admit_act(self, act: Act) -> Act:
        """On a thread without the context, store that it is unknown what encloses the act."""
        if self.pool:
            self.note_hidden_act(outers := self.list_hidden_ancestors())
            unknown = [ANY_STEP, ANY_SAVER] if outers else [ANY_SAVER]
            act = act._replace(enclosing=[*act.enclosing, *unknown])
        return await super()._admit_act(act)

    def _reject_function(self) -> TypeError:
        if not self.may_repeat:
            self.site.require_decider(self.step)
        return super()._reject_function()

    async def run[Result](self, operation: Callable[[Session], Result]) -> Result:
        """Run an operation, and keep the step's row right in case the attempt crashes."""

        def update_and_run(session: Session) -> Result:
            if self._has_started and not self.has_result:
                self.site.update_provisional_step(session)
            result = operation(session)
            if not self._has_started:  # its caller can have been recorded meanwhile
                self.site.update_provisional_step(session)
            return result

        return await super().run(update_and_run)
