"""`--store MODULE`: load a store and run the scenarios against it."""

import importlib
import importlib.util
import os
import shutil
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from types import ModuleType
from typing import Any

import leases as sqlite_store
import run_experiment
from leases import FencedSink, LeaseTable
from run_experiment import (
    Databases,
    JsonObject,
    Scenario,
    ScenarioBackend,
    WorkerSpec,
    call_store,
)

READ_DOCUMENTS = "SELECT resource, value FROM document ORDER BY resource"
MIN_RAM_DISK_FREE_BYTES = 2**30  # a container's /dev/shm may have only 64 MB


def read_document_sql(resource: str) -> str:
    """Return the statement that reads a resource's value from the application table `document`."""
    return f"SELECT value FROM document WHERE resource = '{resource}'"


@cache
def load_store(name: str) -> ModuleType:
    """Import and return a store, given its import name, its `.py` path, or "" for leases.py.

    The module provides:

    - `LeaseTable(location, *, timeout=5.0)` and `FencedSink(location, *, timeout=5.0)`, with the
      same methods, return values and rows as in leases.py. They raise the same TypeError,
      ValueError, OverflowError, LeaseLost and Fenced, and RuntimeError inside a transaction block.
      Database errors can have any other type; the scenarios record them as "error". The argument
      validators at the end of leases.py are available to every store.
    - Optionally, the methods `guard` and `transaction`. They yield a connection whose
      `execute(sql)` returns a cursor with `description` and `fetchall`. If they are missing, the
      checks that need them are reported as skipped.
    - Optionally, `fresh()`: a context manager that yields two distinct empty locations, for the
      lease table and the sink, and removes them on exit. A location is a string that the classes
      can open from any process and that no other run uses. A location that is the path of a file
      is read as a SQLite database. The default is two paths in a temporary directory.
    - Optionally, `lacking()`: returns a dict that maps each unsupported operation, named as in
      experiment/checker/capabilities.py, to the reason.
    """
    if not name:
        return sqlite_store
    if not name.endswith(".py"):
        return importlib.import_module(name)
    spec = importlib.util.spec_from_file_location(Path(name).stem, name)
    if spec is None or spec.loader is None:
        raise ImportError(f"cannot import {name}")
    module = sys.modules[spec.name] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


@contextmanager
def fresh(store: ModuleType) -> Iterator[tuple[str, str]]:
    """Provide two empty locations, for the lease table and for the sink."""
    if hasattr(store, "fresh"):
        with store.fresh() as locations:
            yield locations
    else:
        with tempfile.TemporaryDirectory(prefix="leases-") as directory:
            yield str(Path(directory, "leases.db")), str(Path(directory, "sink.db"))


def ram_disk(directory: str = "/dev/shm") -> str | None:
    """Return a RAM disk for temporary files, or None if there is none with enough free space."""
    if (
        os.access(directory, os.W_OK)
        and shutil.disk_usage(directory).free > MIN_RAM_DISK_FREE_BYTES
    ):
        return directory
    return None


class CustomBackend(ScenarioBackend):
    """Runs the scenarios on a store other than leases.py."""

    worker_module = __name__

    def __init__(self, store_name: str) -> None:
        self.store_name = store_name

    @contextmanager
    def create_databases(self, scenario: Scenario) -> Iterator[Databases]:
        """Provide empty locations in the store, and remove them on exit."""
        store = load_store(self.store_name)
        with (
            tempfile.TemporaryDirectory(prefix="leases-") as directory,
            fresh(store) as (lease_location, sink_location),
            # Open the readers before the workers run, because a store may be slow to start.
            store.LeaseTable(lease_location) as table,
            store.FencedSink(sink_location) as sink,
        ):
            yield CustomDatabases(
                directory, self.store_name, (lease_location, sink_location), table, sink
            )


class CustomDatabases(Databases):
    """A custom store's lease table and sink. The unfenced sink is still a SQLite file."""

    def __init__(
        self,
        directory: str,
        store_name: str,
        locations: tuple[str, str],
        lease_reader: LeaseTable,
        sink_reader: FencedSink,
    ) -> None:
        super().__init__(directory, separate_sink_file=True)
        self.store_name = store_name
        self.leases, self.sink = locations
        self.lease_reader = lease_reader
        self.sink_reader = sink_reader

    def job_for(self, name: str, worker: WorkerSpec) -> JsonObject:
        """Return the arguments of this module's `run_job`."""
        return {**super().job_for(name, worker), "store_name": self.store_name}

    def read_table(self, database: str, table: str) -> list[JsonObject]:
        """Read a table through the store's own API."""
        if database == self.unfenced_sink:
            return super().read_table(database, table)
        if table == "lease":
            return [row._asdict() for row in self.lease_reader.rows()]
        if table == "sink":
            return [row._asdict() for row in self.sink_reader.rows()]
        # A store runs SQL only in a transaction, so open one on an unrelated resource.
        rows: list[tuple[str, str]] = []
        arguments: JsonObject
        if database == self.leases:
            lease = self.lease_reader.claim("reader", "reader", now=0, ttl=1)
            arguments = {"lease": lease, "now": 0, "sql": (READ_DOCUMENTS,)}
            call_store(self.lease_reader, "guard", arguments, rows.extend)
        else:
            arguments = {"resource": "reader", "epoch": 1, "sql": (READ_DOCUMENTS,)}
            call_store(self.sink_reader, "transaction", arguments, rows.extend)
        return [{"resource": resource, "value": value} for resource, value in rows]


def run_job(store_name: str, **job: Any) -> None:
    """Run a worker on a custom store. This is called in the worker's process."""
    run_experiment.run_job(store=load_store(store_name), **job)
