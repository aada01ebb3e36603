"""`--store MODULE`: load a store and run the scenarios against it."""

from __future__ import annotations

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
from run_experiment import Document, Stage, call_store

READ_DOCUMENTS = "SELECT resource, value FROM document ORDER BY resource"


def read_document(resource: str) -> str:
    """Return the statement that reads a resource's value in the worker's own table."""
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
      lacking.py, to the reason.
    """
    if not name:
        return sqlite_store
    if not name.endswith(".py"):
        return importlib.import_module(name)
    spec: Any = importlib.util.spec_from_file_location(Path(name).stem, name)
    module = sys.modules[spec.name] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


@contextmanager
def fresh(store: ModuleType) -> Iterator[tuple[str, str]]:
    """Lend two empty locations, for the lease table and for the sink."""
    if hasattr(store, "fresh"):
        with store.fresh() as locations:
            yield locations
    else:
        with tempfile.TemporaryDirectory(prefix="leases-") as folder:
            yield str(Path(folder, "leases.db")), str(Path(folder, "sink.db"))


def memory(place: str = "/dev/shm") -> str | None:
    """Return a place for folders that need no disk, if there is one with room for them."""
    if os.access(place, os.W_OK) and shutil.disk_usage(place).free > 2**30:
        return place
    return None  # as in a container, which may have 64 MB of it


def stage_of(name: str) -> type[Stage]:
    """Return the stage on which the scenarios are played with a store; "" is leases.py."""
    module = load_store(name)

    class StoreStage(Stage):
        """Its lease table and sink are a store's, and so is what reads them at the end."""

        store = name

        def play(self, signals: bool) -> Document:
            """Follow the schedule on locations of the store's own."""
            with (
                fresh(module) as (self.leases, self.sink),
                module.LeaseTable(self.leases) as table,  # which may take a while to start
                module.FencedSink(self.sink) as sink,
            ):
                self.readers = {self.leases: table, self.sink: sink}
                return super().play(signals)

        def rows(self, database: str, table: str) -> list[Document]:
            """Read a table by objects of its own; the worker's own, in a block."""
            if database == self.unfenced:
                return super().rows(database, table)
            opened = self.readers[database]
            if table != "document":
                return [row._asdict() for row in opened.rows()]
            call, asked = "transaction", {"resource": "reader", "epoch": 1}
            if database == self.leases:
                lease = opened.claim("reader", "reader", now=0, ttl=1)
                call, asked = "guard", {"lease": lease, "now": 0}
            found: list[Any] = []
            call_store(opened, call, {**asked, "sql": (READ_DOCUMENTS,)}, found.extend)
            return [{"resource": resource, "value": value} for resource, value in found]

    return StoreStage if name else Stage
