"""Give one job a thread, from the start of its turn until that job has finished.

The thread's lease excludes other writers while a block runs. The row in `leases_turn` excludes
other turns in between, for example after a crash. A row in `leases_operation` remembers that a job
has had the thread, so that it can tell that another one has superseded it.
"""

from asyncio import CancelledError
from collections.abc import Coroutine
from functools import partial
from typing import Any, Final, Protocol

from leasekit.agents import langgraph_internals as internals
from leasekit.agents.graphs import turn_table
from leasekit.agents.graphs.access import FencedAccess
from leasekit.agents.graphs.checkpointer import new_checkpointer
from leasekit.agents.graphs.savers import KnownSaver
from leasekit.agents.graphs.thread_lease import ThreadLease
from leasekit.agents.graphs.turn_progress import TurnProgress
from leasekit.agents.graphs.turn_table import TurnRow
from leasekit.agents.graphs.turn_writes import TURN_KEY
from leasekit.agents.protected_task import ProtectedTask
from leasekit.backends.base import FILE_SCHEME, Session, clock
from leasekit.errors import GiveUp, Retry
from leasekit.holds.effects import protocol
from leasekit.holds.effects.step_call import StepCall
from leasekit.holds.held import Held, gate_of
from leasekit.records.jobs import sql
from leasekit.records.jobs.operations import OperationScope, read_name_states, read_scope
from leasekit.records.steps import store
from leasekit.records.steps.stored_format import INHERITED_EPOCH
from leasekit.sql import statements
from leasekit.sql.adapters.base import Adapter
from leasekit.sql.state import state_of
from leasekit.util.synchronous import run_synchronously
from leasekit.util.tasks import wait_despite_cancellation
from leases import check_name

# A job waits for this fraction of the other turn's age, so that a long wait fills no history.
WAIT_FRACTION: Final = 0.1
MIN_WAIT_SECONDS: Final = 0.2
MAX_WAIT_SECONDS: Final = 10.0


class Turn(Protocol):
    """What the block of `turn` receives.

    Attributes:
        checkpointer: The fenced saver to compile the graph with. It writes only inside the block.
        config: The config to run the graph with. You can add your own entries.
    """

    checkpointer: Any
    config: Any

    @property
    def has_started(self) -> bool:
        """Whether the thread already has this job's input, so that the graph must get `None`."""


class TurnContextManager:
    """The context manager that `turn` returns. It is also the `Turn` that it yields."""

    checkpointer: Any

    def __init__(self, saver: Any, held: Held, thread_id: str) -> None:
        self._gate = gate_of(held)
        if self._gate.kind != "job":
            raise ValueError("turn requires a queue job; in a hold, use fenced")
        check_name("thread_id", thread_id)
        if thread_id.startswith(FILE_SCHEME):
            raise ValueError(f"thread_id must not start with {FILE_SCHEME}: {thread_id!r}")
        self.config: Any = {"configurable": {"thread_id": thread_id}}
        self._saver, self._held, self._thread_id = KnownSaver(saver), held, thread_id
        self._driver = StepCall(self._gate, "", "", may_repeat=True, is_async=self._saver.is_async)
        self._step = f"{statements.TURN_PREFIX}{thread_id}"
        self._lease = ThreadLease(held, thread_id, self._driver)

    @property
    def has_started(self) -> bool:
        """See `Turn`."""
        return self._progress.has_started

    def __enter__(self) -> Turn:
        self._check_kind(is_async=False)
        run_synchronously(self._begin())
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        run_synchronously(self._end(error))

    async def __aenter__(self) -> Turn:
        self._check_kind(is_async=True)
        try:
            await self._run_to_its_end(self._begin())
        except CancelledError:
            await self._run_to_its_end(self._release(may_enter_again=True))
            raise
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        await self._run_to_its_end(self._end(error))

    async def _run_to_its_end(self, coroutine: Coroutine[Any, Any, None]) -> None:
        """Postpone a cancellation, which would leave the lease held or a transaction open."""
        await wait_despite_cancellation(ProtectedTask(coroutine, self._gate.calls))

    def _check_kind(self, *, is_async: bool) -> None:
        if is_async != self._saver.is_async:
            statement = "async with" if self._saver.is_async else "with"
            raise TypeError(f"use `{statement}` for a {type(self._saver.original).__name__}")

    # ---- Beginning

    async def _begin(self) -> None:
        internals.require(internals.TO_RUN_TURN)
        threads = state_of(self._gate).thread_ids
        if self._thread_id in threads:
            raise RuntimeError(
                f"this attempt has already had its turn on the thread {self._thread_id!r}; "
                "add a job for each message"
            )
        threads.add(self._thread_id)
        try:
            with self._driver.running(is_async=self._saver.is_async):
                await self._driver.admit()
                await self._take_thread()
        except BaseException:
            await self._release(may_enter_again=True)
            raise

    async def _take_thread(self) -> None:
        scope = await self._call(partial(read_scope, name=self._held.name))
        # A job that must wait leaves the lease alone, which the turn's owner may need.
        await self._saver.set_up()
        await self._wait_for_owner(await self._saver.call(self._create_and_read), scope)

        turn_id = scope.operation_id(self._step)
        access = FencedAccess(self._saver.original, await self._lease.acquire(turn_id), self._gate)
        stored = await access.write(lambda adapter, _: turn_table.read(adapter, self._thread_id))
        await self._wait_for_owner(stored, scope)
        saver, is_async = self._saver.original, self._saver.is_async
        latest = await saver.aget_tuple(self.config) if is_async else saver.get_tuple(self.config)

        if stored and stored.owner == scope:
            self._check_is_unchanged(stored, latest, turn_id)
            row, previous = stored._replace(epoch=self._held.epoch), None
        else:
            row, previous = await self._new_row(scope, stored, latest), stored

        async def record_owner(adapter: Adapter, saver: Any) -> None:
            if not (stored and stored.owner == scope):
                await self._record_first_entry(adapter, row, turn_id)
            await adapter.execute(turn_table.SAVE, row.to_parameters(self._thread_id))

        await access.write(record_owner)
        self._progress = TurnProgress(self._lease, access, turn_id, row)
        self._progress.previous = previous
        self.checkpointer = new_checkpointer(access, self._progress)

    async def _new_row(
        self, scope: OperationScope, previous: TurnRow | None, latest: Any
    ) -> TurnRow:
        """Keep what the previous turn has left for this one, unless other code has run since."""
        row = TurnRow(scope, self._held.epoch, clock(), _id_of(latest), "stopped", "")
        if latest is None:
            return row
        is_update = latest.metadata.get("source") == "update"
        is_from_turn = TURN_KEY in latest.metadata or is_update
        if previous and (is_from_turn or _id_of(latest) == previous.checkpoint_id):
            is_intact = previous.state == "stopped"
            if previous.state == "running" and not previous.has_started:
                is_intact = await self._call(partial(_has_made_no_call, previous.owner))
            return row._replace(state="stopped" if is_intact else "abandoned", steps=previous.steps)
        if internals.has_tasks(latest) and not (is_update or internals.list_questions(latest)):
            raise self._give_up("has an unfinished run that is not a turn")
        return row

    def _check_is_unchanged(self, row: TurnRow, latest: Any, turn_id: str) -> None:
        is_own = latest is not None and latest.metadata.get(TURN_KEY) == turn_id
        if not is_own and _id_of(latest) != row.checkpoint_id:
            raise self._give_up("was changed by other code since this job's turn began")

    async def _create_and_read(self, adapter: Adapter, saver: Any) -> TurnRow | None:
        async def create_and_read() -> TurnRow | None:
            await adapter.execute(turn_table.CREATE[adapter.engine], {})
            return await turn_table.read(adapter, self._thread_id)

        return await adapter.join_or_commit(create_and_read)

    async def _wait_for_owner(self, row: TurnRow | None, scope: OperationScope) -> None:
        """Raise Retry if another job's turn has not finished."""
        if row is None or row.owner == scope or row.owner.installation != scope.installation:
            return
        if await self._call(partial(_can_continue, row.owner)):
            seconds = (clock() - row.began_at) / 1000 * WAIT_FRACTION
            raise Retry(
                after=round(min(max(seconds, MIN_WAIT_SECONDS), MAX_WAIT_SECONDS), 1),
                reason=f"waiting for the turn of {row.owner.name!r} on {self._thread_id!r}",
            )

    async def _record_first_entry(self, adapter: Adapter, row: TurnRow, turn_id: str) -> None:
        operation = {**row.owner._asdict(), "id": turn_id, "step": self._step, "now": row.began_at}
        if not await adapter.execute(statements.INSERT_OPERATION[adapter.engine], operation):
            raise self._give_up("has had another turn since this job's began")

    def _give_up(self, problem: str) -> GiveUp:
        return GiveUp(
            f"the thread {self._thread_id!r} {problem}; check its messages, and add a new job if "
            "this one is still needed"
        )

    # ---- Ending

    async def _end(self, error: BaseException | None) -> None:
        try:
            await self._progress.finish(error)
        finally:
            await self._release(may_enter_again=error is not None)

    async def _release(self, *, may_enter_again: bool) -> None:
        if may_enter_again:
            state_of(self._gate).thread_ids.discard(self._thread_id)
        await self._lease.release()

    async def _call(self, operation: Any) -> Any:
        return await protocol.run_with_retries(self._driver, operation)


def _can_continue(owner: OperationScope, session: Session) -> bool:
    """Return whether a job is neither done, given up, cancelled nor forgotten."""
    state = read_name_states(session, [owner.name]).get(owner.name)
    closed = session.read((sql.GET_CLOSED_STATE, {"name": owner.name})).results[0]
    is_closed = any(each != "unknown" for (each,) in closed)
    return state is not None and state.can_run(owner.generation) and not is_closed


def _has_made_no_call(owner: OperationScope, session: Session) -> bool:
    """Return whether a job is known to have made no call inside a run."""
    steps = store.read_bound_steps(session, owner.name).values()
    has_call = any(each.binding.marks and each.epoch != INHERITED_EPOCH for each in steps)
    return not has_call and read_scope(session, owner.name) == owner


def _id_of(saved: Any) -> str:
    return str(saved.checkpoint["id"]) if saved else ""
