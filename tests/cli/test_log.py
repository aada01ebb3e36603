"""`leases log`, `leases retention` and -v."""

import json
import os
import signal
import sqlite3
import unittest
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from unittest import mock

from leasekit import add, history, hold
from leasekit.records.events.model import format_seconds
from leasekit.records.events.reader import HistoryReader
from tests.cli.support import LogTestCase
from tests.support.commands import LEASES, TIMEOUT_SECONDS
from tests.support.holds import clock_ahead, run_empty_block
from tests.support.slow import slow
from tests.support.sqlite_only import sqlite_only

HOSTILE = "a\x1b[2J\n\x7f\x9b\u202eb"


class LogTest(LogTestCase):
    def test_text_and_json_show_the_same_events(self):
        for name in "a", "b":
            run_empty_block(hold(name, db=self.location))
        started, _ = history("a", db=self.location)
        (first, _) = self.events("a")
        utc = first.pop("time")
        self.assertEqual(datetime.fromisoformat(utc.replace("Z", "+00:00")), started.time)
        self.assertTrue(utc.endswith("Z"))
        self.assertEqual({**first, "time": started.time}, started._asdict())
        line = self.run_in_process("log", "a")[1].splitlines()[0]
        local = f"{started.time.astimezone():%H:%M:%S}"
        self.assertTrue(line.endswith(f"{local}  a  epoch 1  {started.worker}  started"), line)

    def test_control_characters_are_escaped(self):
        with suppress(OSError), hold(HOSTILE, db=self.location):
            raise OSError(HOSTILE)
        for options in [], ["--json"]:
            lines = self.run_in_process("log", *options)[1].splitlines()
            self.assertEqual([line.isprintable() for line in lines], [True, True])
        self.assertEqual(self.events()[0]["name"], HOSTILE)

    @sqlite_only
    def test_since_and_the_date_of_older_events(self):
        with clock_ahead(hours=-72):
            run_empty_block(hold("old", db=self.db))
        run_empty_block(hold("new", db=self.db))
        yesterday = datetime.now(UTC) - timedelta(days=1)
        for since in "12h", f"{yesterday:%Y-%m-%d}", f"{yesterday:%Y-%m-%dT%H:%M:%SZ}":
            self.assertEqual({event["name"] for event in self.events("--since", since)}, {"new"})
        self.assertRegex(self.run_in_process("log", "old")[1], r"\A\d{4}-\d\d-\d\d ")

    def test_no_events_is_not_an_error_but_a_missing_database_is(self):
        self.assertEqual(self.run_in_process("log")[0], 125)
        add(db=self.location)
        status, stdout, stderr = self.run_in_process("log", "typo")
        self.assertEqual((status, stdout, len(stderr.splitlines())), (0, "", 1))

    def test_invalid_arguments(self):
        add(db=self.location)
        for argv in (
            ["log", "--since", "yesterday"],
            ["log", "--since", "0001-01-01T00:00+01:00"],
            ["log", ""],
            ["retention", "--max-events", "0"],
            ["retention", "--max-age", "0"],
        ):
            self.assertEqual(self.run_in_process(*argv)[:2], (2, ""), argv)

    def test_retention(self):
        status, stdout, _ = self.run_in_process("retention", "--max-age", "forever")
        self.assertEqual((status, "forever" in stdout), (0, True))
        self.run_in_process("retention", "--max-age", "90d", "--max-events", "1")
        self.assertRegex(self.run_in_process("retention")[1], r"\b90d\b.*\b1\b")
        self.assertEqual(len(self.events()), 1)

    def test_durations(self):
        durations = 0, 0.25, 0.9996, 14.4, 5400, 86401
        expected = ["0ms", "250ms", "1s", "14s", "1h30m", "1d1s"]
        self.assertEqual(list(map(format_seconds, durations)), expected)

    def test_follow_waits_out_an_outage_and_reports_it_once(self):
        add(db=self.location)
        locked = sqlite3.OperationalError("database is locked")
        reads = [locked, locked, [], locked, sqlite3.OperationalError("no such table")]
        with (
            mock.patch.object(HistoryReader, "read_new", side_effect=reads),
            mock.patch("time.sleep"),
        ):
            status, _, stderr = self.run_in_process("log", "--follow")
        self.assertEqual((status, stderr.count("waiting")), (125, 2))

    def test_reconcile_records_the_leases_that_it_revokes(self):
        run_empty_block(hold("released", db=self.location))
        with suppress(Exception), hold("held", output=self.folder / "out", db=self.location):
            stderr = self.run_in_process("reconcile", "-v")[2]
        names = [event["name"] for event in self.events() if event["event"] == "reconciled"]
        self.assertEqual((names, stderr.count("reconciled")), (["", "held"], 2))

    def test_reconcile_succeeds_if_only_its_events_cannot_be_recorded(self):
        run_empty_block(hold("a", db=self.location))
        error = sqlite3.OperationalError("database is locked")
        with mock.patch("leasekit.cli.commands.reconcile.record_separately", side_effect=error):
            status, _, stderr = self.run_in_process("reconcile")
        self.assertEqual((status, "history" in stderr), (0, True))


@slow
@unittest.skipUnless(os.name == "posix", "`leases run` and `leases work` require POSIX")
class CommandEventsTest(LogTestCase):
    def test_run_records_how_its_command_ended(self):
        for argv in ["true"], ["sh", "-c", "exit 3"], ["--limit", "0.05", "sleep", "20"]:
            self.leases("run", "a", *argv)
        self.leases("run", "a", "sh", "-c", "kill -INT $$")
        endings = self.endings()
        self.assertEqual(
            [kind for kind, _ in endings], ["succeeded", "failed", "timed_out", "interrupted"]
        )
        self.assertEqual((endings[1][1], endings[3][1]), ("exit status 3", "signal 2"))

    def test_verbose_prints_the_events_that_log_shows(self):
        stderr = self.leases("run", "-v", HOSTILE, "false")[2]
        add("job", db=self.location)
        stderr += self.leases("work", "-v", *LEASES, "effect", "-v", "mail", "true")[2]
        stderr += self.run_in_process("forget", "-v", "job")[2]
        printed = [line.removeprefix("leases: ") for line in stderr.splitlines()]
        logged = [line.split("  ", 1)[1] for line in self.run_in_process("log")[1].splitlines()]
        self.assertEqual((printed, len(printed)), (logged, 7))

    def test_events_are_not_printed_without_verbose(self):
        self.run_in_process("retention", "-v", "--max-events", "100")
        self.assertEqual(self.run_in_process("retention", "--max-events", "200")[2], "")
        self.leases("run", "a", "--ttl", "0.1", "sh", "-c", "kill -KILL $PPID")
        self.assertEqual(self.leases("run", "a", "-q", "--wait", "20", "true"), (0, "", ""))
        self.assertEqual(self.events("a")[1]["event"], "taken_over")

    def test_follow_prints_events_as_they_happen(self):
        run_empty_block(hold("a", db=self.location))
        with open(self.folder / "followed", "w") as file:
            follower = self.start("log", "--follow", "--json", "a", stdout=file)

        def wait_for_lines(count):
            def has_lines():
                return (self.folder / "followed").read_text().count("\n") == count

            self.wait_until(has_lines, f"{count} events are printed")

        wait_for_lines(2)
        for name in "b", "a":
            run_empty_block(hold(name, db=self.location))
        wait_for_lines(4)
        follower.send_signal(signal.SIGINT)
        self.assertEqual(follower.communicate(timeout=TIMEOUT_SECONDS)[1], "")
        followed = list(map(json.loads, (self.folder / "followed").read_text().splitlines()))
        self.assertEqual(followed, self.events("a"))
