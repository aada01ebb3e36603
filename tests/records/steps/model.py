"""Explore every interleaving of the attempts at one job or hold that uses effects.

    python3 -m tests.records.steps.model [NAME...]     run searches that are too large for the suite

The search runs the real `protocol.perform`, stores and transitions; see `model_call` and
`model_database`. This module models everything around them:

- A handler calls any step any number of times, whatever earlier calls returned or raised. Between
  calls it can return or fail, or its worker can shut down and requeue the job.
- A child process calls steps on behalf of any attempt so far, including one that has ended.
- The function returns a receipt, raises NotPerformed, or times out. After a timeout its request is
  in flight, and is delivered or dropped at any later time. `check` sees only delivered requests.
- A lease can expire at any time, and be taken over or claimed again by its holder.
- The operator uses `--done` only after a delivery. `--again` is used only if no request was
  delivered or is in flight, after killing any process that is about to send one. The latest
  `--again` can be replayed at any time. `retry`, `cancel` and `forget` have no preconditions.

Three reductions keep the search small:

- The workers are identical, so they start their attempts in the order A, B, C, D.
- A process can pause for any time between two moves. Death is the same as an endless pause.
- A call's ID is the name of its process, and is erased from the rows when the call ends.

Not modelled: isolation and locking (every transaction is atomic, and so are acquiring and
completing a hold), backoff, publishing files, Ctrl-C and task cancellation inside `perform`, nested
effects, a name used both as a job and as a hold, lost replies to queue transactions, restores,
results that cannot be stored, the shell form, and reused steps. That a worker claims only open jobs
is assumed. Only safety is checked, and only within `EffectBounds`.

`model_attempts` extends this model with every verdict, lost replies to them, and attempt counts.
"""

import argparse
import json
import sys
import time
from collections.abc import Callable, Hashable, Iterator
from contextlib import nullcontext
from enum import Enum
from functools import cache
from itertools import permutations
from typing import Final, NamedTuple

from leasekit.records.jobs.outcomes import JobResult, VerdictKind
from leasekit.records.leases.rules import is_same_grant
from leasekit.records.steps.model import Call, Caller
from leases import Lease
from tests.records.steps import model_database as db
from tests.records.steps.model_call import (
    EFFECT_UNKNOWN,
    LEASE_LOST,
    LOST_REPLY,
    NOT_PERFORMED,
    TIMEOUT,
    CallEnd,
    CallReplayer,
    StoreOperation,
)
from tests.records.steps.model_database import NAME, STEPS, Database, QueueRow, with_item
from tests.records.steps.model_mutants import Mutant
from tests.sql.model_holder import Position
from tests.support.search import search_states

WORKERS: Final = "ABCD"
CHILD: Final = -1  # the index of the child process in `_EffectState.calls`
OPERATOR_RESULT: Final = JobResult('"resolved"')  # differs from every receipt
VERDICTS: Final = {  # `model_attempts` adds the others
    "returns": VerdictKind.SUCCEEDED,
    "fails": VerdictKind.FAILED,
    "shuts down": VerdictKind.STOPPED,
}


class EffectViolation(Enum):
    """Something that the rules should prevent."""

    DUPLICATE = "a key is delivered twice, and the call with the later intent did not set repeat"
    STALE_ADMITTED = "an attempt that is not current commits an intent"
    CURRENT_REFUSED = "the current attempt is refused although it had no rival"
    RESULT_CHANGED = "a recorded result changes"
    WRONG_VALUE = "a call returns something other than the recorded result"
    FINISHED_WITH_INTENT = "the name is done or given up with an open intent"
    UNKNOWN_WITHOUT_INTENT = "the job is unknown without an open intent"
    UNKNOWN_TOO_EARLY = "a job with attempts left becomes unknown without being run again"
    UNKNOWN_USES_ATTEMPT = "the attempt count of an unknown job changes"
    UNKNOWN_CLEARED = "an unknown job with an open intent is requeued or forgotten"
    INTENT_LOST = "an intent is removed by something other than a call or resolve"
    NOT_REQUEUED = "settling the last intent leaves the job without an attempt"
    CANCEL_UNDONE = "something other than retry requeues a cancelled job"
    SUCCESS_REFUSED = "the current attempt returns with no open intent, but does not complete"
    REPEAT_REFUSED = "a call with repeat raises EffectUnknown"


class EffectWitness(Enum):
    """Something that must be reachable, or else the search proves little."""

    DONE = "the name is completed after a result was recorded"
    REPLAYED = "a call returns a recorded result without calling the function"
    CONFIRMED = "check confirms an earlier call"
    NOT_FOUND_IN_FLIGHT = "check finds nothing while a request is in flight"
    EFFECT_UNKNOWN = "a call raises EffectUnknown"
    WITHDRAWN = "NotPerformed clears an intent"
    SECOND_INTENT = "a step gets a second intent"
    LAST_WORKER_DELIVERS = "a request of the last worker is delivered"
    STALE_REFUSED = "an attempt that is not current is refused"
    ADMITTED_AFTER_EXPIRY = "an intent is committed under an expired lease"
    ADMITTED_AFTER_RECLAIM = "an intent is committed after the lease's epoch rose"
    ADMITTED_AFTER_LOST_REPLY = "a call finds its own intent after losing the reply"
    CHILD_REFUSED_RELEASED = "a child that passes the fence is refused after a release"
    CHILD_REFUSED_DONE = "a child that passes the fence is refused after completion"
    CHILD_REFUSED_GIVEN_UP = "a child that passes the fence is refused after the job was given up"
    CHILD_REFUSED_FORGOTTEN = "a child that passes the fence is refused after forget"
    RETURNED_WITH_INTENT = "the current attempt returns with an open intent"
    UNKNOWN_AFTER_DEATH = "a claim makes the job unknown"
    UNKNOWN_AFTER_LAST_ATTEMPT = "the last attempt makes the job unknown"
    UNKNOWN_WITH_ATTEMPTS_LEFT = "a job that was run again becomes unknown with attempts left"
    RECEIPT_REQUEUES = "a late receipt requeues an unknown job"
    RESOLVE_REQUEUES = "resolve requeues an unknown job"
    SETTLED_WHILE_CANCELLED = "the last intent of a cancelled job is settled"
    STILL_UNKNOWN = "a job stays unknown after one of two intents is settled"
    RETRY_REFUSED = "retry leaves a job unknown"
    FORGET_REFUSED = "forget keeps a cancelled job that has an open intent"
    REPLAYED_AGAIN_REFUSED = "a replayed --again leaves a later intent open"
    LATE_RESULT_IGNORED = "a call returns an earlier result instead of its own"
    NEW_GENERATION_DELIVERS = "a step is delivered both before and after forget"
    REPEATED = "a call with repeat causes a second delivery"
    DONE_WITH_REPEAT_INTENT = "the name is completed with an open repeat intent"
    GIVEN_UP_WITH_REPEAT_INTENT = "the job is given up with an open repeat intent"


class EffectBounds(NamedTuple):
    """The bounds of one search."""

    workers: int = 2  # each makes one attempt; others can still give the job up
    max_attempts: int = 2
    steps: int = 1
    intents: int = 2  # for each step and generation
    repeat: tuple[bool, ...] = (False,)  # each call chooses one
    is_job: bool = True  # otherwise a hold with once=True
    shares_owner: bool = False  # as if all attempts ran in one process
    has_check: bool = False
    has_child: bool = False
    loses_replies: bool = False  # to the commits of effects and of reclaims
    reclaims: int = 0  # if 0, a lease expires only just before another worker's claim
    can_resolve: bool = False
    can_retry: bool = False
    cancels: int = 0
    forgets: int = 0


class EffectExploration(NamedTuple):
    """What a search has found, with a shortest trace for each violation and witness."""

    states: int
    violations: dict[EffectViolation, list[str]]
    witnesses: dict[EffectWitness, list[str]]
    databases: list[Database]


def explore(
    bounds: EffectBounds, mutant: Mutant | None = None, *, until: EffectViolation | None = None
) -> EffectExploration:
    """Search all states breadth first, or stop at the first example of `until`."""
    with db.modelled_storage(), mutant.applied() if mutant else nullcontext():
        return EffectSearch(bounds).run(until)


class _Request(NamedTuple):
    key: str
    attempt: int  # of its intent
    may_repeat: bool
    is_delivered: bool

    def receipt(self) -> JobResult:
        return JobResult(json.dumps(f"receipt {self.attempt}"))


class _ModelAttempt(NamedTuple):
    caller: Caller
    generation: int
    lease: Lease | None  # None once its worker has ended or died


class _EffectState(NamedTuple):
    database: Database
    calls: tuple[Position | None, ...]  # the running call of each worker, and then of the child
    reclaims_left: int
    cancels_left: int
    attempts: tuple[_ModelAttempt | None, ...] = ()  # None if it has no process left
    requests: tuple[_Request, ...] = ()  # sorted
    current: int | None = None  # the epoch of the attempt that may commit an intent
    last_again: tuple[str, int] | None = None  # its step and attempt


_Observation = EffectViolation | EffectWitness
_Event = tuple[object, ...]  # the words of one entry in a trace
_Moves = Iterator[tuple[_Event, _EffectState]]


class EffectSearch:
    def __init__(self, bounds: EffectBounds) -> None:
        self._bounds = bounds
        self._replayer = CallReplayer(has_check=bounds.has_check)
        self._observed: list[_Observation] = []  # during the move that is being computed
        # A cached result adds no observations. Its first use has already added the same ones.
        self._apply = cache(self._apply_and_check)
        self._run = cache(self._run_and_check)
        self._first_positions = cache(self._list_first_positions)

    def _initial_state(self) -> _EffectState:
        bounds = self._bounds
        database = Database(QueueRow() if bounds.is_job else None)
        calls = (None,) * (bounds.workers + 1)
        return _EffectState(database, calls, bounds.reclaims, bounds.cancels)

    def run(self, until: EffectViolation | None) -> EffectExploration:
        states, found = search_states(self._initial_state(), self._moves, self._observed, until)
        traces = {key: format_trace(events) for key, events in found.items()}
        return EffectExploration(
            len(states),
            {key: trace for key, trace in traces.items() if isinstance(key, EffectViolation)},
            {key: trace for key, trace in traces.items() if isinstance(key, EffectWitness)},
            list(dict.fromkeys(state.database for state in states)),
        )

    def _observe(self, observation: _Observation, condition: object = True) -> None:
        if condition:
            self._observed.append(observation)

    def _moves(self, state: _EffectState) -> _Moves:
        """Yield every move. One that is refused or out of bounds yields `state` itself."""
        yield from self._claim(state)
        for worker, attempt in enumerate(state.attempts):
            if attempt and attempt.lease:
                if state.calls[worker]:
                    yield from self._continue_call(state, worker)
                else:
                    yield from self._end_attempt(state, worker)
        if state.calls[CHILD]:
            yield from self._continue_call(state, CHILD)
        yield from self._start_calls(state)
        yield from self._expire_or_reclaim(state)
        yield from self._deliver_or_drop(state)
        if self._bounds.can_resolve:
            yield from self._resolve(state)
        yield from self._administer(state)

    # ---- Workers

    def _claim(self, state: _EffectState) -> _Moves:
        bounds, worker = self._bounds, len(state.attempts)
        owner = "shared" if bounds.shares_owner else WORKERS[worker : worker + 1]
        if bounds.is_job:
            database = self._apply(state.database, db.claim_job, owner, bounds.max_attempts)
        else:
            database = self._apply(state.database, db.acquire_hold, owner)
        epoch = database.lease.epoch
        if database == state.database:
            yield ("a claim is refused",), state
        elif epoch == state.database.lease.epoch:
            event = "a claim finds no attempts left: the job is", database.job_state()
            yield event, state._replace(database=database, current=None)
        elif worker < bounds.workers:
            caller = Caller(NAME, owner, epoch, bounds.is_job)
            attempt = _ModelAttempt(caller, database.generation, Lease(NAME, owner, epoch, 0))
            attempts = *state.attempts, attempt
            successor = state._replace(database=database, attempts=attempts, current=epoch)
            yield (WORKERS[worker], "claims epoch", epoch), successor
        else:
            yield ("another worker claims",), state

    def _expire_or_reclaim(self, state: _EffectState) -> _Moves:
        if not state.reclaims_left:
            return
        yield ("the lease expires",), _with_database(state, self._apply(state.database, db.expire))
        for worker, attempt in enumerate(state.attempts):
            if not (attempt and attempt.lease):
                continue
            database = self._apply(state.database, db.reclaim, attempt.lease)
            if database == state.database:
                continue
            successor = state._replace(database=database, reclaims_left=state.reclaims_left - 1)
            event = WORKERS[worker], "reclaims with epoch", database.lease.epoch
            renewed = attempt._replace(lease=attempt.lease._replace(epoch=database.lease.epoch))
            yield event, successor._replace(attempts=with_item(state.attempts, worker, renewed))
            if self._bounds.loses_replies:
                yield (*event, "but loses the reply"), successor

    def _end_attempt(self, state: _EffectState, worker: int) -> _Moves:
        attempt, old = state.attempts[worker], state.database
        lease, max_attempts = attempt.lease, self._bounds.max_attempts
        endings = [("returns", db.complete_hold, lease), ("fails", db.release_hold, lease)]
        if self._bounds.is_job:
            endings = [
                (action, db.end_attempt, attempt.caller.epoch, lease, kind, max_attempts)
                for action, kind in VERDICTS.items()
            ]
        # A hold can neither complete nor release a lease that has expired or been replaced.
        is_held = is_same_grant(old.lease, lease) and (old.job or old.lease.deadline > db.NOW)
        is_current = state.current == attempt.caller.epoch
        current = None if is_current and (old.job or is_held) else state.current
        attempts = self._without_worker(state.attempts, worker)
        for action, *transaction in endings:
            new = self._apply(old, *transaction)
            if action == "returns" and is_current and is_held:
                if old.blocking_intents():
                    self._observe(EffectWitness.RETURNED_WITH_INTENT)
                else:
                    self._observe(EffectViolation.SUCCESS_REFUSED, new.lease.result is None)
            successor = state._replace(database=new, attempts=attempts, current=current)
            yield (WORKERS[worker], action), successor

    def _without_worker(self, attempts: tuple, worker: int) -> tuple:
        ended = attempts[worker]._replace(lease=None) if self._bounds.has_child else None
        return with_item(attempts, worker, ended)

    # ---- Calls of `perform`

    def _start_calls(self, state: _EffectState) -> _Moves:
        """Start a call and make its first move. Nothing could observe a pause before that."""
        for worker, attempt in enumerate(state.attempts):
            processes = [worker] if attempt and attempt.lease else []
            for process in [*processes, CHILD] if self._bounds.has_child else processes:
                if state.calls[process]:
                    continue
                for position in self._first_positions(attempt, worker, process):
                    yield from self._transaction(state, process, position)

    def _list_first_positions(
        self, attempt: _ModelAttempt, worker: int, process: int
    ) -> list[Position]:
        name = WORKERS[worker] + ("'s child" if process == CHILD else "")
        return [
            self._replayer.start(Call(attempt.caller, step, _key(step, attempt), name, may_repeat))
            for step in STEPS[: self._bounds.steps]
            for may_repeat in self._bounds.repeat
        ]

    def _continue_call(self, state: _EffectState, process: int) -> _Moves:
        position = state.calls[process]
        return getattr(self, f"_{position.call.kind}")(state, process, position)

    # Each of the next three methods is named after a `Suspension.kind`.

    def _transaction(self, state: _EffectState, process: int, position: Position) -> _Moves:
        _, operation, call, _ = position.call
        old, name = state.database, operation.function.__name__
        new, response = self._run(old, operation)
        event = call.id, "runs", name, "for", call.key, "with repeat" * call.may_repeat
        before, after = old.effect(call.step), new.effect(call.step)
        is_current = state.current == call.caller.epoch
        if response == LEASE_LOST:
            self._check_refusal(old, call, is_current=is_current, is_child=process == CHILD)
        elif after and after.attempt != (before.attempt if before else 0):
            if after.attempt > self._bounds.intents:
                yield event, state
                return
            self._observe(EffectViolation.STALE_ADMITTED, not is_current)
            self._observe(EffectWitness.SECOND_INTENT, before)
            self._observe(EffectWitness.ADMITTED_AFTER_EXPIRY, old.lease.deadline == db.EXPIRED)
            self._observe(EffectWitness.ADMITTED_AFTER_RECLAIM, old.lease.epoch > call.caller.epoch)
        elif name == "begin" and after:
            self._observe(EffectWitness.ADMITTED_AFTER_LOST_REPLY, after.is_open_intent_of(call))
        state = _with_database(state, new)
        yield self._respond(event, state, process, position, response)
        if self._bounds.loses_replies and new != old:
            event = *event, "but loses the reply"
            yield self._respond(event, state, process, position, LOST_REPLY)

    def _check(self, state: _EffectState, process: int, position: Position) -> _Moves:
        _, key, call, _ = position.call
        requests = [request for request in state.requests if request.key == key]
        receipt = next((each.receipt() for each in requests if each.is_delivered), None)
        self._observe(EffectWitness.CONFIRMED, receipt)
        self._observe(EffectWitness.NOT_FOUND_IN_FLIGHT, requests and not receipt)
        event = call.id, "checks and finds", receipt.json if receipt else "nothing"
        yield self._respond(event, state, process, position, receipt)

    def _function(self, state: _EffectState, process: int, position: Position) -> _Moves:
        _, key, call, intent = position.call
        event = call.id, "calls the function, which"
        yield self._respond((*event, "sends nothing"), state, process, position, NOT_PERFORMED)
        request = _Request(key, intent.attempt, call.may_repeat, is_delivered=False)
        sent = state._replace(requests=tuple(sorted((*state.requests, request))))
        yield self._respond((*event, "sends", key), sent, process, position, TIMEOUT)
        delivered = self._with_delivery(state, state.requests, request)
        self._observe(EffectWitness.LAST_WORKER_DELIVERS, process == self._bounds.workers - 1)
        event = *event, "delivers", key
        yield self._respond(event, delivered, process, position, request.receipt())

    def _respond(
        self,
        event: _Event,
        state: _EffectState,
        process: int,
        position: Position,
        response: Hashable,
    ) -> tuple[_Event, _EffectState]:
        """Run a call up to its next suspension or its end."""
        following, end = position.respond(response)
        if end:
            self._check_end(state.database, position, end)
            event = *event, *(("and raises", end.error) if end.error else ("and gets", end.value))
            if state.calls[process]:
                state = self._without_call(state, process)
            return event, state
        return event, _EffectState(
            state.database, _with_call(state.calls, process, following), *state[2:]
        )

    def _without_call(self, state: _EffectState, process: int) -> _EffectState:
        database = self._apply(state.database, _erase_call_id, state.calls[process].call.call)
        return _EffectState(database, _with_call(state.calls, process, None), *state[2:])

    # ---- The receiver

    def _deliver_or_drop(self, state: _EffectState) -> _Moves:
        for index, request in enumerate(state.requests):
            if not request.is_delivered:
                others = state.requests[:index] + state.requests[index + 1 :]
                event = "request", request.attempt, "for", request.key
                yield (*event, "is delivered"), self._with_delivery(state, others, request)
                yield (*event, "is dropped"), state._replace(requests=others)

    def _with_delivery(
        self, state: _EffectState, others: tuple[_Request, ...], request: _Request
    ) -> _EffectState:
        requests = tuple(sorted((*others, request._replace(is_delivered=True))))
        for earlier, later in permutations([each for each in requests if each.is_delivered], 2):
            if earlier.key != later.key:
                is_same_step = earlier.key.partition("#")[0] == later.key.partition("#")[0]
                self._observe(EffectWitness.NEW_GENERATION_DELIVERS, is_same_step)
            elif earlier.attempt <= later.attempt:
                self._observe(
                    EffectWitness.REPEATED if later.may_repeat else EffectViolation.DUPLICATE
                )
        return state._replace(requests=requests)

    # ---- The operator

    def _resolve(self, state: _EffectState) -> _Moves:
        for step, effect in zip(STEPS, state.database.effects, strict=True):
            if effect is None:
                continue
            event = "resolve", step, "--attempt", effect.attempt
            requests = [request for request in state.requests if request.key == effect.key]
            if any(request.is_delivered for request in requests):
                new = self._apply(state.database, db.resolve, step, effect.attempt, OPERATOR_RESULT)
                yield (*event, "--done"), _with_database(state, new)
            elif not requests and effect.state == "open":
                safe = self._kill_senders(state, effect.key)
                new = self._apply(safe.database, db.resolve, step, effect.attempt, None)
                event = *event, "--again", "after killing the caller" * (safe is not state)
                yield event, safe._replace(database=new, last_again=(step, effect.attempt))
        if state.last_again:
            step, attempt = state.last_again
            new = self._apply(state.database, db.resolve, step, attempt, None)
            if effect := new.effect(step):
                self._observe(EffectWitness.REPLAYED_AGAIN_REFUSED, effect.state == "open")
            event = "resolve", step, "--attempt", attempt, "--again is replayed"
            yield event, _with_database(state, new)

    def _kill_senders(self, state: _EffectState, key: str) -> _EffectState:
        """Kill the processes that have committed an intent and are about to call the function."""
        for process, position in enumerate(state.calls):
            if position and position.call[:2] == ("function", key):
                state = self._without_call(state, process)
                if process < self._bounds.workers:
                    state = state._replace(attempts=self._without_worker(state.attempts, process))
        return state

    def _administer(self, state: _EffectState) -> _Moves:
        bounds, old = self._bounds, state.database
        if bounds.can_retry:
            retried = _with_database(state, self._apply(old, db.retry))
            if old.lease.deadline == db.EXPIRED:  # `retry` ends an attempt whose lease has expired
                retried = retried._replace(current=None)
            yield ("retry",), retried
        if state.cancels_left:
            new = self._apply(old, db.cancel)
            cancelled = state._replace(
                database=new, current=None, cancels_left=state.cancels_left - 1
            )
            yield ("cancel",), state if new == old else cancelled
        if old.generation < bounds.forgets:
            new = self._apply(old, db.forget)
            yield ("forget",), _with_database(state, new)
        if bounds.is_job and old.job is None:
            yield ("add",), _with_database(state, self._apply(old, db.add))

    # ---- Invariants

    def _apply_and_check(
        self, old: Database, transaction: Callable[..., Database], *arguments: Hashable
    ) -> Database:
        new = transaction(old, *arguments)
        self._check_transaction(transaction.__name__, old, new)
        return new

    def _run_and_check(self, old: Database, operation: StoreOperation) -> tuple[Database, Hashable]:
        new, response = operation.apply(old)
        self._check_transaction(operation.function.__name__, old, new)
        return new, response

    def _check_transaction(self, name: str, old: Database, new: Database) -> None:
        if old.generation == new.generation:
            for before, after in zip(old.effects, new.effects, strict=True):
                if before and before.state == "done":
                    is_same = after and (after.state, after.result) == ("done", before.result)
                    self._observe(EffectViolation.RESULT_CHANGED, not is_same)
        self._check_intents(name, old, new)
        if old.job:
            self._check_job(name, old, new)

    def _check_intents(self, name: str, old: Database, new: Database) -> None:
        """Check that an open intent keeps a job or a hold from finishing until it is settled."""
        is_done = new.lease.result is not None or new.job_state() == "done"
        is_given_up = new.job_state() == "given up"
        states = {effect.state for effect in new.effects if effect}
        if new.blocking_intents():
            self._observe(EffectViolation.FINISHED_WITH_INTENT, is_done or is_given_up)
        elif "open" in states:
            self._observe(EffectWitness.DONE_WITH_REPEAT_INTENT, is_done)
            self._observe(EffectWitness.GIVEN_UP_WITH_REPEAT_INTENT, is_given_up)
        self._observe(EffectWitness.DONE, is_done and "done" in states)
        if len(new.blocking_intents()) < len(old.blocking_intents()):
            can_settle = name in ("begin", "record", "withdraw", "resolve")  # `begin` with repeat
            self._observe(EffectViolation.INTENT_LOST, not can_settle)
            self._observe(EffectWitness.WITHDRAWN, name == "withdraw")
            self._observe(EffectWitness.STILL_UNKNOWN, new.job_state() == "unknown")

    def _check_job(self, name: str, old: Database, new: Database) -> None:
        """Check when a job enters and leaves the state unknown."""
        was, state, intents = old.job_state(), new.job_state(), new.blocking_intents()
        has_attempt = new.job is not None and new.job.attempts < self._bounds.max_attempts
        if state == "unknown":
            self._observe(EffectViolation.UNKNOWN_WITHOUT_INTENT, not intents)
            if was == "unknown":
                has_changed = new.job.attempts != old.job.attempts
                self._observe(EffectViolation.UNKNOWN_USES_ATTEMPT, has_changed)
                self._observe(EffectWitness.RETRY_REFUSED, name == "retry")
            elif has_attempt:
                was_run_again = any(intent.epoch < new.job.epoch for intent in intents)
                self._observe(EffectViolation.UNKNOWN_TOO_EARLY, not was_run_again)
                self._observe(EffectWitness.UNKNOWN_WITH_ATTEMPTS_LEFT)
            elif name == "claim_job":
                self._observe(EffectWitness.UNKNOWN_AFTER_DEATH)
            else:
                self._observe(EffectWitness.UNKNOWN_AFTER_LAST_ATTEMPT)
        elif was == "unknown" and name != "cancel":
            self._observe(EffectViolation.UNKNOWN_CLEARED, intents or state is None)
        if was == "cancelled":
            self._observe(EffectViolation.CANCEL_UNDONE, state == "open" and name != "retry")
            self._observe(EffectWitness.FORGET_REFUSED, name == "forget" and intents)

        settled = [] if intents else old.blocking_intents()
        if not settled or name not in ("record", "resolve"):
            return
        if was == "cancelled":
            self._observe(EffectWitness.SETTLED_WHILE_CANCELLED)
        elif was == "unknown" or name == "resolve" or settled[0].was_reported:
            # A running attempt may be about to fail with EffectUnknown, so it must not be the last.
            self._observe(EffectViolation.NOT_REQUEUED, state != "open" or not has_attempt)
            self._observe(EffectWitness.RECEIPT_REQUEUES, was == "unknown" and name == "record")
            self._observe(EffectWitness.RESOLVE_REQUEUES, was == "unknown" and name == "resolve")

    def _check_refusal(
        self, database: Database, call: Call, *, is_current: bool, is_child: bool
    ) -> None:
        if is_current:
            self._observe(EffectViolation.CURRENT_REFUSED)
            return
        self._observe(EffectWitness.STALE_REFUSED)
        if not is_child or database.sink.fence != call.caller.epoch:
            return
        if database.lease.owner == "":
            self._observe(EffectWitness.CHILD_REFUSED_FORGOTTEN)
        elif database.lease.result is not None:
            self._observe(EffectWitness.CHILD_REFUSED_DONE)
        elif database.job_state() == "given up":
            self._observe(EffectWitness.CHILD_REFUSED_GIVEN_UP)
        elif database.lease.deadline == 0:
            self._observe(EffectWitness.CHILD_REFUSED_RELEASED)

    def _check_end(self, database: Database, position: Position, end: CallEnd) -> None:
        _, operation, call, _ = position.call
        if end.error == EFFECT_UNKNOWN:
            self._observe(EffectWitness.EFFECT_UNKNOWN)
            self._observe(EffectViolation.REPEAT_REFUSED, call.may_repeat)
        if end.error or not call.key.endswith(f"#{database.generation}"):
            return  # `forget` deletes the result that a late call would be compared with
        effect, value = database.effect(call.step), json.dumps(end.value)
        is_recorded = effect and (effect.key, effect.result) == (call.key, value)
        self._observe(EffectViolation.WRONG_VALUE, not is_recorded)
        own_result = dict(getattr(operation, "keywords", ())).get("result")
        self._observe(EffectWitness.REPLAYED, own_result is None)
        self._observe(EffectWitness.LATE_RESULT_IGNORED, own_result and own_result.json != value)


def _key(step: str, attempt: _ModelAttempt) -> str:
    """Return a readable substitute for the operation ID."""
    return f"{step}#{attempt.generation}"


def _erase_call_id(database: Database, call: Call) -> Database:
    effect = database.effect(call.step)
    if effect is None or effect.call_id != call.id:
        return database
    return database.with_effect(call.step, effect._replace(call_id=""))


def _with_database(state: _EffectState, database: Database) -> _EffectState:
    return state if database == state.database else _EffectState(database, *state[1:])


def _with_call(calls: tuple, process: int, position: Position | None) -> tuple:
    return with_item(calls, process % len(calls), position)


def format_trace(events: list[_Event]) -> list[str]:
    return [" ".join(str(word) for word in event if word != "") for event in events]


_RESOLVED: Final = EffectBounds(has_check=True, can_resolve=True)
DEEP_SEARCHES: Final = {
    "four-workers": _RESOLVED._replace(workers=4, can_retry=True),
    "three-workers": _RESOLVED._replace(workers=3, max_attempts=1, can_retry=True, cancels=1),
    "pauses": _RESOLVED._replace(reclaims=1, loses_replies=True, can_retry=True),
    "orphans": _RESOLVED._replace(has_child=True, forgets=1, shares_owner=True),
    "repeat": _RESOLVED._replace(repeat=(False, True)),
    "two-steps": _RESOLVED._replace(steps=2, intents=1),
    "hold": _RESOLVED._replace(is_job=False, has_child=True, forgets=1, reclaims=1, intents=1),
}


def main() -> int:
    """Run the deep searches. Return 1 if any of them finds a violation."""
    parser = argparse.ArgumentParser(description="Model-check effects with larger bounds.")
    parser.add_argument("names", nargs="*", metavar="NAME", help=", ".join(DEEP_SEARCHES))
    names = parser.parse_args().names or list(DEEP_SEARCHES)
    if unknown := [name for name in names if name not in DEEP_SEARCHES]:
        parser.error(f"unknown search {unknown[0]!r}")
    status = 0
    for name in names:
        started = time.monotonic()
        result = explore(DEEP_SEARCHES[name])
        seconds = time.monotonic() - started
        summary = f"{result.states:,} states, {len(result.violations)} violations, {seconds:.0f} s"
        print(f"{name}: {summary}", flush=True)
        for violation, trace in result.violations.items():
            print(f"  {violation.value}:", *trace, sep="\n    ")
            status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
