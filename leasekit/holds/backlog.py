"""Keep what a worker or a hold knows about its effects until the lease database can store it."""

from collections.abc import Callable, Container

from leasekit.backends.base import Session
from leasekit.backends.retry import DATABASE_ERRORS, is_transient


class Backlog(dict[Callable[[Session], object], str]):
    """Transactions that precede an ending, each with the name of its job or hold.

    An outage has delayed them, or they say whether a step is owed. They outlive the call and the
    attempt that began them. Each is safe to repeat, in any order. Any thread can add one.
    """

    def store(self, session: Session, names: Container[str] | None = None) -> None:
        """Run all transactions, or those of `names`. After a transient error, the others remain.

        One that the database refuses for good is dropped, which leaves its intent open.
        """
        for transaction, name in self.copy().items():
            if names is None or name in names:
                try:
                    transaction(session)
                except DATABASE_ERRORS as error:
                    if is_transient(error):
                        raise
                self.pop(transaction, None)
