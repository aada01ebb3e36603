"""The locks of tasks, as one claiming transaction sees and changes them.

A lock has no lease of its own. Its row names a job, which holds the lock as long as its own lease
lasts. The transaction that ends the attempt deletes the row. If the lease expires instead, the next
job to take the lock revokes that lease, so everything that checks the lease also checks the lock.

A job that finds its lock held is *set aside* in that lock's lane of the index, which no search for
jobs reads. A claim first brings back one job for each lock that is free. Any worker does so,
because the holder can die.
"""

from collections.abc import Container, Iterable
from typing import NamedTuple

from leasekit.backends.base import Session, Transaction, Values, with_list
from leasekit.records.jobs.rows import Changes, parse_lease_and_sink, transact
from leasekit.records.jobs.transitions import JobRecord
from leasekit.records.leases import rules
from leasekit.records.tasks import sql
from leases import LeaseRow, SinkRow


class Holder(NamedTuple):
    """The row of a lock, with the rows of the job that it names."""

    job: str
    epoch: int  # tells one attempt of that job from the next
    lease: LeaseRow
    sink: SinkRow

    def has_lease(self) -> bool:
        """Return whether its worker can still write. That can renew a lease that has expired."""
        return self.lease.deadline > 0 and self.lease.result is None


class Locks:
    """The locks of the jobs that a transaction has found.

    Args:
        transaction: The transaction, which has locked the rows of those jobs.
        jobs: Those jobs.
        own_jobs: The jobs that this worker is running. After a pause, their leases look expired.
        grace_ms: Leases that expired less than this long ago still count as held.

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
    ) -> None:
        self.revoked: set[str] = set()
        self.waiting: list[str] = []
        self._transaction = transaction
        self._swaps: list[Values] = []
        self._held: set[str | None] = set()
        self._abandoned: dict[str | None, Holder] = {}
        names = {job.task.lock for job in jobs if job.task.lock}
        for name, job, epoch, *row in transaction.select(with_list(sql.LIST_HOLDERS, names), 0):
            holder = Holder(job, epoch, *parse_lease_and_sink(job, tuple(row)))
            is_live = job in own_jobs or holder.lease.deadline > transaction.now - grace_ms
            if holder.has_lease() and is_live:
                self._held.add(name)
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
        self._swaps.append((job.task.lock, job.name, job.epoch, *expected))

    def save(self) -> None:
        """Add the updates to the transaction, which fails if another has taken one of the locks."""
        if self.waiting:
            self._transaction.update_rows(sql.SET_ASIDE, [(name,) for name in self.waiting])
        if self._swaps:
            self._transaction.update_rows(sql.SWAP_HOLDER, sorted(self._swaps))


def change_lock(job: JobRecord, lock: str, session: Session) -> None:
    """Give a claimed job another lock for its next attempt. The caller must end this one."""

    def apply(transaction: Transaction) -> None:
        parameters = {"lock": lock, "old_lock": job.task.lock}
        for statement in sql.CHANGE_LOCK:
            transaction.execute(statement, {**parameters, "name": job.name, "epoch": job.epoch})

    transact(session, [], apply)
