"""A stop ends all that the command has started, except under `setsid`. So does `kill -9`."""

import os
import shlex
import shutil
import signal
import subprocess
import sys
import unittest
from contextlib import suppress
from pathlib import Path
from unittest import mock

from leasekit.cli.process import descendants
from leasekit.cli.process.descendants import Descendants
from leasekit.cli.process.process_table import ProcessId
from tests.support.commands import (
    LEASES,
    LIMIT_AFTER_START,
    TIMEOUT_SECONDS,
    CommandTest,
    Terminal,
    patched_leases,
)
from tests.support.slow import slow

STEP = "timeout 100 sh step.sh"
SLEEP = "echo $$ >> begun; exec sleep 100"
IGNORE_SIGTERM = f"trap '' TERM; {SLEEP}"
SHORT_GRACE = "child.KILL_GRACE_SECONDS = 0.3; child.MIN_GRACE_SECONDS = 0.3"
NO_DELAY = "child.MIN_GRACE_SECONDS = child.KILL_GRACE_SECONDS"  # before other groups get SIGTERM
IN_OWN_GROUP = shlex.join(
    [sys.executable, "-c", "import os, sys; os.setpgrp(); os.execvp(sys.argv[1], sys.argv[1:])"]
)


def timeout_makes_a_group():
    """Return False for BusyBox's `timeout`, and where the program or /proc is missing."""
    if not (os.path.exists("/proc/self/stat") and shutil.which("timeout")):
        return False
    command = "timeout", "100", sys.executable, "-S", "-c", "import os; print(os.getpgrp())"
    return int(subprocess.check_output(command)) != os.getpgrp()


def is_running(pid):
    with suppress(OSError):
        return ") Z" not in Path(f"/proc/{pid}/stat").read_text()
    return False


class StepTestCase(CommandTest):
    def setUp(self):
        if not timeout_makes_a_group():
            self.skipTest("it requires /proc and GNU timeout")
        super().setUp()
        self.addCleanup(self.kill_steps)

    def start_job(self, script, step=SLEEP, argv=("run", "a"), program=None):
        """Run a script that starts step.sh, and wait until that adds its PID to `begun`."""
        self.kill_steps()
        (self.folder / "step.sh").write_text(step)
        # A step that survives must not keep the test's pipes open.
        command = "sh", "-c", f"exec > /dev/null 2>&1; {script}"
        process = self.start(*argv, "--", *command, program=program or patched_leases(NO_DELAY))
        self.wait_for_text("begun")
        return process

    def running_steps(self):
        with suppress(FileNotFoundError):
            return [*filter(is_running, (self.folder / "begun").read_text().split())]
        return []

    def kill_steps(self):
        for pid in self.running_steps():
            with suppress(ProcessLookupError):
                os.kill(int(pid), signal.SIGKILL)
        (self.folder / "begun").unlink(missing_ok=True)

    def assert_ends(self, process, status, *, steps_left):
        """Assert the exit status and the number of surviving steps, and return standard error."""
        _, stderr = process.communicate(timeout=TIMEOUT_SECONDS)
        self.assertEqual((process.returncode, len(self.running_steps())), (status, steps_left))
        return stderr


@slow
class StoppedGroupTest(StepTestCase):
    def test_limit_stops_nested_steps_even_if_the_command_exits_with_0(self):
        script = f"trap 'exit 0' TERM; timeout 100 sh -c '{STEP}; :' & wait"
        argv = "run", "a", "--limit", "0.2"
        process = self.start_job(
            script, argv=argv, program=patched_leases(NO_DELAY + LIMIT_AFTER_START)
        )
        self.assertNotIn("SIGKILL", self.assert_ends(process, 124, steps_left=0))

    def test_forwarded_signal_stops_the_step(self):
        # The command would inherit it as ignored if the tests run with `&`.
        original = signal.signal(signal.SIGQUIT, signal.SIG_DFL)
        self.addCleanup(signal.signal, signal.SIGQUIT, original)
        for signum, script, status in (
            (signal.SIGTERM, f"{STEP}; :", 143),
            (signal.SIGHUP, f"{STEP}; :", 129),
            (signal.SIGINT, f"trap 'exit 3' INT; {STEP} & wait", 3),
            (signal.SIGQUIT, f"trap 'exit 3' QUIT; {STEP} & wait", 3),
        ):
            with self.subTest(signum.name):
                process = self.start_job(script)
                process.send_signal(signum)
                stderr = self.assert_ends(process, status, steps_left=0)
                self.assertRegex(stderr, r"\Aleases: stopped .* \d+ \(sleep\).*`setsid`.*\n\Z")

    def test_step_is_found_by_its_parent_or_by_its_environment(self):
        for script in (
            f"env -i PATH=\"$PATH\" {IN_OWN_GROUP} sh -c '{STEP}; :'; :",
            f"({IN_OWN_GROUP} sh step.sh &); sleep 100",
        ):
            with self.subTest(script):
                process = self.start_job(script)
                process.terminate()
                self.assert_ends(process, 143, steps_left=0)

    def test_step_is_stopped_if_status_0_after_sigterm_fails_the_run(self):
        process = self.start_job(f"trap 'exit 0' TERM; {STEP} & wait", argv=("run", "a", "--once"))
        process.terminate()
        self.assert_ends(process, 125, steps_left=0)

    def test_ctrl_c_in_a_terminal_stops_what_ignores_it(self):
        (self.folder / "step.sh").write_text(SLEEP)
        terminal = Terminal(self)
        terminal.type(shlex.join([*LEASES, "run", "a", "sh", "-c", "sh step.sh & wait"]) + "\n")
        self.wait_for_text("begun")
        terminal.type("\x03")
        terminal.expect(r"\^C\s*ready> ")
        self.assertEqual(self.running_steps(), [])

    def test_attempts_of_a_job_do_not_overlap(self):
        self.run_in_process("add", "a")
        check = "grep -qsv ') Z' /proc/$pid/stat && touch overlapped"
        step = f"for pid in $(cat begun); do {check}; done; {SLEEP}"
        argv = "work", "--limit", "0.5", "--attempts", "2"
        process = self.start_job(
            f"{STEP}; :", step, argv, patched_leases(NO_DELAY + LIMIT_AFTER_START)
        )
        self.assert_ends(process, 123, steps_left=0)
        self.assertFalse((self.folder / "overlapped").exists())

    def test_step_that_outlasts_sigterm_is_killed_with_its_later_steps(self):
        later_step = f'timeout 100 sh -c "{SLEEP}"'.replace("$$", r"\$\$")
        # `timeout` repeats the signal, which must not end the later step as it starts.
        step = f"trap : TERM; echo $$ >> begun; sleep 100; trap '' TERM; {later_step}; :"
        process = self.start_job(f"{STEP}; :", step, program=patched_leases(SHORT_GRACE))
        process.terminate()
        self.assertEqual(self.assert_ends(process, 143, steps_left=0).count("SIGKILL"), 1)

    def test_step_that_survives_sigkill_is_not_awaited_for_a_second_grace_period(self):
        ignore_sigkill = """
import os
kill = os.kill
os.kill = lambda pid, signum: signum == 9 or kill(pid, signum)
child.Child._end_of_grace = lambda self: 0"""
        grace = "child.KILL_GRACE_SECONDS = 3600; child.MIN_GRACE_SECONDS = 0.1"
        program = patched_leases(grace + ignore_sigkill)
        process = self.start_job(f"{STEP}; :", IGNORE_SIGTERM, program=program)
        process.terminate()
        self.assert_ends(process, 143, steps_left=1)

    def test_step_that_starts_after_sigterm_is_stopped(self):
        script = f"trap : TERM; echo $$ >> begun; sleep 100; {STEP}; :"
        program = patched_leases(SHORT_GRACE + LIMIT_AFTER_START)
        process = self.start_job(script, argv=("run", "a", "--limit", "0.2"), program=program)
        self.assert_ends(process, 124, steps_left=0)

    def test_step_has_time_to_exit_after_the_command_has_used_up_the_grace_period(self):
        step = "trap 'trap \"\" TERM; sleep 0.6; echo > drained; exit' TERM; echo $$ >> begun"
        program = patched_leases("child.KILL_GRACE_SECONDS = 0.2" + LIMIT_AFTER_START)
        process = self.start_job(
            f"trap : TERM; {STEP}; :",
            f"{step}; sleep 100 & wait",
            ("run", "a", "--limit", "0.2"),
            program,
        )
        self.assert_ends(process, 124, steps_left=0)
        self.assertTrue((self.folder / "drained").exists())

    def test_limit_that_passes_while_the_step_exits_does_not_make_a_shutdown_a_timeout(self):
        step = "trap 'trap \"\" TERM; sleep 2; exit' TERM; echo $$ >> begun; sleep 100 & wait"
        self.run_in_process("add", "job")
        for argv, status in (
            (("run", "a"), 143),
            (("edit", "plan.md"), 143),
            (("work", "--attempts", "1"), -signal.SIGTERM),
        ):
            process = self.start_job(f"{STEP}; :", step, (*argv, "--limit", "1.9"))
            process.terminate()
            self.assert_ends(process, status, steps_left=0)
        self.assertEqual(self.query("SELECT state, attempts FROM leases_queue"), [("open", 0)])

    def test_nested_run_kills_its_step_and_releases_its_lease_before_it_is_killed(self):
        grace = "child.KILL_GRACE_SECONDS = 2; child.MIN_GRACE_SECONDS = 0.1"
        program = patched_leases(f"{grace}; child.NESTED_MARGIN_SECONDS = 1.8{LIMIT_AFTER_START}")
        argv = "run", "outer", "--limit", "0.2", "--", *program, "run", "inner"
        process = self.start_job(f"{STEP}; :", IGNORE_SIGTERM, argv, program)
        self.assert_ends(process, 124, steps_left=0)
        self.assertEqual(self.run_in_process("run", "inner", "true")[0], 0)

    def test_command_can_stop_its_step_first(self):
        """It gets no second SIGTERM while it cleans up, although the command has not waited."""
        cleanup = "trap - TERM; sleep 0.5; echo > drained; exit"
        step = f"trap '{cleanup}' TERM; echo $$ >> begun; while :; do sleep 0.02; done"
        script = f"{IN_OWN_GROUP} sh step.sh & trap 'kill $!; exit 3' TERM; echo > ready; wait"
        process = self.start_job(script, step, program=LEASES)
        self.wait_for_text("ready")
        process.terminate()
        self.assertEqual(self.assert_ends(process, 3, steps_left=0), "")
        self.assertTrue((self.folder / "drained").exists())


@slow
class SparedGroupTest(StepTestCase):
    def test_process_under_setsid_survives(self):
        process = self.start_job(f"{IN_OWN_GROUP.replace('setpgrp', 'setsid')} {STEP}; :")
        process.terminate()
        self.assert_ends(process, 143, steps_left=1)

    def test_limit_of_one_job_spares_the_step_of_another(self):
        self.run_in_process("add", "a", "b")
        script = f'[ "$LEASE_NAME" = a ] && exec sleep 100; ({STEP} &)'
        argv = "work", "-j", "2", "--limit", "0.5", "--attempts", "1"
        process = self.start_job(
            script, argv=argv, program=patched_leases(NO_DELAY + LIMIT_AFTER_START)
        )
        self.assert_ends(process, 123, steps_left=1)

    def test_later_process_with_the_same_pid_is_not_a_descendant(self):
        with subprocess.Popen(["sleep", "100"]) as process:
            descendants = Descendants(process.pid, "mark")
            found = [each.pid for each in descendants.find()]
            descendants._known = {ProcessId(process.pid, start_time="0")}
            found_later = descendants.find()
            process.kill()
        self.assertEqual((found, found_later), ([process.pid], {}))

    def test_step_survives_status_0_after_sigterm(self):
        process = self.start_job(f"trap 'exit 0' TERM; {STEP} & wait")
        process.terminate()
        self.assert_ends(process, 0, steps_left=1)

    def test_step_survives_a_failure_after_a_reload(self):
        process = self.start_job(f"trap 'exit 3' HUP; {STEP} & wait")
        process.send_signal(signal.SIGHUP)
        self.assert_ends(process, 3, steps_left=1)


@slow
class DeathTest(StepTestCase):
    def test_sigkill_of_leases_and_its_group_stops_the_command(self):
        self.run_in_process("add", "job")
        for argv in ("run", "a"), ("edit", "plan.md"), ("work",):
            with self.subTest(argv):
                process = self.start_job("sh step.sh; :", argv=argv)
                os.killpg(process.pid, signal.SIGKILL)
                self.assertIn("has died", self.assert_ends(process, -9, steps_left=0))

    def test_it_also_stops_other_groups_but_not_those_of_a_finished_job(self):
        self.run_in_process("add", "finished", "running")
        script = f'({STEP} &); [ "$LEASE_NAME" = finished ] || sleep 100; '
        script += "until [ -s begun ]; do sleep 0.02; done"
        process = self.start_job(script, argv=("work",))
        self.wait_until(lambda: len(self.running_steps()) == 2, "both steps have begun")
        first, _ = self.running_steps()
        process.kill()
        self.assert_ends(process, -9, steps_left=1)
        self.assertEqual(self.running_steps(), [first])

    def test_watchdog_that_was_killed_is_replaced(self):
        self.run_in_process("add", "first", "second")
        siblings = "$(cat /proc/$PPID/task/$PPID/children)"
        kill = f"for pid in {siblings}; do [ $pid = $$ ] || kill -9 $pid; done; sleep 0.1"
        if not os.path.exists(f"/proc/self/task/{os.getpid()}/children"):
            self.skipTest("the kernel does not list children")
        script = f'if [ "$LEASE_NAME" = first ]; then {kill}; else sh step.sh; fi'
        process = self.start_job(script, argv=("work",))
        process.kill()
        self.assert_ends(process, -9, steps_left=0)


@unittest.skipUnless(os.path.exists("/proc/self/environ"), "it requires /proc")
class MarkTest(unittest.TestCase):
    def test_mark_is_read_again_if_the_process_was_in_exec(self):
        environments = [{}, {descendants.MARKS_VARIABLE: "mark,"}]
        with mock.patch.object(descendants, "read_environment", side_effect=environments):
            self.assertEqual(descendants._read_marks(os.getpid()), "mark,")
