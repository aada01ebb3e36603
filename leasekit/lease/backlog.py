"""Keep what a holder knows about its effects until the lease database can store it."""

from __future__ import annotations

from collections.abc import Callable

from leasekit.backends.base import Session
from leasekit.backends.retry import DATABASE_ERRORS, is_transient


class Backlog(set[Callable[[Session], object]]):
    """Transactions that an outage has delayed, and that must outlive the call that began them.

    Each is safe to repeat, in any order. Any thread can add one.
    """

    def store(self, session: Session) -> None:
        """Run the transactions. After a transient error, the remaining ones stay in the backlog.

        One that the database refuses for good is dropped, which leaves its intent open.
        """
        for transaction in self.copy():
            try:
                transaction(session)
            except DATABASE_ERRORS as error:
                if is_transient(error):
                    raise
            self.discard(transaction)
