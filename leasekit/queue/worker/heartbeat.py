"""Store what only reports read: a worker's own row, and the progress of its jobs.

No failure here reaches a job or the worker's view of an outage, and a later call tries again.

The main loop renews the row after one of its own calls, so that an idle worker needs no second
connection. A thread does so during longer jobs, and stores all progress.
"""

import math
import os
import threading
import time
from collections.abc import Callable
from functools import partial
from typing import Final, Protocol
lazy import json

from leasekit.backends.base import Parameters, Session, worker_id
from leasekit.backends.lazy_session import LazySession
from leasekit.backends.outage import OutageView
from leasekit.backends.retry import DATABASE_ERRORS, is_transient
from leasekit.backends.sqlite.own_lock import find_own_lock
from leasekit.queue.worker.attempt import Attempt
from leasekit.queue.worker.reporting import Reporter
from leasekit.queue.worker.settings import WorkerSettings
from leasekit.records import workers
from leasekit.records.jobs.progress import Progress, to_parameters
from leasekit.records.jobs.sql import SET_PROGRESS
from leasekit.util.suspension import prevent_suspension
from leasekit.util.threads import Wakeup, start_with_signals_blocked
from leases import __version__, raise_if_interrupt, suppress_errors

FIRST_RENEWAL_SECONDS: Final = 1.0  # a worker that ends sooner has no row
RETRY_SECONDS: Final = 3.0  # after a renewal that an outage has prevented
CLEANUP_SECONDS: Final = 3600.0  # between two removals of the expired rows
CHECK_SECONDS: Final = 0.5  # between the thread's looks at the progress and at the row
TIMEOUT_SECONDS: Final = 1.0  # of the thread's calls, and of the wait for its end
WRITE_ERRORS: Final = *DATABASE_ERRORS, OSError
# These writes need not survive a crash, so they wait neither for the disk nor for a standby.
SKIP_SYNC: Final = "SET LOCAL synchronous_commit = off;"


class DescribedWorker(Protocol):
    """What a `Worker` provides to its heartbeat."""

    settings: WorkerSettings
    reporter: Reporter
    outage: OutageView

    def is_leaving(self) -> bool:
        """Return whether the worker will claim no more jobs."""


class Heartbeat:
    """Serves one run of a worker, which keeps its attempts in the list `running`.

    Attributes:
        has_failed: Whether an error has ended the worker. Its row then stays, and becomes lost.
    """

    def __init__(self, worker: DescribedWorker, running: list[Attempt]) -> None:
        self.has_failed = False
        self._worker = worker
        self._running = running
        self._token = os.urandom(16).hex()  # the workers of a process have the same ID
        self._pid = os.getpid()
        self._started_at = time.monotonic()
        self._renew_at = self._started_at + FIRST_RENEWAL_SECONDS
        self._clean_up_at = -math.inf
        self._may_have_row = self._was_leaving = self._has_warned = False
        self._stored: dict[Attempt, Progress | None] = {}
        self._closed = Wakeup()
        self._thread = threading.Thread(target=self._run, name="leasekit-heartbeat", daemon=True)

    # ---- On the worker's thread

    def start(self) -> None:
        """Start the thread, unless the process has too many."""
        with suppress_errors(RuntimeError):
            start_with_signals_blocked(self._thread)

    def renew_if_due(self, session: Session) -> None:
        """Renew the row through a session that has just reached the database."""
        if time.monotonic() >= self._renew_at:
            self._try(partial(self._renew, session))

    def close(self, session: Session) -> None:
        """Stop the thread, and remove the row unless the worker or its database has failed."""
        self._closed.set()
        with suppress_errors(RuntimeError):  # it was never started
            self._thread.join(TIMEOUT_SECONDS)
        is_clean = not (self.has_failed or self._worker.outage.is_in_outage())
        if self._may_have_row and is_clean and os.getpid() == self._pid:
            self._try(partial(_write, session, workers.REMOVE, {"token": self._token}))

    # ---- On the heartbeat's thread

    def _run(self) -> None:
        backend = self._worker.settings.backend
        session = LazySession(backend, TIMEOUT_SECONDS, max_connect_seconds=2 * TIMEOUT_SECONDS)
        try:
            while not self._closed.wait(CHECK_SECONDS):
                if not self._try(partial(self._check, session)):
                    session.close()
        finally:
            session.close()

    def _check(self, session: LazySession) -> None:
        self._stored = {attempt: self._stored.get(attempt) for attempt in self._running.copy()}
        if not self._stored or find_own_lock(self._worker.settings.backend):
            return
        is_outdated = self._may_have_row and self._worker.is_leaving() != self._was_leaving
        if is_outdated or time.monotonic() >= self._renew_at + CHECK_SECONDS:
            with prevent_suspension():
                self._try(lambda: self._renew(session.open()))
        for attempt, stored in self._stored.items():
            if (progress := attempt.read_progress()) and progress != stored:
                parameters = to_parameters(attempt.name, attempt.claimed.epoch, progress)
                with prevent_suspension():
                    _write(session.open(), SET_PROGRESS, parameters)
                self._stored[attempt] = progress

    # ---- On either

    def _renew(self, session: Session) -> None:
        settings, now = self._worker.settings, time.monotonic()
        selection, is_leaving = settings.selection, self._worker.is_leaving()
        parameters: Parameters = {
            "token": self._token,
            "owner": worker_id(),
            "version": __version__,
            "queues": json.dumps(sorted(settings.queues)),
            "tasks": json.dumps(sorted(map(str, selection.rules))) if selection.has_tasks else None,
            "slots": settings.concurrency,
            "is_draining": int(is_leaving),
            "age_ms": round((now - self._started_at) * 1000),
        }
        self._renew_at = now + RETRY_SECONDS
        self._may_have_row, self._was_leaving = True, is_leaving
        _write(session, workers.RENEW, parameters)
        self._renew_at = now + workers.RENEWAL_SECONDS
        if now >= self._clean_up_at:
            self._clean_up_at = now + CLEANUP_SECONDS
            _write(session, workers.REMOVE_EXPIRED, {})

    def _try(self, write: Callable[[], object]) -> bool:
        """Return whether a call has succeeded. Report the first error that is no outage."""
        try:
            write()
        except WRITE_ERRORS as error:
            raise_if_interrupt(error)
            if not (is_transient(error) or self._has_warned):
                self._has_warned = True
                self._worker.reporter.warning(
                    f"`leases status` may not show this worker or its progress: {error}"
                )
            return False
        return True


def _write(session: Session, template: str, parameters: Parameters) -> None:
    prefix = SKIP_SYNC if session.backend.is_server else ""
    session.write_unsynced(prefix + template, parameters)
