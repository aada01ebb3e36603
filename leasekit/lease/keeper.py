"""Acquire a lease, renew it in the background, and release it."""

from __future__ import annotations

import os
import signal
import threading
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, closing, nullcontext, suppress
from datetime import datetime, timezone
from functools import cache, partial
from types import BuiltinFunctionType
from typing import Final, TypeVar

from leasekit.backends.base import BUSY_TIMEOUT_SECONDS, Session, clock, is_transient
from leasekit.backends.lock_holder import explain_error
from leasekit.backends.suspension import prevent_suspension
from leasekit.errors import Cancelled, Done, Taken
from leases import Lease, LeaseLost, LeaseRow, SinkRow, heartbeat, take_over

POLL_SECONDS: Final = 0.25  # seconds between two looks at a lease that somebody else holds
MAX_OUTAGE_SECONDS: Final = (
    3600.0  # seconds, at most, that a command waits for a database that does not answer
)
CANCEL_OWNER: Final = "leases cancel"  # owns a name that was taken from its holder, who can be told
RESULT: Final = "done"  # what is recorded of work that has written nothing into the sink itself
every_signal: Final = cache(signal.valid_signals)  # to list them takes as long as to start a thread

_Answer = TypeVar("_Answer")


class Cancellation:
    """Tell a block that its work is to end: `lost` is set, and the first `reason` is kept.

    Its leases are renewed no more, so that others can have them even if the block hangs.
    """

    def __init__(self) -> None:
        self.lost = threading.Event()
        self.reason: Exception | None = None
        self.halts = list[Callable[[], None]]()
        self.is_unanswered = False  # whether the database was busy or away when last asked

    def cancel(self, reason: Exception) -> None:
        """Give a reason."""
        self.reason = self.reason or reason
        self.lost.set()
        for halt in self.halts:
            halt()


class Watch:
    """Begin to renew leases once they have lasted: most jobs of a worker end before.

    It is one thread for all of them, and each that it begins to renew gets its own.
    """

    def __init__(self, ttl: float) -> None:
        self._age, self._ended = ttl / 6, threading.Event()  # a third would be soon enough
        self._young = dict[LeaseKeeper, float]()
        self._thread: threading.Thread | None = None

    def add(self, kept: LeaseKeeper) -> None:
        """Watch a lease."""
        self._young[kept] = time.monotonic()
        if self._thread is None:
            self._thread = threading.Thread(target=self._look, daemon=True)
            start_with_signals_blocked(self._thread)

    def forget(self, kept: LeaseKeeper) -> None:
        """Leave a lease alone."""
        self._young.pop(kept, None)

    def close(self) -> None:
        """End the thread."""
        self._ended.set()
        if self._thread:
            self._thread.join()

    def _look(self) -> None:
        while not self._ended.wait(self._age / 2):
            old = time.monotonic() - self._age
            for kept, since in [*self._young.items()]:
                if since <= old and self._young.pop(kept, 0.0):  # it may be over meanwhile
                    kept.renew()


class LeaseKeeper:
    """A lease that is renewed in the background from `start` until it is released, or until `halt`.

    A pause without a rival is no loss: a lease that ran out is claimed again, and if the new epoch
    is exactly one higher, nobody was in between. Otherwise the alarm rings with LeaseLost, or with
    the store's own error, if that has lasted for another `ttl`.
    """

    def __init__(
        self,
        session: Session,
        lease: Lease,
        ttl: int,
        alarm: Cancellation,
        watch: Watch | None = None,
    ) -> None:
        self.lease, self._watch = lease, watch  # the newest; None if it is renewed at once
        self._session, self._ttl, self._alarm = session, ttl, alarm
        self._asking, self._halted = threading.Lock(), False
        self._beat_ended: threading.Event | None = None
        self._thread: threading.Thread | None = None
        alarm.halts.append(self.halt)

    def start(self) -> None:
        """Begin to renew it, once it is sure to be released: a Ctrl-C may come at any moment."""
        if self._watch:
            self._watch.add(self)
        else:
            self.renew()

    def renew(self) -> None:
        """Begin to renew it now, unless it is over."""
        with self._asking:
            if not self._halted:
                self._thread = threading.Thread(target=self._keep, daemon=True)
                start_with_signals_blocked(self._thread)

    def confirm(self) -> None:
        """Make sure of the lease now; raise LeaseLost if somebody else has come.

        To read is enough, as the renewals go on: whoever is not on record yet has not begun.
        """
        with prevent_suspension(), self._asking, self._open() as session:
            table = session.leases
            resource, owner, epoch, _ = self.lease
            while row := table.get(resource):
                if (row.owner, row.epoch, row.result) != (owner, epoch, None):
                    break
                if row.deadline > (now := clock()):
                    self.lease = Lease(*row[:4])
                    return
                # Only now: a claim that came too late would end the lease of a rival in a pause of
                # its own. And no seal: what the work writes elsewhere bears the epoch it began in.
                lease = table.claim(resource, owner, now=now, ttl=self._ttl)
                if lease and lease.epoch == epoch + 1:
                    self.lease = lease
                    return
                if lease:
                    table.release(lease, now=now)
                # If not, look again: a renewal that had to wait for the database may have come.
        raise self.loss()

    def loss(self) -> LeaseLost:
        """Return the error that says which epoch was lost, and which is the newest."""
        with self._open() as session:
            return loss_of(self.lease, session.leases.get(self.lease.resource))

    def record(self, begun: int) -> bool:
        """Write the result into the sink and record it; False if the lease has run out by now."""
        with self._open() as session:
            resource, _, epoch, _ = self.lease
            result = result_of(session.sink.get(resource), begun)
            if session.sink.write(resource, epoch, result) == "stale":
                raise self.loss()
            return session.leases.complete(self.lease, result, now=clock())

    def _open(self) -> AbstractContextManager[Session]:
        """Return a session for the calling thread."""
        if self._session.is_usable():
            return nullcontext(self._session)
        # Whoever ends the work waits for what goes on in the background.
        most = 1.0 if threading.current_thread() is self._thread else BUSY_TIMEOUT_SECONDS
        return closing(self._session.database.session(min(most, patience(self._ttl))))

    def _keep(self) -> None:
        opens = partial(self._session.database.leases, min(1.0, patience(self._ttl)))
        try:
            while not self._halted:
                with heartbeat(opens, self.lease, ttl=self._ttl, clock=clock) as beat:
                    self._beat_ended = beat.lost
                    if not self._halted:
                        beat.lost.wait()
                if not self._halted:
                    self.insist(self.confirm)
        except Exception as reason:
            self._alarm.cancel(reason)

    def insist(
        self,
        call: Callable[[], _Answer],
        *,
        seconds: float = 0,
        tell: Callable[[Exception], object] = lambda _: None,
        sleep: Callable[[float], object] = time.sleep,
    ) -> _Answer:
        """Make a call, and again where the store is busy or away, for another `ttl` or longer.

        After a pause the network may wake later than we do; and work may end as the store is busy.
        """
        give_up = time.monotonic() + max(seconds, self._ttl / 1000)
        while True:
            try:
                answer = call()
            except Exception as error:
                self._alarm.is_unanswered = is_transient(error)
                is_over = self._halted and not seconds  # who has time goes on without renewals
                if not is_transient(error) or is_over or time.monotonic() > give_up:
                    raise
                tell(error)
            else:
                self._alarm.is_unanswered = False
                return answer
            sleep(self._ttl / 20_000)

    def halt(self) -> None:
        """Renew no more, so that the lease ends at its deadline."""
        self._halted = True
        if self._beat_ended:
            self._beat_ended.set()

    def stop(self) -> Lease:
        """Renew no more, wait until no renewal is under way, and return the newest lease."""
        self.halt()
        if self._watch:
            self._watch.forget(self)
        with self._asking:
            thread = self._thread
        if thread:
            with suppress(RuntimeError):  # it was never started
                thread.join()
        return self.lease

    def release(self) -> None:
        """Give the lease back; where the database fails, it ends at its deadline."""
        self.stop()
        if not self._alarm.is_unanswered:  # or whoever ends the work would wait once more
            with suppress(Exception), self._open() as session:
                session.leases.release(self.lease, now=clock())


def result_of(row: SinkRow | None, begun: int) -> str:
    """Return the value that the work has written into the sink itself, since it `begun`."""
    return RESULT if row is None or row.value is None or row.epoch < begun else row.value


def loss_of(lease: Lease, row: LeaseRow | None) -> LeaseLost:
    """Return the error for a lease whose row is somebody else's by now."""
    kind = Cancelled if row and row.owner == CANCEL_OWNER else LeaseLost
    return kind(lease.resource, lease.epoch, row.epoch if row else 0)


def take(
    session: Session,
    resource: str,
    alarm: Cancellation,
    *,
    ttl: int,
    until: float,
    tell: Callable[[Exception], None],
    sleep: Callable[[float], object] = time.sleep,
    watch: Watch | None = None,
) -> LeaseKeeper:
    """Take a resource over, for `ttl` milliseconds at a time once it is started.

    Raise Taken if somebody else still holds it when time.monotonic() has come to `until`, and Done
    once it has a result. `tell` is given the reason of each wait.
    """
    leases, sink = session.leases, session.sink
    while not (lease := take_over(leases, sink, resource, worker_id(), now=clock(), ttl=ttl)):
        row = leases.get(resource)
        if row and row.result is not None:
            raise Done(resource, row.result)
        if row:
            taken = Taken(resource, row.owner, _moment(row.deadline))
            if time.monotonic() >= until:
                raise taken
            tell(taken)
        sleep(POLL_SECONDS)
    return LeaseKeeper(session, lease, ttl, alarm, watch)


def wait_for(
    call: Callable[[], _Answer],
    *,
    until: float,
    tell: Callable[[Exception], None],
    sleep: Callable[[float], object],
) -> _Answer:
    """Return what a call returns, once the database answers; after `until`, raise its error."""
    while True:
        try:
            return call()
        except Exception as error:
            if not is_transient(error):
                raise
            if time.monotonic() >= until:
                error.args = (explain_error(error),)
                raise
            tell(error)
        sleep(POLL_SECONDS)


def start_with_signals_blocked(thread: threading.Thread) -> None:
    """Start a thread that gets no signals, so that they reach whoever waits for them."""
    # gevent and eventlet replace threads with greenlets, which all share one signal mask.
    is_greenlet = not isinstance(threading.get_ident, BuiltinFunctionType)
    if os.name != "posix" or is_greenlet:
        thread.start()
        return
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, every_signal())
    try:
        thread.start()
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def patience(ttl: int) -> float:
    """Return how many seconds a call may wait for a busy database, so that its lease lives on."""
    return min(BUSY_TIMEOUT_SECONDS, ttl / 2000)


def worker_id() -> str:
    """Return the name that others see: the machine's, and the id of this process."""
    # The module `socket` would take longer to import than all of this package.
    machine = os.uname().nodename if os.name == "posix" else os.environ.get("COMPUTERNAME", "")
    return f"{machine}:{os.getpid()}"


def _moment(deadline: int) -> datetime:
    try:
        return datetime.fromtimestamp(deadline / 1000, timezone.utc).astimezone()
    except (OverflowError, ValueError, OSError):  # the deadline was counted in other ticks
        return datetime.max.replace(tzinfo=timezone.utc)
