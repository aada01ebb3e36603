"""`status` and `leases status`: job states, read-only access and table layout."""

import json
import os
import re
import sqlite3
import stat
import sys
import unittest
from contextlib import closing
from pathlib import Path
from unittest import mock

from leasekit import GiveUp, Held, Retry, add, cancel, hold, status, work
from leasekit.backends.sqlite import backend as sqlite
from leasekit.cli.display.columns import width_of
from leasekit.cli.display.overview import MAX_ROWS, format_overview
from leasekit.queue.health import HealthCheck
from leasekit.queue.job_status import STATES
from leasekit.queue.status import Filters, read_report
from tests.support.commands import CommandTest
from tests.support.holds import write_output
from tests.support.queues import QueueTestCase
from tests.support.slow import slow
from tests.support.wal_files import read_files

NOBODY_UID = 65534


class StateTest(QueueTestCase):
    @slow
    def test_states_follow_the_job_lifecycle(self) -> None:
        add("done", "bad", "ended", "died", "late", "new")
        cancel("ended")
        observed = []

        def handler(held: Held) -> None:
            states = status()
            observed.append({job.name: job.state for job in states.jobs})
            if held.name == "bad":
                raise ZeroDivisionError

        with mock.patch("leasekit.queue.worker.loop.time.sleep", side_effect=InterruptedError):
            self.assertRaises(InterruptedError, work, handler, attempts=2)
        self.assertEqual(observed[0]["done"], "running")
        self.assertEqual(observed[1]["bad"], "running")
        report = status()
        self.assertEqual(
            [(job.name, job.state, job.attempts) for job in report.jobs],
            [("ended", "cancelled", 0), ("bad", "waiting", 1)],
        )
        backoff_seconds = report.jobs[1].seconds
        self.assertTrue(backoff_seconds is not None and 0 < backoff_seconds <= 1, backoff_seconds)
        self.clock.sleep(1)
        self.assertEqual(status().jobs[1].state, "free again")
        work(handler, attempts=2)
        self.assertEqual(
            status().counts,
            {
                "done": 4,
                "running": 0,
                "free again": 0,
                "waiting": 0,
                "given up": 1,
                "cancelled": 1,
                "held": 0,
            },
        )

    def test_job_completed_by_hold_is_done(self) -> None:
        add("a")
        with hold("a", once=True):
            self.assertEqual(status().counts["running"], 1)
        self.assertEqual(status(), (dict.fromkeys(STATES, 0) | {"done": 1}, []))

    @slow
    def test_overview_is_the_same_without_most_waiting_jobs(self) -> None:
        def handler(held: Held) -> None:
            if held.name == "bad":
                raise GiveUp("no such report")
            if held.name == "postponed":
                raise Retry(after=7200)
            if held.name == "flaky":
                raise ZeroDivisionError

        def show(report, *, abbreviate):
            health = HealthCheck(report, self.fail)
            lines = format_overview(report, health, [], None, abbreviate=abbreviate)
            return [re.sub(r"\d+ s", "", line) for line in lines]

        add("done", "bad", "postponed", "flaky")
        with (
            mock.patch("leasekit.queue.worker.loop.time.sleep", side_effect=InterruptedError),
            mock.patch("leasekit.records.jobs.transitions.FIRST_BACKOFF_MS", 600_000),
        ):
            self.assertRaises(InterruptedError, work, handler)
        add("delayed", delay=7200)
        add(*(f"plain/{number}" for number in range(40)))
        add(*(f"mail/{number}" for number in range(20)), queue="mail")
        add("urgent", priority=1)
        cancel("plain/2")
        cancel("mail/19")
        with hold("plain/0", once=True):
            pass
        with self.assertRaises(TimeoutError), hold("plain/38", once=True) as held:
            held.effect("send", mock.Mock(side_effect=TimeoutError))

        with hold("plain/39", ttl=7200), hold("not a job", ttl=7200):
            for queue in None, "default", "mail", "empty":
                with self.subTest(queue=queue):
                    full = read_report(Filters(queue=queue), None)
                    brief = read_report(Filters(queue=queue, min_waiting=MAX_ROWS), None)
                    self.assertEqual(brief.counts(), full.counts())
                    self.assertEqual(bool(brief.totals), bool(full.totals))
                    self.assertEqual(show(brief, abbreviate=True), show(full, abbreviate=True))
                    piped = read_report(
                        Filters(queue=queue, min_waiting=0, list_other_waiting=True), None
                    )
                    self.assertCountEqual(
                        show(piped, abbreviate=False), show(full, abbreviate=False)
                    )
            report = read_report(Filters(min_waiting=2), None)
        waiting = [job.name for job in report.jobs("waiting")]
        self.assertEqual(waiting, ["urgent", "plain/1", "plain/38", "flaky"])

    def test_lease_outside_the_queue_is_listed_as_held(self) -> None:
        for queued in (), ("b",):
            add(*queued)
            with hold("a", output=self.folder / "report.md") as held:
                report = status()
                (job,) = (job for job in report.jobs if job.name not in queued)
                self.assertEqual((job.name, job.state, report.counts["held"]), ("a", "held", 1))
                self.assertEqual((job.owner, job.reason), (self.owner("a"), None))
                self.assertTrue(job.seconds is not None and job.seconds > 0, job)
                write_output(held, "a")
            self.assertEqual(status().counts["held"], 0)

    def owner(self, name: str) -> object:
        ((owner,),) = self.rows(f"SELECT owner FROM lease WHERE resource = '{name}'")
        return owner


class ReadOnlyTest(QueueTestCase):
    """`status` changes neither the database nor its directory."""

    def files(self) -> dict[str, bytes]:
        """Return the contents of each file in the directory, by name."""
        return read_files(self.folder)

    def test_missing_database_is_not_created(self) -> None:
        self.assertRaisesRegex(FileNotFoundError, "no such database", status)
        self.assertEqual(self.files(), {})

    def test_database_without_a_queue_has_no_jobs(self) -> None:
        with hold("a"):
            pass
        before = self.files()
        self.assertEqual(status(), (dict.fromkeys(STATES, 0), []))
        self.assertEqual(self.files(), before)

    def test_empty_database_file_has_no_jobs(self) -> None:
        self.db.touch()
        self.assertEqual(status(), (dict.fromkeys(STATES, 0), []))
        self.assertEqual(self.files(), {"jobs.db": b""})

    def test_closed_database_is_not_modified(self) -> None:
        add("a")
        before = self.files()
        self.assertEqual(list(before), ["jobs.db"])
        self.assertEqual(status().counts["waiting"], 1)
        self.assertEqual(self.files(), before)

    def test_open_database_is_not_modified(self) -> None:
        add("a")
        with closing(sqlite3.connect(self.db)) as connection, connection:
            connection.execute("UPDATE leases_queue SET attempts = 7")
            connection.commit()
            before = {name: text for name, text in self.files().items() if name != "jobs.db-shm"}
            self.assertEqual(status().jobs[0].attempts, 7)
            after = {name: text for name, text in self.files().items() if name != "jobs.db-shm"}
        self.assertEqual(after, before)

    def test_wal_is_read_through_a_symlink(self) -> None:
        link = self.folder / "link.db"
        link.symlink_to(self.db)
        add("a")
        with hold("b"):
            self.assertEqual(status(db=link).counts["held"], 1)

    @unittest.skipUnless(
        hasattr(os, "geteuid") and os.geteuid() == 0, "switching users requires root"
    )
    def test_database_of_another_user_can_be_read(self) -> None:
        if not all(folder.stat().st_mode & stat.S_IXOTH for folder in self.folder.parents):
            self.skipTest("other users cannot access the temporary directory")
        add("a")
        self.folder.chmod(0o755)
        self.addCleanup(os.seteuid, 0)
        os.seteuid(NOBODY_UID)
        self.assertEqual(status().counts["waiting"], 1)


class CrashedWriterTest(CommandTest):
    """In rollback-journal mode, a read-only connection cannot undo a dead writer's changes."""

    def crash_during_a_write(self):
        program = """
import os, sqlite3
connection = sqlite3.connect("jobs.db")
connection.executescript("PRAGMA journal_mode = DELETE; PRAGMA cache_size = 1")
connection.execute("UPDATE leases_queue SET state = 'done', result = zeroblob(1000000)")
os._exit(0)"""
        self.assertEqual(self.leases(program, program=(sys.executable, "-c")), (0, "", ""))

    def test_status_and_result_read_the_committed_state(self):
        add("a", db=self.db)
        self.crash_during_a_write()
        self.assertEqual(status(db=self.db).counts["waiting"], 1)
        self.crash_during_a_write()
        self.assertEqual(self.run_in_process("result", "a")[0], 75)

    def test_other_errors_are_neither_retried_nor_blamed_on_a_crash(self):
        add("a", db=self.db)
        with self.assertRaisesRegex(sqlite3.OperationalError, r"readonly.*\)$"):
            with sqlite.connect(str(self.db), "mode=ro") as connection:
                connection.execute("DELETE FROM leases_queue")
        with closing(sqlite3.connect(self.db)) as writer:
            writer.execute("PRAGMA journal_mode = DELETE").fetchall()
            writer.execute("BEGIN EXCLUSIVE")
            writer.execute("DELETE FROM leases_queue")
            with mock.patch.object(sqlite, "BUSY_TIMEOUT_SECONDS", 0):
                with mock.patch.object(sqlite, "connect", wraps=sqlite.connect) as connect:
                    with self.assertRaisesRegex(sqlite3.OperationalError, r"locked.*\)$"):
                        status(db=self.db)
        connect.assert_called_once()

    @slow
    def test_commands_that_must_not_touch_a_damaged_file_say_what_to_do(self):
        add("a", db=self.db)
        self.crash_during_a_write()
        for argv in ("check",), ("backup", "copy.db"), ("salvage", "new.db"):
            exit_status, _, stderr = self.run_in_process(*argv)
            self.assertEqual(exit_status, 125)
            self.assertIn("`leases status`", stderr)
        self.run_in_process("status")
        self.assertEqual(self.run_in_process("check")[0], 0)


class TableTest(CommandTest):
    """The table fits a terminal of 80 columns and 24 lines."""

    @slow
    def test_nothing_is_truncated_when_piped_or_requested_by_name(self):
        names = [f"{number}/{'long' * 50}" for number in range(20)]
        add(*names, db=self.db)
        with self.assertLogs("leasekit", "WARNING"):
            work(mock.Mock(side_effect=ValueError("why" * 500)), attempts=1, db=self.db)
        rows = [line.split() for line in self.run_in_process("status")[1].splitlines()[3:23]]
        self.assertCountEqual([row[0] for row in rows], names)
        self.assertEqual({row[-1] for row in rows}, {"why" * 500})
        output = self.on_terminal("status", names[0])[1]
        self.assertIn(names[0], output)
        self.assertIn("why" * 500, output)

    def add_and_show(self, *names: str) -> list[str]:
        """Add jobs, assert that the status table fits the terminal, and return its lines."""
        self.assertEqual(self.run_in_process("add", stdin_text="\n".join(names))[0], 0)
        self.environment["COLUMNS"] = "80"
        exit_status, stdout, stderr = self.on_terminal("status")
        self.assertEqual((exit_status, stderr), (0, ""))
        lines = stdout.splitlines()
        self.assertLess(len(lines), 24)
        for line in lines:
            if not line.startswith("    leases "):  # a command must stay whole
                self.assertLessEqual(width_of(line), 80, line)
        return lines

    def test_password_in_a_misplaced_url_is_not_printed(self):
        add("job", db=self.db)
        for subcommand in "status", "cancel", "retry", "forget", "result", "log":
            _, stdout, stderr = self.run_in_process(subcommand, "postgresql://me:s3cret@db/jobs")
            self.assertNotIn("s3cret", stdout + stderr)

    def test_lists_of_several_pages_are_complete_and_in_order(self):
        names = [f"job/{number}" for number in range(7, 0, -1)]
        add(*names, db=self.db)
        cancel(names[3], db=self.db)
        with mock.patch("leasekit.backends.spool.PAGE_ROWS", 2):
            with mock.patch("leasekit.cli.display.status_json.PAGE_ROWS", 2):
                listed = json.loads(self.run_in_process("status", "--json")[1])["jobs"]
            table = self.run_in_process("status")[1]
            with mock.patch("tempfile.TemporaryFile", side_effect=FileNotFoundError):
                self.assertEqual([job.name for job in status(db=self.db).jobs], names)
        self.assertEqual([job["name"] for job in listed], names)
        rows = [line.split()[0] for line in table.splitlines() if line.startswith("job/")]
        self.assertEqual(rows, [names[3], *names[:3], *names[4:]])

    def test_short_queue_is_listed_in_full(self) -> None:
        self.assertEqual(
            self.add_and_show("a", "b", "c"),
            [
                "queue default  3 waiting",
                "",
                "no workers are listed",
                "",
                "name  state       attempts  time left  worker or error",
                *(f"{name}     waiting            0" for name in "abc"),
            ],
        )

    @slow
    def test_long_queue_is_truncated_except_in_json(self) -> None:
        lines = self.add_and_show(*(f"report/{number}" for number in range(1200)))
        self.assertEqual(lines[0], "queue default  1,200 waiting")
        self.assertEqual(lines[-1], "and 1,185 more; use --json to list all")
        report = json.loads(self.run_in_process("status", "--json")[1])
        self.assertEqual((report["counts"]["waiting"], len(report["jobs"])), (1200, 1200))

    def test_long_and_wide_names_and_errors_fit_and_names_stay_whole(self) -> None:
        long_name = "a/very/long/name/of/a/report/that/ends/in/its/day/2026-12-02"
        self.run_in_process("add", long_name, "报告" * 15 + "/2026", "\x1b[2J")
        self.run_in_process("work", "--attempts", "1", "cp", "nothing", "here")
        lines = self.add_and_show("e\u0301" * 30)
        stdout = "\n".join(lines)
        self.assertRegex(stdout, rf"\n{long_name}\n +given up +1\n  exit status 1\n")
        self.assertIn(f"\n{'报告' * 15}/2026\n", stdout)
        self.assertIn("\\x1b[2J", stdout)

    @slow
    def test_unencodable_names_are_escaped(self) -> None:
        self.environment["PYTHONIOENCODING"] = "ascii"
        self.run_in_process("add", "报")
        self.assertIn("\\u62a5", self.leases("status")[1])

    def test_wide_terminal_shows_more_of_an_error(self) -> None:
        add("a", db=self.db)
        with closing(sqlite3.connect(self.db)) as connection, connection:
            connection.execute(
                "UPDATE leases_queue SET state = 'given up', reason = ?", ("why" * 40,)
            )
        widths = []
        for columns in "40", "80", "200":
            self.environment["COLUMNS"] = columns
            widths.append(max(map(len, self.on_terminal("status")[1].splitlines())))
        self.assertEqual(widths[:2], [80, 80])
        self.assertGreater(widths[2], 80)

    @slow
    def test_names_and_done_option_select_the_jobs(self) -> None:
        self.run_in_process("add", "a", "b", "c")
        work(lambda _: None, db=self.db)
        self.run_in_process("add", "d")
        output = self.run_in_process("status", "a", "d")[1]
        shown = re.findall(r"(?m)^name +(\w+)\nstate +(\w+)", output)
        self.assertEqual(shown, [("a", "done"), ("d", "waiting")])
        jobs = json.loads(self.run_in_process("status", "--json", "--done")[1])["jobs"]
        self.assertEqual([job["name"] for job in jobs], ["a", "b", "c", "d"])
        self.assertEqual(len(json.loads(self.run_in_process("status", "--json")[1])["jobs"]), 1)
        message = "leases: 'e' is not in the queue and is not held\n"
        self.assertEqual(self.run_in_process("status", "e"), (2, "", message))
        self.assertIn("done, 1 attempt", self.run_in_process("status", "a", "e")[1])

    def test_empty_queue_is_distinguished_from_a_missing_database(self) -> None:
        add(db=self.db)
        self.assertEqual(self.run_in_process("status"), (0, "the queue is empty\n", ""))
        with hold("a", db=self.db):
            pass
        self.assertIn("the queue is empty; `leases log`", self.run_in_process("status")[1])
        self.assertEqual(
            self.run_in_process("status", "--db", "no.db"),
            (125, "", f"leases: no such database: {str(Path(self.folder, 'no.db'))!r}\n"),
        )
