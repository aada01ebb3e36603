"""Fence a transaction in the SQLite file that also has the leases.

The transaction has the file's only write lock, so no worker can take over, and reading the lease
confirms it even if it has expired. Everything is read on the caller's connection, because the
library's own connections may be waiting for that lock.
"""

import os
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Final

from leasekit.backends.base import Backend, Parameters
from leasekit.backends.sqlite.own_lock import OwnLock
from leasekit.holds.effects.steps import steps_of
from leasekit.holds.gate import WriteGate
from leasekit.holds.held import enclosing_work
from leasekit.records import migrations
from leasekit.records.jobs.operations import OperationScope
from leasekit.records.jobs.report_sql import LIST_BINDINGS
from leasekit.records.jobs.sql import GET_OPERATION_SCOPE, IS_LATEST_ATTEMPT
from leasekit.records.leases.grants import GET_LEASE, parse_lease
from leasekit.records.schema import GET_VERSION, VERSION
from leasekit.records.steps.store import parse_bound_steps
from leasekit.sql.adapters.base import Adapter, TransactionWatch
from leasekit.sql.endings import TransactionEnding
from leasekit.sql.state import state_of
from leasekit.sql.waiting import find_sqlite_file
from leases import suppress_errors

HAS_QUEUE: Final = "SELECT 1 FROM sqlite_master WHERE name = 'leases_installation'"
GET_SCOPE: Final = f"{GET_OPERATION_SCOPE} WHERE ({GET_VERSION}) = {VERSION}"


def is_lease_file(file: str, backend: Backend) -> bool:
    """Return whether an application's SQLite file is also the lease database."""
    with suppress(FileNotFoundError):
        return bool(file) and not backend.is_server and os.path.samefile(file, backend.address)
    return False


async def confirm_by_reading(adapter: Adapter, gate: WriteGate) -> None:
    """Raise LeaseLost unless the lease is current. Also read what `record_once` needs."""
    client, name = gate.client, gate.client.lease.resource
    parameters: Parameters = {"name": name, "epoch": client.initial_epoch}
    client.confirm_row(parse_lease(name, await adapter.execute(GET_LEASE, parameters)))
    # While its lease is expired, a job can be given up and forgotten without a new epoch, so check
    # the job's row too.
    if gate.kind == "job" and not await adapter.execute(IS_LATEST_ATTEMPT, parameters):
        raise client.describe_end()

    state, steps = state_of(gate), steps_of(gate)
    if gate.kind == "recurring" or (state.scope and steps.is_loaded):
        return
    if gate.kind == "job" or await adapter.execute(HAS_QUEUE, {}):
        for installation, generation in await adapter.execute(GET_SCOPE, parameters):
            state.scope = OperationScope(installation, name, generation)
            if not steps.is_loaded:
                stored = parse_bound_steps(await adapter.execute(LIST_BINDINGS, parameters))
                steps.adopt(stored, name, None)


def note_lock(gate: WriteGate, ending: TransactionEnding, watch: TransactionWatch) -> None:
    """Tell the rest of this process who has the write lock, until the transaction ends."""
    thread_id = threading.get_ident()

    def is_open() -> bool:
        # Another thread must not touch the connection, because waiting for its mutex can deadlock.
        if threading.get_ident() != thread_id:
            return ending.is_open
        with suppress_errors(Exception):  # its connection is closed
            return ending.is_open and watch.may_be_open()
        return False

    lock = OwnLock(gate.session.backend, gate, is_open)
    ending.hooks.callback(lock.remove)
    lock.add()


@asynccontextmanager
async def taking_lock(adapter: Adapter, gate: WriteGate) -> AsyncIterator[None]:
    """Tell the rest of this process that an asynchronous `fence` may have the write lock.

    `fence` awaits several statements between taking the lock and calling `note_lock`. Meanwhile,
    another task could make a synchronous call, such as `held.effect`, that waits for the lock and
    so blocks the event loop. This notice makes that call raise RuntimeError instead.
    """
    backend = gate.session.backend
    lock = OwnLock(backend, gate, lambda: True)
    try:
        if is_lease_file(await find_sqlite_file(adapter), backend):
            lock.add()
        yield
    finally:
        lock.remove()


async def prepare_enclosing_holds(adapter: Adapter) -> None:
    """Create the queue's tables if an enclosing hold with `once=True` has its lease in this file.

    `record_once` needs those tables, and cannot create them while its transaction has the write
    lock. A hold creates them when it starts, but only if the file already has `leases_fence`. This
    function covers a program that creates that table later:

        with hold("import", once=True, db="shop.db") as held:
            create_tables(connection)  # a connection to shop.db
    """
    gates = (held._gate for held in enclosing_work.get())
    for gate in [each for each in gates if each and each.kind == "once"]:
        # Use a transaction, or SQLAlchemy would begin one for the query and leave it open.
        file = await adapter.run_in_transaction(partial(find_sqlite_file, adapter))
        if is_lease_file(file, gate.session.backend):
            await gate.call_database(migrations.prepare_queue, is_async=adapter.is_async)
