"""Hold a thread's lease for a job, with its worker's session and renewal thread."""

from __future__ import annotations

import copy
import time
from contextlib import suppress
from functools import partial
from typing import Final

from leasekit.backends.base import Session, worker_id
from leasekit.backends.retry import DATABASE_ERRORS, POLL_SECONDS
from leasekit.blocks.held import Held, gate_of
from leasekit.effects import protocol
from leasekit.effects.encoding import digest
from leasekit.errors import Done, Retry, Taken
from leasekit.jobs.operations import read_name_states
from leasekit.lease import grants
from leasekit.lease.calls import Phase
from leasekit.lease.client import LeaseClient

WAIT_SECONDS: Final = 1.0


class ThreadLease:
    """The lease has the thread's name, or `NAME/turn` if a job of that name is done.

    Attributes:
        gate: That of the job.
        thread_id: The thread's ID.
        driver: Reaches the lease database.
    """

    def __init__(self, held: Held, thread_id: str, driver: protocol.Driver) -> None:
        self._held, self.thread_id, self.driver = held, thread_id, driver
        self.gate = gate_of(held)
        self._client: LeaseClient | None = None

    async def acquire(self, turn_id: str) -> Held:
        """Return a holder that has this lease, and everything else of the job, or raise Retry."""
        if self.thread_id == self._held.name:
            return self._held
        self._client = client = await self._claim_after_own_attempt(f"turn {digest(turn_id)} on ")
        self.gate.scheduler.add(client)
        self.gate.end_checks[self] = self._stop_renewal
        holder = Held(client.lease.resource, client.initial_epoch, self._held.lost, None)
        holder._gate = gate = copy.copy(self.gate)
        gate.client, gate.kind, gate.states = client, "recurring", {}
        return holder

    async def _claim_after_own_attempt(self, owner_prefix: str) -> LeaseClient:
        """Wait here for a dead worker's lease, because Retry counts while an intent is open."""
        deadline = time.monotonic() + self.gate.client.ttl_ms / 1000 + WAIT_SECONDS
        claim = partial(self._claim, owner_prefix + worker_id())
        while True:
            try:
                return await protocol.run_with_retries(self.driver, claim)
            except Taken as taken:
                is_own = taken.owner.startswith(owner_prefix) and time.monotonic() < deadline
                if not is_own or self.driver.is_stopping() or self.gate.calls.phase > Phase.RUNNING:
                    reason = f"waiting for {taken.owner!r}, which holds {self.thread_id!r}"
                    raise Retry(after=WAIT_SECONDS, reason=reason) from None
            await self.driver.sleep(POLL_SECONDS)

    def _claim(self, owner: str, session: Session) -> LeaseClient:
        job = self.gate.client
        claim = partial(grants.claim, session, owner=owner, ttl_ms=job.ttl_ms)
        try:
            lease, _ = claim(resource=self.thread_id, is_recorded=False)
        except Done:
            lease, _ = claim(resource=f"{self.thread_id}/turn", is_recorded=False)
        return LeaseClient(session, lease, job.ttl_ms, job.cancellation)

    def _stop_renewal(self) -> None:
        """Let the lease expire if the work ends inside the block, as in a generator."""
        if client := self._client:
            client.stop_renewal()

    async def check_name(self) -> None:
        """Raise Retry if `forget` has freed the thread's own name, which others can then hold."""
        if self._client and self._client.lease.resource != self.thread_id:
            states = await self.driver.run(partial(read_name_states, names=[self.thread_id]))
            if not states[self.thread_id].is_done:
                error = Retry(after=0, reason=f"the job {self.thread_id!r} was forgotten")
                self.gate.calls.decide(error)
                raise error

    async def release(self) -> None:
        """Release the lease if it is held. In an outage, it expires instead."""
        client, self._client = self._client, None
        if client:
            try:
                with suppress(*DATABASE_ERRORS):
                    await self.driver.run(lambda _: client.release())
            finally:
                client.stop_renewal()
