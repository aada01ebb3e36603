"""What each process of a chaos run saw, recorded without the history or the `leasekit` logger.

A process appends to its own file, whose name is its `HOST:PID`. The kinds of entries are:

    process         name (its role), slots (the attempts that it can run at once)
    began           name, epoch: a handler or a block started
    ended           name, epoch, error, is_lost: it returned or raised
    left            name, epoch, error, is_lost, has_lost_reply: so did `hold`; without an epoch if
                    the block never started
    called          name, epoch: the function of an effect was called
    reply_lost      the process cannot know whether a commit took effect
    release_failed  name, epoch: a hold could not reach the database to release its lease
    acted           name, event, is_certain: an operator's action that did, or may have, changed it
    killed          the test sent SIGKILL, or the process is about to send it to itself
"""

import os
import socket
from collections import defaultdict
from typing import Final

from leasekit.backends.retry import is_transient
from leasekit.holds.lease_client import LeaseClient
from leases import OutcomeUnknown
from tests.integration.support.sql_process_contention import Reports

KINDS: Final = (
    "process",
    "began",
    "ended",
    "left",
    "called",
    "reply_lost",
    "release_failed",
    "acted",
    "killed",
)
OUTAGE: Final = "outage"  # in place of the type of a transient database error


class Journal:
    """The file of one process, by default the current one."""

    def __init__(self, folder, pid=None):
        self.worker = f"{socket.gethostname()}:{pid or os.getpid()}"
        self.path = folder / self.worker
        self.lost_reply_count = 0
        self._reports = Reports(self.path)

    def write(self, kind, **fields):
        self._reports.append(kind, fields)

    def count_running(self):
        """Return how many handlers or blocks have begun and not ended."""
        return len(self._reports.read("began")) - len(self._reports.read("ended"))

    def observe_database_errors(self):
        """Record the errors that leasekit handles silently, for the rest of the process's life.

        They are the only excuse for a gap in the history of a process that was not killed.
        """
        release, try_release = LeaseClient.release, LeaseClient._release

        def note_failure(client):
            self.write("release_failed", name=client.lease.resource, epoch=client.initial_epoch)

        def observed_release(client, *arguments):
            was_unavailable = client.stop.is_database_unavailable
            release(client, *arguments)
            if was_unavailable or client.stop.is_database_unavailable:
                note_failure(client)

        def observed_try(client, *arguments):
            try:
                try_release(client, *arguments)
            except Exception as error:
                if is_transient(error):
                    note_failure(client)
                raise

        def observed_init(error, *arguments):
            Exception.__init__(error, *arguments)
            self.lost_reply_count += 1
            self.write("reply_lost")

        LeaseClient.release, LeaseClient._release = observed_release, observed_try
        OutcomeUnknown.__init__ = observed_init


def name_error(error):
    """Return the value of an entry's `error`."""
    return error and (OUTAGE if is_transient(error) else type(error).__name__)


def read_journals(folder):
    """Return the entries of all processes by kind. Each gains the field `worker`."""
    entries = defaultdict(list)
    for path in folder.iterdir():
        for kind in KINDS:
            entries[kind] += [{**each, "worker": path.name} for each in Reports(path).read(kind)]
    return entries
