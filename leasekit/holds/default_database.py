"""Keep a handler from reaching $LEASES_DB by accident, while its worker uses another database."""

import os
from functools import partial
from typing import Final

from leasekit.backends.base import Backend
from leasekit.backends.handle import DatabaseArgument
from leasekit.backends.retry import retry_briefly
from leasekit.backends.urls import DB_VARIABLE, locate
from leasekit.errors import mark_final
from leasekit.holds.calls import Phase
from leasekit.holds.held import enclosing_work

GET_GRANT: Final = "SELECT owner, epoch FROM lease WHERE resource = {name}"

_same_databases: Final = set[tuple[str, str]]()  # pairs of addresses


def check_default_database(db: DatabaseArgument) -> None:
    """Raise ValueError if `db` is omitted in a handler whose worker does not use the default."""
    gates = (held._gate for held in reversed(enclosing_work.get()) if db is None)
    gate = next((each for each in gates if each and each.kind == "job"), None)
    if gate is None or gate.calls.phase is Phase.ENDED:
        return
    own, default = gate.session.backend, locate()
    if not retry_briefly(partial(_is_same, own, default, gate.client.lease.resource)):
        problem = f"{DB_VARIABLE} names {default.address!r}, but the worker uses {own.address!r}"
        raise mark_final(ValueError(f"{problem}; pass db= in the handler"))


def _is_same(own: Backend, other: Backend, name: str) -> bool:
    """A server can have any number of addresses, but only one database has the job's lease."""
    if own.address == other.address or (own.address, other.address) in _same_databases:
        return True
    if own.is_server != other.is_server or not other.exists():
        return False
    if not own.is_server:
        return os.path.samefile(own.address, other.address)
    query = GET_GRANT, {"name": name}
    if is_same := own.read(query).results == other.read(query).results:
        _same_databases.add((own.address, other.address))
    return is_same
