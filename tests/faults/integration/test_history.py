"""After a chaos run, the history accounts for every attempt that the workers recorded themselves.

It starts a temporary `postgres` server, and prints the figures of each run. Set CHAOS_SEED to use
another schedule.

python3 -m unittest tests.faults.integration.test_history
"""

import os
import sys

from leasekit.records.events.model import ENDING_KINDS, STARTING_KINDS
from tests.faults.integration.history_audit import Audit, is_reopening, key_of
from tests.faults.integration.history_run import STUCK_JOB, HistoryRunTestCase
from tests.integration.support.sql_process_databases import POSTGRESQL, SQLITE

MAX_PROBLEMS_SHOWN = 10
ATTEMPT_KINDS = "started", "taken_over", "succeeded", "failed", "timed_out", "rejected"
OTHER_KINDS = "cancelled", "retried", "resolved", "given_up", "unknown", "effect_done"


class HistoryChaosTests:
    def test_history_accounts_for_every_attempt(self):
        evidence = self.run_chaos()
        audit, coverage = Audit(evidence), self.count_coverage()
        figures = {"events": len(evidence.events), **dict(sorted(coverage.items())), **audit.gaps}
        summary = ", ".join(f"{count} {label}" for label, count in figures.items())
        print(f"\n{self.id()} with seed {self.seed}: {summary}", file=sys.stderr)

        if audit.problems:
            self.fail(describe_problems(audit.problems, evidence.events))
        self.assertEqual(self.required - set(coverage), set(), "these never happened")
        # The controls need the evidence of a run, which takes too long to repeat.
        self.check_that_changed_events_are_detected(evidence)
        self.check_that_follower_errors_are_detected(evidence)
        self.check_that_unexplained_timeouts_are_detected(evidence)

    def check_that_changed_events_are_detected(self, evidence):
        for label, events in list_corruptions(evidence):
            with self.subTest(label):
                # The follower's copy changes too, or it would reveal every corruption.
                self.assertTrue(Audit(evidence._replace(events=events, followed=events)).problems)

    def check_that_follower_errors_are_detected(self, evidence):
        for followed in evidence.followed[1:], evidence.followed + evidence.followed[:1]:
            self.assertEqual(len(Audit(evidence._replace(followed=followed)).problems), 1)

    def check_that_unexplained_timeouts_are_detected(self, evidence):
        """A handler may lack an end only if it was reported as stuck, and its worker was killed."""
        for timeout in evidence.events:
            if (timeout["name"], timeout["epoch"], timeout["event"]) != (STUCK_JOB, 1, "timed_out"):
                continue
            entries = evidence.entries.copy()
            entries["killed"] = [
                each for each in entries["killed"] if each["worker"] != timeout["worker"]
            ]
            self.assertTrue(Audit(evidence._replace(entries=entries)).problems)
            events = [
                {**each, "detail": ""} if each is timeout else each for each in evidence.events
            ]
            self.assertTrue(Audit(evidence._replace(events=events, followed=events)).problems)


class SQLiteTest(HistoryChaosTests, HistoryRunTestCase):
    engine, seed = SQLITE, int(os.environ.get("CHAOS_SEED") or 1)


class PostgresTest(HistoryChaosTests, HistoryRunTestCase):
    engine, seed = POSTGRESQL, int(os.environ.get("CHAOS_SEED") or 2)


def list_corruptions(evidence):
    """Yield a label and a copy of the history in which one event is missing, repeated or wrong."""
    events, entries = evidence.events, evidence.entries
    # A fault makes more than one history possible, so leave out what it has touched.
    killed = {each["worker"] for each in entries["killed"]}
    began = set(map(key_of, entries["began"]))
    left = set(map(key_of, entries["left"]))
    unreleased = set(map(key_of, entries["release_failed"]))
    doubtful = {each["name"] for each in entries["acted"] if not each["is_certain"]}

    def is_verifiable(event):
        key = key_of(event)
        if event["event"] in STARTING_KINDS:
            return key in began
        if event["event"] in ENDING_KINDS:
            return key in began - unreleased and (key in left or event["worker"] not in killed)
        return event["name"] not in doubtful and not is_reopening(event)  # `requeued` implies it

    last_events = {event["name"]: event for event in events}
    latest = {
        (event["name"].partition("/")[0], event["event"]): index
        for index, event in enumerate(events)
        if event["event"] in ATTEMPT_KINDS + OTHER_KINDS and is_verifiable(event)
    }
    for index in latest.values():
        event = events[index]
        replacements = {"duplicated": [event, event]}
        # What follows these two can also be valid for an open job.
        if event["event"] not in ("given_up", "unknown") or event == last_events[event["name"]]:
            replacements["removed"] = []
        if event["event"] in ATTEMPT_KINDS:
            replacements["with another epoch"] = [{**event, "epoch": event["epoch"] + 1000}]
            replacements["with another worker"] = [{**event, "worker": "elsewhere:1"}]
        if event["event"] == "succeeded":
            replacements["as a failure"] = [{**event, "event": "failed"}]
        if event["event"] == "failed" and "PlannedFailure" in event["detail"]:
            replacements["as a success"] = [{**event, "event": "succeeded"}]
        for change, replacement in replacements.items():
            yield f"{event} {change}", events[:index] + replacement + events[index + 1 :]


def describe_problems(problems, events):
    """Return the first problems, each with the latest events of the name that it concerns."""
    lines = [f"{len(problems)} problems"]
    for problem in problems[:MAX_PROBLEMS_SHOWN]:
        related = [event for event in events if event["name"] in problem]
        lines += [problem, *("    " + " ".join(map(str, each.values())) for each in related[-20:])]
    return "\n".join(lines)
