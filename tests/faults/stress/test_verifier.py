"""The stress test detects each kind of violation."""

import sqlite3
import unittest
from contextlib import closing
from pathlib import Path

from tests.faults.stress.config import HEARTBEAT_TTL_MS, MAX_JOB_ATTEMPTS
from tests.faults.stress.records import BUSY, EVENT, REFUSED, WRITE, Log, Record, read_records
from tests.faults.stress.support import temporary_config
from tests.faults.stress.tally import Tally
from tests.faults.stress.verifier import verify
from tests.faults.stress.workloads import create_database

CONSISTENT_STATE = """
INSERT INTO lease VALUES
    ('held', 'A', 2, 100, NULL), ('released', 'A', 1, 0, NULL),
    ('job', 'A', 1, 100, 'done'), ('commit/1', 'A', 1, 100, NULL);
INSERT INTO sink VALUES ('held', 2, 2, 1, 'new'), ('commit/1', 1, 1, 0, 'commit/1');
INSERT INTO leases_queue (name, state, due) VALUES ('job', 'done', 0), ('waiting', 'open', 0);
INSERT INTO ledger VALUES ('commit/1');
UPDATE counter SET value = 1;
"""
STORED_FACTS = [
    ("grant", "job", 1),
    ("grant", "held", 1, "B"),
    ("renewal", "held", 2, 100),
    ("renewal", "released", 1, 100),
    ("release", "held", 1),
    ("release", "released", 1),
    ("result", "job", "done"),
    ("fence", "held", 2),
    ("value", "held", 1, 5, "old"),
    ("value", "held", 2, 1, "new"),
    ("ledger", "commit/1"),
    ("job", "waiting"),
    ("finished_job", "job"),
]
LOST_FACTS = [
    ("grant", "absent", 1),
    ("grant", "held", 3),
    ("grant", "held", 2, "B"),
    ("renewal", "held", 2, 101),
    ("release", "held", 2),
    ("result", "held", "done"),
    ("result", "job", "other"),
    ("fence", "held", 3),
    ("value", "absent", 1, 0, "new"),
    ("value", "held", 2, 2, "new"),
    ("value", "held", 2, 1, "other"),
    ("ledger", "absent"),
    ("job", "absent"),
    ("finished_job", "absent"),
    ("finished_job", "waiting"),
]


class VerifierTest(unittest.TestCase):
    def setUp(self):
        config = temporary_config(self)
        create_database(config)
        self.database = config.database
        self.execute(CONSISTENT_STATE)

    def execute(self, script):
        with closing(sqlite3.connect(self.database)) as connection:
            connection.executescript(script)

    def violations(self, *extra_facts):
        records = [Record("test", WRITE, [*STORED_FACTS, *extra_facts], "log:1")]
        return {violation.partition(":")[0] for violation in verify(self.database, records, "wal")}

    def test_superseded_and_unacknowledged_writes_are_accepted(self):
        self.assertEqual(self.violations(), set())

    def test_lost_writes(self):
        for fact in LOST_FACTS:
            with self.subTest(fact):
                self.assertEqual(self.violations(fact), {"lost write"})

    def test_duplicate_epoch(self):
        self.assertEqual(self.violations(("grant", "held", 1, "C")), {"epoch granted twice"})

    def test_row_from_rolled_back_block(self):
        self.execute("INSERT INTO lease VALUES ('rollback/1', 'A', 1, 100, NULL)")
        self.assertEqual(self.violations(), {"rolled-back write stored"})

    def test_partially_stored_block(self):
        self.execute("DELETE FROM sink WHERE resource = 'commit/1'")
        self.assertEqual(self.violations(), {"partial transaction"})

    def test_lost_counter_update(self):
        self.execute("UPDATE counter SET value = 0")
        self.assertEqual(self.violations(), {"partial transaction"})

    def test_fence_ahead_of_lease(self):
        self.execute("UPDATE sink SET fence = 3")
        self.assertEqual(self.violations(), {"fence ahead of lease"})

    def test_job_done_without_running(self):
        self.execute("UPDATE leases_queue SET state = 'done'")
        self.assertEqual(self.violations(), {"job done without running"})

    def test_job_may_be_given_up_only_after_its_last_attempt(self):
        self.execute("UPDATE leases_queue SET state = 'given up'")
        self.assertEqual(self.violations(), {"lost write"})
        self.execute(f"UPDATE leases_queue SET attempts = {MAX_JOB_ATTEMPTS}")
        self.assertEqual(self.violations(), set())

    def test_heartbeat_job_must_end_with_its_result_in_the_sink(self):
        self.execute("INSERT INTO lease VALUES ('heartbeat/0', 'B', 2, 100, NULL)")
        self.execute("INSERT INTO sink VALUES ('heartbeat/0', 2, 2, 0, 'new')")
        self.assertEqual(self.violations(), {"unfinished job"})
        self.execute("UPDATE lease SET result = 'new' WHERE owner = 'B'")
        self.assertEqual(self.violations(), set())
        self.execute("UPDATE sink SET value = 'old' WHERE resource = 'heartbeat/0'")
        self.assertEqual(self.violations(), {"stale write stored"})

    def test_lease_may_be_lost_only_to_a_stall_after_its_last_renewal(self):
        loss = ("loss", "held", "A", 100 + HEARTBEAT_TTL_MS)
        for stall in ("A", 0, 100), (None, 200, 300):
            self.assertEqual(self.violations(loss, ("stall", *stall)), set())
        for stall in ("A", 0, 99), ("B", 200, 300), (None, 101 + HEARTBEAT_TTL_MS, 9999):
            violations = self.violations(loss, ("stall", *stall))
            self.assertEqual(violations, {"lease lost without a cause"})

    def test_wrong_journal_mode(self):
        self.execute("PRAGMA journal_mode = DELETE")
        self.assertEqual(self.violations(), {"wrong journal mode"})

    def test_index_that_does_not_match_its_table(self):
        self.database.write_bytes(self.database.read_bytes().replace(b"waiting", b"damaged", 1))
        self.assertIn("corrupt database", self.violations())

    def test_unreadable_database(self):
        self.database.write_bytes(b"not a database" * 100)
        self.assertEqual(self.violations(), {"corrupt database"})


class AccountingTest(unittest.TestCase):
    def test_log_is_unbuffered_and_a_truncated_record_is_ignored(self):
        directory = temporary_config(self).directory
        Path(directory, "killed.jsonl").write_text('["claim", "ackn')
        with closing(Log(directory, "running")) as log:
            log.record("add", WRITE, ("job", "a"))
            records = list(read_records(directory))
        self.assertEqual(records, [Record("add", WRITE, [["job", "a"]], "running.jsonl:1")])

    def test_events_and_timeouts_are_not_operations(self):
        tally = Tally()
        tally.add(Record("hold", outcome, [], "log:1") for outcome in (WRITE, REFUSED, BUSY, EVENT))
        self.assertEqual(tally.operations, 2)

    def test_enabled_operations_that_never_succeeded_are_missing(self):
        tally = Tally()
        tally.add([Record("claim", WRITE, [], "log:1"), Record("hold", REFUSED, [], "log:2")])
        missing = tally.missing(temporary_config(self))
        self.assertIn("hold", missing)
        self.assertIn("copy in block", missing)
        self.assertNotIn("claim", missing)
        self.assertNotIn("copy in thread", missing)
