"""Operation IDs: identify one step of one job in a way that all its attempts agree on.

An epoch says which worker may act, and changes with each attempt. An operation ID says what the
worker intends to do, and changes only when `forget` frees the name for a new job.
"""

import hashlib
from collections.abc import Collection
from typing import Final, NamedTuple

from leasekit.backends.base import Backend, Session, with_list
from leasekit.records import migrations, schema
from leasekit.records.jobs import sql

ID_LENGTH: Final = 32  # hexadecimal digits


class OperationScope(NamedTuple):
    """What the operation IDs of one job have in common."""

    installation: str  # random; distinguishes lease databases
    name: str
    generation: str  # empty until `forget` replaces it with a random value

    def operation_id(self, step: str) -> str:
        """Return the ID of a step. Users' databases store it, so the formula must never change."""
        parts = "\0".join([self.installation, self.name, self.generation, step])  # none has a NUL
        return hashlib.sha256(parts.encode()).hexdigest()[:ID_LENGTH]


class NameState(NamedTuple):
    """A name's current generation, and whether that generation's work is recorded as done."""

    generation: str
    is_done: bool

    def can_run(self, generation: str) -> bool:
        """Return whether the work of a generation can still be attempted."""
        return generation == self.generation and not self.is_done


def read_scope(session: Session, name: str, *, replicated: bool = False) -> OperationScope:
    """Return the current scope of a name. Create the queue's tables if necessary.

    Pass `replicated` if no commit comes between the creation of the queue and the use of an ID.
    """
    migrations.prepare_queue(session)
    query = sql.GET_SCOPE_IF_SUPPORTED, {"name": name}
    read = session.read_replicated if replicated else session.read
    if not (rows := read(query).results[0]):
        migrations.refuse_old_version(migrations.read_version(session))
        with session.transaction() as transaction:  # `leases salvage` can lose the row
            transaction.execute(schema.CREATE_INSTALLATION_ID, {"id": schema.random_id()})
        rows = session.read(query).results[0]
    ((installation, generation),) = rows
    return OperationScope(installation, name, generation)


def read_installation(reader: Backend) -> str | None:
    """Return the installation ID, or None if the database has none yet."""
    if not migrations.has_queue(reader):
        return None
    rows = reader.read((sql.GET_INSTALLATION_ID, {})).results[0]
    return str(rows[0][0]) if rows else None


def read_name_states(reader: Backend | Session, names: Collection[str]) -> dict[str, NameState]:
    """Return the state of each of the names that has a lease."""
    rows = reader.read(with_list(sql.LIST_GENERATIONS, names)).results[0]
    return {name: NameState(generation, bool(is_done)) for name, generation, is_done in rows}
