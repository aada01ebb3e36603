"""Behaviour specific to Windows. `.ci/windows` runs these tests under Wine."""

import os
import shutil
import time
import unittest
from unittest import mock

from experiment.adapters.jsonl import split_command
from leasekit import add, edit, hold
from tests.support.commands import CommandTest, patched_leases
from tests.support.holds import write_output
from tests.support.queues import QueueTestCase

windows_only = unittest.skipUnless(os.name == "nt", "it requires Windows")
INVALID_NAMES = "12:30", "x:y", "why?", "a*/b", "a\nb", "report.", ".. /a", "nul", "COM1.txt"


@windows_only
class WindowsOutputTest(QueueTestCase):
    def test_hold_rejects_an_invalid_file_name(self) -> None:
        for name in INVALID_NAMES:
            with self.subTest(name), self.assertRaisesRegex(ValueError, "file name on Windows"):
                hold("job", output=f"{self.folder}/{name}")

    def test_job_with_an_invalid_file_name_does_not_stop_the_worker(self) -> None:
        (self.folder / "out").mkdir()
        add(*INVALID_NAMES, "console", "report")
        failed = self.work(
            lambda held: write_output(held, "new"), output=self.folder / "out/{name}"
        )
        self.assertEqual(failed, list(INVALID_NAMES))
        self.assertCountEqual(os.listdir(self.folder / "out"), ["console", "report"])

    def test_invalid_output_pattern_fails_no_job(self) -> None:
        add("a")
        with self.assertRaisesRegex(ValueError, "file name on Windows"):
            self.work(self.fail, output=self.folder / "{name}?")
        self.assertEqual(self.jobs(), [("a", "open", 0)])

    def test_open_output_file_is_kept_and_the_job_can_be_retried(self) -> None:
        self.file.write_text("old")
        with self.file.open(), self.assertRaises(PermissionError) as caught:
            with hold("job", output=self.file, once=True) as held:
                write_output(held, "new")
        self.assertEqual(self.file.read_text(), "old")
        (kept,) = self.folder.glob(".*/report.md")
        self.assertEqual(kept.read_text(), "new")
        self.assertIn(repr(str(kept)), str(caught.exception))
        self.assertIn(caught.exception.winerror, (5, 32))
        shutil.rmtree(kept.parent)
        self.assert_released("job", self.file_resource)

    def test_publishing_succeeds_once_the_reader_closes_the_file(self) -> None:
        self.file.write_text("old")
        with self.file.open() as reader:
            clock = mock.Mock(wraps=time, sleep=lambda _: reader.close())
            with mock.patch("leasekit.holds.files.publish.time", clock):
                with hold("job", output=self.file) as held:
                    write_output(held, "new")
        self.assertEqual(self.file.read_text(), "new")
        self.assert_released("job", self.file_resource)

    def test_edit_is_unsupported(self) -> None:
        self.assertRaisesRegex(NotImplementedError, "POSIX", edit, self.file)


@windows_only
class WindowsCommandTest(CommandTest):
    def test_subcommands_that_run_a_program_are_unsupported(self) -> None:
        for subcommand in "run", "work", "edit", "effect":
            status, stdout, stderr = self.run_in_process(subcommand, "a", "program")
            self.assertEqual((status, stdout), (125, ""))
            self.assertRegex(stderr, rf"\Aleases: {subcommand} requires a POSIX system.*\n\Z")
        self.assertFalse(self.db.exists())

    def test_administrative_subcommands_work(self) -> None:
        for command, jobs in (
            ("add a", [("open",)]),
            ("cancel a", [("cancelled",)]),
            ("retry a", [("open",)]),
            ("backup copy.db", [("open",)]),
            ("reconcile", [("open",)]),
            ("status", [("open",)]),
            ("cancel a", [("cancelled",)]),
            ("forget a", []),
        ):
            status, _, stderr = self.run_in_process(*command.split())
            self.assertEqual(status, 0, stderr)
            self.assertEqual(self.query("SELECT state FROM leases_queue"), jobs, command)
        self.db = self.folder / "copy.db"
        self.assertEqual(self.query("SELECT name FROM leases_queue"), [("a",)])
        self.assertEqual(self.run_in_process("result", "--db", "copy.db", "a")[0], 75)

    def test_interrupt_exits_with_status_130(self) -> None:
        interrupt = (
            "import signal; from leasekit.queue import api; "
            "api.add = lambda *_, **__: signal.default_int_handler(signal.SIGINT, None)"
        )
        program = patched_leases(interrupt)
        self.assertEqual(self.leases("add", "a", program=program), (130, "", ""))

    def test_process_option_keeps_backslashes(self) -> None:
        self.assertEqual(split_command(r'bin\store.exe "a b\c"'), [r"bin\store.exe", r"a b\c"])
