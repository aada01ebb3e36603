"""Run the jobs that a Django test has added.

A worker has connections of its own, which see neither a `TestCase`'s transaction nor a database in
memory. `run_jobs` therefore copies the queue to a temporary file, and copies the changes back.
"""

import math
import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from inspect import iscoroutinefunction
from itertools import filterfalse
from typing import Any, Final

from asgiref.sync import async_to_sync
from django.db import connections
from django.test import TestCase

from leasekit.backends.base import QUEUE_TABLE
from leasekit.backends.pool import close_handles, connect
from leasekit.django import tasks
from leasekit.django.database import Connection, execute, is_testing, queue_connection
from leasekit.django.discovery import import_project_tasks
from leasekit.queue.api import add
from leasekit.queue.tasks.definition import Catalog, Definition
from leasekit.queue.tasks.worker import TaskWorker
from leasekit.records.jobs import values
from leasekit.records.jobs.sql import LIST_OPEN_QUEUES
from leasekit.testing.schedule import temporary_database
from leasekit.testing.single_attempt import TTL_SECONDS, ErrorCollector

__all__ = ["run_jobs"]

KEYS: Final = {  # of the tables to copy; an event is never changed, and has only its number
    QUEUE_TABLE: ("name",),
    "lease": ("resource",),
    "sink": ("resource",),
    "leases_effect": ("name", "step"),
    "leases_generation": ("name",),
    "leases_installation": ("only_row",),
    "leases_event": (),
}

type _Fields = frozendict[str, Any]  # a row, by column


def run_jobs() -> dict[str, Any]:
    """Run the jobs that are due, and those that they add, in the test's thread and transaction.

        self.client.post("/orders", {"email": "ada@example.com"})
        run_jobs()
        self.assertEqual(len(mail.outbox), 1)

    The real worker runs them one at a time. A task's `on_commit` callbacks run when it ends, if
    the test's transaction has held them back. A job that a task adds inside an `atomic` block
    reaches the worker only after the other due jobs have run. No schedule adds a job. In a test
    that is a coroutine, await `sync_to_async(run_jobs)()`.

    Returns:
        The result of each job that this call has completed, by the job's name.

    Raises:
        Exception: What a task raised, including `Retry` and `GiveUp`, or else why its attempt
            failed. No further job runs. If the job has attempts left, the next call makes one
            without a backoff, and replays its steps.
        RuntimeError: The caller is not a test.
    """
    __tracebackhide__ = True  # for pytest
    if not is_testing():
        raise RuntimeError("run_jobs is only for tests; run `manage.py leases work` instead")
    import_project_tasks()
    errors, results = ErrorCollector(), dict[str, Any]()
    try:
        while not errors.first and (queues := execute(queue_connection(), LIST_OPEN_QUEUES, {})):
            if not (completed := _run_on_copy([queue for (queue,) in queues], errors)):
                break
            results |= completed
    finally:
        if errors.first:  # it can have broken the test's transaction, and so the copying
            raise errors.first
    return results


def _run_on_copy(queues: list[str], errors: ErrorCollector) -> dict[str, Any]:
    """Run the due jobs. Those that a task adds inside an `atomic` block are left for next time."""
    catalog = Catalog()
    for definition in tasks._catalog.tasks.values():
        catalog.add(_adapt_to_test(definition, errors))
    if not catalog.tasks:
        return {}
    with temporary_database() as path, queue_connection().cursor() as django_cursor:
        add(db=path)
        with closing(sqlite3.connect(path)) as file:
            with file:
                copied = {table: _list_rows(django_cursor, table) for table in KEYS}
                for table, rows in copied.items():
                    _store_rows(file.cursor(), "?", table, rows)
            try:
                _TestWorker(catalog, path, queues, errors).work(None)
            finally:
                close_handles(path)
            final = {table: _list_rows(file.cursor(), table) for table in KEYS}
        changed = {table: _subtract(final[table], copied[table]) for table in KEYS}
        for table in KEYS:
            _delete_rows(django_cursor, table, _subtract(copied[table], final[table]))
            _store_rows(django_cursor, "%s", table, changed[table])
    done = (job for job in changed[QUEUE_TABLE] if job["state"] == "done")
    return {job["name"]: values.decode("the result", job["result"]) for job in done}


def _subtract(rows: Sequence[_Fields], others: Sequence[_Fields]) -> list[_Fields]:
    return list(filterfalse(set(others).__contains__, rows))


def _list_rows(cursor: Any, table: str) -> list[_Fields]:
    """Return the rows, without the numbers that each database assigns."""
    cursor.execute(f"SELECT * FROM {table} ORDER BY 1")
    columns = [each[0] for each in cursor.description]
    rows = (zip(columns, row, strict=True) for row in cursor.fetchall())
    return [frozendict(each for each in row if each[0] != "number") for row in rows]


def _delete_rows(cursor: Any, table: str, rows: Sequence[_Fields]) -> None:
    condition = " AND ".join(f"{column} = %s" for column in KEYS[table])
    for row in rows if condition else ():
        cursor.execute(f"DELETE FROM {table} WHERE {condition}", [*map(row.get, KEYS[table])])


def _store_rows(cursor: Any, placeholder: str, table: str, rows: Sequence[_Fields]) -> None:
    for row in rows:
        columns, placeholders = ", ".join(row), ", ".join([placeholder] * len(row))
        updates = ", ".join(f"{column} = excluded.{column}" for column in row)
        key = ", ".join(KEYS[table])
        upsert = f"ON CONFLICT ({key}) DO UPDATE SET {updates}" if key else ""
        insert = f"INSERT INTO {table} ({columns}) VALUES ({placeholders}) {upsert}"
        cursor.execute(insert, [*row.values()])


def _adapt_to_test(definition: Definition, errors: ErrorCollector) -> Definition:
    """Run even a coroutine's queries on this thread, which has the test's connections."""
    function = definition.function
    function = async_to_sync(function) if iscoroutinefunction(function) else function

    def call(*args: object, **kwargs: object) -> object:
        with errors.watching(), _running_commit_callbacks():
            return function(*args, **kwargs)

    return definition._replace(function=call, backoff_ms=[0], timetable=None, keep_seconds=math.inf)


@contextmanager
def _running_commit_callbacks() -> Iterator[None]:
    """Run the callbacks that the block registers, and hide them from the test's own capture."""
    with ExitStack() as stack:
        for connection in connections.all(initialized_only=True):
            if connection.in_atomic_block:
                stack.callback(_drop_callbacks, connection, len(connection.run_on_commit))
                capture = TestCase.captureOnCommitCallbacks(using=connection.alias, execute=True)
                stack.enter_context(capture)
        yield


def _drop_callbacks(connection: Connection, start: int) -> None:
    del connection.run_on_commit[start:]


class _TestWorker(TaskWorker):
    """Records each job before it claims the next, and stops at the first failure."""

    def __init__(
        self, catalog: Catalog, path: str, queues: list[str], errors: ErrorCollector
    ) -> None:
        queues = [*dict.fromkeys([*queues, *catalog.list_queues()])]
        super().__init__(catalog, connect(path), queues, 1, False, None, TTL_SECONDS, wait=False)
        self.reporter = errors
        self.sleep = lambda seconds: None
        self.is_draining = lambda: errors.first is not None

    def _count_free_slots(self) -> int:
        return 0 if self._concluded else super()._count_free_slots()
