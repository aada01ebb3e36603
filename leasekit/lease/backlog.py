"""Keep what a holder knows about its effects until the lease database can store it."""

from __future__ import annotations

from collections.abc import Callable

from leasekit.backends.base import Session


class Backlog(set[Callable[[Session], object]]):
    """Transactions that an outage has delayed, and that must outlive the call that began them.

    Each is safe to repeat, in any order. Any thread can add one.
    """

    def store(self, session: Session) -> None:
        """Run the transactions. After an error, the remaining ones stay in the backlog."""
        for transaction in self.copy():
            transaction(session)
            self.discard(transaction)
