"""Hold a thread's lease for a job, with its worker's session and renewal thread."""

import copy
import re
from contextlib import suppress
from functools import partial
from typing import Final

from leasekit.backends.base import Session, worker_id
from leasekit.backends.retry import DATABASE_ERRORS
from leasekit.errors import Done, Retry, Taken
from leasekit.holds.effects import protocol
from leasekit.holds.held import Held, gate_of
from leasekit.holds.lease_client import LeaseClient
from leasekit.holds.participants import Participant
from leasekit.records.jobs.operations import read_name_states
from leasekit.records.leases import grants
from leasekit.records.steps.stored_format import digest
from leases import Lease

WAIT_SECONDS: Final = 1.0
OWNER: Final = re.compile(r"turn (?P<turn>\w+)/(?P<epoch>\d+) on ")  # the epoch of its job


class ThreadLease(Participant):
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
        try:
            claim = partial(self._claim, turn_id)
            self._client = client = await protocol.run_with_retries(self.driver, claim)
        except Taken as taken:
            reason = f"waiting for {taken.owner!r}, which holds {self.thread_id!r}"
            raise Retry(after=WAIT_SECONDS, reason=reason) from None
        self.gate.scheduler.add(client)
        self.gate.participants.add(self)
        holder = Held(client.lease.resource, client.initial_epoch, self._held.lost, None)
        holder._gate = gate = copy.copy(self.gate)
        gate.client, gate.kind, gate.states, gate.lock_name = client, "recurring", {}, None
        return holder

    def _claim(self, turn_id: str, session: Session) -> LeaseClient:
        try:
            return self._claim_name(self.thread_id, turn_id, session)
        except Done:
            return self._claim_name(f"{self.thread_id}/turn", turn_id, session)

    def _claim_name(self, name: str, turn_id: str, session: Session) -> LeaseClient:
        """Release an earlier attempt's lease first, because a wait for it can cost attempts."""
        job, turn = self.gate.client, digest(turn_id)
        query = grants.GET_LEASE_AND_FENCE, {"name": name}
        _, (((owner, epoch, *_),),) = session.read(query)
        holder = OWNER.match(owner)
        if holder and holder["turn"] == turn and int(holder["epoch"]) < job.initial_epoch:
            grants.release(session, Lease(name, owner, epoch, 0), None)
        owner = f"turn {turn}/{job.initial_epoch} on {worker_id()}"
        lease, _ = grants.claim(session, name, owner, job.ttl_ms, is_recorded=False)
        return LeaseClient(session, lease, job.ttl_ms, job.stop)

    def check_end(self) -> None:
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
