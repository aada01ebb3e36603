"""Name the jobs that a job adds, so that its retry adds none twice.

    for row in pending():
        process.add(row.id)

A child's name depends on its parent, its task, its arguments, and how often the attempt has added
the same. Unlike a step, the call is not compared with earlier attempts, so the rows can change.
"""

import heapq
import json
import threading
from collections import defaultdict
from collections.abc import Callable
from functools import partial

from leasekit.backends.base import Session
from leasekit.backends.handle import Database
from leasekit.backends.retry import retry_briefly
from leasekit.backends.urls import locate_pooled
from leasekit.errors import mark_final
from leasekit.holds.default_database import has_lease_of
from leasekit.holds.effects.replay_rule import OPT_OUT
from leasekit.holds.effects.steps import caller_of
from leasekit.holds.gate import WriteGate
from leasekit.queue.tasks.arguments import digest
from leasekit.records.jobs.new_jobs import JobOptions, NewJob
from leasekit.records.tasks.children import Parent, add_child, read_parent
from leases import LeaseLost


class _Children:
    """What one attempt knows about its children. Any thread can use it."""

    def __init__(self) -> None:
        self.parent: Parent | None = None
        self._counts: dict[str, int] = {}
        self._unused: dict[str, list[int]] = defaultdict(list)
        self._lock = threading.RLock()

    def take_number(self, call: str) -> int:
        """Return the lowest number that no other call with this digest has."""
        with self._lock:
            if unused := self._unused.get(call):
                return heapq.heappop(unused)
            self._counts[call] = self._counts.get(call, 0) + 1
            return self._counts[call]

    def return_number(self, call: str, number: int) -> None:
        """Let the next call use the number of one that has failed, and may have added its job."""
        with self._lock:
            heapq.heappush(self._unused[call], number)


def add_once(
    gate: WriteGate,
    options: JobOptions,
    db: Database,
    store: Callable[[Session, Parent, NewJob], None] | None = None,
) -> str:
    """Add a child of the work behind `gate`, unless an earlier attempt has. Return its name.

    `store` takes the place of `add_child`, to add the job in the caller's own transaction.
    """
    task, backend = options.task or "", locate_pooled(db)
    if not has_lease_of(gate, backend):
        message = (
            f"a retry would add a second job of task {task!r}, whose database is not that of its "
            "parent; name the job with using(name=...), add it inside held.effect or, if it can "
            f"safely run twice, {OPT_OUT}"
        )
        raise mark_final(ValueError(message))
    children: _Children = gate.states.get(_Children) or gate.states.setdefault(
        _Children, _Children()
    )
    call = digest(task, json.loads(options.payload or "null"))
    number = children.take_number(call)

    def add(session: Session) -> str:
        parent = children.parent = children.parent or read_parent(session, caller_of(gate))
        child = NewJob(parent.name_child(task, call, number), options)
        (store or add_child)(session, parent, child)
        return child.name

    try:
        return backend.call(lambda session: retry_briefly(partial(add, session)))
    except BaseException as error:
        children.return_number(call, number)
        if isinstance(error, LeaseLost):
            gate.abandon(error)
        raise
