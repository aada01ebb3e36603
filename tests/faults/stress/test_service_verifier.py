"""Each rule of a service round can fail."""

import json
import sqlite3
import unittest
from contextlib import closing
from pathlib import Path
from unittest import mock

from tests.faults.stress.config import FILE_QUEUE, SERVICE_ROLES, SLOTS
from tests.faults.stress.databases import SQLiteDatabase
from tests.faults.stress.records import EVENT, LogFollower, Record
from tests.faults.stress.service_faults import ServiceRound
from tests.faults.stress.service_verifier import (
    LIST_FAILURES,
    check_counts,
    check_orders,
    read_files,
    read_jobs,
    verify_service,
)
from tests.faults.stress.support import temporary_config
from tests.faults.stress.workloads import create_database
from tests.support.attempts import LIST_COUNTS, LIST_EVENTS

PAYLOAD = {"id": 1}
FIRST = {"epoch": 1, "nonce": "first", "payload": PAYLOAD}
SECOND = {"epoch": 2, "nonce": "second", "payload": PAYLOAD}
CONSISTENT_STATE = f"""
INSERT INTO lease VALUES ('job', 'A', 3, 100, 'done');
INSERT INTO leases_queue (name, state, due, epoch, queue, priority, payload, result)
VALUES ('job', 'done', 0, 2, '{FILE_QUEUE}', 1, '{json.dumps(PAYLOAD)}', '{json.dumps(SECOND)}');
"""


def request(name):
    return "request", name, FILE_QUEUE, 1, PAYLOAD, 100


def attempt(name="job", epoch=1, queue=FILE_QUEUE, payload=PAYLOAD, started_ms=100):
    return "attempt", name, epoch, "first", queue, payload, started_ms


class ServiceVerifierTest(unittest.TestCase):
    def setUp(self):
        self.config = temporary_config(self)
        create_database(self.config)
        self.execute(CONSISTENT_STATE)
        self.config.output_directory.mkdir()
        self.file = self.config.output_directory / "job"
        self.file.write_text(json.dumps(SECOND))
        self.facts = {
            "request": [request("job")],
            "unacknowledged request": [request("absent"), request("also absent")],
            "add": [("added", "job")],
            "first attempt": [attempt()],
            "second attempt": [("attempt", "job", 2, "second", FILE_QUEUE, PAYLOAD, 200)],
            "read": [("seen", "job", SECOND)],
            "claims": [("claims", "threads-1", [["job", 1, 1]] * SLOTS)],
        }

    def execute(self, script):
        with closing(sqlite3.connect(self.config.database)) as connection:
            connection.executescript(script)

    def store_result(self, result):
        """Replace the result everywhere, as if its attempt had completed the job."""
        self.execute(f"UPDATE leases_queue SET result = '{json.dumps(result)}'")
        self.file.write_text(json.dumps(result))
        self.facts["read"] = []

    def violations(self, *extra_facts):
        groups = [*self.facts.values(), extra_facts]
        records = [Record("test", EVENT, facts, "log:1") for facts in groups]
        violations = []
        with SQLiteDatabase(self.config).inspect(violations) as query:
            files = read_files(self.config.output_directory)
            violations.extend(verify_service(records, read_jobs(query), files))
        return {violation.partition(":")[0] for violation in violations}

    def test_retries_unacknowledged_adds_and_staging_directories_are_accepted(self):
        (self.config.output_directory / ".staging").mkdir()
        self.assertEqual(self.violations(("unfinished", "job", 1)), set())

    def test_status_0_may_be_refused_only_without_a_grace_period(self):
        self.execute(
            "UPDATE lease SET result = NULL; UPDATE leases_queue SET state = 'given up', "
            "result = NULL, reason = 'COMMAND exited with status 0 after SIGTERM'"
        )
        self.facts["read"] = []
        self.assertEqual(self.violations(), {"unfinished job"})
        self.assertEqual(self.violations(("ungraced", "job", 2)), set())

    def test_lost_add(self):
        self.assertEqual(self.violations(("added", "absent")), {"lost add"})

    def test_job_and_order_that_do_not_commit_together(self):
        for fact, jobs, orders, expected in (
            ("ordered", {"a"}, {"a"}, []),
            ("ordered", {"a"}, (), ["job without its order"]),
            ("ordered", (), {"a"}, ["order without its job"]),
            ("abandoned", {"a"}, {"a"}, ["job of an abandoned transaction"]),
        ):
            violations = check_orders([Record("test", EVENT, [(fact, "a")], "log:1")], jobs, orders)
            self.assertEqual([violation.partition(":")[0] for violation in violations], expected)

    def test_partial_add(self):
        self.facts["request"].append(request("absent"))
        self.assertEqual(self.violations(), {"partial add"})

    def test_job_that_differs_from_its_add(self):
        for change in "payload = '2'", "payload = NULL", "priority = 0", "queue = 'other'":
            with self.subTest(change):
                self.setUp()
                self.execute(f"UPDATE leases_queue SET {change}")
                self.assertIn("job differs from its add", self.violations())

    def test_job_that_was_never_added(self):
        del self.facts["request"]
        expected = {"job differs from its add", "attempt at an unknown job"}
        self.assertEqual(self.violations(), expected)

    def test_invalid_attempts(self):
        for violation, fact in {
            "epoch granted twice": attempt(epoch=2),
            "attempt at an unknown job": attempt(name="unknown"),
            "wrong payload": attempt(payload={"id": 2}),
            "wrong queue": attempt(queue="other"),
            "started before its delay": attempt(started_ms=99),
        }.items():
            with self.subTest(violation):
                self.facts["first attempt"] = [fact]
                self.assertEqual(self.violations(), {violation})

    def test_unfinished_job(self):
        self.execute("UPDATE leases_queue SET state = 'open', result = NULL; DELETE FROM lease")
        del self.facts["read"]
        self.assertEqual(self.violations(), {"unfinished job"})

    def test_partial_completion(self):
        for script in (
            "UPDATE leases_queue SET result = NULL",
            "UPDATE leases_queue SET state = 'open'",
            "UPDATE lease SET result = NULL",
        ):
            with self.subTest(script):
                self.setUp()
                self.execute(script)
                self.assertIn("partial completion", self.violations())

    def test_stored_result_that_no_attempt_returned(self):
        for change in {"nonce": "other"}, {"epoch": 1}, {"payload": None}:
            with self.subTest(change):
                self.store_result(SECOND | change)
                self.assertEqual(self.violations(), {"result of no attempt stored"})

    def test_stored_result_of_an_attempt_that_the_database_shows_as_superseded(self):
        self.store_result(FIRST)
        del self.facts["second attempt"]
        self.assertEqual(self.violations(), {"superseded result stored"})

    def test_stored_result_of_an_attempt_that_the_logs_show_as_superseded(self):
        self.store_result(FIRST)
        self.execute("UPDATE leases_queue SET epoch = 1")
        self.assertEqual(self.violations(), {"superseded result stored"})

    def test_result_of_an_interrupted_attempt(self):
        expected = {"interrupted or failed result stored", "interrupted or failed result seen"}
        self.assertEqual(self.violations(("unfinished", "job", 2)), expected)

    def test_reader_saw_a_superseded_result(self):
        expected = {"superseded result seen", "result changed"}
        self.assertEqual(self.violations(("seen", "job", FIRST)), expected)

    def test_reader_saw_a_result_that_no_attempt_returned(self):
        expected = {"result of no attempt seen", "result changed"}
        self.assertEqual(self.violations(("seen", "job", "other")), expected)

    def test_reader_saw_a_result_disappear(self):
        self.assertEqual(self.violations(("seen", "job", None)), {"result changed"})

    def test_stale_truncated_or_missing_file(self):
        for content in json.dumps(FIRST), json.dumps(SECOND)[:-1]:
            self.file.write_text(content)
            self.assertEqual(self.violations(), {"file differs from result"})
        self.file.unlink()
        self.assertEqual(self.violations(), {"file differs from result"})

    def test_unexpected_file(self):
        self.file.with_name("other").touch()
        self.assertEqual(self.violations(), {"unexpected file"})

    def test_more_claims_than_slots(self):
        fact = "claims", "threads-1", [["job", 1, 1]] * (SLOTS + 1)
        self.assertEqual(self.violations(fact), {"more claims than slots"})

    def test_unreadable_database(self):
        self.config.database.write_bytes(b"not a database" * 100)
        self.assertIn("corrupt database", self.violations())


class ServiceRoundTest(unittest.TestCase):
    def test_round_without_its_required_events_fails(self):
        config = temporary_config(self)
        service_round = ServiceRound(config, SQLiteDatabase(config))
        with mock.patch("tests.faults.stress.service_faults.MAX_OVERTIME_SECONDS", 0):
            violations = service_round.run(SERVICE_ROLES, seconds=0)
        self.assertIn("never ran: takeover during SIGSTOP (command)", violations)

    def test_follower_yields_each_record_once_when_it_is_complete(self):
        directory = temporary_config(self).directory
        follower = LogFollower(directory)
        sources = []
        with Path(directory, "log.jsonl").open("wb", buffering=0) as file:
            for part in b'["a", "events", []]\n["b", "ev', b"", b'ents", []]\n':
                file.write(part)
                sources.append([record.source for record in follower.read_new()])
        self.assertEqual(sources, [["log.jsonl:1"], [], ["log.jsonl:2"]])


class CountedAttemptsTest(unittest.TestCase):
    """Worker 1 starts an attempt at 100 ms. Worker 2 takes over at 200 ms, and succeeds."""

    def violations(self, ending=None, *, pause="", outage="", facts=()):
        directory = temporary_config(self).directory
        Path(directory, "pauses").write_text(pause)
        Path(directory, "outages").write_text(outage)
        events = [(1, "host:1", "started", 100), (2, "host:2", "taken_over", 200)]
        events += [(2, "host:2", "succeeded", 300)] + [(1, "host:1", ending, 400)] * bool(ending)
        rows = {
            LIST_COUNTS: [("job", 2)],
            LIST_EVENTS: [("job", *event) for event in events],
            LIST_FAILURES: [("job", 1, "")] * (ending == "failed"),
        }
        records = [Record("test", EVENT, facts, "log:1")]
        return [each.partition(":")[0] for each in check_counts(records, rows.get, directory)]

    def test_failed_call_is_a_cause_without_an_ending_only_if_it_was_the_claim(self):
        self.assertEqual(self.violations(outage="1 90 110"), [])
        self.assertEqual(self.violations(outage="1 150 350"), ["attempt counted without a cause"])

    def test_failure_kill_and_pause_are_causes(self):
        self.assertEqual(self.violations("failed", facts=[("unfinished", "job", 1)]), [])
        self.assertEqual(self.violations(facts=[("ended", 1)]), [])
        self.assertEqual(self.violations("rejected", pause="1 150 350"), [])

    def test_outage_is_a_cause_only_for_an_attempt_that_was_taken_over_in_it(self):
        self.assertEqual(self.violations("rejected", outage="1 150 160"), [])
        for ending, outage in ("requeued", "1 150 160"), ("rejected", "1 0 99\n2 150 160"):
            self.assertNotEqual(self.violations(ending, outage=outage), [])

    def test_attempt_without_a_cause(self):
        for violations in (
            self.violations(facts=[("ended", 2)]),
            self.violations(facts=[("ended", 1), ("spared", "job", 1)]),
            self.violations("rejected", facts=[("ended", 1)], pause="1 0 99\n1 201 400\n2 0 400"),
            self.violations("requeued", pause="1 150 350"),
        ):
            self.assertEqual(violations, ["attempt counted without a cause"])

    def test_failure_that_was_not_planned(self):
        self.assertEqual(self.violations("failed"), ["sound attempt failed"])
