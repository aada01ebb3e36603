"""Admit the fenced transactions and effects of the user's code only while its work is running."""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final, Literal, TypeVar

from leasekit.backends.base import Session
from leasekit.backends.retry import is_transient
from leasekit.events.model import StepKind
from leasekit.events.recorder import report_rejection
from leasekit.lease.backlog import Backlog
from leasekit.lease.calls import Calls, enclosing_calls
from leasekit.lease.client import LeaseClient
from leasekit.lease.lock_waits import MIN_WAIT_SECONDS, LockWaits, Waits
from leasekit.lease.shared_session import SharedSession
from leases import LeaseLost

OUTAGE_MARK: Final = "_leases_gate"  # on each error, because parallel calls can raise several
NO_WAIT_ERRORS: Final = KeyboardInterrupt, GeneratorExit

WorkKind = Literal["job", "once", "recurring"]
EndCheck = Callable[[], Exception | None]
_Result = TypeVar("_Result")


class WriteGate:
    """What `fence`, `record_once` and `effect` consult before they write. Any thread can use it.

    Attributes:
        client: Confirms the lease on the name.
        session: Reaches the lease database.
        kind: What runs under the lease: a queue job, or a hold with or without `once`.
        pid: The process that holds the lease.
        calls: The effects, tools and checkpoints that are in flight, and what they have decided.
        has_ended: Whether the work and its wait for calls have ended. The lease can last longer.
        end_checks: Each returns an exception that fails the work, or None. They run when it ends.
        call_checks: Like `end_checks`, but they run before the wait for calls.
        unfinished: The first of those exceptions.
        rollbacks: What an asyncio worker must await, to end the transactions that a job left open.
        backlog: What the holder must store before it records how the work ended.
        list_child_waits: Returns the seconds that each database call of a child process has taken.
        database_waits: The calls to the lease database.
        lock_waits: The calls of `fence` that have yet to get their lock.
    """

    def __init__(self, client: LeaseClient, session: SharedSession, kind: WorkKind) -> None:
        self.client = client
        self.session = session
        self.kind = kind
        self.pid = os.getpid()
        self.calls = Calls(client.ttl_ms / 1000)
        self.has_ended = False
        self.end_checks: list[EndCheck] = []
        self.call_checks: list[EndCheck] = []
        self.unfinished: Exception | None = None
        self.rollbacks: list[Callable[[], Awaitable[None]]] = []
        self.backlog = Backlog()
        self.list_child_waits: Callable[[], list[float]] = list
        self.database_waits = Waits()
        self.lock_waits = LockWaits()
        # By the token of a call, or None for the whole work, and then by database.
        self._commit_checks: dict[object, dict[str, EndCheck]] = {}

    async def finish(self, error: BaseException | None, *, is_async: bool) -> None:
        """Wait for the calls in flight, and then `end`. Suspend only if `is_async`.

        `error` is what the user's code raised, if anything.
        """
        calls = self.calls
        try:
            self._close()
            must_wait = not (self.has_ended or isinstance(error, NO_WAIT_ERRORS))
            if must_wait and is_async and error is None and calls.has_async_tools:
                import asyncio  # slow to import

                await asyncio.sleep(0)  # a tool that was left to a new task then adds its check
            if must_wait and calls.are_running():
                if isinstance(failure := self.unfinished if error is None else error, Exception):
                    calls.note_failure(failure)
                if is_async:
                    await calls.wait_async()
                else:
                    calls.wait()
        finally:
            self.end()

    def end(self) -> None:
        """Record that the user's code has ended, so that its `Held` permits no more writes.

        Make the first call on the thread that ran the code, because the checks use its connections.
        """
        self._close()
        self.has_ended = True
        checks, self.end_checks = self.end_checks, []
        self._run_checks([*checks, *self._commit_checks.pop(None, {}).values()])

    def add_commit_check(self, calls: Sequence[object], database: str, check: EndCheck) -> None:
        """Verify that commits are durable before the work, or any of `calls`, counts as done."""
        for token in None, *calls:
            self._commit_checks.setdefault(token, {})[database] = check

    def check_commits_of(self, token: object) -> None:
        """Raise an exception unless the transactions that one call has fenced are durable."""
        for check in self._commit_checks.pop(token, {}).values():
            if error := check():
                raise error

    def _close(self) -> None:
        self.calls.is_closed = True
        checks, self.call_checks = self.call_checks, []
        self._run_checks(checks)

    def _run_checks(self, checks: list[EndCheck]) -> None:
        for check in checks:
            error = check()
            self.unfinished = self.unfinished or error

    def raise_decision(self, error: BaseException | None) -> None:
        """Raise what a tool decided, if the user's code has returned or raised another error."""
        decision = self.calls.decision
        if decision is not None and decision is not error and isinstance(error, Exception | None):
            raise decision

    def check_process(self) -> None:
        """Raise RuntimeError in a forked child of the holder."""
        if self.pid != os.getpid():
            raise RuntimeError(
                f"{self.client.lease.resource!r} is held by the parent process; "
                "a forked child cannot use the lease"
            )

    def check_may_call(self) -> None:
        """Raise an exception if no effect, tool or checkpoint may start.

        `fence` does not ask this, because a call that is in flight may need it to finish.
        """
        calls = self.calls
        if calls.decision is not None and not self.has_ended:
            raise calls.decision
        self.check_is_running()
        if calls.is_closed or (calls.is_interrupted and not enclosing_calls.get()):
            raise self.client.describe_end()

    def has_raised(self, error: Exception) -> bool:
        """Return whether `error` is one with which this gate has refused a call or a write."""
        own = self.calls.decision, self.client.cancellation.reason
        is_own = any(error is each for each in own)
        return is_own or isinstance(error, LeaseLost) or self.is_outage(error)

    def is_outage(self, error: BaseException | None) -> bool:
        """Return whether `error` is a transient error that `call_database` has raised."""
        return error is not None and vars(error).get(OUTAGE_MARK) == id(self)

    def check_is_running(self) -> None:
        """Raise an exception if this process already knows that the work must not write."""
        self.client.cancellation.raise_if_cancelled()
        if self.has_ended:
            raise self.client.describe_end()

    def may_have_been_forgotten(self) -> bool:
        """Return whether this job could have been given up while its lease was expired."""
        return self.kind == "job" and self.client.lease.epoch != self.client.initial_epoch

    def check_can_have_steps(self, function: str) -> None:
        """Raise ValueError for a recurring hold, whose runs would all share their operation IDs."""
        if self.kind == "recurring":
            raise ValueError(
                f"{function} requires a queue job or a hold with once=True, "
                f"because every later run of {self.client.lease.resource!r} would skip the step"
            )

    def abandon(self, error: LeaseLost) -> None:
        """Stop work whose lease is lost, so that it cannot be completed if it ignores `error`."""
        if not self.has_ended:  # otherwise, the outcome is already being recorded
            self.client.abandon(error)

    def is_waiting(self) -> bool:
        """Return whether the lease database is holding up the user's code."""
        has_child_wait = max(self.list_child_waits(), default=0) >= MIN_WAIT_SECONDS
        return has_child_wait or self.database_waits.is_waiting()

    async def report_rejection(self, kind: StepKind, detail: str, *, is_async: bool) -> None:
        """Log a write that was rejected because the lease is lost, and try to record it."""
        call_database = partial(self.call_database, is_async=is_async)
        await report_rejection(self.client.new_event(kind, detail), call_database)

    async def call_database(
        self, operation: Callable[[Session], _Result], *, is_async: bool
    ) -> _Result:
        """Call `operation` with a session of the lease database. Suspend only if `is_async`."""
        try:
            with self.database_waits.waiting():
                if not is_async:
                    return self.session.call(operation)
                import asyncio  # slow to import

                return await asyncio.wrap_future(self.session.submit(operation))
        except Exception as error:
            if is_transient(error):
                setattr(error, OUTAGE_MARK, id(self))
            raise
