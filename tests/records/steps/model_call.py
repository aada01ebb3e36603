"""Run the real `protocol.perform`, one transaction or external call at a time.

A coroutine cannot be copied, so this module restarts it and replays the responses to its earlier
requests. `tests.records.steps.model` decides the responses.
"""

import types
from collections.abc import Callable, Generator, Hashable
from contextlib import AbstractContextManager, closing, nullcontext
from functools import partial
from typing import Any, Final, NamedTuple

from leasekit.errors import EffectUnknown, NotPerformed
from leasekit.holds.backlog import Backlog
from leasekit.holds.effects import protocol
from leasekit.records.jobs import values
from leasekit.records.jobs.outcomes import JobResult
from leasekit.records.steps.model import Call, Effect
from leases import LeaseLost, OutcomeUnknown
from tests.records.steps.model_database import Database, ModelSession
from tests.sql.model_holder import Position

# Responses that the driver raises as exceptions. `perform` can also end with the last three.
LOST_REPLY: Final = "lost reply"
TIMEOUT: Final = "TimeoutError"
NOT_PERFORMED: Final = "NotPerformed"
LEASE_LOST: Final = "LeaseLost"
_EXCEPTIONS: Final[dict[Hashable, Callable[[], Exception]]] = {
    LOST_REPLY: partial(OutcomeUnknown, "the connection was lost during a commit"),
    TIMEOUT: TimeoutError,
    NOT_PERFORMED: partial(protocol.Withdrawn, NotPerformed()),
    LEASE_LOST: partial(LeaseLost, "", 0, 0),
}
EFFECT_UNKNOWN: Final = "EffectUnknown"


class StoreOperation(NamedTuple):
    """A `partial` of a function in `records.steps.store`, in a form that can be compared."""

    function: Callable[..., Effect | None]
    keywords: tuple[tuple[str, Hashable], ...]

    def apply(self, database: Database) -> tuple[Database, Hashable]:
        """Return the new rows and the response."""
        session = ModelSession(database)
        try:
            response = self.function(session, **dict(self.keywords))
        except LeaseLost:
            return database, LEASE_LOST
        return session.database, response


class Suspension(NamedTuple):
    """What `perform` is waiting for. Histories that lead to equal suspensions are merged."""

    kind: str  # "transaction", "check" or "function"
    argument: StoreOperation | str  # the key, unless it is a transaction
    call: Call
    row: Effect | None  # the latest that a transaction returned; `perform` keeps no other state


class CallEnd(NamedTuple):
    """How `perform` ended."""

    error: str | None
    value: object = None


class CallReplayer:
    """Computes the positions of calls. `Position.respond` returns (None, CallEnd) at the end."""

    def __init__(self, *, has_check: bool) -> None:
        self._has_check = has_check
        self._starts: dict[Call, Position] = {}
        self._positions: dict[Suspension, Position] = {}

    def start(self, call: Call) -> Position:
        if call not in self._starts:
            self._starts[call], _ = self._replay(call, ())
        return self._starts[call]

    def _replay(
        self, call: Call, history: tuple[Hashable, ...]
    ) -> tuple[Position | None, CallEnd | None]:
        driver = _ModelDriver(call)
        check = driver.check if self._has_check else None
        with closing(protocol.perform(driver, call, driver.function, check)) as coroutine:
            try:
                for response in (None, *history):
                    suspension = coroutine.send(response)
            except StopIteration as stop:
                return None, CallEnd(None, values.decode("the result", stop.value.result))
            except protocol.Withdrawn:
                return None, CallEnd(NOT_PERFORMED)
            except (EffectUnknown, LeaseLost, TimeoutError) as error:
                return None, CallEnd(type(error).__name__)
        position = Position(suspension, lambda response: self._replay(call, (*history, response)))
        return self._positions.setdefault(suspension, position), None


class _ModelDriver:
    """The protocol's `Driver`, and the user's function and `check`."""

    def __init__(self, call: Call) -> None:
        self.name = call.caller.name
        self.backlog = Backlog()
        self.has_hidden_acts = False
        self._call = call
        self._row: Effect | None = None

    async def run(self, operation: partial) -> Any:
        assert not operation.args
        argument = StoreOperation(operation.func, tuple(operation.keywords.items()))
        self._row = await self._suspend("transaction", argument)
        return self._row

    async def sleep(self, seconds: float) -> None:
        pass

    def waiting(self) -> AbstractContextManager[object]:
        return nullcontext()

    def is_stopping(self) -> bool:
        return False

    async def function(self, key: str) -> JobResult:
        return await self._suspend("function", key)

    async def check(self, intent: Effect) -> JobResult | None:
        return await self._suspend("check", intent.key)

    @types.coroutine
    def _suspend(self, kind: str, argument: Any) -> Generator[Suspension, Hashable, Any]:
        response = yield Suspension(kind, argument, self._call, self._row)
        if response in _EXCEPTIONS:
            raise _EXCEPTIONS[response]()
        return response
