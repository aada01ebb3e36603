"""COMMAND exits while a process that it started is still writing the output."""

import os
import shlex
import signal
import sys
import unittest

from tests.support.commands import LEASES, TIMEOUT_SECONDS, CommandTest, Terminal, patched_leases
from tests.support.slow import slow

SHORT_WRITER_WAIT = patched_leases("child.WRITER_WAIT_SECONDS = 0.2")
LONG_WRITER_WAIT = patched_leases("child.WRITER_WAIT_SECONDS = 1000")
RUN = "run", "a", "--output", "out"
OPEN = 'exec > "$LEASE_OUTPUT"; echo first'
WRITE = 'echo first > "$LEASE_OUTPUT"'
APPEND = 'echo last >> "$LEASE_OUTPUT"'
IDLE = "while :; do sleep 0.02; done"


def background(before_exit, after_exit, launcher=""):
    """Return a COMMAND whose background process acts before and after COMMAND's exit."""
    wait = "while kill -0 $0 2> /dev/null; do sleep 0.02; done"
    script = f"{before_exit}; touch ready; {wait}; {after_exit}"
    parent = f'{launcher} sh -c "$0" $$ & until rm ready 2> /dev/null; do sleep 0.02; done'
    return "--", "sh", "-c", parent, script


@slow
@unittest.skipUnless(sys.platform == "linux", "it requires /proc")
class BackgroundWriterTest(CommandTest):
    def setUp(self):
        super().setUp()
        self.output = self.folder / "out"
        self.output.write_text("old\n")

    def test_run_work_and_edit_wait_for_the_writer(self):
        self.run_in_process("add", "out")
        for subcommand in RUN, ("work", "--output", "{name}"), ("edit", "out"):
            self.output.write_text("old\n")
            result = self.leases(*subcommand, *background(OPEN, "sleep 0.2; echo last"))
            self.assertEqual((result, self.output.read_text()), ((0, "", ""), "first\nlast\n"))

    def test_writer_in_another_session_is_awaited(self):
        command = background(OPEN, f"sleep 0.3; {APPEND}", "setsid")
        self.assertEqual(self.leases(*RUN, *command), (0, "", ""))
        self.assertEqual(self.output.read_text(), "first\nlast\n")

    def test_writer_in_a_terminal_is_awaited(self):
        command = shlex.join([*LEASES, *RUN, *background(WRITE, f"sleep 0.3; {APPEND}")])
        (self.folder / "script").write_text(f"{command} | cat")
        self.assertEqual(Terminal(self).run("sh script; cat out"), "first\r\nlast\r\n")

    def test_output_of_a_terminated_writer_is_not_published(self):
        for writer, launcher in (OPEN, ""), (WRITE, ""), (OPEN, "setsid"):
            with self.subTest(writer):
                idle = 'exec 2>&-; while [ -e "$LEASE_OUTPUT" ]; do sleep 0.02; done'
                command = background(writer, idle, launcher)
                status, _, stderr = self.leases(*RUN, "--once", *command, program=SHORT_WRITER_WAIT)
                self.assertEqual((status, self.output.read_text()), (125, "old\n"))
                self.assertIn("left processes running", stderr)

    def test_terminated_writer_fails_its_job(self):
        self.run_in_process("add", "out")
        argv = "work", "--attempts", "1", "--output", "{name}", *background(OPEN, IDLE)
        self.assertEqual(self.leases(*argv, program=SHORT_WRITER_WAIT)[0], 123)
        self.assertEqual(self.output.read_text(), "old\n")

    def test_background_process_is_awaited_without_an_output_file(self):
        program = patched_leases("child.BACKGROUND_WAIT_SECONDS = 1000")
        command = background(":", "sleep 0.2; echo finished")
        self.assertEqual(self.leases("run", "a", *command, program=program), (0, "finished\n", ""))

    def test_signal_ends_the_wait(self):
        process = self.start(
            *RUN, *background(OPEN, f"echo > waiting; {IDLE}"), program=LONG_WRITER_WAIT
        )
        self.wait_for_text("waiting")
        os.kill(process.pid, signal.SIGTERM)
        process.communicate(timeout=TIMEOUT_SECONDS)
        self.assertEqual((process.returncode, self.output.read_text()), (-signal.SIGTERM, "old\n"))

    def test_limit_ends_the_wait(self):
        status = self.leases(
            *RUN, "--limit", "0.5", *background(OPEN, IDLE), program=LONG_WRITER_WAIT
        )[0]
        self.assertEqual((status, self.output.read_text()), (124, "old\n"))
