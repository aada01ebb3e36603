"""Extend `tests.records.steps.model` with every way in which an attempt can end.

The search runs the real `endings.decide`, and compares the job with a `Ledger` that is kept without
it. These moves are added to those of the base model:

- An attempt ends with any verdict, whether or not a step lacks its result or its output file was
  taken over.
- A running attempt is uncounted early, any number of times, as in a shutdown or an outage. A worker
  that is then killed simply makes no further move.
- The reply to an ending is lost, and the worker repeats it at any later time. So that the states
  need not remember which verdict that was, it repeats each of them.
- A worker that allows only one attempt gives the job up.
"""

from contextlib import nullcontext
from enum import Enum
from functools import cache
from typing import Final, NamedTuple

from leasekit.records.jobs.endings import NO_EVIDENCE, Evidence
from leasekit.records.jobs.outcomes import NO_REASON, WORKER_DIED, Reason
from leasekit.records.jobs.outcomes import VerdictKind as Kind
from leases import Lease, LeaseRow
from tests.records.steps import model_database as db
from tests.records.steps.model import (
    OPERATOR_RESULT,
    WORKERS,
    EffectSearch,
    EffectViolation,
    format_trace,
)
from tests.support.search import search_states

OUTPUT_LEASE: Final = Lease("file", "own", 1, 0)
EVIDENCE: Final = {
    "": Evidence(output_lease=LeaseRow(*OUTPUT_LEASE, None)),
    "after a takeover of its file": Evidence(output_lease=LeaseRow("file", "other", 2, 0, None)),
    "while a result is missing": Evidence(missing_result="a result is missing"),
}
COUNTED: Final = {Kind.SUCCEEDED, Kind.FAILED, Kind.GAVE_UP, Kind.LACKS_RESULT, Kind.TIMED_OUT}
LOCK_WAITS = Kind.BLOCKED, Kind.LOCKED
GIVING_UP: Final = {Kind.GAVE_UP, Kind.LACKS_RESULT, Kind.INVALID}


class AttemptViolation(Enum):
    """Something that the rules should prevent."""

    COUNT_TOO_HIGH = "the job has more attempts than the ledger"
    COUNT_TOO_LOW = "the job has fewer attempts than the ledger"
    WRONG_STATE = "a verdict of the latest attempt leaves the job in the wrong state"
    STALE_CHANGE = "an attempt that has a successor, or was cancelled or forgotten, changes the job"
    FINAL_UNDONE = "a decision is undone, and neither by an operator nor by settling an intent"
    NOT_IDEMPOTENT = "a repeated transition changes the job, or reports another ending"
    FALSE_REASON = "the stored reason names something that did not happen"
    FALSE_SUCCESS = "an attempt reports a success that did not complete the job"
    TIGHT_LOOP = "a fault requeues the job without a delay"
    CANNOT_END = "a job that always fails stays open, or a repaired one cannot complete"


class AttemptWitness(Enum):
    """Something that must be reachable, or else the search proves little."""

    REOPENED = "the latest attempt reopens a job that a claim gave up"
    RECOUNTED = "an attempt that was uncounted early counts after all"
    KILLED_IN_SHUTDOWN = "a worker takes over from an attempt that was uncounted early"
    RESET_IN_SHUTDOWN = "the count is reset while an attempt is uncounted"
    HELD_UP_AGAIN = "a second timeout in an outage counts"
    STALE_AFTER_DECISION = "a superseded attempt ends after a final decision"


class Ledger(NamedTuple):
    """What has really happened to the job."""

    counted: frozenset[int] = frozenset()  # the epochs of the attempts that should count
    latest: int | None = None  # the epoch of the latest attempt, until it ends or is cancelled
    phase: str = ""  # of that attempt: "running", "presumed dead", "unknown" or "dismissed"
    is_forgiven: bool = False  # whether settling a step has exempted it from the count
    was_held_up: bool = False  # whether the job's latest trouble is a timeout in an outage
    was_held_up_at_claim: bool = False
    reason_at_claim: Reason = NO_REASON
    is_final: bool = False

    def is_uncounted_early(self):
        return self.phase == "running" and not self.is_forgiven and self.latest not in self.counted


def explore_attempts(bounds, mutant=None, *, until=None):
    """Return the number of states, and a shortest trace for each violation and witness."""
    with db.modelled_storage(), mutant.applied() if mutant else nullcontext():
        return _AttemptSearch(bounds).run(until)


class _AttemptSearch(EffectSearch):
    """A state consists of that of the base model, a ledger, and the attempts that have ended."""

    def __init__(self, bounds):
        super().__init__(bounds)
        # As in the base class, the first call has already added a cached result's observations.
        for name in "_list_endings", "_check_repeats", "_check_database":
            setattr(self, name, cache(getattr(self, name)))

    def run(self, until):
        initial = self._initial_state(), Ledger(), frozenset()
        states, found = search_states(initial, self._checked_moves, self._observed, until)
        return len(states), {key: format_trace(events) for key, events in found.items()}

    def _checked_moves(self, whole_state):
        for event, successor in self._all_moves(*whole_state):
            state, ledger, ended = successor
            if job := state.database.job:
                self._observe(AttemptViolation.COUNT_TOO_HIGH, job.attempts > len(ledger.counted))
                self._observe(AttemptViolation.COUNT_TOO_LOW, job.attempts < len(ledger.counted))
                self._observe(
                    AttemptViolation.FINAL_UNDONE, ledger.is_final and job.state == "open"
                )
                self._check_database(state.database)
                for attempt in ended:
                    self._check_repeats(state.database, *attempt)
            yield event, successor

    def _all_moves(self, state, ledger, ended):
        old = state.database
        for event, successor in self._moves(state):
            yield event, (successor, self._follow(ledger, event, old, successor.database), ended)
        for worker, attempt in enumerate(state.attempts):
            if not (attempt and attempt.lease):
                continue
            epoch = attempt.caller.epoch
            endings = self._list_endings(old, ledger, epoch, attempt.lease)
            for (new, after, is_provisional, observed), words in endings.items():
                if state.calls[worker] and not is_provisional:
                    continue  # a child stands for a call that outlives its attempt
                self._observed += observed
                current = after.latest if after.phase == "running" else None
                successor, now_ended = state._replace(database=new, current=current), ended
                if not is_provisional:
                    attempts = self._without_worker(state.attempts, worker)
                    successor = successor._replace(attempts=attempts)
                    if new != old:
                        now_ended = ended | {(epoch, attempt.lease)}
                yield (WORKERS[worker], "records", *words), (successor, after, now_ended)

    def _end_attempt(self, state, worker):
        return ()  # `_all_moves` has these moves

    def _claim(self, state):
        yield from super()._claim(state)
        database = db.claim_job(state.database, "strict", 1)
        if database.job_state() != state.database.job_state():
            event = (
                "a claim finds no attempts left: the job is",
                database.job_state(),
                "(1 allowed)",
            )
            yield event, state._replace(database=database, current=None)

    # ---- The ledger after a move of the base model

    def _follow(self, ledger, event, old, new):
        is_settled = old.effects != new.effects and not new.blocking_intents()
        can_resume = is_settled and old.job_state() in ("open", "given up", "unknown")
        was_unknown = old.job_state() == "unknown"
        match event:
            case (_, "claims epoch", epoch):
                self._observe(AttemptWitness.KILLED_IN_SHUTDOWN, ledger.is_uncounted_early())
                was_held_up = self._check_claim(ledger, old, new).was_held_up
                counted = ledger.counted | {epoch}
                return Ledger(
                    counted,
                    epoch,
                    "running",
                    was_held_up=was_held_up,
                    was_held_up_at_claim=was_held_up,
                    reason_at_claim=new.job.reason,
                )
            case ("a claim finds no attempts left: the job is", state, *_):
                phase = "unknown" if state == "unknown" else "presumed dead"
                return self._check_claim(ledger, old, new)._replace(phase=ledger.phase and phase)
            case ("cancel",) if old.job and new.job_state() == "cancelled":
                is_running = ledger.phase == "running"
                counted = ledger.counted - {ledger.latest} if is_running else ledger.counted
                return Ledger(counted, is_final=True)
            case ("forget",) if new.job is None:
                return Ledger()
            case ("retry",) if old.job_state() in ("open", "given up", "cancelled"):
                if ledger.phase == "running" and old.lease.deadline == db.UNEXPIRED:
                    self._observe(AttemptWitness.RESET_IN_SHUTDOWN, ledger.is_uncounted_early())
                    return ledger._replace(counted=ledger.counted & {ledger.latest})
                return Ledger(latest=ledger.latest, phase=ledger.phase and "dismissed")
            case ("resolve", *_) if can_resume and _has_changed_a_step(old, new):
                return self._resume(ledger)
            case (_, "runs", "record", *_) if can_resume:
                if was_unknown or any(each.was_reported for each in old.blocking_intents()):
                    return self._resume(ledger)
            case (_, "runs", "withdraw", *_) if can_resume and was_unknown:
                phase = "presumed dead" if ledger.latest in ledger.counted else "running"
                return ledger._replace(phase=ledger.phase and phase, is_final=False)
        return ledger

    def _check_claim(self, ledger, old, new):
        has_crashed = ledger.latest in ledger.counted
        if has_crashed or old.job.reason != WORKER_DIED:
            is_marked = new.job.reason == WORKER_DIED
            self._observe(AttemptViolation.FALSE_REASON, is_marked != has_crashed)
        return ledger._replace(was_held_up=ledger.was_held_up and not has_crashed)

    def _resume(self, ledger):
        if ledger.phase != "running":
            return Ledger(latest=ledger.latest, phase=ledger.phase and "dismissed")
        self._observe(AttemptWitness.RESET_IN_SHUTDOWN, ledger.is_uncounted_early())
        return ledger._replace(counted=frozenset(), is_forgiven=True)

    # ---- Verdicts

    def _list_endings(self, old, ledger, epoch, lease):
        """Map each distinct result of a verdict, with its observations, to the move's name."""
        results = {}
        for label, evidence in EVIDENCE.items():
            for kind in Kind:
                ending = db.new_ending(
                    epoch, lease, kind, self._bounds.max_attempts, ledger.reason_at_claim
                )._replace(output_lease=OUTPUT_LEASE)
                new, decision = db.decide(old, ending, evidence)
                again, repeated = db.decide(new, ending, evidence)
                is_same = kind is Kind.PROVISIONAL or repeated.events[0] == decision.events[0]
                self._observe(AttemptViolation.NOT_IDEMPOTENT, again != new or not is_same)
                has_completed = new.job_state() == "done" != old.job_state()
                self._observe(AttemptViolation.FALSE_SUCCESS, _succeeded(decision) != has_completed)
                self._check_transaction("end_attempt", old, new)
                after = self._check_verdict(old, new, ledger, ending, evidence, decision)
                observed = set(self._observed)
                if kind in GIVING_UP:
                    observed.discard(EffectViolation.UNKNOWN_TOO_EARLY)
                self._observed.clear()
                result = new, after, kind is Kind.PROVISIONAL, frozenset(observed)
                results.setdefault(result, (kind.name, label))
        return results

    def _check_verdict(self, old, new, ledger, ending, evidence, decision):
        """Restate "How an attempt ends" from the manual, and return the new ledger."""
        epoch, own_kind = ending.claimed.epoch, ending.verdict.kind
        kind = _expected_kind(
            own_kind, evidence, old.blocking_intents(), ledger.was_held_up_at_claim
        )
        is_unconfirmed = any(intent.was_reported for intent in old.blocking_intents())
        if kind in LOCK_WAITS and (is_unconfirmed or old.is_bypassed()):
            kind = Kind.FAILED
        may_decide = ledger.phase in ("running", "presumed dead") or kind is Kind.SUCCEEDED
        if ending.lease.epoch != old.lease.epoch:  # the reply to a reclaim may have been lost
            may_decide = ledger.phase == "running"
            kind = kind if kind is Kind.PROVISIONAL else Kind.OUTAGE
        if epoch != ledger.latest or not may_decide:
            self._observe(AttemptViolation.STALE_CHANGE, new != old)
            self._observe(AttemptWitness.STALE_AFTER_DECISION, ledger.is_final)
            return ledger

        counted = ledger.counted - {epoch}
        if kind in COUNTED and not ledger.is_forgiven and ledger.phase != "dismissed":
            self._observe(AttemptWitness.RECOUNTED, ledger.is_uncounted_early())
            counted |= {epoch}
        has_skipped_intent = own_kind is Kind.SUCCEEDED and old.has_intent_before(epoch)
        is_last = has_skipped_intent or old.is_bypassed()
        attempts_left = 0 if is_last else ending.max_attempts - len(counted)
        state = _expected_state(kind, old.blocking_intents(), attempts_left)
        self._observe(AttemptViolation.WRONG_STATE, new.job.state != state)
        self._observe(AttemptWitness.REOPENED, (old.job.state, state) == ("given up", "open"))
        if kind is Kind.PROVISIONAL:
            return ledger._replace(counted=counted, phase="running")

        if state == "open" and kind not in (Kind.STOPPED, Kind.STOPPED_OFF_PATH):
            self._observe(AttemptViolation.TIGHT_LOOP, decision.job.due <= db.NOW)
        if own_kind is not Kind.SUCCEEDED and (kind in COUNTED or state != "open"):
            # A wait for a lock has its number before its cause.
            has = str.endswith if own_kind in LOCK_WAITS else str.startswith
            is_own_reason = has(new.job.reason.text, ending.verdict.reason)
            self._observe(AttemptViolation.FALSE_REASON, not is_own_reason)
        replace_reason = *COUNTED, Kind.POSTPONED, *GIVING_UP, *LOCK_WAITS
        was_held_up = ledger.was_held_up and kind not in replace_reason
        if own_kind is Kind.TIMED_OUT_IN_OUTAGE and kind is not Kind.OUTAGE:
            self._observe(AttemptWitness.HELD_UP_AGAIN, kind is Kind.TIMED_OUT)
            was_held_up = True
        return Ledger(counted, was_held_up=was_held_up, is_final=state != "open")

    # ---- What must hold in every state

    def _check_repeats(self, database, epoch, lease):
        """Repeat an ending whose reply was lost."""
        is_completer = (database.job.state, database.job.epoch) == ("done", epoch)
        for kind in Kind:
            ending = db.new_ending(epoch, lease, kind, self._bounds.max_attempts)
            new, decision = db.decide(database, ending, NO_EVIDENCE)
            self._observe(AttemptViolation.NOT_IDEMPOTENT, new != database)
            self._observe(AttemptViolation.FALSE_SUCCESS, _succeeded(decision) and not is_completer)

    def _check_database(self, database):
        for command in db.cancel, db.retry, db.forget, _resolve_all:
            once = command(database)
            self._observe(AttemptViolation.NOT_IDEMPOTENT, command(once) != once)
        for kind in None, Kind.FAILED, Kind.TIMED_OUT_IN_OUTAGE:
            self._observe(AttemptViolation.CANNOT_END, self._drain(database, kind) == "open")
        repaired = db.retry(db.expire(_resolve_all(database)))
        self._observe(AttemptViolation.CANNOT_END, self._drain(repaired, Kind.SUCCEEDED) != "done")

    def _drain(self, database, kind):
        """Return the job's state after new attempts that all end alike, or all crash."""
        max_attempts = self._bounds.max_attempts
        for _ in range(max_attempts + 1):
            database = db.claim_job(database, "new", max_attempts)
            if kind and (job := database.job).state == "open":
                lease = Lease(db.NAME, "new", job.epoch, 0)
                database = db.end_attempt(
                    database, job.epoch, lease, kind, max_attempts, job.reason
                )
        return database.job_state()


def _expected_kind(kind, evidence, intents, was_held_up):
    if kind is Kind.LACKS_RESULT and not evidence.missing_result:
        kind = Kind.FAILED
    if kind in (Kind.FAILED, Kind.GAVE_UP) and evidence is EVIDENCE["after a takeover of its file"]:
        return Kind.OUTPUT_LOST
    if kind in (Kind.SUCCEEDED, Kind.POSTPONED) and intents:
        return Kind.FAILED
    return Kind.TIMED_OUT if kind is Kind.TIMED_OUT_IN_OUTAGE and was_held_up else kind


def _expected_state(kind, intents, attempts_left):
    if kind in (Kind.SUCCEEDED, Kind.SKIPPED):
        return "done" if kind is Kind.SUCCEEDED else "cancelled"
    is_hopeless = attempts_left <= 0 or any(intent.was_reported for intent in intents)
    if kind in GIVING_UP or (kind in COUNTED and is_hopeless):
        return "unknown" if intents else "given up"
    return "open"


def _succeeded(decision):
    return any(event.kind == "succeeded" for event in decision.events)


def _has_changed_a_step(old, new):
    pairs = zip(old.effects, new.effects, strict=True)
    return any(a and (a.state, a.result) != (b.state, b.result) for a, b in pairs)


def _resolve_all(database):
    for step, effect in zip(db.STEPS, database.effects, strict=True):
        if effect and effect.state == "open":
            database = db.resolve(database, step, effect.attempt, OPERATOR_RESULT)
    return database
