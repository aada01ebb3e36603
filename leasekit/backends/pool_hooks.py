"""Close the connections of handles at exit and, for SQLite, before a fork.

A child cannot use a SQLite file that its parent had open. A server's connections need no hook,
because a child ignores them.
"""

import atexit
import logging  # noqa: F401  # see the end of this module
import os
import sys
import threading
from typing import Final, Protocol
from weakref import WeakKeyDictionary


class Pool(Protocol):
    """The connections of one handle. No background thread connects while `lock` is held."""

    lock: threading.RLock

    def close(self) -> None:
        """Wait for the calls in progress, and close the connections."""


class _Registry:
    """The pools of one process."""

    def __init__(self) -> None:
        self.lock = threading.RLock()
        self.is_file: WeakKeyDictionary[Pool, bool] = WeakKeyDictionary()
        self.forking: list[Pool] = []  # locked until the fork has happened


_registries: Final[dict[int, _Registry]] = {}  # by process ID, so that a child starts afresh


def _get_registry() -> _Registry:
    return _registries.setdefault(os.getpid(), _Registry())


def register(pool: Pool, *, is_file: bool) -> None:
    """Apply the hooks to a pool for as long as it exists."""
    registry = _get_registry()
    with registry.lock:
        registry.is_file[pool] = is_file


def will_fork_without_hooks() -> bool:
    """Return whether this is the process from which uWSGI forks its workers."""
    uwsgi = sys.modules.get("uwsgi")  # which can also be a module of the application
    if uwsgi is None or not hasattr(uwsgi, "worker_id"):
        return False
    return not uwsgi.worker_id() and not uwsgi.mule_id()


def _close_before_fork() -> None:
    registry = _get_registry()
    registry.lock.acquire()
    for pool, is_file in list(registry.is_file.items()):
        if is_file:
            pool.lock.acquire()
            registry.forking.append(pool)
            pool.close()


def _unlock_after_fork() -> None:
    registry = _get_registry()
    while registry.forking:
        registry.forking.pop().lock.release()
    registry.lock.release()


@atexit.register
def _close_at_exit() -> None:
    """Let SQLite checkpoint and delete the WAL, which a daemon thread would leave behind."""
    registry = _get_registry()
    with registry.lock:
        for pool in list(registry.is_file):
            pool.close()


if hasattr(os, "register_at_fork"):
    # The threads can log, so this must run before `logging` locks itself for the fork. It does,
    # because that module was imported first, and later hooks run first.
    os.register_at_fork(before=_close_before_fork, after_in_parent=_unlock_after_fork)
