"""Adapters for this project: `leases.py` and the equivalent stores in `leasekit`."""

import importlib
import time
from pathlib import Path
from typing import Any

from leases import FencedSink, LeaseTable, reconcile, take_over

from . import Lock


def now() -> int:
    """Read the clock that all processes of a machine share, in milliseconds."""
    return time.time_ns() // 1_000_000


class Claim(Lock):
    """`claim`, and a sink in the same file; after a restore it needs `reconcile`."""

    title = "this project: SQLite, claim"
    on_file = True
    promise = (
        "Each epoch (fencing token) is granted once. A write changes nothing if its epoch is "
        "lower than the highest that the sink has seen."
    )
    page = "../../README.md#guarantees"
    promises = frozenset(
        {
            "number", "zombie", "with its number", "release", "extend", "extend untaken", "holder",
            "finished", "server", "two at once", "file read", "forked, inherited",
            "forked, opened anew",
        }
    )  # fmt: skip

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        self.leases, self.sink = self.opened(place)
        self.lease: Any = None

    @classmethod
    def opened(cls, place: Path) -> tuple[Any, Any]:
        """Open both stores."""
        return LeaseTable(place / "jobs.db"), FencedSink(place / "jobs.db")

    def take(self) -> bool:
        lease = self.leases.claim(self.name, "worker", now=now(), ttl=self._milliseconds())
        self.lease = lease or self.lease
        return lease is not None

    def release(self) -> bool:
        return bool(self.leases.release(self.lease, now=now()))

    @property
    def number(self) -> int | None:
        return int(self.lease.epoch)

    def extend(self) -> bool:
        return self.leases.renew(self.lease, now=now(), ttl=self._milliseconds()) is not None

    def held(self) -> bool:
        row = self.leases.get(self.name)
        return row is not None and row.epoch == self.lease.epoch and now() < row.deadline

    def write(self, value: str) -> bool:
        return bool(self.sink.write(self.name, self.lease.epoch, value) == "written")

    def read(self) -> str:
        return str(self.sink.get(self.name).value)

    def finish(self) -> bool:
        return bool(self.leases.complete(self.lease, "done", now=now()))

    @classmethod
    def recover(cls, place: Path) -> None:
        leases, sink = cls.opened(place)
        with leases, sink:
            reconcile(leases, sink)

    def close(self) -> None:
        self.leases.close()
        self.sink.close()

    def _milliseconds(self) -> int:
        return round(self.ttl * 1000)


class TakeOver(Claim):
    """`take_over`, which seals the sink before it hands out the lease."""

    title = "this project: SQLite, take_over"

    def take(self) -> bool:
        ttl = self._milliseconds()
        lease = take_over(self.leases, self.sink, self.name, "worker", now=now(), ttl=ttl)
        self.lease = lease or self.lease
        return lease is not None


class Postgres(TakeOver):
    """`take_over` with both stores in PostgreSQL."""

    title = "this project: PostgreSQL"
    server = "postgres"
    on_file = False
    page = "../../docs/guides/postgresql.md"

    @classmethod
    def opened(cls, place: Path) -> tuple[Any, Any]:
        store = importlib.import_module("leasekit.postgres")
        return store.LeaseTable("public"), store.FencedSink("public")


class Etcd(TakeOver):
    """`take_over` with both stores in etcd."""

    title = "this project: etcd"
    server = "etcd"
    on_file = False
    page = "../../docs/guides/other-stores.md"

    @classmethod
    def opened(cls, place: Path) -> tuple[Any, Any]:
        store = importlib.import_module("leasekit.etcd")
        return store.LeaseTable("survey/lease"), store.FencedSink("survey/sink")


class Mixed(TakeOver):
    """`take_over` with the leases in etcd and the fence in PostgreSQL."""

    title = "this project: leases in etcd, sink in PostgreSQL"
    server = "mixed"
    on_file = False
    page = Etcd.page

    @classmethod
    def opened(cls, place: Path) -> tuple[Any, Any]:
        store = importlib.import_module("leasekit.mixed")
        return store.LeaseTable("survey/lease"), store.FencedSink("public")
