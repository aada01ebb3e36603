"""Store what only reports read: a worker's own row, and the progress of its jobs.

No failure here reaches a job or the worker's view of an outage, and a later call tries again.

The writes have no connection of their own, which a server could then refuse to a renewal. The main
loop renews the row after one of its own calls. During a longer job, the renewal thread does so
between its renewals, and stores the progress.
"""

import math
import os
import sqlite3
import time
from collections.abc import Callable
from functools import partial
from typing import Final, Protocol
lazy import json

from leasekit.backends.base import Parameters, Session, worker_id
from leasekit.backends.lazy_session import LazySession
from leasekit.backends.outage import OutageView
from leasekit.backends.retry import is_transient
from leasekit.backends.sqlite.backend import SQLiteSession
from leasekit.backends.sqlite.own_lock import find_own_lock
from leasekit.queue.worker.attempt import Attempt
from leasekit.queue.worker.reporting import Reporter
from leasekit.queue.worker.settings import WorkerSettings
from leasekit.records import workers
from leasekit.records.jobs.progress import Progress, to_parameters
from leasekit.records.jobs.sql import SET_PROGRESS
from leases import __version__, raise_if_interrupt, result_code

FIRST_RENEWAL_SECONDS: Final = 1.0  # a worker that ends sooner has no row
RETRY_SECONDS: Final = 1.0  # after a write has failed
CLEANUP_SECONDS: Final = 3600.0  # between two removals of the expired rows
CHECK_SECONDS: Final = 0.5  # between the renewal thread's looks at the progress and at the row
# These writes need not survive a crash, so they wait for no disk, no standby and hardly any lock.
SERVER_SETTINGS: Final = "SET LOCAL synchronous_commit = off; SET LOCAL lock_timeout = '50ms';"
# A longer wait for SQLite's lock would hide it from the claim or the renewal that comes next, and
# the worker would take over a job whose holder could not renew. So a write tries briefly and often.
FILE_LOCK_SECONDS: Final = 0.02
LOCKED_RETRY_SECONDS: Final = 0.005


class DescribedWorker(Protocol):
    """What a `Worker` provides to its heartbeat."""

    settings: WorkerSettings
    reporter: Reporter
    outage: OutageView

    def is_leaving(self) -> bool:
        """Return whether the worker will claim no more jobs."""


class WorkerHeartbeat:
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
        self._writes: list[Callable[[Session], None]] = []  # that remain of the latest look

    # ---- On the worker's thread

    def renew_if_due(self, session: Session) -> None:
        """Renew the row through a session that has just reached the database."""
        now = time.monotonic()
        if now >= self._renew_at and (retry_seconds := self._try(partial(self._renew, session))):
            self._renew_at = now + retry_seconds

    def close(self, session: Session) -> None:
        """Remove the row unless the worker or its database has failed. Renewal must have ended."""
        is_clean = not (self.has_failed or self._worker.outage.is_in_outage())
        if self._may_have_row and is_clean and os.getpid() == self._pid:
            # This is the only try, so it waits for SQLite's lock as long as other calls do.
            write = (
                partial(_write, session) if session.backend.is_server else session.write_unsynced
            )
            self._try(partial(write, workers.REMOVE, {"token": self._token}))

    # ---- On the renewal thread, as its `SideWork`

    def is_needed(self) -> bool:
        """Return whether a handler is running, even one that has lost its lease."""
        return bool(self._running)

    def step(self, session: LazySession) -> float:
        """Make one write at most. Return the seconds until the next call."""
        self._writes = self._writes or self._list_writes()
        if self._writes and (retry_seconds := self._try(partial(self._write_next, session))):
            return retry_seconds
        return 0.0 if self._writes else CHECK_SECONDS

    def _list_writes(self) -> list[Callable[[Session], None]]:
        self._stored = {attempt: self._stored.get(attempt) for attempt in self._running.copy()}
        writes: list[Callable[[Session], None]] = [
            partial(self._store_progress, attempt)
            for attempt, stored in self._stored.items()
            if attempt.read_progress() != stored
        ]
        is_outdated = self._may_have_row and self._worker.is_leaving() != self._was_leaving
        if self._stored and (is_outdated or time.monotonic() >= self._renew_at + CHECK_SECONDS):
            writes.append(self._renew_beside_jobs)
        return writes

    def _write_next(self, session: LazySession) -> None:
        write, backend = self._writes.pop(), self._worker.settings.backend
        if find_own_lock(backend) or self._worker.outage.is_in_outage():
            return
        if backend.is_server or backend.exists():  # opening would create a file that was removed
            write(session.open())

    def _store_progress(self, attempt: Attempt, session: Session) -> None:
        if progress := attempt.read_progress():
            _write(
                session, SET_PROGRESS, to_parameters(attempt.name, attempt.claimed.epoch, progress)
            )
            self._stored[attempt] = progress

    def _renew_beside_jobs(self, session: Session) -> None:
        """In the application's SQLite file, wait as long as the renewal of a default lease does.

        A write fails any transaction there that has read and has yet to write.
        """
        started_at = min(attempt.calls.started_at for attempt in self._stored)
        is_early = time.monotonic() < started_at + workers.RENEWAL_SECONDS
        is_file = not session.backend.is_server
        if not (is_early and is_file and session.read((workers.HAS_OTHER_TABLE, {})).results[0]):
            self._renew(session)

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
        self._may_have_row = True
        _write(session, workers.RENEW, parameters)
        self._renew_at, self._was_leaving = now + workers.RENEWAL_SECONDS, is_leaving
        if now >= self._clean_up_at:
            self._clean_up_at = now + CLEANUP_SECONDS
            _write(session, workers.REMOVE_EXPIRED, {})

    def _try(self, write: Callable[[], object]) -> float:
        """Return 0 after a success, or else the seconds until the next try.

        Report the first error that is no outage.
        """
        try:
            write()
        except Exception as error:
            raise_if_interrupt(error)
            if not (is_transient(error) or self._has_warned):
                self._has_warned = True
                self._worker.reporter.warning(
                    f"`leases status` may not show this worker or its progress: {error}"
                )
            is_locked = result_code(error) == sqlite3.SQLITE_BUSY
            return LOCKED_RETRY_SECONDS if is_locked else RETRY_SECONDS
        return 0.0


def _write(session: Session, template: str, parameters: Parameters) -> None:
    if isinstance(session, SQLiteSession):
        session.write_within(FILE_LOCK_SECONDS, template, parameters)
    else:
        session.write_unsynced(SERVER_SETTINGS + template, parameters)
