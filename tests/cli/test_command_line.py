"""The command `leases`: its verbs, its options, and what it says.

python3 -m unittest tests.cli.test_command_line
"""

from __future__ import annotations

import os
import signal
import sys

from leasekit.__main__ import SUBCOMMANDS
from leases import LeaseTable, __version__
from tests.support.commands import CHANGED, LIMIT, CommandTest


class ArgumentsTest(CommandTest):
    """What is refused before anything happens."""

    def assert_wrong(self, *words: str, told: str) -> None:
        """Exit status 2, an explanation, no database."""
        status, printed, complained = self.here(*words)
        self.assertEqual((status, printed), (2, ""))
        self.assertIn(told, complained)
        self.assertFalse(self.db.exists())

    def test_wrong_words_change_nothing(self) -> None:
        self.assert_wrong("lock", told="'lock'")
        self.assert_wrong("run", told="NAME")
        self.assert_wrong("run", "a", told="COMMAND")
        self.assert_wrong("run", "", "true", told="empty")
        self.assert_wrong("run", "file:///report.md", "true", told="file://")
        self.assert_wrong("run", "a", "--outp", "b", "true", told="--outp")
        self.assert_wrong("run", "--once", "--", "python3", "job.py", told="no NAME before --")
        self.assert_wrong("run", "a", "--ttl", "0", "true", told="ttl")
        self.assert_wrong("run", "a", "--limit", "0", "true", told="limit")
        self.assert_wrong("run", "a", "--wait", "soon", "true", told="'soon'")
        self.assert_wrong("run", "a", "cp", "b", "{output}", told="--output")
        self.assert_wrong("backup", told="FILE")

    def test_a_database_is_never_guessed(self) -> None:
        for database in "", "jobs.db":
            self.environment["LEASES_DB"] = database
            for verb in ("run", "a", "true"), ("backup", "b"), ("reconcile",), ("check",):
                self.assert_wrong(*verb, told="LEASES_DB")
        self.assertEqual(self.here("run", "--db", "jobs.db", "a", "true"), (0, "", ""))
        self.assertTrue(self.db.exists())

    def test_each_verb_explains_itself(self) -> None:
        printed = self.here("--help")[1]
        for verb in SUBCOMMANDS:
            self.assertIn(f"\n  {verb} ", printed)
            self.assertRegex(self.here(verb, "--help")[1], f"^usage: leases {verb} ")

    def test_help_fits_80_columns(self):
        for subcommand in [], *([name] for name in SUBCOMMANDS):
            for line in self.here(*subcommand, "--help")[1].splitlines():
                self.assertLessEqual(len(line), 80, line)

    def test_help_lists_environment_and_exit_statuses(self):
        for subcommand in SUBCOMMANDS:
            output = self.here(subcommand, "--help")[1]
            self.assertIn("\nenvironment:\n  LEASES_DB ", output)
            self.assertIn("\nexit status", output)

    def test_it_says_its_version(self) -> None:
        """It is the library's, where pyproject.toml finds it too."""
        self.assertEqual(self.here("--version"), (0, f"leases {__version__}\n", ""))
        self.assertRegex(__version__, r"\A\d+\.\d+\.\d+\Z")

    def test_a_reader_may_stop_reading(self) -> None:
        self.environment.pop("PYTHONUNBUFFERED", None)
        for words in ("--help",), ("run", "--help"):
            end, other = os.pipe()
            os.close(end)
            process = self.start(*words, stdout=other)
            os.close(other)
            self.assertEqual(process.communicate(timeout=LIMIT)[1], "")
            self.assertEqual(process.returncode, 128 + signal.SIGPIPE)

    def test_a_full_disk_is_told(self) -> None:
        if not os.path.exists("/dev/full"):
            self.skipTest("there is no /dev/full")
        with open("/dev/full", "w", encoding="utf-8") as full:
            process = self.start("--help", stdout=full)
        complained = process.communicate(timeout=LIMIT)[1]
        self.assertEqual((process.returncode, complained.count("\n")), (125, 1), complained)

    def test_usage_errors_never_show_a_password(self):
        url = "postgresql://me:secret@/app?host=/nonexistent"
        for words in (
            ("status", "--db", url),
            ("add", "a", "--db", "host=db password=secret"),
            (f"--db={url}", "status"),
            ("check", url),
        ):
            status, output, errors = self.here(*words)
            self.assertEqual((status, output, os.listdir(self.folder)), (2, "", []))
            self.assertIn("postgresql://", errors)
            self.assertNotIn("secret", errors)

    def test_no_arguments_prints_help(self):
        self.assertEqual(self.here(), (2, self.here("--help")[1], ""))


class MessageTest(CommandTest):
    """What is said when something can't be done."""

    def test_an_error_is_one_plain_line(self) -> None:
        odd = "\x1b]0;owned\x07\n\u202e"
        for words in ("run", odd, odd), ("run", "a", "--output", f"{odd}/b", "true"):
            status, _, complained = self.here(*words)
            self.assertIn(status, (125, 127))
            self.assertEqual((complained.count("\n"), complained[:8]), (1, "leases: "))
            self.assertTrue(complained[:-1].isprintable(), complained)

    def test_it_can_be_told_in_any_encoding(self) -> None:
        self.environment["PYTHONIOENCODING"] = "ascii"
        status, _, complained = self.leases("run", "a", "отчёт")
        self.assertEqual(status, 127)
        self.assertIn(ascii("отчёт"), complained)

    def test_a_status_is_given_also_where_nobody_reads(self) -> None:
        end, other = os.pipe()
        os.close(end)
        self.assertEqual(self.start("run", "a", "no-such", stderr=other).wait(LIMIT), 127)
        os.close(other)

    def test_a_mistake_of_ours_is_none_of_command(self) -> None:
        program = sys.executable, "-c", CHANGED.format("run.hold = None")
        status, _, complained = self.leases("run", "a", "true", program=program)
        self.assertEqual(status, 125)
        self.assertIn("Traceback", complained)

    def test_without_a_database_each_verb_says_so_in_one_line(self) -> None:
        del self.environment["LEASES_DB"]
        given = {"run": ("a", "true"), "work": ("true",), "backup": ("b",), "salvage": ("b",)}
        for verb in SUBCOMMANDS.keys() - {"edit"}:  # works without
            words = given.get(verb, ("a",) if verb in ("add", "cancel", "forget") else ())
            status, told, complained = self.here(verb, *words)
            self.assertEqual((status, told, complained.count("\n")), (2, "", 1), verb)
            self.assertIn("LEASES_DB", complained)
        self.assertEqual(self.here("forget", "--before", "1d")[0], 2)

    def test_an_interrupt_is_no_error(self) -> None:
        with LeaseTable(self.db):
            change = "import leases, signal; leases.reconcile = "
            interrupt = "lambda *_, **__: signal.raise_signal(signal.SIGINT)"
            program = sys.executable, "-c", CHANGED.format(change + interrupt)
            self.assertEqual(self.leases("reconcile", program=program), (-signal.SIGINT, "", ""))

    def test_a_damaged_database_is_named(self) -> None:
        self.db.write_text("no database, however long it is; " * 100)
        status, _, complained = self.here("run", "a", "true")
        self.assertEqual((status, complained.count("\n")), (125, 1))
        self.assertIn(str(self.db), complained)

    def test_where_nothing_is_posix_it_says_so(self) -> None:
        change = "from types import SimpleNamespace; execution.os = SimpleNamespace(name='nt')"
        program = sys.executable, "-c", CHANGED.format(change)
        status, _, complained = self.leases("run", "a", "true", program=program)
        self.assertEqual((status, complained.count("\n")), (125, 1))
        self.assertIn("use leasekit.hold from Python", complained)
        complained = self.leases("edit", "a", "true", program=program)[2]
        self.assertEqual(complained, "leases: edit requires a POSIX system\n")

    def test_without_streams_it_works(self) -> None:
        for closed in "<&-", ">&-", "2>&-":
            program = "sh", "-c", f'exec "$0" -m leasekit "$@" {closed}', sys.executable
            run = "run", "a", "--output", "report.md", "--", "sh", "-c", 'echo a > "$LEASE_OUTPUT"'
            self.assertEqual(self.leases(*run, program=program), (0, "", ""))
            self.assertEqual((self.folder / "report.md").read_text(), "a\n")
            self.assertEqual(self.leases("run", "a", "none", program=program)[0], 127)
