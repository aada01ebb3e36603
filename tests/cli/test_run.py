"""`leases run`: what COMMAND is given, what becomes of its file, and the exit status.

python3 -m unittest tests.cli.test_run
"""

from __future__ import annotations

import json
import os
import signal
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from typing import Final

from tests.support.commands import CHANGED, CommandTest

SHOW: Final = (sys.executable, "-c", "import json, sys; print(json.dumps(sys.argv[1:]))")
ODD: Final = 'it\'s "odd"\n$(id) {name} ', "-rf", "--once", "--", "", "отчёт 报告", "a=b={name}"
CANCEL_AFTER_RENAME: Final = """
from leasekit import cancel
from leasekit.files.publish import StagedFile
replace = StagedFile.replace
StagedFile.replace = lambda output: (replace(output), cancel("a"))"""


class LateLossTest(CommandTest):
    def test_loss_between_publishing_and_completion_reports_the_published_file(self):
        program = sys.executable, "-c", CHANGED.format(CANCEL_AFTER_RENAME)
        command = "sh", "-c", 'echo new > "$LEASE_OUTPUT"'
        status, _, error = self.leases(
            "run", "a", "--once", "--output", "f", *command, program=program
        )
        self.assertEqual((status, self.read("f")), (76, "new\n"))
        self.assertIn(f"{str(self.folder / 'f')!r} was published", error)
        self.assertEqual(self.stored("SELECT result FROM lease WHERE resource = 'a'"), [(None,)])


class GivenTest(CommandTest):
    """What COMMAND is given."""

    def test_command_knows_name_epoch_and_path(self) -> None:
        told = (
            '[ -e "$LEASE_OUTPUT" ] || echo "$LEASE_NAME $LEASE_EPOCH" > "$LEASE_OUTPUT"; '
            'echo "$LEASE_OUTPUT"'
        )
        folder = self.folder / "$HOME {name}"
        folder.mkdir()
        for epoch, report in enumerate((folder / "the 'report'\n報告.md", Path("-o")), 1):
            words = "run", "a b", f"--output={report}", "--", "sh", "-c", told
            path = Path(self.here(*words)[1].removesuffix("\n"))
            self.assertEqual(path.name, report.name)
            self.assertNotEqual(path.parent, (self.folder / report).parent)
            self.assertEqual((self.folder / report).read_text(), f"a b {epoch}\n")

    def test_words_arrive_as_they_were_typed(self) -> None:
        for name in (*ODD[:3], ODD[5]):
            status, told, complained = self.leases("run", "-q", "--", name, "--", *SHOW, *ODD)
            self.assertEqual((status, json.loads(told), complained), (0, list(ODD), ""))

    def test_placeholders_stand_for_whole_words(self) -> None:
        given = "{name}", "to={name}", "{name}s", "a={name}=b", "x{output}", "--to={output}"
        told = self.here("run", "--output", "o", "n", "--ttl", "9", "--", *SHOW, *given)[1]
        *words, path = json.loads(told)
        self.assertEqual(words, ["n", "to=n", "{name}s", "a={name}=b", "x{output}"])
        self.assertRegex(path, r"^--to=/.*/\.o\.leases-[^/]+/o$")

    def test_a_run_inside_another_has_no_path_of_its(self) -> None:
        inner = """exec "$0" -m leasekit run b -- sh -c 'echo "${LEASE_OUTPUT-none}"'"""
        status, told, _ = self.here(
            "run", "a", "--output", "o", "--", "sh", "-c", inner, sys.executable
        )
        self.assertEqual((status, told), (125, "none\n"))

    def test_streams_and_descriptors_go_through(self) -> None:
        status, told, complained = self.here("run", "a", "sh", "-c", "cat; echo b >&2", typed="a")
        self.assertEqual((status, told, complained), (0, "a", "b\n"))
        end, other = os.pipe()
        os.write(other, b"inherited")
        os.close(other)
        told = self.leases("run", "a", "cat", f"/dev/fd/{end}", pass_fds=[end])[1]
        os.close(end)
        self.assertEqual(told, "inherited")

    def test_a_script_needs_no_first_line(self) -> None:
        script = self.folder / "bin" / "a script"
        script.parent.mkdir()
        script.write_text('echo "$@"\n')
        script.chmod(0o755)
        self.environment["PATH"] += f":{script.parent}"
        for name in "bin/a script", "a script":
            self.assertEqual(self.here("run", "a", name, "b  c"), (0, "b  c\n", ""))

    def test_a_program_that_is_not_found_may_be_beside_one(self) -> None:
        (self.folder / "make-it").write_text("echo a\n")
        for name, told in (
            ("make-it", "in $PATH; did you mean './make-it'?"),
            ("", "'' was not found"),
            ("date > out", "to run a shell command, use: sh -c 'date > out'"),
        ):
            status, _, complained = self.here("run", "a", name)
            self.assertEqual((status, complained.count("\n")), (127, 1))
            self.assertIn(told, complained)


class EndTest(CommandTest):
    """What becomes of the file, and the exit status."""

    def setUp(self) -> None:
        super().setUp()
        self.report = self.folder / "report.md"
        self.report.write_text("old")

    def run_for_file(self, *words: str) -> tuple[int, str]:
        status, _, complained = self.here("run", "a", "--output", "report.md", *words)
        self.assertEqual([p.name for p in self.folder.glob(".report*")], [])
        return status, complained

    def test_only_success_publishes(self) -> None:
        write = 'echo new > "$LEASE_OUTPUT"; '
        for ending, status in (("exit 3", 3), ("kill -TERM $$", 143), ("kill -KILL $$", 137)):
            self.assertEqual(self.run_for_file("sh", "-c", write + ending), (status, ""))
            self.assertEqual(self.report.read_text(), "old")
        self.assertEqual(self.run_for_file("sh", "-c", write), (0, ""))
        self.assertEqual(self.report.read_text(), "new\n")

    def test_success_without_a_file_shows_how(self) -> None:
        status, complained = self.run_for_file("true")
        self.assertEqual(status, 125)
        self.assertRegex(complained, r"""^leases: .* sh -c '\.\.\. > "\$LEASE_OUTPUT"'\n$""")
        self.assertEqual(self.report.read_text(), "old")

    def test_what_is_no_file_is_not_published(self) -> None:
        status, complained = self.run_for_file("mkdir", "{output}")
        self.assertEqual((status, complained.count("\n")), (125, 1))
        self.assertEqual(self.report.read_text(), "old")

    def test_a_command_that_cannot_be_run(self) -> None:
        wrong = self.folder / "wrong"
        wrong.write_text("#!/no/such/shell\n")
        wrong.chmod(0o755)
        for command, status in (("no-such-command", 127), ("./report.md", 126), ("./wrong", 126)):
            found, _, complained = self.here("run", "a", command)
            self.assertEqual((found, complained.count("\n")), (status, 1), complained)
            self.assertIn(command, complained)

    def test_a_status_counts_more_than_a_database_that_is_gone(self) -> None:
        gone = f"rm '{self.db}'*; mkdir '{self.db}'; exit 4"
        found = self.here("run", "a", "--", "sh", "-c", gone)
        self.assertEqual(found, (4, "", ""))

    def test_once_is_for_ever_after_a_success(self) -> None:
        for command, status, told in (
            ("exit 4", 4, ""),
            ("echo worked", 0, "worked\n"),
            ("echo again", 0, ""),
        ):
            found = self.here("run", "a", "--once", "-q", "--", "sh", "-c", command)
            self.assertEqual(found, (status, told, ""))
        self.assertEqual(self.here("run", "a", "true"), (0, "", "leases: 'a' is already done\n"))
        self.assertEqual(self.here("reconcile", "-q"), (0, "", ""))


class RivalTest(CommandTest):
    """Two who want the same."""

    def hold(self, *words: str) -> subprocess.Popen[str]:
        """Start a run that ends once there is a file `go`, with the status that is in it."""
        wait = "echo > begun; until read status < go; do sleep 0.02; done 2> /dev/null; "
        for old in "begun", "go":
            (self.folder / old).unlink(missing_ok=True)
        process = self.start("run", *words, "--", "sh", "-c", wait + 'exit "$status"')
        self.read("begun")
        return process

    def test_who_comes_second_is_told_who_holds_it(self) -> None:
        holder = self.hold("a\x1b[2J", "--output", "report.md")
        for words, held in (
            (("a\x1b[2J",), r"'a\\x1b\[2J'"),
            (("b", "--output", "./report.md"), "report.md"),
        ):
            status, told, complained = self.here("run", *words, "echo", "worked")
            self.assertEqual((status, told), (75, ""))
            self.assertRegex(
                complained, rf"^leases: .*{held}.*{holder.pid}.* until [-0-9]+ [:0-9]+\n$"
            )
            self.assertEqual(self.here("run", "-q", *words, "echo", "worked"), (75, "", ""))

    def test_who_waits_gets_it(self) -> None:
        self.hold("a")
        waiting = self.start("run", "a", "--wait", "1m", "echo", "worked")
        assert waiting.stderr
        self.assertRegex(waiting.stderr.readline(), "^leases: 'a' is held by .*; waiting\n$")
        (self.folder / "go").write_text("0\n")
        self.assertEqual(waiting.communicate(timeout=30), ("worked\n", ""))

    def test_a_lost_lease_says_so_also_after_a_failure(self) -> None:
        for status in "0", "1":
            holder = self.hold("a", "--ttl", "0.2")
            self.stop(holder)
            self.assertEqual(self.here("run", "a", "--wait", "9", "-q", "true"), (0, "", ""))
            (self.folder / "go").write_text(f"{status}\n")
            holder.send_signal(signal.SIGCONT)
            complained = holder.communicate(timeout=30)[1]
            self.assertEqual((holder.returncode, complained.count("\n")), (76, 1))

    def test_a_loss_is_one_before_it_was_noticed(self) -> None:
        report = "--output", "report.md"
        for status in "0", "1":
            holder = self.hold("a", *report, "--ttl", "1h")
            with closing(sqlite3.connect(self.db, timeout=30)) as plain, plain:
                plain.execute("UPDATE lease SET deadline = 0")
            copy = "cp", "/dev/null", "{output}"
            self.assertEqual(self.here("run", "a", *report, *copy), (0, "", ""))
            (self.folder / "go").write_text(f"{status}\n")
            complained = holder.communicate(timeout=30)[1]
            self.assertEqual((holder.returncode, complained.count("\n")), (76, 1), complained)

    def test_a_command_may_take_so_long(self) -> None:
        status, _, complained = self.here("run", "a", "--limit", "0.2", "sleep", "60")
        self.assertEqual(status, 124)
        self.assertRegex(complained, "^leases: 'a' .* 0.2 s; nothing was published\n$")
