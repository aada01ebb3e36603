"""Warn when a promotion or a restore may have taken the lease database back in time.

Raising the epochs automatically would bring back neither a job nor the intent of an effect, so the
worker only reports what it sees.
"""

import time
from collections import OrderedDict
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from leasekit.backends.base import ServerLocation, Session
from leasekit.backends.retry import DATABASE_ERRORS, is_transient
from leasekit.records.generated_names import has_generated_form
from leasekit.records.jobs.names import quoted
from leasekit.records.jobs.transitions import JobRecord
from leasekit.records.leases import grants
from leases import LeaseRow

MAX_NAMES: Final = 1000  # whose latest epoch is remembered
CHECK_SECONDS: Final = 10.0  # a dump can be restored without a restart
# The control file would show a new timeline only after the next checkpoint.
GET_TIMELINE: Final = """
SELECT substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8) WHERE NOT pg_is_in_recovery()
"""
ADVICE: Final = (
    "jobs may be lost and effects may be repeated; stop the workers and run `leases reconcile`"
)


class DataLossWatch:
    """Compares what one worker reads with what it saw earlier. It reports each loss once."""

    def __init__(self, warn: Callable[[str], None]) -> None:
        self._warn = warn
        self._epochs: OrderedDict[str, int] = OrderedDict()  # the latest claim comes last
        self._location: ServerLocation | None = None
        self._timeline: int | None = None
        self._next_check_at = time.monotonic() + CHECK_SECONDS

    def note_claim(self, job: JobRecord) -> None:
        """Examine a job that this worker has just claimed."""
        self._compare(job.name, job.epoch - 1)
        self._epochs[job.name] = job.epoch
        self._epochs.move_to_end(job.name)
        if len(self._epochs) > MAX_NAMES:
            self._epochs.popitem(last=False)

    def note_epoch(self, name: str, stored: int) -> None:
        """Examine the epoch that the database has for a name. A removed job has none."""
        if stored or not has_generated_form(name):
            self._compare(name, stored)

    def _compare(self, name: str, stored: int) -> None:
        if stored < (granted := self._epochs.get(name, 0)):
            self._epochs.clear()
            self._warn(
                f"the epoch of {quoted(name)} went backwards from {granted} to {stored}, "
                f"as after a restore or an asynchronous failover: {ADVICE}"
            )

    def check(self, session: Session) -> None:
        """Query the database if another server process has answered, and from time to time."""
        location = session.backend.location
        if location == self._location and time.monotonic() < self._next_check_at:
            return
        self._next_check_at = time.monotonic() + CHECK_SECONDS
        with suppress(*DATABASE_ERRORS):  # the worker's own calls deal with them
            if location != self._location and self._check_timeline(session):
                self._location = location
            if name := next(reversed(self._epochs), None):  # a loss takes the latest claim first
                (rows,) = session.read((grants.GET_LEASE, {"name": name})).results
                self.note_epoch(name, LeaseRow(name, *rows[0]).epoch if rows else 0)

    def _check_timeline(self, session: Session) -> bool:
        """Return False if the server is a standby, whose promotion would change no location."""
        try:
            (rows,) = session.read((GET_TIMELINE, {})).results
        except DATABASE_ERRORS as error:
            if is_transient(error):
                raise
            return True  # a hosting service can withhold these functions
        for (digits,) in rows:
            old, self._timeline = self._timeline, int(digits, 16)
            if old not in (None, self._timeline):
                self._warn(
                    "nothing needs doing if a synchronous standby was promoted or the switchover "
                    f"was clean: the database moved from timeline {old} to {self._timeline}; "
                    f"in any other case, {ADVICE}"
                )
        return bool(rows)
