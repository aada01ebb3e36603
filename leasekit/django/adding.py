"""Add a task's job on Django's connection, and wake the workers after the commit.

That connection has the caller's transaction, and it is the one that a test runner redirects or
blocks. Outside a transaction, a job's child uses the library's own connection as usual, and so does
any job while a test helper has a temporary queue.
"""

import asyncio
import os
import threading
from collections.abc import Callable
from concurrent.futures import Future, wait
from contextlib import nullcontext, suppress
from functools import partial
from typing import Any, Final
from weakref import WeakKeyDictionary

from asgiref.sync import sync_to_async
from django.core.exceptions import SynchronousOnlyOperation
from django.db import Error, transaction

from leasekit.backends.base import BUSY_TIMEOUT_SECONDS, Session
from leasekit.backends.sqlite.announcements import Announcements
from leasekit.backends.sqlite.own_lock import own_locks
from leasekit.django.database import (
    Connection,
    execute,
    find_temporary_queue,
    is_testing,
    queue_alias,
    queue_connection,
    to_address,
)
from leasekit.queue.tasks.children import add_once
from leasekit.queue.tasks.task import find_parent
from leasekit.queue.turn_to_add import wait_for_turn
from leasekit.queue.worker.django_connections import is_for_test
from leasekit.records.jobs.new_jobs import NewJob
from leasekit.records.tasks.children import Parent, check_parent
from leasekit.records.tasks.sql import HAS_JOB
from leasekit.sql import adding
from leasekit.sql.adapters.for_django import DjangoAdapter
from leasekit.tasks import Task, Tasks
from leasekit.util.synchronous import run_synchronously
lazy from leasekit.backends.postgres.announcements import channel_of

# A transaction of its own, for the reason in `leasekit.backends.postgres.announcements`.
NOTIFY: Final = "SELECT set_config('lock_timeout', '100ms', true), pg_notify(%s, '')"
THREAD_IS_BUSY: Final = (
    "add would block the event loop while Django's thread is busy, so no job was added; await "
    "add_async instead"
)

_schemas: Final[dict[tuple[object, ...], str]] = {}  # of the queue, by server and database
_unannounced: Final[WeakKeyDictionary[Connection, set[str]]] = WeakKeyDictionary()  # channels


class DjangoTask(Task[..., Any]):
    """A task of the app."""

    def _add(self, job: NewJob) -> str:
        if self._has_other_connection():
            return super()._add(job)
        connection = queue_connection()
        if self._connection is None:
            parent, is_in_transaction = find_parent(job), _has_own_transaction(connection)
            if parent and is_in_transaction:
                return add_once(parent, job.options, self._database.find(), _insert_child)
            if (parent or find_temporary_queue()) and not is_in_transaction:
                return super()._add(job)
        try:
            _insert(connection, job)
        except SynchronousOnlyOperation:  # the caller is a coroutine
            return _call_on_django_thread(partial(self._add, job))
        return job.name

    async def _add_async(self, job: NewJob) -> str:
        if self._has_other_connection():
            return await super()._add_async(job)
        return await sync_to_async(self._add)(job)

    def _has_other_connection(self) -> bool:
        """Return whether `using` has named a connection that `add` would not use anyway."""
        is_usual = getattr(self._connection, "alias", None) == queue_alias() and not self._schema
        return self._connection is not None and not is_usual


class DjangoTasks(Tasks):
    """The class of `leasekit.django.tasks`."""

    _task_class = DjangoTask


def _has_own_transaction(connection: Connection) -> bool:
    """Return whether a transaction is open, apart from those in which `TestCase` runs a test."""
    if connection.in_atomic_block:
        return not all(map(is_for_test, connection.atomic_blocks))
    return connection.connection is not None and not connection.autocommit


def _insert(connection: Connection, job: NewJob) -> None:
    adapter, names, options = DjangoAdapter(connection), [job.name], job.options
    must_commit = not connection.in_atomic_block and connection.get_autocommit()
    if connection.vendor == "sqlite":
        if must_commit and own_locks:
            wait_for_turn(to_address(connection))
        with transaction.atomic(connection.alias) if must_commit else nullcontext():
            run_synchronously(adding.add(adapter, names, options, None))
        announce = partial(_announce_in_file, connection)
    else:
        adapter.uses_own_clock = is_testing()  # as `run_jobs` does, because a test can freeze it
        schema = _find_schema(adapter, connection)
        needs_block = must_commit and not options.origin  # a generated name takes one statement
        with transaction.atomic(connection.alias) if needs_block else nullcontext():
            run_synchronously(adding.add_names(adapter, names, options, adding.to_prefix(schema)))
        _unannounced.setdefault(connection, set()).add(channel_of(schema, options.queue))
        announce = partial(_announce_on_server, connection)
    # A test's block never commits, and Django does not report a manual commit. Workers also poll.
    blocks = connection.atomic_blocks
    if not options.delay_ms and (must_commit or (blocks and not is_for_test(blocks[0]))):
        connection.on_commit(announce)


def _insert_child(session: Session, parent: Parent, child: NewJob) -> None:
    """Do what `add_child` does, in the caller's transaction. A lock would stall the renewal."""
    check_parent(session, parent)
    connection = queue_connection()
    if not execute(connection, HAS_JOB, {"name": child.name}):
        _insert(connection, child)
        execute(connection, *parent.link_child(child.name))


def _find_schema(adapter: DjangoAdapter, connection: Connection) -> str:
    """Search the catalog only once, because that takes longer than adding a job."""
    key = tuple(connection.settings_dict[each] for each in ("HOST", "PORT", "NAME"))
    if key not in _schemas:
        _schemas[key] = run_synchronously(adding.find_server_queue(adapter, None, None))
    return _schemas[key]


def _announce_in_file(connection: Connection) -> None:
    Announcements(f"{os.path.realpath(to_address(connection))}-wal").send()


def _announce_on_server(connection: Connection) -> None:
    """Notify each channel once, however many jobs the transaction has added."""
    for channel in _unannounced.pop(connection, ()):
        with suppress(Error), connection.cursor() as cursor:  # the jobs are committed in any case
            cursor.execute(NOTIFY, [channel])


def _call_on_django_thread(function: Callable[[], str]) -> str:
    """Block the event loop until the thread that has the caller's connection has made a call.

    That thread can be waiting for this loop, so give up unless the call starts in time.
    """
    first = threading.Lock()  # which either the call or the timeout gets
    outcome = Future[str]()

    def call() -> None:
        try:
            if first.acquire(blocking=False):
                outcome.set_result(function())
        except BaseException as error:
            outcome.set_exception(error)

    asyncio.Task(sync_to_async(call)(), eager_start=True)  # so it needs no turn of the loop
    wait([outcome], BUSY_TIMEOUT_SECONDS)
    if first.acquire(blocking=False):
        raise RuntimeError(THREAD_IS_BUSY)
    return outcome.result()
