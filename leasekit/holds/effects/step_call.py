"""The base class of the calls that have a step, which connects them to the lease database."""

import time
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager
from functools import partial
from typing import Final
lazy import asyncio

from leasekit.backends.base import Session
from leasekit.backends.sqlite.own_lock import (
    find_own_lock,
    own_locks,
    refuse_own_lock,
    would_wait_error,
)
from leasekit.holds.calls import ActiveCall, ticks
from leasekit.holds.effects import protocol
from leasekit.holds.effects.steps import caller_of, steps_of
from leasekit.holds.gate import WriteGate
from leasekit.records.jobs.operations import read_scope
from leasekit.records.steps.model import Call
from leasekit.records.steps.stored_format import digest
from leases import LeaseLost

OWN_LOCK_SECONDS: Final = 30.0


class StepCall(ActiveCall):
    """An active call that is also a `protocol.Driver`.

    Attributes:
        gate: That of the hold or the attempt that makes the call.
        step: The name of its step, or the empty string if it serves only as a driver.
        has_refused: Whether its function has raised an exception that means that it did nothing.
        has_hidden_acts: Whether `note_hidden_act` has named it. Its outcome stores that.
    """

    has_refused = has_hidden_acts = False
    _blocked_since: float | None = None  # by a fenced transaction of the same work

    def __init__(
        self, gate: WriteGate, source: str, step: str, *, may_repeat: bool, is_async: bool
    ) -> None:
        super().__init__(gate.calls, source, may_repeat=may_repeat)
        self.name, self.backlog = gate.client.lease.resource, gate.backlog
        self.step = step
        self.gate, self._steps, self._is_async = gate, steps_of(gate), is_async

    async def admit(self) -> None:
        """Raise an exception unless the call may start."""
        try:
            self.gate.check_may_call(self)
        except LeaseLost as error:
            detail = protocol.describe_refusal(self.step, error)
            await self.gate.report_rejection("effect_rejected", detail, is_async=self._is_async)
            raise

    async def new_call(self, *, repeat: bool) -> Call:
        """Return the argument of the step's transitions."""
        steps = self._steps
        if steps.scope is None:
            steps.scope = await protocol.run_with_retries(self, partial(read_scope, name=self.name))
        caller, tick = caller_of(self.gate), next(ticks)
        return protocol.new_call(caller, steps.scope, self.step, repeat=repeat, tick=tick)

    def list_enclosing_steps(self) -> list[str]:
        """Return the digests of the steps around the call, innermost first."""
        return [digest(each.step) for each in self.list_ancestors() if isinstance(each, StepCall)]

    def note_hidden_act(self, outers: Iterable[ActiveCall]) -> None:
        """Note that each of `outers` can enclose an act whose row does not say what encloses it.

            def pay(key):
                pool.submit(held.effect, "charge", charge).result()  # a thread without the context
            held.effect("pay", pay)

        A retry replays "pay", and so never reaches "charge". The replay rule must allow that,
        although the row of "charge" has only ANY_STEP in place of "pay". The row of "pay" therefore
        stores `has_hidden_acts`, and its replay counts as reaching all such acts.
        """
        for outer in outers:
            if isinstance(outer, StepCall):
                outer.has_hidden_acts = True

    # ---- The methods of `Driver`

    async def run[Result](self, operation: Callable[[Session], Result]) -> Result:
        """Call `operation` with a session, and stop the work if its lease is lost."""
        if own_locks:
            self._refuse_own_lock()
        try:
            return await self.gate.call_database(operation, is_async=self._is_async)
        except LeaseLost as error:
            self.gate.abandon(error)
            raise

    def _refuse_own_lock(self) -> None:
        """Refuse a call that would wait for a fenced transaction of its own work.

            with connection:  # on the lease database's own SQLite file
                fence(connection, held)
                held.effect("mail", send)  # its intent needs the write lock, which this block has

        The refusal decides the work, or a framework could pass it to its model and go on.
        """
        backend = self.gate.session.backend
        try:
            refuse_own_lock(backend, is_async=self._is_async)
        except RuntimeError as error:
            self.decide(error)
            raise
        # A thread or a task that is older than the transaction may only be running beside it. Such
        # a call waits for the lock, and is refused only after OWN_LOCK_SECONDS.
        if (lock := find_own_lock(backend)) and lock.holder is self.gate:
            self._blocked_since = self._blocked_since or time.monotonic()
            if self._is_blocked_by_own_work():
                self.decide(would_wait_error(backend))
        else:
            self._blocked_since = None

    def _is_blocked_by_own_work(self) -> bool:
        since = self._blocked_since
        return since is not None and time.monotonic() - since >= OWN_LOCK_SECONDS

    async def sleep(self, seconds: float) -> None:
        """Sleep, on the event loop if the caller has one."""
        if not self._is_async:
            time.sleep(seconds)
            return
        await asyncio.sleep(seconds)

    def waiting(self) -> AbstractContextManager[object]:
        """Mark a wait for the lease database."""
        return self.gate.database_waits.waiting()

    def is_stopping(self) -> bool:
        """Return whether `held.lost` is set, or the work is probably waiting for itself."""
        return self.gate.stop.lost.is_set() or self._is_blocked_by_own_work()
