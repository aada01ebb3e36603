"""What one holder remembers between its effects."""

import math
import threading
from collections.abc import Callable
from functools import partial

from leasekit.backends.base import Session
from leasekit.holds.calls import ActiveCall
from leasekit.holds.effects import protocol
from leasekit.holds.effects.required_acts import RequiredActs
from leasekit.holds.gate import WriteGate
from leasekit.records import migrations
from leasekit.records.jobs.operations import OperationScope
from leasekit.records.steps import store
from leasekit.records.steps.model import Caller
from leasekit.records.steps.stored_acts import read_acts
from leasekit.records.steps.stored_format import BoundStep


class Steps:
    """The steps of one holder, and of the attempts before it. Any thread can use it.

    Attributes:
        scope: Gives each step its key. None until the first one needs it.
        used: The call that is using each step, or None if `Held.effect` has used the step up.
        act_ticks: When the work has reached each act, except those that were refused.
        stored: All the name's steps, as they were last read. Empty until `load`.
        earlier: The steps of the earlier attempts, as they were first read. Empty until `load`.
        acts: Those of them that the replay rule requires of the holder.
        max_wait_seconds: Lets a test shorten the `wait` of that rule.
        before_new_act: Lets a test end the attempt before a call that the rule has admitted.
        is_loaded: Whether the earlier attempts' steps are known.
    """

    def __init__(self, epoch: int) -> None:
        self.scope: OperationScope | None = None
        self.used: dict[str, ActiveCall | None] = {}
        self.act_ticks: set[int] = set()
        self.stored: dict[str, BoundStep] = {}
        self.earlier: dict[str, BoundStep] = {}
        self.acts = RequiredActs(self.earlier)
        self.max_wait_seconds = math.inf
        self.before_new_act: Callable[[ActiveCall], None] = lambda call: None
        self._epoch = epoch
        self.is_loaded = epoch == 1
        self._readers: list[Callable[[Steps], None]] = []
        self._lock = threading.Lock()
        self._readers_lock = threading.Lock()  # an event loop must not wait for the database

    @property
    def acted_tick(self) -> int:
        """When the work last reached an act, or 0 if it has reached none."""
        return max(self.act_ticks.copy(), default=0)

    def add_reader(self, reader: Callable[[Steps], None]) -> None:
        """Call `reader` now and after each read of the stored steps, so that it can index them."""
        with self._readers_lock:
            self._readers.append(reader)
            reader(self)

    async def load(self, driver: protocol.Driver) -> None:
        """Read the steps of the earlier attempts, once."""
        if not self.is_loaded:
            await protocol.run_with_retries(driver, partial(self.read, name=driver.name))

    def read(self, session: Session, name: str, *, again: bool = False) -> None:
        """Implement `load`. Pass `again` after steps were added from another job."""
        with self._lock:
            if self.is_loaded and not again:  # by a parallel call
                return
            migrations.prepare_queue(session)  # the earlier attempts of a hold can have had no step
            self.adopt(store.read_bound_steps(session, name), name, session)

    def adopt(self, stored: dict[str, BoundStep], name: str, session: Session | None) -> None:
        """Keep the steps that the caller has read. `read_acts` reads the history with `session`."""
        with self._readers_lock:
            self.stored = stored
            for step, each in stored.items():
                if each.epoch < self._epoch:
                    self.earlier.setdefault(step, each)
            for reader in self._readers:
                reader(self)
        self.acts.add(read_acts(session, name, self.earlier))
        self.is_loaded = True


def caller_of(gate: WriteGate) -> Caller:
    """Return the attempt or the hold that uses `gate`."""
    lease = gate.client.lease
    return Caller(lease.resource, lease.owner, gate.client.initial_epoch, gate.kind == "job")


def steps_of(gate: WriteGate) -> Steps:
    """Return the steps of the holder that uses `gate`. They live as long as the gate."""
    states = gate.states
    steps: Steps = states.get(Steps) or states.setdefault(Steps, Steps(gate.client.initial_epoch))
    return steps
