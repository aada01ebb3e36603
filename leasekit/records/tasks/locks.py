"""The locks of tasks, as one claiming transaction sees and changes them.

A lock has no lease of its own. Its row names a job, which holds the lock as long as its own lease
lasts. The row is deleted when the attempt's handler has returned. If the lease expires instead, the
next job to take the lock revokes that lease, so everything that checks the lease also checks the
lock. If `cancel` or a timeout ends the lease while the handler runs, the row is *kept* for a TTL.

A job that finds its lock held is *set aside* in that lock's lane of the index, which no search for
jobs reads. A claim first brings back one job for each lock that it finds free. Any worker does so,
because the holder can die.

The holder's worker would always be the first to find the lock free. A worker with another profile,
whose job that one may never take, therefore *reserves* the lock. The release then keeps the row for
that profile, without a job, and for a short time, because that worker can have died too.
"""

from collections.abc import Container, Iterable
from typing import Final, NamedTuple

from leasekit.backends.base import Parameters, Session, Transaction, Values, with_list
from leasekit.records.jobs.rows import Changes, parse_lease_and_sink, transact
from leasekit.records.jobs.transitions import JobRecord
from leasekit.records.leases import rules
from leasekit.records.tasks import consequences, sql
from leases import LeaseRow, SinkRow

MIN_PATIENCE_MS: Final = 1000  # for which a reserved lock waits; several polls of an idle worker
MAX_PATIENCE_MS: Final = 60_000


class Holder(NamedTuple):
    """The row of a lock, with the rows of the job that it names."""

    job: str
    epoch: int  # tells one attempt of that job from the next
    kept_until: int
    profile: str  # of that job's worker
    next_profile: str | None  # of the worker that has reserved the lock
    lease: LeaseRow
    sink: SinkRow

    def has_lease(self) -> bool:
        """Return whether its worker can still write. That can renew a lease that has expired."""
        return self.lease.deadline > 0 and self.lease.result is None

    def is_kept_from(self, profile: str, now: int) -> bool:
        """Return whether a worker must leave the lock alone, although no lease holds it."""
        is_handed_over = not self.job and self.next_profile == profile
        return self.kept_until > now and not is_handed_over


class Locks:
    """The locks of the jobs that a transaction has found.

    Args:
        transaction: The transaction, which has locked the rows of those jobs.
        jobs: Those jobs.
        own_jobs: The jobs that this worker is running. After a pause, their leases look expired.
        grace_ms: Leases that expired less than this long ago still count as held.
        profile: That of this worker.

    Attributes:
        revoked: The jobs whose leases the transaction revokes, so that their records are outdated.
        waiting: The jobs that it sets aside.
    """

    def __init__(
        self,
        transaction: Transaction,
        jobs: Iterable[JobRecord],
        own_jobs: Container[str],
        grace_ms: int,
        profile: str,
    ) -> None:
        self.revoked: set[str] = set()
        self.waiting: list[JobRecord] = []
        self._profile = profile
        self._transaction = transaction
        self._swaps: list[Values] = []
        self._held: set[str | None] = set()
        self._reservable: set[str] = set()
        self._abandoned: dict[str | None, Holder] = {}
        names = {job.task.lock for job in jobs if job.task.lock}
        for row in transaction.select(with_list(sql.LIST_HOLDERS, names), 0):
            name, job = row[:2]
            holder = Holder._make(row[1:6] + parse_lease_and_sink(job, row[6:]))
            is_live = job in own_jobs or holder.lease.deadline > transaction.now - grace_ms
            if (holder.has_lease() and is_live) or holder.is_kept_from(profile, transaction.now):
                self._held.add(name)
                if holder.next_profile is None and holder.profile != profile:
                    self._reservable.add(name)
            else:
                self._abandoned[name] = holder

    def list_expired_leases(self) -> list[LeaseRow]:
        """Return the leases that taking a lock would revoke."""
        return [holder.lease for holder in self._abandoned.values() if holder.has_lease()]

    def is_held(self, job: JobRecord) -> bool:
        """Return whether the job has to wait for its lock."""
        return job.task.lock in self._held

    def note_claim(self, changes: Changes, job: JobRecord) -> None:
        """Give a claimed job its lock. One that was given up frees it only at the commit."""
        self._held.add(job.task.lock)
        if not job.is_open():
            return
        holder = self._abandoned.get(job.task.lock)
        if holder and holder.job != job.name and holder.has_lease():
            revoked = rules.revoke(holder.lease, holder.sink, rules.LOCK_OWNER)
            changes.replace_lease((holder.lease, holder.sink), revoked)
            self.revoked.add(holder.job)
        expected = (holder.job, holder.epoch) if holder else ("", 0)
        ttl_ms = job.lease.deadline - changes.now
        self._swaps.append((job.task.lock, job.name, job.epoch, ttl_ms, self._profile, *expected))

    def save(self, busy_ms: int) -> bool:
        """Add the updates to the transaction, which fails if another has taken one of the locks.

        `busy_ms` has passed since this worker last had a free slot. It may take as long again.
        Return whether the worker reserves a lock.
        """
        if self.waiting:
            self._transaction.update_rows(sql.SET_ASIDE, [(job.name,) for job in self.waiting])
        if self._swaps:
            self._transaction.update_rows(sql.SWAP_HOLDER, sorted(self._swaps))
        patience_ms = min(max(2 * busy_ms, MIN_PATIENCE_MS), MAX_PATIENCE_MS)
        reserved = self._reservable.intersection(job.task.lock for job in self.waiting)
        for lock in reserved:
            parameters: Parameters = {
                "lock": lock,
                "profile": self._profile,
                "patience_ms": patience_ms,
            }
            self._transaction.execute(sql.RESERVE_LOCK, parameters)
        return bool(reserved)


def release_lock(claimed: JobRecord, session: Session) -> None:
    """Free the lock of a handler that has returned after its attempt's end was recorded."""

    def apply(transaction: Transaction) -> None:
        for statement in consequences.release_lock(claimed):
            transaction.execute(*statement)

    transact(session, [], apply)


def change_lock(job: JobRecord, lock: str, session: Session) -> None:
    """Give a claimed job another lock for its next attempt. The caller must end this one."""

    def apply(transaction: Transaction) -> None:
        parameters = {"lock": lock, "old_lock": job.task.lock}
        for statement in sql.CHANGE_LOCK:
            transaction.execute(statement, {**parameters, "name": job.name, "epoch": job.epoch})

    transact(session, [], apply)
