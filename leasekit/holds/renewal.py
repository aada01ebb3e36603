"""Renew all the leases of one worker or `hold` in one background thread.

Each lease is renewed every third of its TTL. When a renewal does not succeed:

- If the lease was taken over or revoked, its work is cancelled with `LeaseLost`.
- If it merely expired, for example during a pause, it is claimed again and the work continues.
- If the database fails, the renewal is retried until the lease expires. A transient error is then
  retried for one more TTL. After that, the work is cancelled with the database's error. Leases
  whose rows are locked are tried in turn, so with several of them the cancellation comes later.
- If a fenced transaction of this process has the database's write lock, the renewal is retried for
  as long as that lasts. With the Django app, any `atomic` block counts.
- If the reply to claiming it again is lost, the thread cannot tell its own new epoch from a
  takeover, and cancels the work with `LeaseLost`. A queue worker then requeues the job.
- If the thread itself fails, the work of every lease is cancelled with that exception.

Cancelling sets `held.lost`; see `StopRecord`.
"""

import threading
import time
from contextlib import ExitStack
from typing import Final, Protocol

from leasekit.backends.base import Backend, clock
from leasekit.backends.lazy_session import LazySession
from leasekit.backends.outage import OutageView
from leasekit.backends.retry import DATABASE_ERRORS, RetryPolicy, is_transient
from leasekit.backends.sqlite.own_lock import is_locked_by_process
from leasekit.holds.lease_client import LeaseClient
from leasekit.records.leases import grants
from leasekit.util.suspension import prevent_suspension
from leasekit.util.threads import start_with_signals_blocked
from leases import LARGEST, Lease, LeaseLost, suppress_errors

# Durations, as fractions of the TTL.
RENEWAL_FRACTION: Final = 1 / 3
RETRY_FRACTION: Final = 1 / 20
# The thread polls for new leases at this interval, so starting a short job need not wake it.
POLL_FRACTION: Final = 1 / 12
LOCK_TIMEOUT_FRACTION: Final = 1 / 4  # the longest that a blocked lease delays the others

MAX_LOCK_TIMEOUT_SECONDS: Final = 1.0  # `close` has to wait for a call that is in progress
RENEWAL_ERRORS: Final = *DATABASE_ERRORS, OSError, OverflowError  # anything else ends the thread


class SideWork(Protocol):
    """Short database calls that use the renewal thread and its connection between renewals.

    `WorkerHeartbeat` implements this protocol, to store the progress of running jobs.
    """

    def is_needed(self) -> bool:
        """Return whether the thread must keep running even if it has no lease to renew."""

    def step(self, session: LazySession) -> float:
        """Make at most one database call, without raising. Return the seconds until the next."""


class _Renewal:
    """The schedule of one lease. `due` is the monotonic time of its next renewal."""

    def __init__(
        self, client: LeaseClient, backend: Backend, ttl_seconds: float, outage: OutageView
    ) -> None:
        self.client = client
        self._backend = backend
        self._outage = outage
        self._ttl_seconds = ttl_seconds
        self._schedule(client.lease)

    def _schedule(self, lease: Lease) -> None:
        self._deadline_ms = lease.deadline
        self._retry_after_expiry: RetryPolicy | None = None
        remaining_seconds = (lease.deadline - clock()) / 1000
        age_seconds = max(0.0, self._ttl_seconds - remaining_seconds)  # the clock can jump backward
        self.due = time.monotonic() + self._ttl_seconds * RENEWAL_FRACTION - age_seconds

    def has_expired(self) -> bool:
        """Return whether the last deadline that the database confirmed has passed."""
        return self._deadline_ms <= clock()

    def record_success(self, lease: Lease) -> None:
        """Schedule the next renewal."""
        self._outage.note_success()
        if lease.epoch == self.client.initial_epoch:
            self.client.renewed_at_ms = clock()
        self.client.stop.is_database_unavailable = False
        self._schedule(lease)
        # Do not spin if the call was slow, or only confirmed a lease that is about to expire.
        self.due = max(self.due, time.monotonic() + self._ttl_seconds * RETRY_FRACTION)

    def record_failure(self, error: Exception) -> None:
        """Schedule a retry, or cancel the work."""
        self._outage.note_error(error)
        if isinstance(error, LeaseLost):
            self.give_up(error)
        elif is_locked_by_process(self._backend):  # no worker can take over during that lock
            self._retry_after_expiry = None
            self.client.stop.is_database_unavailable = False
            self.postpone()
        elif not self.has_expired():
            self.postpone()
        else:
            # The extra TTL counts from the first failure after the expiry, not from the expiry: a
            # machine that resumes from a long pause may not have its network back yet.
            if self._retry_after_expiry is None:
                self._retry_after_expiry = RetryPolicy(self._ttl_seconds)
            self.client.stop.is_database_unavailable = is_transient(error)
            if self._retry_after_expiry.should_retry(error):
                self.postpone()
            else:
                self.give_up(error)

    def postpone(self) -> None:
        """Try again shortly."""
        self.due = time.monotonic() + self._ttl_seconds * RETRY_FRACTION

    def give_up(self, reason: Exception) -> None:
        """Cancel the work, unless it has already ended."""
        if self.client.needs_renewal():
            self.client.abandon(reason)


class RenewalScheduler:
    """Owns the renewal thread, which runs only while it has leases to renew or `side_work`."""

    def __init__(
        self,
        backend: Backend,
        ttl_ms: int,
        outage: OutageView | None = None,
        side_work: SideWork | None = None,
    ) -> None:
        self._backend = backend
        self._side_work = side_work
        self._side_work_at = 0.0
        self._outage = outage or OutageView(ttl_ms / 1000)
        self._ttl_ms = ttl_ms
        self._ttl_seconds = ttl_ms / 1000
        self._closed = threading.Event()
        self._lock = threading.Lock()  # protects the next two attributes; never held during I/O
        self._renewals: list[_Renewal] = []
        self._is_running = False
        self._thread: threading.Thread | None = None
        timeout = min(MAX_LOCK_TIMEOUT_SECONDS, self._ttl_seconds * LOCK_TIMEOUT_FRACTION)
        # Only the renewal thread uses this session. Connecting is limited to half a TTL, because a
        # longer wait would delay setting `held.lost`.
        self._session = LazySession(backend, timeout, max_connect_seconds=self._ttl_seconds / 2)

    def add(self, *clients: LeaseClient) -> None:
        """Renew each lease for as long as its `needs_renewal()` is true."""
        with self._lock:
            self._drop_finished()
            self._renewals += [
                _Renewal(each, self._backend, self._ttl_seconds, self._outage) for each in clients
            ]
            if self._is_running or not clients:
                return
            self._is_running = True
        self._join()  # the previous thread may still be closing its session
        self._thread = threading.Thread(target=self._run, name="leasekit-renewal", daemon=True)
        try:
            start_with_signals_blocked(self._thread)
        except RuntimeError:  # the process cannot start more threads
            self._is_running = False
            raise

    def close(self) -> None:
        """Stop the thread and wait for it."""
        self._closed.set()
        self._join()

    def _join(self) -> None:
        if self._thread:
            with suppress_errors(RuntimeError):  # it was never started
                self._thread.join()

    def _drop_finished(self) -> None:
        self._renewals = [each for each in self._renewals if each.client.needs_renewal()]

    def _run(self) -> None:
        try:
            while due := self._wait_until_due():
                with prevent_suspension():
                    self._renew(due)
        except BaseException as error:
            self._cancel_all(error)
        finally:
            self._session.close()

    def _wait_until_due(self) -> list[_Renewal]:
        """Wait until renewals are due, and return them, the longest overdue first.

        Run the side work meanwhile. Return an empty list if the thread must end.
        """
        while not self._closed.is_set():
            with self._lock:
                self._drop_finished()
                renewals = sorted(self._renewals, key=lambda renewal: renewal.due)
                if not (renewals or (self._side_work and self._side_work.is_needed())):
                    self._is_running = False
                    break
            now = time.monotonic()
            if due := [renewal for renewal in renewals if renewal.due <= now]:
                return due
            poll_at = now + self._ttl_seconds * POLL_FRACTION
            wake_at = min(renewals[0].due, poll_at) if renewals else poll_at
            if self._side_work:
                if now >= self._side_work_at:
                    with prevent_suspension():
                        self._side_work_at = now + self._side_work.step(self._session)
                wake_at = min(wake_at, self._side_work_at)
            self._closed.wait(wake_at - time.monotonic())
        return []

    def _renew(self, pending: list[_Renewal]) -> None:
        """Extend all leases whose rows are not locked, and then examine one of the rest.

        Each remaining lease is lost, or its row is locked. Each call examines only the longest
        overdue of them, so any number of blocked leases delays the others by only one lock timeout.
        """
        try:
            self._renew_batch(pending)
            self._reclaim_batch(pending)
        except RENEWAL_ERRORS as error:
            self._session.close()
            if is_transient(error):  # a permanent error, in contrast, may concern only one row
                for renewal in pending:
                    renewal.record_failure(error)
                return
        if pending:
            self._renew_individually(pending[0])

    def _renew_batch(self, pending: list[_Renewal]) -> None:
        """Renew the leases that are still held, and remove them from `pending`."""
        leases = [renewal.client.lease for renewal in pending]
        # A name alone is ambiguous, because a worker can take over its own stalled attempt.
        by_grant = {
            (lease.resource, lease.epoch): renewal
            for lease, renewal in zip(leases, pending, strict=True)
        }
        for lease in grants.renew_unlocked(self._session.open(), leases, self._ttl_ms):
            renewal = by_grant[lease.resource, lease.epoch]
            renewal.record_success(lease)
            pending.remove(renewal)

    def _reclaim_batch(self, pending: list[_Renewal]) -> None:
        """Claim the expired leases again, and remove them from `pending`.

        After a long outage all leases have expired, and other workers wait only a few seconds
        before they take over. That is too short to claim them one at a time.
        """
        with ExitStack() as locks:
            # If two attempts have the same name, one stays in `pending` for `_renew_individually`.
            expired = {
                renewal.client.lease.resource: renewal
                for renewal in pending
                if renewal.has_expired()
                and renewal.client.lease.epoch < LARGEST  # an overflow would fail the whole batch
                and locks.enter_context(renewal.client.try_lock())
            }
            if not expired:
                return
            leases = [renewal.client.lease for renewal in expired.values()]
            for lease in grants.reclaim_unlocked(self._session.open(), leases, self._ttl_ms):
                renewal = expired[lease.resource]
                renewal.client.lease = lease
                renewal.record_success(lease)
                pending.remove(renewal)

    def _renew_individually(self, renewal: _Renewal) -> None:
        try:
            lease = renewal.client.renew_or_reclaim(self._session.open())
        except RENEWAL_ERRORS as error:
            renewal.record_failure(error)
            return
        if lease:
            renewal.record_success(lease)
        else:
            renewal.postpone()

    def _cancel_all(self, error: BaseException) -> None:
        """Cancel all work because the thread is dying. The next `add` starts a new thread."""
        if not isinstance(error, Exception):
            error = RuntimeError(f"the lease renewal thread raised {error!r}")
        with self._lock:
            self._is_running = False
            for renewal in self._renewals:
                renewal.give_up(error)
