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
from leasekit.sql.endings import Ending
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
    # While its lease is expired, a job can be given up and forgotten without a new epoch.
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


def note_lock(gate: WriteGate, ending: Ending, watch: TransactionWatch) -> None:
    """Tell the rest of this process who has the write lock, until the transaction ends."""
    thread_id = threading.get_ident()

    def is_open() -> bool:
        if threading.get_ident() != thread_id:  # which must not wait for the connection's mutex
            return ending.is_open
        with suppress_errors(Exception):  # its connection is closed
            return ending.is_open and watch.may_be_open()
        return False

    lock = OwnLock(gate.session.backend, gate, is_open)
    ending.hooks.callback(lock.remove)
    lock.add()


@asynccontextmanager
async def taking_lock(adapter: Adapter, gate: WriteGate) -> AsyncIterator[None]:
    """Cover an asynchronous `fence`, which gets the lock long before it can call `note_lock`."""
    backend = gate.session.backend
    lock = OwnLock(backend, gate, lambda: True)
    try:
        if is_lease_file(await find_sqlite_file(adapter), backend):
            lock.add()
        yield
    finally:
        lock.remove()


async def prepare_enclosing_holds(adapter: Adapter) -> None:
    """Create the queue's tables for a hold that has found no `leases_fence` in its file.

    `record_once` needs them, and could not create them while the transaction has the lock.
    """
    gates = (held._gate for held in enclosing_work.get())
    for gate in [each for each in gates if each and each.kind == "once"]:
        # SQLAlchemy would otherwise begin a transaction, and leave it open.
        file = await adapter.run_in_transaction(partial(find_sqlite_file, adapter))
        if is_lease_file(file, gate.session.backend):
            await gate.call_database(migrations.prepare_queue, is_async=adapter.is_async)
