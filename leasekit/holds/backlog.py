"""Keep what a worker or a hold knows about its effects until the lease database can store it."""

from collections.abc import Callable, Container

from leasekit.backends.base import Session
from leasekit.backends.retry import DATABASE_ERRORS, is_transient


class Backlog(dict[Callable[[Session], object], str]):
    """Transactions to run before the end of the work is recorded, each with the work's name.

    A transaction is here because an outage has delayed it, such as the result of an effect, or
    because only the end of the work shows whether it is needed, such as storing an owed step. A
    worker's backlog outlives the attempt. Each transaction is safe to repeat, in any order. Any
    thread can add one.
    """

    def store(self, session: Session, names: Container[str] | None = None) -> None:
        """Run all transactions, or those of `names`. After a transient error, the rest remain.

        A transaction that the database refuses for good is dropped, which leaves its intent open.
        """
        for transaction, name in self.copy().items():
            if names is None or name in names:
                try:
                    transaction(session)
                except DATABASE_ERRORS as error:
                    if is_transient(error):
                        raise
                self.pop(transaction, None)
