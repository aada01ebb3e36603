"""Adapters for aiq-runtime's leased effects, with one SQLite file per subscription."""

import asyncio
import os
from collections.abc import Coroutine
from concurrent.futures import FIRST_COMPLETED, Future, wait
from pathlib import Path
from threading import Thread
from typing import Any, Final

from aiq import (  # type: ignore[import-untyped]
    AgentDefinition,
    DurableEffectDispatcher,
    EffectContext,
    EffectLeaseOptions,
    EffectRegistry,
    Event,
    SQLiteEventStore,
    effect_request,
)

from . import Lock

AGENT: Final = "survey"
REQUEST: Final = "WorkRequested"
SUBSCRIPTION: Final = f"{AGENT}:1:effects"


class GivenUp(Exception):
    """Raised by a handler to abandon its work."""


class Effects(Lock):
    """Base class that opens the event store and enqueues effect requests."""

    package = "aiq-runtime"
    on_file = True

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        self.begin()
        os.register_at_fork(after_in_child=self.begin)  # threads stay behind
        self.store = self.run(SQLiteEventStore.open(place / f"{name}.db"))

    def begin(self) -> None:
        """Run a loop of this process's own."""
        self.loop = asyncio.new_event_loop()
        Thread(target=self.loop.run_forever, daemon=True).start()

    def start[Result](self, coroutine: Coroutine[Any, Any, Result]) -> Future[Result]:
        """Start it on the loop, which goes on between two calls."""
        return asyncio.run_coroutine_threadsafe(coroutine, self.loop)

    def run[Result](self, coroutine: Coroutine[Any, Any, Result]) -> Result:
        """Run it to its end."""
        return self.start(coroutine).result()

    @classmethod
    def prepare(cls, place: Path, name: str, count: int) -> None:
        async def requested() -> None:
            store = await SQLiteEventStore.open(place / f"{name}.db")
            for _ in range(count):
                request = effect_request(REQUEST, {"name": name})
                await store.append(f"{AGENT}:{request.event_id}", -1, [request])

        asyncio.run(requested())

    def read(self) -> str:
        history = self.run(self.store.load(self.taken))
        return str(history[-1].event.data["value"])

    def finish(self) -> bool:
        return self.write("done")


class Dispatcher(Effects):
    """`DurableEffectDispatcher` with `lease_options` and a handler that the test controls.

    The dispatcher renews the lease every third of the TTL, the same ratio as its defaults. If the
    handler returns events, they are committed; if it raises, the lease is released. The handler
    does not receive the fencing token. True from `run_once()` means that the request was completed,
    possibly by another worker.
    """

    title = "aiq-runtime dispatcher"
    promise = (
        "A stale worker's result is rejected at commit. External side effects may be repeated."
    )
    page = "https://github.com/kroq86/aiq/blob/main/CHANGELOG.md"
    promises = frozenset({"zombie", "holder", "finished", "two at once"})

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        agent: AgentDefinition[None] = AgentDefinition(AGENT, initial_state=lambda: None)
        agent.reducer(lambda state, event: None)
        effects: EffectRegistry[None] = EffectRegistry()
        effects.effect(REQUEST)(self.handle)
        self.dispatcher = DurableEffectDispatcher(
            agent=agent,
            store=self.store,
            effects=effects,
            context=EffectContext({}),
            subscription_name=SUBSCRIPTION,
            lease_options=EffectLeaseOptions(
                worker_id=f"worker-{os.getpid()}",
                ttl_seconds=ttl,
                renewal_interval_seconds=ttl / 3,
            ),
        )
        self.entered: Future[Event] = Future()
        self.said: asyncio.Event = asyncio.Event()
        self.events: list[Event] | None = None
        self.running: Future[bool] = Future()

    async def handle(self, event: Event, state: None, context: EffectContext) -> list[Event]:
        """Handle the work: wait until the scenario has chosen its outcome."""
        self.events, self.said = None, asyncio.Event()
        self.entered.set_result(event)
        await self.said.wait()
        if self.events is None:
            raise GivenUp
        return self.events

    def take(self) -> bool:
        while True:
            self.entered = Future()
            running = self.start(self.dispatcher.run_once())
            wait((self.entered, running), return_when=FIRST_COMPLETED)
            if self.entered.done():
                self.running = running
                self.taken = f"{AGENT}:{self.entered.result().event_id}"
                return True
            if not running.result():
                return False  # nothing to do, or another's; True is an event that isn't for us

    def end(self, events: list[Event] | None) -> bool:
        """Let the handler end, and hear what the dispatcher says."""
        self.events = events
        self.loop.call_soon_threadsafe(self.said.set)
        return self.running.result()

    def release(self) -> bool:
        try:
            return self.end(None)
        except GivenUp:
            return True

    def heard(self) -> str:
        if not self.running.done() or self.running.exception() is None:
            return ""
        return f"its handler is cancelled: {type(self.running.exception()).__name__}"

    def write(self, value: str) -> bool:
        return self.end([Event("WorkSucceeded", {"value": value})])


class Store(Effects):
    """The `SQLiteEventStore` methods that the dispatcher uses, called directly.

    These are `try_claim_effect`, `confirm_effect_claim`, `renew_effect_claim`,
    `release_effect_claim` and `commit_fenced_subscription_batch`. The library's changelog describes
    these handles as internal. The token is the lease's `fencing_token`.
    """

    title = "aiq-runtime store"
    promise = (
        "Stale ownership and stale commits are rejected. Tokens increase across release and "
        "takeover."
    )
    page = "https://github.com/kroq86/aiq/blob/main/docs/release-evidence-0.5.md"
    promises = frozenset({"number", "zombie", "extend", "holder", "finished", "two at once"})

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        self.lease: Any = None

    def take(self) -> bool:
        return self.run(self.claim())

    async def claim(self) -> bool:
        """Claim the first request that is open, as the dispatcher does."""
        while True:
            checkpoint = await self.store.load_checkpoint(SUBSCRIPTION)
            pending = await self.store.load_global(after_position=checkpoint, limit=1)
            if not pending:
                return False
            if pending[0].event.event_type == REQUEST:
                break
            await self.store.commit_subscription_batch(
                subscription_name=SUBSCRIPTION,
                expected_checkpoint=checkpoint,
                stream_id=pending[0].stream_id,
                expected_stream_version=-1,
                events=(),
                new_checkpoint=pending[0].global_position,
            )
        claim = await self.store.try_claim_effect(
            subscription_name=SUBSCRIPTION,
            expected_checkpoint=checkpoint,
            request_global_position=pending[0].global_position,
            operation_id=str(pending[0].event.event_id),
            stream_id=pending[0].stream_id,
            request_event_type=REQUEST,
            worker_id=f"worker-{os.getpid()}",
            lease_ttl_seconds=self.ttl,
            terminal_event_types=frozenset(),
        )
        if claim.lease is None:
            return False
        self.lease, self.taken = claim.lease, claim.lease.stream_id
        return await self.confirmed()

    async def confirmed(self) -> bool:
        """Ask whether the lease is ours, as the dispatcher does before it calls the handler."""
        said = await self.store.confirm_effect_claim(self.lease, terminal_event_types=frozenset())
        return bool(said.status == "confirmed")

    def release(self) -> bool:
        return bool(self.run(self.store.release_effect_claim(self.lease)))

    @property
    def number(self) -> int | None:
        return None if self.lease is None else int(self.lease.fencing_token)

    def extend(self) -> bool:
        self.lease = self.run(self.store.renew_effect_claim(self.lease, lease_ttl_seconds=self.ttl))
        return True

    def held(self) -> bool:
        return self.run(self.confirmed())

    def write(self, value: str) -> bool:
        return self.run(self.commit(value))

    async def commit(self, value: str) -> bool:
        """Commit a result and the checkpoint under the lease."""
        operation = {
            "operation_id": self.lease.operation_id,
            "causation_id": self.lease.operation_id,
        }
        events = await self.store.commit_fenced_subscription_batch(
            self.lease,
            expected_checkpoint=await self.store.load_checkpoint(SUBSCRIPTION),
            stream_id=self.lease.stream_id,
            expected_stream_version=await self.store.current_version(self.lease.stream_id),
            events=[Event("WorkSucceeded", {"value": value}, operation)],
            new_checkpoint=self.lease.request_global_position,
            terminal_event_types=frozenset(),
        )
        return len(events) == 1
