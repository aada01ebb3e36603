"""What a job needs around a lease: a name held, a file that no zombie gets at, and a queue.

>>> from leasekit import Done, Taken, hold, work
"""

from importlib import import_module
from typing import TYPE_CHECKING, Final

from leasekit.holding.hold import Done, Held, Taken, hold
from leasekit.holding.keeping import Cancelled, Closed
from leasekit.stores.database import ServerBusy, ServerError, TransactionConflict, Unfit
from leases import Fenced, LeaseLost, LeasesError, OutcomeUnknown

if TYPE_CHECKING:
    from leasekit.etcd.client import EtcdError
    from leasekit.holding.edit import Changed, edit
    from leasekit.postgres.driver import Refused as Refused
    from leasekit.postgres.driver import Unanswered as Unanswered
    from leasekit.queue.managing import add, cancel, forget, retry, status
    from leasekit.queue.worker import work

__all__ = [
    "Cancelled",
    "Changed",
    "Closed",
    "Done",
    "EtcdError",
    "Fenced",
    "Held",
    "LeaseLost",
    "LeasesError",
    "OutcomeUnknown",
    "ServerBusy",
    "ServerError",
    "Taken",
    "TransactionConflict",
    "Unfit",
    "add",
    "cancel",
    "edit",
    "forget",
    "hold",
    "retry",
    "status",
    "work",
]

LATER: Final = {
    **dict.fromkeys(("Changed", "edit"), "holding.edit"),
    **dict.fromkeys(("add", "cancel", "forget", "retry", "status"), "queue.managing"),
    "work": "queue.worker",
    "EtcdError": "etcd.client",
    # Not in __all__: they require psycopg, and `import *` must work without it.
    **dict.fromkeys(("Refused", "Unanswered"), "postgres.driver"),
}


def __getattr__(name: str) -> object:
    """Import what only some ask for: each `leases run` starts faster without."""
    if name not in LATER:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"leasekit.{LATER[name]}"), name)


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
