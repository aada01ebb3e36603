"""The helper processes of `leases`: they need no shell, and notice a SIGTERM to every process."""

import errno
import os
import shlex
import signal
import sys
import unittest
from contextlib import suppress
from pathlib import Path
from unittest import mock

from tests.cli.support import QueueCommandTestCase
from tests.support.commands import LEASES, TIMEOUT_SECONDS, Terminal, patched_leases
from tests.support.slow import slow

# After SIGTERM, this loses its second line and exits with status 0.
SCRIPT = """trap : TERM
echo first > "$LEASE_OUTPUT"
sh -c 'echo $PPID > begun; until [ -e go ]; do sleep 0.02; done; echo second' >> "$LEASE_OUTPUT"
exit 0"""
OUTPUT = "--grace", "1h", "--output"


def list_session(leader):
    """Return the PIDs in a session, starting with its leader."""
    pids = [leader]
    for pid in sorted(int(name) for name in os.listdir("/proc") if name.isdigit()):
        with suppress(OSError):
            if pid != leader and os.getsid(pid) == leader:
                pids.append(pid)
    return pids


def is_witness(pid):
    with suppress(OSError):
        return b"WITNESS" in Path(f"/proc/{pid}/cmdline").read_bytes()
    return False


@slow
@unittest.skipUnless(sys.platform == "linux", "it requires /proc")
class SigtermToAllTest(QueueCommandTestCase):
    def setUp(self):
        super().setUp()
        self.output = self.folder / "out"
        self.output.write_text("old\n")
        self.run_in_process("add", "out")

    def start_script(self, script, *argv, **options):
        (self.folder / "begun").unlink(missing_ok=True)
        process = self.start(*argv, "--", "sh", "-c", script, **options)
        self.addCleanup((self.folder / "go").touch)
        self.wait_for_text("begun")
        return process

    def stop_as_systemd(self, process):
        leader, *others = list_session(process.pid)
        for pid in leader, *sorted(others, key=is_witness, reverse=True):  # PIDs can wrap around
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)
        return process.communicate(timeout=TIMEOUT_SECONDS)[1]

    def test_run_work_and_edit_publish_nothing(self):
        for argv, status in (
            (("run", "a", *OUTPUT, "out"), 125),
            (("work", *OUTPUT, "{name}"), -signal.SIGTERM),
            (("edit", "out", "--grace", "1h"), 125),
        ):
            process = self.start_script(SCRIPT, *argv)
            self.assertIn("KillMode=mixed", self.stop_as_systemd(process))
            self.assertEqual((process.returncode, self.output.read_text()), (status, "old\n"))
        self.assertEqual(self.jobs(), [("out", "given up", 1)])

    def test_output_of_an_awaited_background_process_is_not_published(self):
        script = f"(while kill -0 $$ 2> /dev/null; do sleep 0.02; done; {SCRIPT}) &"
        program = patched_leases("child.WRITER_WAIT_SECONDS = 1000")
        process = self.start_script(script, "run", "a", *OUTPUT, "out", program=program)
        self.stop_as_systemd(process)
        self.assertEqual((process.returncode, self.output.read_text()), (125, "old\n"))

    def test_kill_of_a_terminals_job_publishes_nothing(self):
        (self.folder / "script").write_text(SCRIPT)
        self.addCleanup((self.folder / "go").touch)
        terminal = Terminal(self)
        terminal.run(shlex.join([*LEASES, "run", "a", *OUTPUT, "out", "sh", "script"]) + " &")
        self.wait_for_text("begun")
        self.assertIn("status 125", terminal.run("kill %1; wait $!; echo status $?"))
        self.assertEqual(self.output.read_text(), "old\n")

    def test_helper_that_was_killed_earlier_fails_no_job(self):
        self.run_in_process("add", "first", "--priority", "1")
        first = "echo > begun; until [ -e next ] || [ -e go ]; do sleep 0.02; done"
        script = f'[ $LEASE_NAME = out ] || {{ {first}; : > "$LEASE_OUTPUT"; exit; }}; {SCRIPT}'
        worker = self.start_script(script, "work", *OUTPUT, "{name}")
        (witness,) = filter(is_witness, list_session(worker.pid))
        os.kill(witness, signal.SIGTERM)
        (self.folder / "begun").unlink()
        (self.folder / "next").touch()
        self.wait_for_text("begun")
        worker.terminate()
        (self.folder / "go").touch()
        worker.communicate(timeout=TIMEOUT_SECONDS)
        self.assertEqual(self.jobs(), [("out", "done", 1), ("first", "done", 1)])


@unittest.skipUnless(os.name == "posix", "commands require POSIX")
class MissingProgramTest(QueueCommandTestCase):
    def remove(self, is_missing):
        """Let the programs that `is_missing` selects fail to start."""
        for name in "posix_spawn", "posix_spawnp":
            spawn = getattr(os, name)

            def spawn_unless_missing(path, *arguments, spawn=spawn, **options):
                return spawn("/missing" if is_missing(path) else path, *arguments, **options)

            self.enterContext(mock.patch.object(os, name, spawn_unless_missing))

    @slow
    def test_run_work_and_edit_need_no_shell(self):
        self.remove(lambda path: os.path.basename(path) == "sh")
        self.run_in_process("add", "job")
        for argv in ("run", "a", "--once"), ("work",), ("edit", "plan.md"):
            self.assertEqual(self.run_in_process(*argv, "--grace", "5", "true"), (0, "", ""))
        self.assertIn(("job", "done", 1), self.jobs())

    def test_script_that_needs_the_shell_stops_the_worker_and_costs_no_attempt(self):
        def spawn(path, *_, **__):
            code = errno.ENOENT if path == "/bin/sh" else errno.ENOEXEC
            raise OSError(code, os.strerror(code))

        self.run_in_process("add", "job")
        with mock.patch("os.posix_spawnp", spawn):
            status, _, stderr = self.run_in_process("work", "./script")
        self.assertEqual((status, self.jobs()), (126, [("job", "open", 0)]))
        self.assertIn("no #! line", stderr)

    def test_worker_whose_helper_cannot_start_costs_no_attempt(self):
        self.remove(lambda path: path == os.path.realpath(sys.executable))
        self.run_in_process("add", "job")
        status = self.run_in_process("work", "--attempts", "1", "true")[0]
        self.assertEqual((status, self.jobs()), (125, [("job", "open", 0)]))
