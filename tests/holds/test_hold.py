"""Entering a `hold` block: acquiring the lease, waiting for it, and validating arguments."""

import os
import sqlite3
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from concurrent.futures import TimeoutError as FutureTimeoutError
from contextlib import closing
from datetime import UTC, datetime, timedelta
from itertools import product
from unittest import mock

from leasekit import Taken, TransactionConflict, hold
from leasekit.backends.base import worker_id
from leases import FencedSink, LeaseLost, LeaseTable
from tests.support.core import FakeTime, patch_time
from tests.support.holds import (
    ROOT,
    SHORT_TTL_SECONDS,
    TIMEOUT_SECONDS,
    HoldTestCase,
    clock_ahead,
    run_empty_block,
    write_output,
)
from tests.support.slow import slow

EXAMPLE_PROGRAM = """
from leasekit import Done, Taken, hold           # export LEASES_DB=$PWD/jobs.db

try:
    with hold("report/2026-12-02", output="report.md", once=True) as held:
        held.output.write_text("All is well.")
except (Taken, Done) as refused:
    print(refused)
"""


class AcquisitionTest(HoldTestCase):
    @slow
    def test_example_program_runs_only_once(self):
        for expected in ("", "'report/2026-12-02' is already done\n"):
            process = subprocess.run(
                [sys.executable, "-c", EXAMPLE_PROGRAM],
                cwd=self.folder,
                env={**os.environ, "PYTHONPATH": str(ROOT)},
                capture_output=True,
                text=True,
                timeout=TIMEOUT_SECONDS,
            )
            self.assertEqual((process.stdout, process.stderr), (expected, ""))
            self.assertEqual(self.file.read_text(), "All is well.")

    def test_held_name_raises_taken_with_its_owner_and_deadline(self):
        with hold("job", ttl=60):
            with self.assertRaises(Taken) as caught, hold("job"):
                self.fail("acquired a lease that is already held")
        taken = caught.exception
        remaining = taken.until - datetime.now(UTC)
        self.assertLess(abs(remaining - timedelta(seconds=60)), timedelta(seconds=TIMEOUT_SECONDS))
        self.assertEqual((taken.name, taken.owner), ("job", worker_id()))
        self.assertRegex(str(taken), r"^'job' is held by '.+:\d+' until 20\d\d-\d\d-\d\d [\d:]{8}$")
        self.assert_released("job")

    def test_output_file_is_exclusive_across_names(self):
        with hold("monday", output=self.file) as held:
            with self.assertRaises(Taken) as caught, hold("tuesday", output=self.file):
                self.fail("acquired an output file that is already held")
            write_output(held, "monday")
        self.assertEqual(caught.exception.name, self.file_resource)
        self.assertEqual(self.file.read_text(), "monday")
        self.assert_released("monday", "tuesday", self.file_resource)

    @slow
    def test_waiter_acquires_the_lease_after_its_release(self):
        with ThreadPoolExecutor() as pool, hold("job") as first:
            waiter = pool.submit(run_empty_block, hold("job", wait=TIMEOUT_SECONDS))
            self.assertRaises(FutureTimeoutError, waiter.result, 0.1)
        self.assertEqual((first.epoch, waiter.result(TIMEOUT_SECONDS).epoch), (1, 2))

    def test_takeover_fences_off_the_previous_holder(self):
        with self.assertRaises(LeaseLost), hold("job") as stale:
            with clock_ahead(hours=1), hold("job") as held, FencedSink(self.db) as sink:
                self.assertEqual(sink.write("job", stale.epoch, "old"), "stale")
                self.assertEqual(sink.write("job", held.epoch, "new"), "written")

    def test_clock_that_the_error_for_a_float_suggests_excludes_a_hold(self):
        with LeaseTable(self.db) as leases:
            with self.assertRaisesRegex(TypeError, r"time\.time_ns\(\) // 1_000_000"):
                leases.claim("job", "A", now=time.time(), ttl=60)
            leases.claim("job", "A", now=time.time_ns() // 1_000_000, ttl=60_000)
        self.assertRaises(Taken, run_empty_block, hold("job"))

    def test_largest_deadline_is_reported_as_year_9999(self):
        with LeaseTable(self.db) as leases:
            leases.claim("job", "A", now=0, ttl=2**63 - 1)
        self.assertRaisesRegex(Taken, "until 9999-12-31", run_empty_block, hold("job"))

    @slow
    def test_wait_raises_taken_on_timeout(self):
        with hold("job"):
            self.assertRaises(Taken, run_empty_block, hold("job", wait=0.1))

    def test_wait_for_a_locked_database_is_shorter_than_the_ttl(self):
        run_empty_block(hold("job"))
        with closing(sqlite3.connect(self.db, isolation_level=None)) as blocker:
            blocker.execute("BEGIN IMMEDIATE")
            with patch_time(FakeTime()) as clock:
                self.assertRaises(
                    sqlite3.Error, run_empty_block, hold("job", ttl=SHORT_TTL_SECONDS)
                )
            self.assertTrue(0 < sum(clock.slept) < SHORT_TTL_SECONDS, clock.slept)

    def test_holding_is_reusable_but_not_reentrant(self):
        manager = hold("job", output=self.file)
        with self.assertRaises(Taken), hold("job"):
            run_empty_block(manager)
        for epoch in (2, 3):
            with manager as held:
                self.assertRaises(RuntimeError, manager.__enter__)
                write_output(held, str(epoch))
            self.assertEqual(self.file.read_text(), str(held.epoch))

    def test_block_does_not_run_if_its_claim_is_never_stored(self):
        run_empty_block(hold("job"))
        self.rows("CREATE TRIGGER ignore BEFORE UPDATE ON lease BEGIN SELECT RAISE(IGNORE); END")
        with self.assertRaises(TransactionConflict), hold("job"):
            self.fail("the block ran without a lease")
        self.assertEqual(self.rows("SELECT fence FROM sink"), [(1,)])

    def test_block_does_not_run_if_its_lease_cannot_be_renewed(self):
        no_threads = mock.patch("threading.Thread.start", side_effect=RuntimeError("no threads"))
        with no_threads, self.assertRaisesRegex(RuntimeError, "no threads"), hold("job"):
            self.fail("the block ran without renewal")
        self.assert_released("job")


class ArgumentsTest(HoldTestCase):
    def test_invalid_arguments_create_no_database(self):
        durations = ["ttl", "wait", "limit"]
        database_files = [f"{self.db}{suffix}" for suffix in ("", "-wal", "-shm", "-journal")]
        for error, parameters, values in (
            (ValueError, ["name"], ["", "nul\0", "\udcff", "file:///report.md"]),
            (ValueError, ["db"], ["", ":memory:"]),
            (ValueError, ["output"], ["", *database_files]),
            (ValueError, durations, [-1, float("nan")]),
            (ValueError, ["ttl"], [0, 0.01, float("inf")]),
            (TypeError, ["name", "output", *durations], [b"a", True]),
            (TypeError, ["db"], [b"a"]),
        ):
            for parameter, value in product(parameters, values):
                with self.subTest(parameter, value=value):
                    with self.assertRaisesRegex(error, f"{parameter}|PathLike"):
                        hold(**{"name": "job", parameter: value})
        self.assertFalse(self.db.exists())

    def test_database_must_be_specified_unambiguously(self):
        for address in ("", "jobs.db", "nosuch://server/jobs"):
            with mock.patch.dict(os.environ, LEASES_DB=address):
                self.assertRaisesRegex(ValueError, "LEASES_DB|nosuch", hold, "job")
        with mock.patch.dict(os.environ):
            del os.environ["LEASES_DB"]
            self.assertRaisesRegex(ValueError, "--db.*LEASES_DB", hold, "job")
            self.addCleanup(os.chdir, os.getcwd())
        os.chdir(self.folder)  # on Windows, no relative path leads to another drive
        run_empty_block(
            hold("job", db=os.path.relpath(self.db))
        )  # only LEASES_DB has to be absolute
        self.assert_released("job")

    def test_database_created_during_the_permission_check_is_accepted(self):
        access = os.access

        def check_then_create(path, mode, **options):
            allowed = access(path, mode, **options)
            self.db.touch()
            return allowed

        with mock.patch.object(os, "access", check_then_create):
            run_empty_block(hold("job"))
        self.assert_released("job")

    def test_error_names_the_missing_database_directory(self):
        with self.assertRaisesRegex(FileNotFoundError, r"no such directory: '.*\Wnone'"):
            run_empty_block(hold("job", db=self.folder / "none" / "jobs.db"))
