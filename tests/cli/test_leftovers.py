"""Which processes may outlive a successful COMMAND, with and without --allow-background."""

import os
import shlex
import shutil
import signal
import sys
import unittest
from contextlib import suppress
from pathlib import Path

from leasekit.cli.process.leftovers import are_idle
from tests.cli.support import QueueCommandTestCase
from tests.support.commands import PATCHED_MAIN, TIMEOUT_SECONDS, Terminal, patched_leases
from tests.support.slow import slow

NO_WAIT = "child.BACKGROUND_WAIT_SECONDS = child.WRITER_WAIT_SECONDS = 0"
HIDE_PROC = "from leasekit.cli.process import process_table; process_table._list_pids = list"
# Leaves {0} running, and adds its PID to `left`.
LEAVE = """{0} {1} 2> /dev/null & echo $! >> left
until grep -q '({0})' /proc/$!/stat; do sleep 0.01; done"""
LEAVE_SLEEP = LEAVE.format("sleep", "100")
LEAVE_TAIL = LEAVE.format("tail", "-f /dev/null > /dev/null")


@unittest.skipUnless(sys.platform == "linux", "it requires /proc")
class LeftoverTestCase(QueueCommandTestCase):
    def setUp(self):
        super().setUp()
        self.addCleanup(self.kill_leftovers)

    def leftovers(self):
        running = []
        with suppress(FileNotFoundError):
            for pid in (self.folder / "left").read_text().split():
                with suppress(OSError):
                    if ") Z" not in Path(f"/proc/{pid}/stat").read_text():
                        running.append(int(pid))
        return running

    def kill_leftovers(self):
        for pid in self.leftovers():
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)

    def run_script(self, script, *argv, patch=NO_WAIT):
        return self.leases(*argv, "--", "sh", "-c", script, program=patched_leases(patch))


class ScanTest(unittest.TestCase):
    def test_process_that_only_the_second_scan_finds_is_not_missed(self):
        for first in {}, {7: "sleep"}:
            self.assertFalse(are_idle(first, lambda first=first: {**first, 9: "curl"}))


@slow
class RuleTest(LeftoverTestCase):
    def test_sleep_is_ignored_and_terminated_even_if_it_has_the_output_open(self):
        argv = "run", "a", "--output", "out", "--stdout"
        self.assertEqual(self.run_script(f"{LEAVE_SLEEP}; echo new", *argv), (0, "", ""))
        self.assertEqual((self.wait_for_text("out"), self.leftovers()), ("new\n", []))

    def test_every_other_process_is_named(self):
        status, _, stderr = self.run_script(f"{LEAVE_SLEEP}; {LEAVE_TAIL}", "run", "a")
        _, tail = self.wait_for_text("left").split()
        self.assertEqual((status, self.leftovers()), (125, []))
        self.assertRegex(stderr, rf"running: {tail} \(tail\); .*--allow-background")

    @unittest.skipUnless(shutil.which("setsid"), "it requires setsid")
    def test_writer_in_another_session_is_named_beside_a_sleep(self):
        script = f"{LEAVE_SLEEP}; setsid {LEAVE.format('tail', '-f /dev/null')}"
        status, _, stderr = self.run_script(script, "run", "a", "--output", "out", "--stdout")
        self.assertEqual((status, "(tail)" in stderr), (125, True))

    def test_process_that_proc_does_not_show_is_not_taken_for_a_sleep(self):
        status, _, stderr = self.run_script(LEAVE_TAIL, "run", "a", patch=f"{NO_WAIT}; {HIDE_PROC}")
        self.assertEqual((status, "left processes running; " in stderr), (125, True))

    def test_in_a_terminal_only_a_recorded_success_is_refused_and_nothing_is_signalled(self):
        (self.folder / "patched.py").write_text(PATCHED_MAIN.format(NO_WAIT))
        self.run_in_process("add", "job")
        terminal = Terminal(self)
        cases = (
            (LEAVE_TAIL, "run a", 0),
            (LEAVE_TAIL, "run a --once", 125),
            (LEAVE_TAIL, "work", 123),
            (LEAVE_SLEEP, "run a --output out --stdout", 0),
        )
        for script, arguments, status in cases:
            (self.folder / "leave.sh").write_text(script)
            line = f"{shlex.quote(sys.executable)} patched.py {arguments} sh leave.sh; echo $?"
            self.assertEqual(terminal.run(line).split()[-1], str(status), arguments)
        self.assertEqual(len(self.leftovers()), len(cases))


class AllowBackgroundTest(LeftoverTestCase):
    @slow
    def test_run_work_and_edit_succeed_and_leave_the_process_running(self):
        self.run_in_process("add", "out")
        script = f'exec >> "$LEASE_OUTPUT"; echo $0; {LEAVE.format("tail", "-f /dev/null")}'
        for argv in ("run", "a", "--output", "out"), ("work", "--output", "{name}"), ("edit", "b"):
            self.assertEqual(self.run_script(script, *argv, "--allow-background")[0], 0)
        self.assertEqual((self.jobs(), len(self.leftovers())), ([("out", "done", 1)], 3))
        self.assertEqual([self.wait_for_text("out"), self.wait_for_text("b")], ["sh\n"] * 2)

    @slow
    def test_failure_is_reported_and_ends_the_process(self):
        argv = "run", "a", "--once", "--allow-background"
        self.assertEqual(self.run_script(f"{LEAVE_TAIL}; exit 3", *argv)[0], 3)
        self.assertEqual(self.leftovers(), [])

    @slow
    def test_stop_ends_the_process(self):
        script = f"trap 'exit 0' TERM; {LEAVE_TAIL}; echo > begun; wait"
        process = self.start("run", "a", "--ttl", "0.3", "--allow-background", "sh", "-c", script)
        self.wait_for_text("begun")
        self.run_in_process("cancel", "a")
        self.assertEqual((process.wait(TIMEOUT_SECONDS), self.leftovers()), (76, []))

    def test_setsid_as_the_command_requires_it(self):
        for argv in ("run", "a"), ("work",), ("edit", "b"):
            for setsid in ("setsid",), ("/usr/bin/setsid", "-w"):
                status, _, stderr = self.run_in_process(*argv, *setsid, "true")
                self.assertEqual((status, "--allow-background" in stderr), (2, True))
        if shutil.which("setsid"):
            argv = "run", "a", "--allow-background", "setsid", "true"
            self.assertEqual(self.run_in_process(*argv), (0, "", ""))

    def test_tasks_do_not_accept_it(self):
        status, _, stderr = self.run_in_process("work", "--tasks", "a:b", "--allow-background")
        self.assertEqual((status, "requires a COMMAND" in stderr), (2, True))
