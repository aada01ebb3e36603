"""The checks that come between the end of the user's code and a recorded success.

A handler that returns has not necessarily succeeded. This one has stored nothing:

    def handler(held):
        fence(connection, held)
        connection.execute("INSERT INTO invoice ...")  # and no commit

Whatever can find such a mistake is a `Participant` of the work. It joins `WriteGate.participants`
when the work first uses its feature. `check_end` asks each participant, in the order of `Role`.

To add a check, give it a place in `Role`, subclass `Participant`, and pass an instance to
`Participants.add`. A check that every job needs joins just before the handler is called, in both
forms of `call_handler` in `leasekit.queue.worker.dispatch`. Like `check_end`, that is inside the
worker's `around` hook. Remember that other jobs can be running in the same process.
"""

from collections.abc import Callable, Iterator
from enum import IntEnum, auto
from operator import attrgetter
from typing import Any, ClassVar

from leasekit.holds.calls import ActiveCall, Calls, Check, Phase
from leasekit.holds.stop import StopRecord

type WriteCounts = dict[Any, tuple[Any, int]]  # by transaction: its rows, and its unflushed changes


class Role(IntEnum):
    """What keeps the work from succeeding, in the order of the checks, and the module that checks.

    The first error becomes the reason of the failure.
    """

    # An asynchronous handler has cancelled its own task: queue.worker.async_executor
    CANCELLED_HANDLER = auto()
    # Django's `atomic` block around the handler will roll back: queue.worker.django_connections
    BROKEN_ATOMIC_BLOCK = auto()
    # A fenced transaction is committed, but is not durable: sql.durability
    UNDURABLE_COMMIT = auto()
    # A fenced transaction was rolled back without an exception: sql.endings
    LOST_TRANSACTION = auto()
    # A fenced transaction is still open: sql.open_transactions
    OPEN_TRANSACTION = auto()
    # The coroutine of a nested effect or of a tool was never awaited: holds.effects.call_site
    UNAWAITED_CALL = auto()
    # A tool was called with invalid arguments, and never corrected: agents.tools.invalid_calls
    INVALID_CALL = auto()
    # The work has skipped a step of an earlier attempt: holds.effects.replay_rule. The rule does
    # nothing if an earlier check has failed, because that failure can explain the skipped step.
    SKIPPED_STEP = auto()
    # Two items have had the same step of `record_once`: sql.used_steps
    REUSED_STEP = auto()
    # A repeatable tool may have taken effect, but has no result: agents.tools.missing_outcomes
    MISSING_OUTCOME = auto()
    # `check_replay` fails a successful attempt on purpose: testing.replay
    DISCARDED_SUCCESS = auto()
    # The participant finds no failure. It only cleans up, warns or answers questions.
    OBSERVER = auto()


def check_end(calls: Calls, participants: Participants, stop: StopRecord) -> None:
    """Run each check on work whose code has ended, and keep the first error in `stop`.

    A job's success passes all these checks, in this order. This function runs the first two.

    1. No effect or tool is still running, or was never awaited.
    2. No participant has an error. `Role` lists them.

    `queue.worker.dispatch` then continues, so that the `around` hook sees any failure:

    3. No call has decided the work: `StopRecord.raise_decision`.
    4. The handler has not returned a coroutine or a lazy iterator: `check_has_run`.
    5. Before a hook can commit, 7 is checked in advance if it is in doubt: `_exit_arguments`.

    `queue.worker.attempt` ends the attempt:

    6. Nothing has stopped the work, such as `limit`, a shutdown or an outage: `Attempt.end`.
    7. The lease is still the latest, and no effect has an open intent. `Attempt._check_may_publish`
       checks that before an output is published, and `decide` in `records.jobs.endings` in the
       transaction that records the success.

    A hold has 1, 2, 3, 6 and 7, which `HoldContextManager._end_block` runs.
    """
    calls.advance(Phase.ENDED)
    calls.note_unfinished_calls()
    for participant in participants.take_in_order():
        stop.note_unfinished(participant.check_end())


class Participant:
    """Something that has a say in how the work ends. Override the methods that it needs.

    Attributes:
        role: When `check_end` asks it.
        outlasts_work: Whether it stays in the list after `check_end`, which can then be called
            again. Any other participant is dropped, so it can refer to the gate without a cycle.
        may_start_tasks: Whether the user's code can have left a call to a task that has yet to run.
    """

    role: ClassVar[Role] = Role.OBSERVER
    outlasts_work: ClassVar[bool] = False
    may_start_tasks: ClassVar[bool] = False

    # ---- While the work runs

    def check_call(self) -> Exception | None:
        """Return the exception with which it has decided the work, before another call starts."""
        return None

    def is_waiting(self) -> bool:
        """Return whether it is waiting for the lease database, and so holding up the work."""
        return False

    # ---- When the user's code has ended

    def note_exit(self, error: BaseException | None) -> None:
        """Learn that the user's code has returned, or has raised `error`."""

    async def prepare_end(self, *, is_async: bool) -> None:
        """Read what `check_end` needs, if the work can still succeed. Suspend only if `is_async`.

        `check_end` itself must not wait, because it can run on an event loop.
        """

    def check_end(self) -> Exception | None:
        """Return, and do not raise, an exception that fails the work. Also clean up here.

        This is called after a failure too, which `WriteGate.has_raised` and
        `WriteGate.find_failure` show. A job is retried unless the exception is `GiveUp`, or has
        gone through `mark_final`. The error counts only if the user's code has returned. To replace
        an exception of that code too, pass the error to `Calls.decide` instead.
        """
        return None

    # ---- Afterwards, if it has `outlasts_work`

    def find_departure(self) -> Exception | None:
        """Return the replay rule's error if that rule is holding a call back, or was at the end.

        A timeout or a shutdown then reports that error, because the rule has caused the delay.
        """
        return None

    def note_own_failure(self) -> None:
        """Learn that the work has failed by itself, and not because something has stopped it."""


class CheckList(Participant):
    """A participant that consists of several checks. Storing one under its key replaces the old."""

    def __init__(self) -> None:
        self.checks: dict[object, Check] = {}

    def check_end(self) -> Exception | None:
        """Run all the checks, and return the first error."""
        errors = [check() for check in self.checks.copy().values()]
        self.checks.clear()
        return next(filter(None, errors), None)


class TransactionWatcher(Participant):
    """Knows the work's open fenced transactions. `leasekit.sql` has the implementation."""

    async def count_writes(self, call: ActiveCall) -> WriteCounts:
        """Count the writes so far in each open transaction that a call's function can use."""
        raise NotImplementedError

    async def has_new_writes(self, call: ActiveCall, earlier: WriteCounts) -> bool:
        """Return whether such a transaction is still open, and has more writes than `earlier`."""
        raise NotImplementedError

    async def roll_back(self) -> None:
        """Roll back the asynchronous transactions that `check_end` has found open in a job."""
        raise NotImplementedError


class Participants:
    """The participants of one hold or attempt. Any thread can use the list.

    Each call of an effect goes through all of them, so add one for a feature, and not for each use.
    """

    def __init__(self) -> None:
        self._by_key: dict[object, Participant] = {}  # the key is the participant, or its class

    def __iter__(self) -> Iterator[Participant]:
        return iter(self._by_key.copy().values())

    def __bool__(self) -> bool:
        return bool(self._by_key)

    def add(self, participant: Participant) -> None:
        """Add a participant, unless it is in the list."""
        self._by_key[participant] = participant

    def find[Kind: Participant](self, kind: type[Kind]) -> Kind | None:
        """Return the first participant of a class, if there is one."""
        for participant in self:
            if isinstance(participant, kind):
                return participant
        return None

    def find_or_add[Kind: Participant, **Arguments](
        self, kind: Callable[Arguments, Kind], *args: Arguments.args, **kwargs: Arguments.kwargs
    ) -> Kind:
        """Return the one participant of a class, which the first call creates."""
        found: Any = self._by_key.get(kind) or self._by_key.setdefault(kind, kind(*args, **kwargs))
        participant: Kind = found
        return participant

    def take_in_order(self) -> list[Participant]:
        """Return all participants by their roles, and keep only those that outlast the work."""
        taken = self._by_key.copy()
        for key, participant in taken.items():
            if not participant.outlasts_work:
                self._by_key.pop(key, None)
        return sorted(taken.values(), key=attrgetter("role"))
