"""Adapters for the filelock package, with lock files in the shared directory."""

import warnings
from pathlib import Path

from filelock import (
    BaseFileLock,
    FileLock,
    LeaseCompromise,
    SoftFileLease,
    SoftFileLock,
    SoftFileLockLifetimeWarning,
    SoftReadWriteLock,
    StrictSoftFileLock,
    Timeout,
)

from . import Lock


class Native(Lock):
    """FileLock.acquire(blocking=False) and release(), with the defaults: flock on Unix."""

    title = "filelock FileLock"
    package = "filelock"
    expires = False
    limit = 4.0
    promise = "The operating system maintains the lock and frees it when the process exits."
    page = "https://py-filelock.readthedocs.io/en/latest/concepts.html"
    promises = frozenset({"holder", "two at once"})

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        self.lock = self.made(str(place / f"{name}.lock"))

    def made(self, path: str) -> BaseFileLock:
        """Make the library's lock for a path."""
        return FileLock(path)

    def take(self) -> bool:
        try:
            self.lock.acquire(blocking=False)
        except Timeout:
            return False
        return True

    def release(self) -> bool:
        self.lock.release()
        return True


class Soft(Native):
    """`SoftFileLock` with default settings. `is_lock_held_by_us` reads the holder from the file."""

    title = "filelock SoftFileLock"
    promise = (
        "On the same host, the lock file is taken over if its holder has died, but not while the "
        "holder is alive."
    )
    promises = frozenset({"holder"})

    def made(self, path: str) -> BaseFileLock:
        return SoftFileLock(path)

    def held(self) -> bool:
        if not isinstance(self.lock, SoftFileLock):
            raise TypeError(f"{type(self.lock).__name__} has no ownership check")
        return self.lock.is_lock_held_by_us


class Lifetime(Soft):
    """`SoftFileLock(lifetime=ttl)`, which emits a warning. The contender's lifetime applies."""

    title = "filelock SoftFileLock, lifetime"
    expires = True
    agreed = True
    promise = (
        "A lock older than its lifetime can be taken over while its holder is running. Mutual "
        "exclusion is not strict."
    )

    def made(self, path: str) -> BaseFileLock:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", SoftFileLockLifetimeWarning)
            return SoftFileLock(path, lifetime=self.ttl)


class Strict(Native):
    """`StrictSoftFileLock` with default settings. An operator must remove a dead holder's claims.

    The filelock documentation recommends it where overlapping holders are unsafe.
    """

    title = "filelock StrictSoftFileLock"
    promise = (
        "A new holder never overlaps a paused one. A dead holder's claims remain until an "
        "operator removes them."
    )
    promises = frozenset({"zombie", "two at once"})

    def made(self, path: str) -> BaseFileLock:
        return StrictSoftFileLock(path)


class Lease(Soft):
    """`SoftFileLease`, whose heartbeat thread runs every third of `lease_duration`.

    All contenders must use the same duration. The heartbeat calls `on_compromise` when the lease is
    lost. `compromise` records the loss, including one detected during a release.
    """

    title = "filelock SoftFileLease"
    expires = True
    agreed = True
    promise = (
        "Holders may overlap, and a holder that loses the lease is notified. The token identifies"
        " a claim and is not a fencing token."
    )
    promises = frozenset({"holder", "told"})

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        self.lost = ""
        super().__init__(place, name, ttl)

    def made(self, path: str) -> BaseFileLock:
        return SoftFileLease(path, lease_duration=self.ttl, on_compromise=self.compromised)

    def compromised(self, compromise: LeaseCompromise) -> None:
        """Be told of the loss."""
        self.lost = f"its on_compromise: {compromise.reason}"

    def heard(self) -> str:
        return self.lost

    def release(self) -> bool:
        if not isinstance(self.lock, SoftFileLease):
            raise TypeError(f"{type(self.lock).__name__} is not a SoftFileLease")
        self.lock.release()
        return self.lock.compromise is None


class ReadWrite(Lock):
    """`SoftReadWriteLock.acquire_write`, with a heartbeat every third of `stale_threshold`.

    The token is `generation`, which the documentation recommends for fencing. The contender's
    threshold applies. When the lock is lost, the library sets `compromise` and calls
    `on_compromise`.
    """

    title = "filelock SoftReadWriteLock, write"
    package = "filelock"
    agreed = True
    promise = (
        "A store that rejects lower generations rejects an evicted writer. The evicted writer is "
        "notified."
    )
    page = "https://py-filelock.readthedocs.io/en/latest/concepts.html"
    promises = frozenset({"with its number", "holder", "told", "two at once"})

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        self.lost = ""
        self.lock = SoftReadWriteLock(
            str(place / f"{name}.lock"),
            heartbeat_interval=ttl / 3,
            stale_threshold=ttl,
            on_compromise=self.compromised,
        )

    def compromised(self, compromise: LeaseCompromise) -> None:
        """Be told of the loss."""
        self.lost = f"its on_compromise: {compromise.reason}"

    def take(self) -> bool:
        try:
            self.lock.acquire_write(blocking=False)
        except Timeout:
            return False
        return True

    def release(self) -> bool:
        self.lock.release()
        return True

    @property
    def number(self) -> int | None:
        return self.lock.generation

    def held(self) -> bool:
        return self.lock.generation is not None and self.lock.compromise is None

    def heard(self) -> str:
        return self.lost
