"""Adapter for fleetwright, which leases units of work stored in one SQLite file."""

import sqlite3
from pathlib import Path
from typing import Any

import fleetwright  # type: ignore[import-untyped]

from . import Lock


class Fleet(Lock):
    """`claim`, then `heartbeat`, `release` and `finish` with `unit.token`; one work kind per lock.

    The protected resource is the result passed to `finish`, which the library checks. It cannot
    check writes made elsewhere. The adapter uses `attempts` as the fencing token. The documentation
    recommends keying on it but does not call it a fencing token, and `release` decrements it.
    `leased` lists the current holders.
    """

    title = "fleetwright"
    package = "fleetwright"
    on_file = True
    promise = (
        "`finish` returns False if the lease was lost. Work becomes available again when its "
        "worker dies."
    )
    page = "https://github.com/narimannemo/fleetwright"
    promises = frozenset({"zombie", "extend", "told", "holder", "finished", "two at once"})

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        self.connection = self.opened(place)
        self.unit: Any = None

    @staticmethod
    def opened(place: Path) -> sqlite3.Connection:
        """Open the one file."""
        connection: sqlite3.Connection = fleetwright.connect(place / "work.db")
        return connection

    @classmethod
    def prepare(cls, place: Path, name: str, count: int) -> None:
        connection = cls.opened(place)
        fleetwright.add(connection, name, [f"{name}-{i}" for i in range(count)])
        connection.close()

    def take(self) -> bool:
        units = fleetwright.claim(self.connection, self.name, lease=self.ttl)
        if not units:
            return False
        self.unit = units[0]
        self.taken = self.unit.unit_id
        return True

    def release(self) -> bool:
        return bool(fleetwright.release(self.connection, self.taken, token=self.unit.token))

    @property
    def number(self) -> int | None:
        return None if self.unit is None else int(self.unit.attempts)

    def extend(self) -> bool:
        renewed = fleetwright.heartbeat(
            self.connection,
            [self.taken],
            worker=fleetwright.this_worker(),
            token=self.unit.token,
            lease=self.ttl,
        )
        return bool(renewed == 1)

    def held(self) -> bool:
        return any(
            (row["unit_id"], row["lease_token"]) == (self.taken, self.unit.token)
            for row in fleetwright.leased(self.connection)
        )

    def write(self, value: str) -> bool:
        return bool(
            fleetwright.finish(self.connection, self.taken, token=self.unit.token, result=value)
        )

    def read(self) -> str:
        return str(fleetwright.results(self.connection, self.name)[-1]["result"])

    def finish(self) -> bool:
        return bool(fleetwright.finish(self.connection, self.taken, token=self.unit.token))

    def close(self) -> None:
        self.connection.close()
