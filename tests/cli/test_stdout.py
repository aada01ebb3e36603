"""--stdout makes the standard output of a command its output file."""

import os

from tests.cli.support import QueueCommandTestCase
from tests.support.commands import LEASES
from tests.support.settings import make_executable
from tests.support.slow import slow

RUN = "run", "a", "--output", "out/a", "--stdout", "--"
WORK = "work", "--output", "out/{name}", "--stdout", "--attempts", "1"


class StdoutTest(QueueCommandTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.directory = self.folder / "out"
        self.directory.mkdir()

    def files(self) -> dict[str, bytes]:
        return {path.name: path.read_bytes() for path in self.directory.iterdir()}

    def test_run_publishes_only_standard_output(self) -> None:
        script = r"printf 'caf\351\r\n'; echo note >&2"
        self.assertEqual(self.run_in_process(*RUN, "sh", "-c", script), (0, "", "note\n"))
        self.assertEqual(self.files(), {"a": b"caf\xe9\r\n"})

    def test_empty_output_replaces_the_file_and_keeps_its_mode(self) -> None:
        path = self.directory / "a"
        path.write_text("old")
        path.chmod(0o640)
        self.assertEqual(self.run_in_process(*RUN, "true"), (0, "", ""))
        self.assertEqual((self.files(), path.stat().st_mode & 0o777), ({"a": b""}, 0o640))

    def test_new_file_has_the_mode_that_a_shell_would_give_it(self) -> None:
        self.addCleanup(os.umask, os.umask(0o027))
        self.run_in_process(*RUN, "true")
        self.assertEqual((self.directory / "a").stat().st_mode & 0o777, 0o640)

    def test_failed_run_publishes_nothing(self) -> None:
        (self.directory / "a").write_text("old")
        for command, expected in (
            (("sh", "-c", "echo partial; exit 3"), 3),
            (("sh", "-c", "echo partial; kill -KILL $$"), 137),
            (("no-such-command",), 127),
        ):
            self.assertEqual(self.run_in_process(*RUN, *command)[:2], (expected, ""))
            self.assertEqual(self.files(), {"a": b"old"})

    @slow
    def test_output_of_a_background_process_is_included(self) -> None:
        self.run_in_process(*RUN, "sh", "-c", "echo first; (sleep 0.1; echo second) &")
        self.assertEqual(self.files(), {"a": b"first\nsecond\n"})

    def test_script_without_an_interpreter_line_is_redirected(self) -> None:
        script = self.folder / "script"
        script.write_text("echo text\n")
        make_executable(script)
        self.assertEqual(self.run_in_process(*RUN, "./script"), (0, "", ""))
        self.assertEqual(self.files(), {"a": b"text\n"})

    def test_work_publishes_the_output_of_each_job_that_succeeds(self) -> None:
        self.run_in_process("add", "a", "bad", "c")
        script = 'echo "$LEASE_NAME"; [ "$LEASE_NAME" != bad ]'
        self.assertEqual(self.run_in_process(*WORK, "-j3", "sh", "-c", script)[:2], (123, ""))
        self.assertEqual(self.files(), {"a": b"a\n", "c": b"c\n"})

    @slow
    def test_worker_needs_no_standard_streams_of_its_own(self) -> None:
        self.run_in_process("add", "a")
        program = "sh", "-c", 'exec "$@" <&- >&-', "sh", *LEASES
        self.assertEqual(self.leases(*WORK, "echo", "text", program=program), (0, "", ""))
        self.assertEqual(self.files(), {"a": b"text\n"})

    def test_stdout_requires_output(self) -> None:
        self.run_in_process("add", "a")
        for argv in ("run", "a"), ("work",):
            self.assertEqual(self.run_in_process(*argv, "--stdout", "echo", "ran")[:2], (2, ""))
        self.assertEqual(self.jobs(), [("a", "open", 0)])
