"""The state behind a `Held`."""

from __future__ import annotations

import os
from typing import Literal

from leasekit.lease.keeper import LeaseKeeper
from leasekit.lease.shared_session import SharedSession

HolderKind = Literal["job", "once", "recurring"]


class Holder:
    """What functions that take a `Held` need to know about its lease. Any thread can use it.

    Attributes:
        keeper: Keeps the lease on the name.
        session: Reaches the lease database.
        kind: What runs under the lease: a queue job, or a hold with or without `once`.
        pid: The process that holds the lease.
        has_ended: Whether the block or the handler has ended. The lease can be held for longer.
        outage: The latest transient error of the lease database that the user's code received.
    """

    def __init__(self, keeper: LeaseKeeper, session: SharedSession, kind: HolderKind) -> None:
        self.keeper = keeper
        self.session = session
        self.kind = kind
        self.pid = os.getpid()
        self.has_ended = False
        self.outage: Exception | None = None

    def check_is_running(self) -> None:
        """Raise an exception if this process already knows that the work must not write."""
        self.keeper.cancellation.raise_if_cancelled()
        if self.has_ended:
            raise self.keeper.describe_end()
