"""Follow the runs and the writes of one attempt at a turn, and refuse a run that would guess."""

import threading
import time
from asyncio import CancelledError
from functools import partial
from typing import Any, Final

from leasekit.agents import langgraph_internals as internals
from leasekit.agents.graphs import turn_table
from leasekit.agents.graphs.access import FencedAccess
from leasekit.agents.graphs.thread_lease import ThreadLease
from leasekit.agents.graphs.turn_handover import Stop, TurnHandover
from leasekit.agents.graphs.turn_table import State, TurnRow
from leasekit.agents.graphs.turn_writes import TURN_KEY, PreparedWrite, TurnWrites
from leasekit.agents.langgraph_internals import Run
from leasekit.backends.base import Parameters
from leasekit.errors import GiveUp
from leasekit.holds.calls import POLL_SECONDS
from leasekit.holds.effects import protocol
from leasekit.holds.effects.step_call import StepCall
from leasekit.records.events.logger import get_logger
from leasekit.sql.adapters.base import Adapter
from leases import raise_if_interrupt

TOKENS_WARNING: Final = (
    "the turn on %r continues from a checkpoint, so its stream lacks the tokens of the nodes that "
    "have finished; take the reply from the graph's state"
)
CHANGED_INTERNALS: Final = (
    "this release of LangGraph has unexpected internals, so a turn cannot see its runs; upgrade "
    "leases, or use an earlier release of LangGraph"
)


class TurnProgress:
    """The coroutines suspend only for an asynchronous saver.

    Attributes:
        has_started: Whether a write with the turn's input has committed.
        writes: Prepares each write.
        previous: The row that this attempt has replaced, if it has begun the turn.
    """

    def __init__(
        self, lease: ThreadLease, access: FencedAccess, turn_id: str, row: TurnRow
    ) -> None:
        gate, thread_id = lease.gate, lease.thread_id
        self._gate, self._lease, self._access, self._row = gate, lease, access, row
        self._thread_id, self._turn_id = thread_id, turn_id
        self._serde = access.saver.original.serde
        self.has_started = bool(row.has_started)
        answers = turn_table.decode(self._serde, row.answers if row.has_started else "")
        self.writes = TurnWrites(turn_id, answers)
        self._driver = lease.driver
        self.previous: TurnRow | None = None
        self._is_retry = False  # whether the latest run continues an earlier attempt's
        stored = Stop(**turn_table.decode(self._serde, row.steps))
        self._handover = TurnHandover(gate, thread_id, turn_id, stored)
        self._steps = self._handover.steps

    async def note_read(self, saved: Any, config: Any) -> Any:
        """Return a checkpoint tuple as its reader must see it."""
        if (run := internals.find_run(config)) is None:
            return saved
        namespace = config["configurable"].get("checkpoint_ns", "")
        if not namespace:
            await self._start(run, saved, config["configurable"])
        else:
            self._handover.check_is_unedited(saved, is_root=False)
        if saved is None:
            return None
        is_own = saved.metadata.get(TURN_KEY) == self._turn_id
        if self._is_retry and is_own and saved.metadata.get("source") != "update":
            if run.stops_after_nodes and internals.has_tasks(saved):
                raise GiveUp(
                    f"the thread {self._thread_id!r} may have stopped at interrupt_after, which a "
                    "retry would pass; use interrupt or interrupt_before instead"
                )
            internals.keep_breakpoints(saved.checkpoint)
        return self.writes.note_read(saved, namespace)

    async def _start(self, run: Run, saved: Any, place: dict[str, Any]) -> None:
        if (thread_id := str(place["thread_id"])) != self._thread_id:
            raise ValueError(
                f"this checkpointer is for the thread {self._thread_id!r}, not {thread_id!r}; run "
                "the graph with the turn's config"
            )
        is_first, handover = self.writes.run is None, self._handover
        self._is_retry = is_first and self.has_started and not run.has_input
        if is_first and self.has_started:
            self._check_continuation(run, place)
        if is_first and not self.has_started and run.is_resuming:  # an earlier job's run
            await self._check_is_not_abandoned(saved)
            handover.check_answers(run, saved)
            handover.check_is_unedited(saved, is_root=True)
        elif run.is_resuming and handover.follows_stop(saved):
            handover.check_is_unedited(saved, is_root=True)

        stored = handover.stored
        await handover.start(run, saved, self._driver, is_first=is_first)
        self.writes.start(run)
        if self._row.state == "stopped" or handover.stored != stored:
            await self._set_state("abandoned" if self._row.state == "abandoned" else "running")

    def _check_continuation(self, run: Run, place: dict[str, Any]) -> None:
        """Check the first run of an attempt whose thread already has the turn's input."""
        problem = f"the thread {self._thread_id!r} already has this job's input"
        if not run.is_resuming:
            raise RuntimeError(f"{problem}; pass None to the graph if has_started is true")
        if self._is_retry and place.get("checkpoint_id"):
            raise RuntimeError(
                f"{problem}, which a run from an older checkpoint would drop; pass checkpoint_id "
                "only if has_started is false"
            )
        if self._is_retry and run.streams_tokens():
            get_logger().warning(TOKENS_WARNING, self._thread_id)

    async def _check_is_not_abandoned(self, saved: Any) -> None:
        if self._row.state != "abandoned" or not internals.has_tasks(saved):
            return
        if previous := self.previous:  # so that its job can still be retried
            parameters = previous.to_parameters(self._thread_id)
            await self._access.write(lambda each, _: each.execute(turn_table.SAVE, parameters))
        raise GiveUp(
            f"the thread {self._thread_id!r} cannot be resumed, because an earlier job has ended "
            "in the middle of its turn, and may have acted on its own answer; retry that job, or "
            "send a new message"
        )

    async def finish(self, error: BaseException | None) -> None:
        """End the run, and let the next job resume its tasks unless they have failed."""
        try:
            if (run := self.writes.run) and isinstance(error, Exception | CancelledError | None):
                try:
                    await run.close()
                finally:
                    self._steps.has_ended = True
                    await self._wait_for_calls()
                if self.writes.has_unused_answer():
                    raise RuntimeError(
                        f"the turn on {self._thread_id!r} has ended before the graph has used its "
                        "answer; read the graph's stream to its end"
                    )
                endings = self.writes.list_endings()
                if endings - {"cancelled"} == {"asked"} or (error is None and not endings):
                    await self._hand_over(run)
        except Exception as failure:
            raise_if_interrupt(failure)
            if error is None:
                raise
        finally:
            self._steps.has_ended = True

    async def _wait_for_calls(self) -> None:
        """A tool outlives its node's interrupt or failure, and can still write checkpoints."""
        is_async, calls, started = self._access.saver.is_async, self._gate.calls, time.monotonic()
        while not calls.is_overdue(started) and any(
            isinstance(each, StepCall) and self._steps.has_called(each.step)
            for each in calls.list_running()
            if is_async or each.thread_id != threading.get_ident()
        ):
            await self._driver.sleep(POLL_SECONDS)

    async def _hand_over(self, run: Run) -> None:
        is_rejected = self.writes.has_rejected_answer()
        collect = partial(self._handover.collect, run, is_answer_rejected=is_rejected)
        self._handover.stored = await protocol.run_with_retries(self._driver, collect)
        await self._set_state("stopped")

    async def store(self, adapter: Adapter, write: PreparedWrite) -> None:
        """Update the row, in the transaction of a write."""
        if write.has_input and self.writes.run is None:
            raise TypeError(CHANGED_INTERNALS)
        await self._lease.check_name()
        answers = turn_table.encode(self._serde, self.writes.list_unused(write))
        await self._update(adapter, turn_table.ADVANCE, answers=answers, has_input=+write.has_input)

    async def _set_state(self, state: State) -> None:
        steps = turn_table.encode(self._serde, self._handover.stored.to_dict())
        update = partial(self._update, state=state, steps=steps)
        await self._access.write(lambda adapter, _: update(adapter, turn_table.SET_STATE))
        self._row = self._row._replace(state=state, steps=steps)

    async def _update(self, adapter: Adapter, statement: str, **changes: str | int) -> None:
        """The lease is not enough, because `forget` can change its name; see `ThreadLease`."""
        parameters: Parameters = {**self._row.to_parameters(self._thread_id), **changes}
        if not await adapter.execute(statement, parameters):
            raise self._gate.client.describe_end()
