"""`leases run`: COMMAND's environment, publishing, exit statuses and contention."""

import json
import os
import signal
import sqlite3
import subprocess
import sys
import unittest
from contextlib import closing
from pathlib import Path
from typing import Final
from unittest import mock

from tests.support.commands import LEASES, TIMEOUT_SECONDS, CommandTest, patched_leases
from tests.support.settings import encodable, make_executable
from tests.support.slow import slow
from tests.support.sqlite_only import sqlite_only

PRINT_ARGV: Final = (sys.executable, "-c", "import json, sys; print(json.dumps(sys.argv[1:]))")
SPECIAL_NAMES: Final = 'it\'s "odd"\n$(id) {name} ', "-rf", "--once", "отчёт 报告"
SPECIAL_ARGUMENTS: Final = *SPECIAL_NAMES, "--", "", "a=b='{name}'"
CANCEL_AFTER_RENAME: Final = """
from leasekit import cancel
from leasekit.holds.files.publish import StagedFile
def replace_then_cancel(staged, replace=StagedFile.replace):
    replace(staged)
    cancel("a")
StagedFile.replace = replace_then_cancel"""


class LateLossTest(CommandTest):
    @slow
    def test_loss_between_publishing_and_completion_reports_the_published_file(self):
        program = patched_leases(CANCEL_AFTER_RENAME)
        command = "sh", "-c", 'echo new > "$LEASE_OUTPUT"'
        status, _, stderr = self.leases(
            "run", "a", "--once", "--output", "f", *command, program=program
        )
        self.assertEqual((status, self.wait_for_text("f")), (76, "new\n"))
        self.assertIn(f"{str(self.folder / 'f')!r} was published", stderr)
        self.assertEqual(self.query("SELECT result FROM lease WHERE resource = 'a'"), [(None,)])


class InvocationTest(CommandTest):
    """How COMMAND is found, and the arguments, variables and descriptors that it receives."""

    def test_environment_has_the_name_epoch_and_staged_path(self) -> None:
        script = (
            '[ -e "$LEASE_OUTPUT" ] || echo "$LEASE_NAME $LEASE_EPOCH" > "$LEASE_OUTPUT"; '
            'echo "$LEASE_OUTPUT"'
        )
        folder = self.folder / "$HOME {name}"
        folder.mkdir()
        for epoch, report in enumerate(
            (folder / encodable("the 'report'\n報告.md"), Path("-o")), 1
        ):
            argv = "run", "a b", f"--output={report}", "--", "sh", "-c", script
            path = Path(self.run_in_process(*argv)[1].removesuffix("\n"))
            self.assertEqual(path.name, report.name)
            self.assertNotEqual(path.parent, (self.folder / report).parent)
            self.assertEqual((self.folder / report).read_text(), f"a b {epoch}\n")

    @slow
    def test_arguments_are_passed_verbatim(self) -> None:
        for name in SPECIAL_NAMES:
            status, stdout, stderr = self.run_in_process(
                "run", "-q", "--", name, "--", *PRINT_ARGV, *SPECIAL_ARGUMENTS
            )
            self.assertEqual((status, json.loads(stdout), stderr), (0, list(SPECIAL_ARGUMENTS), ""))

    def test_placeholder_is_substituted_as_a_whole_argument_or_value(self) -> None:
        arguments = "{name}", "to={name}", "--to={output}"
        stdout = self.run_in_process(
            "run", "--output", "o", "n", "--ttl", "9", "--", *PRINT_ARGV, *arguments
        )[1]
        *argv, path = json.loads(stdout)
        self.assertEqual(argv, ["n", "to=n"])
        self.assertRegex(path, r"^--to=/.*/\.o\.leases-[^/]+/o$")

    def test_once_refuses_a_name_that_no_shell_has_expanded(self) -> None:
        self.assertEqual(self.run_in_process("run", "dump/$(date)", "--once", "true")[0], 2)
        self.assertEqual(self.run_in_process("run", "dump/$(date)", "true")[0], 0)

    @slow
    @unittest.skipUnless(sys.platform == "linux", "it requires /proc")
    def test_command_gets_the_locale_that_leases_was_given(self) -> None:
        base = {k: v for k, v in self.environment.items() if not k.startswith(("LC_", "LANG"))}
        script = 'echo "${LC_CTYPE-unset}"'
        for given in {}, {"LC_CTYPE": "C"}, {"LC_CTYPE": "C.UTF-8"}:
            effect = *LEASES, "effect", "step", "sh", "-c", script
            for argv in ("run", "a", "sh", "-c", script), ("run", str(given), "--once", *effect):
                stdout = self.leases(*argv, env=base | given)[1]
                self.assertEqual(stdout, given.get("LC_CTYPE", "unset") + "\n")

    @slow
    def test_nested_run_does_not_inherit_lease_output(self) -> None:
        inner = """exec "$0" -m leasekit run b -- sh -c 'echo "${LEASE_OUTPUT-none}"'"""
        status, stdout, _ = self.run_in_process(
            "run", "a", "--output", "o", "--", "sh", "-c", inner, sys.executable
        )
        self.assertEqual((status, stdout), (125, "none\n"))

    @slow
    def test_streams_and_descriptors_are_inherited(self) -> None:
        status, stdout, stderr = self.run_in_process(
            "run", "a", "sh", "-c", "cat; echo b >&2", stdin_text="a"
        )
        self.assertEqual((status, stdout, stderr), (0, "a", "b\n"))
        read_fd, write_fd = os.pipe()
        os.write(write_fd, b"inherited")
        os.close(write_fd)
        stdout = self.leases("run", "a", "cat", f"/dev/fd/{read_fd}", pass_fds=[read_fd])[1]
        os.close(read_fd)
        self.assertEqual(stdout, "inherited")

    def test_script_without_a_shebang_is_run(self) -> None:
        script = self.folder / "bin" / "a script"
        script.parent.mkdir()
        script.write_text('echo "$@"\n')
        make_executable(script)
        self.environment["PATH"] += f":{script.parent}"
        for name in "bin/a script", "a script":
            self.assertEqual(self.run_in_process("run", "a", name, "b  c"), (0, "b  c\n", ""))

    def test_shell_gets_the_path_of_a_script_from_an_old_c_library(self) -> None:
        def spawn_as_old_glibc(program, argv, *arguments, spawn=os.posix_spawnp, **options):
            return spawn("/bin/sh", ["sh", program, *argv[1:]], *arguments, **options)

        with mock.patch("os.posix_spawnp", spawn_as_old_glibc):
            self.test_script_without_a_shebang_is_run()

    def test_search_continues_after_a_script_whose_interpreter_is_missing(self) -> None:
        script = self.folder / "echo"
        script.write_text("#!/no/such/interpreter\n")
        make_executable(script)
        self.environment["PATH"] = f"{self.folder}:{self.environment['PATH']}"
        self.assertEqual(self.run_in_process("run", "a", "echo", "b"), (0, "b\n", ""))

    def test_command_not_found_error_suggests_a_fix(self) -> None:
        (self.folder / "make-it").write_text("echo a\n")
        for name, hint in (
            ("make-it", "in $PATH; did you mean './make-it'?"),
            ("", "'' was not found"),
            ("date > out", "to run a shell command, use: sh -c 'date > out'"),
        ):
            status, _, stderr = self.run_in_process("run", "a", name)
            self.assertEqual((status, stderr.count("\n")), (127, 1))
            self.assertIn(hint, stderr)


class OutcomeTest(CommandTest):
    """The exit status, and whether the output is published."""

    def setUp(self) -> None:
        super().setUp()
        self.report = self.folder / "report.md"
        self.report.write_text("old")

    def run_with_output(self, *argv: str) -> tuple[int, str]:
        status, _, stderr = self.run_in_process("run", "a", "--output", "report.md", *argv)
        self.assertEqual([path.name for path in self.folder.glob(".report*")], [])
        return status, stderr

    def test_only_success_publishes(self) -> None:
        write = 'echo new > "$LEASE_OUTPUT"; '
        for ending, status in (("exit 3", 3), ("kill -TERM $$", 143), ("kill -KILL $$", 137)):
            self.assertEqual(self.run_with_output("sh", "-c", write + ending), (status, ""))
            self.assertEqual(self.report.read_text(), "old")
        self.assertEqual(self.run_with_output("sh", "-c", write), (0, ""))
        self.assertEqual(self.report.read_text(), "new\n")

    def test_missing_output_error_shows_how_to_write_it(self) -> None:
        status, stderr = self.run_with_output("true")
        self.assertEqual(status, 125)
        self.assertRegex(stderr, r"""^leases: .* sh -c '\.\.\. > "\$LEASE_OUTPUT"'\n$""")
        self.assertEqual(self.report.read_text(), "old")

    def test_directory_is_not_published(self) -> None:
        status, stderr = self.run_with_output("mkdir", "{output}")
        self.assertEqual((status, stderr.count("\n")), (125, 1))
        self.assertEqual(self.report.read_text(), "old")

    def test_unrunnable_command_exits_126_or_127(self) -> None:
        script = self.folder / "wrong"
        script.write_text("#!/no/such/shell\n")
        make_executable(script)
        for command, expected in (("no-such-command", 127), ("./report.md", 126), ("./wrong", 126)):
            status, _, stderr = self.run_in_process("run", "a", command)
            self.assertEqual((status, stderr.count("\n")), (expected, 1), stderr)
            self.assertIn(command, stderr)

    @sqlite_only
    def test_exit_status_is_kept_if_the_database_disappears(self) -> None:
        script = f"rm '{self.db}'*; mkdir '{self.db}'; exit 4"
        result = self.run_in_process("run", "a", "--", "sh", "-c", script)
        self.assertEqual(result, (4, "", ""))

    def test_once_skips_the_command_after_its_first_success(self) -> None:
        for command, status, stdout in (
            ("exit 4", 4, ""),
            ("echo worked", 0, "worked\n"),
            ("echo again", 0, ""),
        ):
            result = self.run_in_process("run", "a", "--once", "-q", "--", "sh", "-c", command)
            self.assertEqual(result, (status, stdout, ""))
        status, _, stderr = self.run_in_process("run", "a", "-q", "true")
        self.assertEqual((status, "already done; pass --once" in stderr), (125, True))
        self.assertEqual(self.run_in_process("reconcile", "-q"), (0, "", ""))


@slow
class ContentionTest(CommandTest):
    """Two processes compete for one name or output file."""

    def start_holder(self, *argv: str) -> subprocess.Popen[str]:
        """Start a run that waits for the file `go`, and exits with the status written there."""
        wait = "echo > begun; until read status < go; do sleep 0.02; done 2> /dev/null; "
        for marker in "begun", "go":
            (self.folder / marker).unlink(missing_ok=True)
        process = self.start("run", *argv, "--", "sh", "-c", wait + 'exit "$status"')
        self.wait_for_text("begun")
        return process

    def test_held_lease_exits_75_and_names_the_holder(self) -> None:
        holder = self.start_holder("a\x1b[2J", "--output", "report.md")
        for argv, resource_pattern in (
            (("a\x1b[2J",), r"'a\\x1b\[2J'"),
            (("b", "--output", "./report.md"), "report.md"),
        ):
            status, stdout, stderr = self.run_in_process("run", *argv, "echo", "worked")
            self.assertEqual((status, stdout), (75, ""))
            self.assertRegex(
                stderr, rf"^leases: .*{resource_pattern}.*{holder.pid}.* until [-0-9]+ [:0-9]+\n$"
            )
            self.assertEqual(
                self.run_in_process("run", "-q", *argv, "echo", "worked"), (75, "", "")
            )

    def test_waiter_runs_after_the_holder_exits(self) -> None:
        self.start_holder("a")
        waiter = self.start("run", "a", "--wait", "1m", "echo", "worked")
        self.assertRegex(waiter.stderr.readline(), "^leases: 'a' is held by .*; waiting\n$")
        (self.folder / "go").write_text("0\n")
        self.assertEqual(waiter.communicate(timeout=TIMEOUT_SECONDS), ("worked\n", ""))

    def test_lost_lease_exits_76_even_if_the_command_failed(self) -> None:
        for status in "0", "1":
            holder = self.start_holder("a", "--ttl", "0.2")
            self.suspend(holder)
            self.assertEqual(
                self.run_in_process("run", "a", "--wait", "9", "-q", "true"), (0, "", "")
            )
            (self.folder / "go").write_text(f"{status}\n")
            holder.send_signal(signal.SIGCONT)
            stderr = holder.communicate(timeout=TIMEOUT_SECONDS)[1]
            self.assertEqual((holder.returncode, stderr.count("\n")), (76, 1))

    @sqlite_only
    def test_loss_between_renewals_is_detected_at_exit(self) -> None:
        report = "--output", "report.md"
        for status in "0", "1":
            holder = self.start_holder("a", *report, "--ttl", "1h")
            with (
                closing(sqlite3.connect(self.db, timeout=TIMEOUT_SECONDS)) as connection,
                connection,
            ):
                connection.execute("UPDATE lease SET deadline = 0")
            copy = "cp", "/dev/null", "{output}"
            exit_status, stdout, stderr = self.run_in_process("run", "a", *report, *copy)
            self.assertEqual((exit_status, stdout, stderr), (0, "", ""))
            (self.folder / "go").write_text(f"{status}\n")
            stderr = holder.communicate(timeout=TIMEOUT_SECONDS)[1]
            self.assertEqual((holder.returncode, stderr.count("\n")), (76, 1), stderr)

    def test_exceeding_the_limit_exits_124(self) -> None:
        status, _, stderr = self.run_in_process("run", "a", "--limit", "0.2", "sleep", "60")
        self.assertEqual(status, 124)
        self.assertRegex(stderr, "^leases: 'a' .* 0.2 s; nothing was published\n$")
