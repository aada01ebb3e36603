"""Compare the history with the journals of the processes, and with the final state."""

import json
from collections import Counter, defaultdict
from datetime import datetime
from typing import Final, NamedTuple

from leasekit.records.events.model import ENDING_KINDS, REOPENED_DETAIL, STARTING_KINDS
from tests.faults.integration.history_journal import OUTAGE
from tests.faults.integration.history_worker import LIMIT_SECONDS

CLOSING_KINDS: Final = {"cancelled": "cancelled", "given_up": "given up", "unknown": "unknown"}
OPERATOR_KINDS: Final = "cancelled", "retried", "resolved"
STUCK_DETAIL: Final = "its handler has not returned"
CLOCK_TOLERANCE_SECONDS: Final = 0.01  # events have the wall-clock time, in whole milliseconds
# The ending of a hold, by what `hold` raised. Any other exception is a problem in itself.
HOLD_ENDINGS: Final = {
    None: "succeeded",
    "PlannedFailure": "failed",
    "NotPerformed": "failed",
    "EffectUnknown": "failed",
    OUTAGE: "failed",
    "TimeoutError": "timed_out",
    "LeaseLost": "rejected",
    "Cancelled": "rejected",
    "Taken": "skipped",
    "Done": None,
}


class Evidence(NamedTuple):
    """Everything that is known after a run."""

    events: list  # from `leases log --json`
    followed: list  # from `leases log --follow --json`
    entries: dict  # from `read_journals`
    jobs: list  # name, state, epoch, result
    leases: list  # name, epoch, result
    effects: list  # name, state, attempt, epoch; each name has at most one step


def key_of(record):
    """Return what identifies the attempt of an event or of a journal entry."""
    return record["name"], record["epoch"], record["worker"]


def is_reopening(event):
    """Return whether a worker has recorded `retried`, which is otherwise an operator's event."""
    return (event["event"], event["detail"]) == ("retried", REOPENED_DETAIL)


class Audit:
    """Finds the disagreements in the evidence.

    Attributes:
        problems: A description of each disagreement.
        gaps: How often a missing record or ending had each legitimate cause.
    """

    def __init__(self, evidence):
        self.problems = []
        self.gaps = Counter()
        self._evidence = evidence
        self._entries = entries = evidence.entries
        self._by_name = _group(evidence.events, lambda event: event["name"])
        self._by_attempt = _group(evidence.events, key_of)
        self._jobs = {name for name, *_ in evidence.jobs}
        self._roles = {each["worker"]: each["name"] for each in entries["process"]}
        self._slots = Counter({each["worker"]: each["slots"] for each in entries["process"]})
        self._killed = {each["worker"] for each in entries["killed"]}
        self._lost_replies = Counter(each["worker"] for each in entries["reply_lost"])
        self._unreleased = set(map(key_of, entries["release_failed"]))
        self._began = Counter(map(key_of, entries["began"]))
        self._ended = {key_of(each): each for each in entries["ended"]}
        self._left = {key_of(each): each for each in entries["left"] if each["epoch"]}
        # Each of these can explain only a limited number of gaps.
        self._refusals = Counter(
            (each["name"], each["worker"], HOLD_ENDINGS.get(each["error"]))
            for each in entries["left"]
            if not each["epoch"]
        )
        self._excuses = Counter()

        self._check_attempts()
        self._check_succession()
        self._check_completions()
        self._check_job_states()
        self._check_effects()
        self._check_operator()
        self._check_follower()

    def _require(self, condition, subject, problem):
        if not condition:
            self.problems.append(f"{subject}: {problem}")

    def _of_name(self, name, *kinds):
        return [event for event in self._by_name[name] if event["event"] in kinds]

    def _of_attempt(self, key, *kinds):
        return [event for event in self._by_attempt[key] if event["event"] in kinds]

    # ---- Each attempt

    def _check_attempts(self):
        for each in self._entries["left"]:
            self._require(each["error"] in HOLD_ENDINGS, key_of(each), f"raised {each['error']}")
        kinds = *CLOSING_KINDS, *OPERATOR_KINDS  # these belong to a name, not to an attempt
        keys = {key_of(event) for event in self._evidence.events if event["event"] not in kinds}
        for key in sorted({*keys, *self._began}):
            starts = self._of_attempt(key, *STARTING_KINDS)
            endings = self._of_attempt(key, *ENDING_KINDS)
            self._require(self._began[key] <= 1, key, "the worker began it twice")
            self._require(len(starts) == 1, key, f"{len(starts)} starting events")
            self._require(len(endings) <= 1, key, f"{len(endings)} ending events")
            if starts and endings:
                self._check_ending(key, starts[0], endings[0])
            elif starts:
                self._check_missing_ending(key, starts[0])

    def _check_ending(self, key, start, ending):
        name, _, worker = key
        kind = ending["event"]
        self._require(start["number"] < ending["number"], key, "it ended before it started")
        if name in self._jobs:
            allowed = self._list_job_endings(key, ending)
        else:
            allowed = self._list_hold_endings(key, kind)
        seen = self._left.get(key) or self._ended.get(key) or "no end"
        self._require(kind in allowed, key, f"the ending is {kind}, but the worker saw {seen}")
        if not self._began[key]:
            self.gaps[f"{kind} before it began"] += 1
        if kind == "timed_out":
            seconds = (_time_of(ending) - _time_of(start)).total_seconds()
            is_late = seconds >= LIMIT_SECONDS - CLOCK_TOLERANCE_SECONDS
            self._require(is_late, key, f"it timed out after only {seconds} s")
        # A hold sees its rejection. A job needs a rival, or a lost reply to its own reclaim.
        if kind == "rejected" and name in self._jobs:
            rivals = self._of_name(name, *STARTING_KINDS, "cancelled")
            # A rival's claim makes the job unknown instead of starting it, if no attempt is left.
            rivals += [each for each in self._of_name(name, "unknown") if each["worker"] != worker]
            has_rival = any(start["number"] < each["number"] < ending["number"] for each in rivals)
            is_explained = has_rival or self._use_excuse(worker, "reply lost")
            self._require(is_explained, key, "it was rejected, but nothing superseded it")

    def _list_job_endings(self, key, ending):
        """A handler cannot see what becomes of its outcome, so some endings are always possible."""
        name, _, worker = key
        is_command = self._roles.get(worker) == "SHELL"  # a signal can end it at any point
        allowed = {"rejected"}
        if not self._began[key] or any(each in ending["detail"] for each in ("outage", "stopped")):
            allowed.add("requeued")
        ended = self._ended.get(key)
        # A worker records the timeout of a stuck handler, and can be killed before that returns.
        was_killed_while_stuck = worker in self._killed and STUCK_DETAIL in ending["detail"]
        if ended or is_command or was_killed_while_stuck:
            allowed.add("timed_out")
        if ended and ended["error"]:
            allowed.add("failed")
        elif ended and not ended["is_lost"]:
            allowed.add("succeeded")
            if is_command and self._of_name(name, "effect_started"):
                allowed.add("failed")  # a command ignores the open intent of an earlier attempt
        return allowed

    def _list_hold_endings(self, key, kind):
        name, _, worker = key
        if left := self._left.get(key):
            allowed = {HOLD_ENDINGS.get(left["error"])}
            if left["error"] and left["is_lost"] and left["error"] != "TimeoutError":
                allowed |= {"timed_out", "rejected"}  # why `held.lost` was set takes precedence
            if left["error"] and left["has_lost_reply"] and name.startswith("once/"):
                allowed.add("succeeded")
            return allowed
        if not self._began[key] and self._refusals[name, worker, kind] > 0:
            self._refusals[name, worker, kind] -= 1  # `hold` raised after claiming the name
            return {kind}
        if not self._use_excuse(worker, "killed"):
            return set()
        ended = self._ended.get(key)  # it was killed between the commit and the journal entry
        if self._began[key] and not ended:
            return set()
        return set(ENDING_KINDS) - (set() if ended and not ended["error"] else {"succeeded"})

    def _check_missing_ending(self, key, start):
        name, _, worker = key
        if key in self._unreleased:
            has_returned = key in self._left and not self._left[key]["error"]
            self.gaps[f"no ending: release failed{' after a success' * has_returned}"] += 1
        elif not self._began[key] and self._use_excuse(worker, "reply lost"):
            self.gaps["no ending: reply to the claim lost"] += 1
        elif key not in self._left and self._use_excuse(worker, "killed"):
            self.gaps["no ending: killed"] += 1
        else:
            self._require(False, key, "no ending, although its process could record one")
        sequels = self._of_name(name, *STARTING_KINDS, *CLOSING_KINDS)
        sequel = next((each["event"] for each in sequels if each["number"] > start["number"]), None)
        is_followed = sequel in ("taken_over", *CLOSING_KINDS)
        self._require(is_followed, key, f"no ending, and followed by {sequel}")

    def _use_excuse(self, worker, cause):
        """Return whether a fault can explain one more gap. Each affects one attempt per slot."""
        faults = worker in self._killed if cause == "killed" else self._lost_replies[worker]
        if self._excuses[worker, cause] >= faults * self._slots[worker]:
            return False
        self._excuses[worker, cause] += 1
        return True

    # ---- Each name

    def _check_succession(self):
        """The epochs of a name rise, and a takeover names the attempt that it superseded."""
        for name, last_epoch, _ in self._evidence.leases:
            starts = self._of_name(name, *STARTING_KINDS)
            epochs = [start["epoch"] for start in starts]
            self._require(epochs == sorted(set(epochs)), name, f"the epochs are {epochs}")
            self._require(epochs[:1] == [1], name, "epoch 1 has no starting event")
            self._require(max(epochs, default=0) <= last_epoch, name, "an epoch was never granted")
            for previous, start in zip([None, *starts], starts, strict=False):
                if start["event"] == "taken_over":
                    is_right = previous and start["detail"].startswith(
                        f"from {previous['worker']},"
                    )
                    self._require(is_right, key_of(start), f"it was not taken {start['detail']}")

    def _check_completions(self):
        for name, state, epoch, result in self._evidence.jobs:
            successes = self._of_name(name, "succeeded")
            found = [(each["epoch"], f"{each['worker']} {each['epoch']}") for each in successes]
            expected = [(epoch, json.loads(result))] if state == "done" else []
            self._require(found == expected, name, f"it is {state} with {result}, but has {found}")
        for name, _, result in self._evidence.leases:
            if name.startswith("once/"):
                # The final takeover of an abandoned name does not use `once`.
                count = sum(
                    self._roles.get(each["worker"]) != "OPERATOR"
                    for each in self._of_name(name, "succeeded")
                )
                problem = f"its result is {result}, but it has {count} successes"
                self._require(count == (result is not None), name, problem)

    def _check_job_states(self):
        """Replay the events of each job, and compare the result with its stored state."""
        for name, stored, _, _ in self._evidence.jobs:
            state, given_up_epoch = "open", None
            for event in self._by_name[name]:
                kind = event["event"]
                if kind == "given_up":
                    given_up_epoch = event["epoch"]
                # The attempt whose worker was presumed dead reopens its job if it does not count.
                is_requeued = (kind, event["epoch"]) == ("requeued", given_up_epoch)
                if state == "given up" and (is_requeued or is_reopening(event)):
                    state = "open"
                    continue
                if kind in (*STARTING_KINDS, "given_up", "unknown"):
                    self._require(state == "open", name, f"{kind} while it was {state}")
                if kind == "retried":
                    is_right = event["detail"] == f"it was {state}"
                    self._require(is_right, name, f"retried while it was {state}")
                is_settled = kind in ("resolved", "effect_done", "effect_cleared")
                is_resumed = (kind, state) == ("resolved", "given up")
                if kind == "retried" or is_resumed or (is_settled and state == "unknown"):
                    state = "open"
                state = "done" if kind == "succeeded" else CLOSING_KINDS.get(kind, state)
            self._require(state == stored, name, f"it is {stored}, but {state} by its history")

    def _check_effects(self):
        states = {
            "effect_started": "open",
            "effect_cleared": "cleared",
            "effect_done": "done",
            "resolved": "done",
        }
        rows = {name: tuple(row) for name, *row in self._evidence.effects}
        for name in sorted({*rows, *self._by_name}):
            row = None
            for event in self._of_name(name, *states):
                state, attempt, epoch = row or ("cleared", 0, 0)
                is_start = event["event"] == "effect_started"
                is_possible = state == ("cleared" if is_start else "open") or (
                    (state, event["event"]) == ("cleared", "resolved")
                )
                self._require(is_possible, name, f"{event['event']} while the step was {state}")
                if is_start:
                    attempt, epoch = attempt + 1, event["epoch"]
                row = states[event["event"]], attempt, epoch
            problem = f"its step is {rows.get(name)}, but {row} by its history"
            self._require(row == rows.get(name), name, problem)
        for key in map(key_of, self._entries["called"]):
            self._require(self._of_attempt(key, "effect_started"), key, "a call without an intent")

    # ---- The whole history

    def _check_operator(self):
        acted = _group(self._entries["acted"], lambda each: (each["name"], each["event"]))
        events = [
            event
            for event in self._evidence.events
            if event["event"] in OPERATOR_KINDS and not is_reopening(event)
        ]
        recorded = _group(events, lambda event: (event["name"], event["event"]))
        for subject in sorted({*acted, *recorded}):
            actions, count = acted[subject], len(recorded[subject])
            is_right = sum(each["is_certain"] for each in actions) <= count <= len(actions)
            self._require(is_right, subject, f"{count} events for {len(actions)} actions")
        for event in events:
            is_operator = self._roles.get(event["worker"]) == "OPERATOR"
            self._require(is_operator, key_of(event), f"{event['event']} by another process")

    def _check_follower(self):
        followed = Counter(tuple(event.values()) for event in self._evidence.followed)
        logged = Counter(tuple(event.values()) for event in self._evidence.events)
        for event in (followed - logged) + (logged - followed):
            self._require(False, event, f"the follower printed it {followed[event]} times")


def _group(records, key):
    groups = defaultdict(list)
    for record in records:
        groups[key(record)].append(record)
    return groups


def _time_of(event):
    return datetime.fromisoformat(event["time"].replace("Z", "+00:00"))
