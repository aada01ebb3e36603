"""Load, create and open the store under test, and retry its calls."""

import argparse
import importlib
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from pathlib import Path
from types import ModuleType
from typing import TypeVar

from leases import FencedSink, LeaseTable, Outcome
from tests.faults.chaos.config import TIMEOUT_SECONDS, ChaosConfig, now

BUSY_TIMEOUT_SECONDS = 0.4  # this plus the renewal interval must be less than the lease duration
RETRY_INTERVAL_SECONDS = 0.04
# These exceptions indicate a programming error rather than an outage, so they are not retried.
PROGRAMMING_ERRORS = (
    ArithmeticError,
    AttributeError,
    LookupError,
    RuntimeError,
    TypeError,
    ValueError,
)


T = TypeVar("T")


@contextmanager
def temporary_stores(options: argparse.Namespace) -> Iterator[ChaosConfig]:
    """Create an empty lease table and sink, yield the run's settings, and remove both on exit."""
    with tempfile.TemporaryDirectory(prefix="worker_pool-") as directory:
        lease_file = f"{directory}/leases.db"
        sink_file = f"{directory}/sink.db"
        store = load_store(options.store)
        locations = (
            store.fresh() if hasattr(store, "fresh") else nullcontext((lease_file, sink_file))
        )
        with locations as (lease_location, sink_location):
            config = ChaosConfig(
                directory=Path(directory),
                lease_location=lease_location,
                # The unfenced sink uses SQLite, whatever the store.
                sink_location=sink_file if options.unfenced else sink_location,
                max_jobs=options.jobs,
                store=options.store,
                unfenced=options.unfenced,
                workers=options.workers,
                chaos=options.chaos,
                seed=options.seed,
            )
            with open_leases(config), open_sink(config):
                pass  # opening them creates the tables
            if options.seconds:
                deadline_ms = now() + options.seconds * 1000
                config = replace(config, max_jobs=sys.maxsize, deadline_ms=deadline_ms)
            yield config


def load_store(module: str) -> ModuleType:
    """Import a store by module name, or by path if `module` ends in `.py`."""
    path = Path(module).resolve()
    if path.suffix != ".py":
        return importlib.import_module(module)
    sys.path.insert(0, str(path.parent))
    store = importlib.import_module(path.stem)
    if not path.samefile(store.__file__ or ""):
        raise ImportError(f"{module} is shadowed by {store.__file__}; rename the store module")
    return store


def open_leases(config: ChaosConfig) -> LeaseTable:
    """Open the lease table."""
    table: LeaseTable = load_store(config.store).LeaseTable(
        config.lease_location, timeout=BUSY_TIMEOUT_SECONDS
    )
    return table


def open_sink(config: ChaosConfig) -> FencedSink:
    """Open the sink."""
    sink_class = UnfencedSink if config.unfenced else load_store(config.store).FencedSink
    sink: FencedSink = sink_class(config.sink_location, timeout=BUSY_TIMEOUT_SECONDS)
    return sink


class UnfencedSink(FencedSink):
    """A deliberately unsafe sink in which the last write wins, regardless of its epoch."""

    def write(self, resource: str, epoch: int, value: str, *, seq: int = 0) -> Outcome:
        """Bypass the fence by always writing at epoch 1 with an increasing sequence number."""
        super().write(resource, 1, value, seq=time.time_ns())
        return "written"


def retry[T](call: Callable[[], T]) -> T:
    """Retry a call after store errors, including `OutcomeUnknown`, for up to `TIMEOUT_SECONDS`.

    Retrying is safe even if the first call took effect. A repeated write returns "replay", and a
    repeated completion returns True. A repeated claim returns None, and the unused lease expires.
    """
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        try:
            return call()
        except Exception as error:
            if isinstance(error, PROGRAMMING_ERRORS) or time.monotonic() > deadline:
                raise
        time.sleep(RETRY_INTERVAL_SECONDS)
