"""One holder's access to a saver: seal once, and fence each write."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final

from leasekit.agents import langgraph_internals as internals
from leasekit.agents.graphs.savers import KnownSaver
from leasekit.agents.protected_task import ProtectedTask
from leasekit.holds.calls import ActiveCall
from leasekit.holds.effects.call_site import list_skippable_sites, owe_provisionally
from leasekit.holds.effects.replay_rule import ReplayRule
from leasekit.holds.effects.steps import steps_of
from leasekit.holds.gate import WriteGate
from leasekit.holds.held import Held, enclosing_work, gate_of
from leasekit.records.steps.stored_format import ANY_SAVER, SavedTask
from leasekit.sql import protocol
from leasekit.sql.adapters.base import Adapter
from leases import LeaseLost

USE_SNAPSHOT: Final = "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ"

type Write[Result] = Callable[
    [Adapter, Any], Awaitable[Result]
]  # also takes a saver with that connection


class FencedAccess:
    """The methods suspend only for an asynchronous saver; see `run_synchronously`."""

    def __init__(self, saver: object, held: Held, job: WriteGate | None = None) -> None:
        self._gate = gate_of(held)
        self._work = job or self._gate  # a turn's `held` is that of its thread
        self.saver = KnownSaver(saver)
        internals.require()
        for gate in filter(None, [self._work, *(each._gate for each in enclosing_work.get())]):
            steps_of(gate).acts.reach_hidden(ANY_SAVER)
        self._held = held
        self._is_sealed = False

    async def seal(self) -> None:
        """Make sure that no earlier holder can commit another checkpoint."""
        if not self._is_sealed:
            await self._run_to_its_end(self._seal)

    async def write[Result](
        self,
        operation: Write[Result],
        *,
        on_admission: Callable[[], None] = lambda: None,
        needs_snapshot: bool = False,
    ) -> Result:
        """Call `operation` inside a fenced transaction.

        `on_admission` is called once no decision of a tool can prevent the write.
        """

        async def write() -> Result:
            on_admission()
            if decision := self._gate.run_call_checks():  # a task can end without any result
                raise decision
            if sites := list_skippable_sites(self._gate):
                owe = partial(owe_provisionally, sites=sites)
                await self._gate.call_database(owe, is_async=self.saver.is_async)
            return await self._write(operation, needs_snapshot)

        await self.seal()
        return await self._run_to_its_end(write)

    def check_replay(self, start: SavedTask) -> None:
        """Raise GiveUp unless the replay rule allows the checkpoint that starts a superstep."""
        if rule := self._work.participants.find(ReplayRule):
            rule.check_checkpoint(start)

    async def _run_to_its_end[Result](self, operation: Callable[[], Awaitable[Result]]) -> Result:
        """A cancellation could leave a transaction open on a connection that other jobs share."""
        calls, is_async = self._gate.calls, self.saver.is_async
        self._gate.check_process()

        async def run() -> Result:
            call = ActiveCall(calls)
            with call.running(is_async=is_async):
                await self._check_may_write(call)
                return await operation()

        return await (ProtectedTask(run(), calls).join() if is_async else run())

    async def _check_may_write(self, call: ActiveCall) -> None:
        try:
            self._gate.check_may_call(call)
        except LeaseLost as error:
            is_async = self.saver.is_async
            await self._gate.report_rejection("transaction_rejected", str(error), is_async=is_async)
            raise

    async def _seal(self) -> None:
        await self.saver.set_up()
        await self.saver.call(
            lambda adapter, _: protocol.create_tables_and_seal(adapter, self._held)
        )
        self._is_sealed = True

    async def _write[Result](self, operation: Write[Result], needs_snapshot: bool) -> Result:
        async def fence_and_write(adapter: Adapter, saver: Any) -> Result:
            if needs_snapshot and not self.saver.is_sqlite:
                await adapter.execute(USE_SNAPSHOT, {})
            await protocol.fence_own_transaction(adapter, self._held)
            return await operation(adapter, saver)

        async def commit(adapter: Adapter, saver: Any) -> Result:
            return await adapter.run_in_transaction(partial(fence_and_write, adapter, saver))

        return await self.saver.call(commit)
