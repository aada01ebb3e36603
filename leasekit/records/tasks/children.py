"""Add a job whose name its parent has derived, so that the parent's retry does not add it again.

The name can come up until the parent is done or forgotten. Until then the child is not removed, and
afterwards no attempt at the parent passes the check of its lease. So no epoch is granted twice.
"""

from typing import NamedTuple

from leasekit.backends.base import Parameters, Query, Session, Transaction
from leasekit.records import generated_names
from leasekit.records.events.logger import log_event
from leasekit.records.events.model import NewEvent
from leasekit.records.events.recorder import recorder_for
from leasekit.records.jobs.new_jobs import NewJob, insert_job
from leasekit.records.jobs.operations import OperationScope, read_scope
from leasekit.records.jobs.rows import transact
from leasekit.records.jobs.sql import HAS_BACKLOG
from leasekit.records.steps import sql as step_sql
from leasekit.records.steps.model import Caller
from leasekit.records.steps.store import parse_step
from leasekit.records.steps.transitions import check_is_current
from leasekit.records.tasks import sql


class Parent(NamedTuple):
    """An attempt at a job or a hold, with what all its attempts have in common."""

    caller: Caller
    scope: OperationScope
    added_at: int  # 0 for a hold, which has no such time

    def name_child(self, task: str, call_digest: str, number: int) -> str:
        """Return a child's name. Unfinished jobs rely on the formula, so it must not change."""
        digest = self.scope.operation_id(f"child {number} of {call_digest}")
        return generated_names.child_name(task, self.added_at, digest)

    def link_child(self, name: str) -> Query:
        """Return the statement that keeps a new child until its parent is done."""
        link = {"name": name, "parent": self.caller.name, "generation": self.scope.generation}
        return sql.SET_PARENT, link


def read_parent(session: Session, caller: Caller) -> Parent:
    """Read what names an attempt's children."""
    scope = read_scope(session, caller.name)
    (rows,) = session.read((sql.GET_ADDED_AT, {"name": caller.name})).results
    return Parent(caller, scope, rows[0][0] if rows else 0)


def check_parent(session: Session, parent: Parent) -> None:
    """Raise LeaseLost if the parent's attempt is stale. Unlike `add_child`, this locks nothing."""
    name = parent.caller.name
    ((row,),) = session.read((step_sql.GET_STEP, {"name": name, "step": ""})).results
    check_is_current(parse_step(name, row), parent.caller)


def add_child(session: Session, parent: Parent, child: NewJob) -> None:
    """Add a job, or record that it exists. Raise LeaseLost if the parent's attempt is stale."""
    recorder, caller, options = recorder_for(session), parent.caller, child.options

    def apply(transaction: Transaction) -> tuple[NewEvent | None, bool]:
        (row,), existing, ((has_backlog,),) = transaction.results[-3:]
        check_is_current(parse_step(caller.name, row), caller)
        if existing:
            event = caller.new_event("add_skipped", f"{child.name!r} was already added")
            recorder.add(transaction, [event])
            return event, False
        insert_job(transaction, child)
        transaction.execute(*parent.link_child(child.name))
        return None, not (options.delay_ms or has_backlog)

    of_parent: Parameters = {"name": caller.name, "step": ""}
    # Unlike a step, this leaves the lease unlocked, or a long loop would hinder its renewal.
    locks = step_sql.LOCK_JOB_AND_SINK if session.backend.is_server else ()
    has_backlog = HAS_BACKLOG if session.backend.is_server else "FALSE"
    queries: list[Query] = [
        *((template, of_parent) for template in (*locks, step_sql.GET_STEP)),
        (sql.HAS_JOB, {"name": child.name}),
        (f"{{frequent}} SELECT {has_backlog}", {"queue": options.queue, "task": options.task}),
    ]
    skipped, must_announce = transact(session, queries, apply)
    if skipped:
        log_event(skipped)
    if must_announce:
        session.announce(options.queue)
