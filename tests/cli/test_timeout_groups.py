"""When `leases` stops a command, it stops the groups that `timeout` has made, and no others."""

import os
import shlex
import shutil
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from unittest import mock

from leasekit.cli.process import timeout_groups
from leasekit.cli.process.process_table import list_processes
from tests.support.commands import (
    LEASES,
    LIMIT_AFTER_START,
    TIMEOUT_SECONDS,
    CommandTest,
    patched_leases,
)
from tests.support.slow import slow

STEP = "timeout 100 sh step.sh"
SLEEP = "echo $$ >> begun; exec sleep 100"
IGNORE_SIGTERM = f"trap '' TERM; {SLEEP}"
SHORT_GRACE = "child.KILL_GRACE_SECONDS = 0.3; child.MIN_GRACE_SECONDS = 0.3"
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


class TimeoutTestCase(CommandTest):
    def setUp(self):
        if not timeout_makes_a_group():
            self.skipTest("it requires /proc and GNU timeout")
        super().setUp()
        self.addCleanup(self.kill_steps)

    def start_job(self, script, step=SLEEP, argv=("run", "a"), program=LEASES):
        """Run a script that starts step.sh, and wait until that adds its PID to `begun`."""
        self.kill_steps()
        (self.folder / "step.sh").write_text(step)
        # A step that survives must not keep the test's pipes open.
        command = "sh", "-c", f"exec > /dev/null 2>&1; {script}"
        process = self.start(*argv, "--", *command, program=program)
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
class StoppedGroupTest(TimeoutTestCase):
    def test_limit_stops_nested_steps_even_if_the_command_exits_with_0(self):
        script = f"trap 'exit 0' TERM; timeout 100 sh -c '{STEP}; :' & wait"
        argv = "run", "a", "--limit", "0.2"
        process = self.start_job(script, argv=argv, program=patched_leases(LIMIT_AFTER_START))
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
                self.assertEqual(self.assert_ends(process, status, steps_left=0), "")

    def test_attempts_of_a_job_do_not_overlap(self):
        self.run_in_process("add", "a")
        check = "grep -qsv ') Z' /proc/$pid/stat && touch overlapped"
        step = f"for pid in $(cat begun); do {check}; done; {SLEEP}"
        argv = "work", "--limit", "0.5", "--attempts", "2"
        process = self.start_job(f"{STEP}; :", step, argv, patched_leases(LIMIT_AFTER_START))
        self.assert_ends(process, 123, steps_left=0)
        self.assertFalse((self.folder / "overlapped").exists())

    def test_step_that_outlasts_sigterm_is_killed_with_its_later_steps(self):
        later_step = f'timeout 100 sh -c "{SLEEP}"'.replace("$$", r"\$\$")
        step = f"trap : TERM; echo $$ >> begun; sleep 100; {later_step}; :"
        process = self.start_job(f"{STEP}; :", step, program=patched_leases(SHORT_GRACE))
        process.terminate()
        self.assertEqual(self.assert_ends(process, 143, steps_left=0).count("SIGKILL"), 1)

    def test_step_that_survives_sigkill_is_not_awaited_for_a_second_grace_period(self):
        ignore_sigkill = """
import os
killpg = os.killpg
os.killpg = lambda group, signum: signum == 9 or killpg(group, signum)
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
        """The step gets no signal before the command's own, and none that ends its cleanup."""
        cleanup = "sleep 0.2; echo > cleaning; sleep 0.5 && echo drained >> events; exit"
        step = f"clean_up() {{ trap : TERM; echo term >> events; {cleanup}; }}; trap clean_up TERM"
        stop = "sleep 0.2; echo stop >> events; kill $step; until [ -e cleaning ]; do :; done"
        script = f"{STEP} & step=$!; trap '{stop}; exit 3' TERM; echo > ready; wait"
        process = self.start_job(script, f"{step}; echo $$ >> begun; sleep 100 & wait")
        self.wait_for_text("ready")
        process.terminate()
        self.assert_ends(process, 3, steps_left=0)
        self.assertRegex(self.wait_for_text("events"), r"\Astop\n(term\n)+drained\n\Z")


@slow
class SparedGroupTest(TimeoutTestCase):
    def test_detached_groups_and_their_steps_survive(self):
        for command in (
            f"{IN_OWN_GROUP} sh step.sh",
            f"{IN_OWN_GROUP} sh -c '{STEP}; :'",
            f"{IN_OWN_GROUP.replace('setpgrp', 'setsid')} {STEP}",
        ):
            with self.subTest(command):
                process = self.start_job(f"{command}; :")
                process.terminate()
                self.assert_ends(process, 143, steps_left=1)

    def test_step_survives_status_0_after_sigterm(self):
        process = self.start_job(f"trap 'exit 0' TERM; {STEP} & wait")
        process.terminate()
        self.assert_ends(process, 0, steps_left=1)

    def test_step_survives_a_failure_after_a_reload(self):
        process = self.start_job(f"trap 'exit 3' HUP; {STEP} & wait")
        process.send_signal(signal.SIGHUP)
        self.assert_ends(process, 3, steps_left=1)


@slow
class LeaderTest(TimeoutTestCase):
    def setUp(self):
        super().setUp()
        self.leader = subprocess.Popen(["timeout", "100", "sh", "-c", SLEEP], cwd=self.folder)
        self.addCleanup(self.leader.wait)
        self.addCleanup(self.kill_group)
        self.wait_for_text("begun")
        self.groups = timeout_groups.TimeoutGroups()

    def kill_group(self):
        with suppress(ProcessLookupError):
            os.killpg(self.leader.pid, signal.SIGKILL)

    def find(self, **changes):
        """Find the leader, and none of another test that runs in this process group."""
        processes = {
            process._replace(**changes): info
            for process, info in list_processes().items()
            if process.pid in (os.getpid(), self.leader.pid)
        }
        with mock.patch.object(timeout_groups, "_scanners", [lambda: processes]):
            self.groups.find(os.getpgrp())

    def test_later_process_with_the_same_pid_is_not_signalled(self):
        with mock.patch("os.kill") as kill:
            self.find(start_time="0")
            self.groups.terminate()
            kill.assert_not_called()
            self.find()
            self.groups.terminate()
            kill.assert_called_once_with(self.leader.pid, signal.SIGTERM)

    def test_suspended_group_is_resumed_to_handle_sigterm(self):
        self.find()
        os.killpg(self.leader.pid, signal.SIGSTOP)
        os.waitid(os.P_PID, self.leader.pid, os.WSTOPPED)
        self.groups.terminate()
        self.wait_until(lambda: not self.running_steps(), "the step has ended")

    def test_group_is_left_alone_once_its_leader_is_a_zombie(self):
        self.find()
        self.leader.kill()
        os.waitid(os.P_PID, self.leader.pid, os.WEXITED | os.WNOWAIT)
        self.groups.terminate()
        self.groups.kill()
        self.assertEqual((self.groups.is_running(), len(self.running_steps())), (False, 1))

    def test_group_of_another_user_is_not_awaited(self):
        self.find()
        with mock.patch("os.kill", side_effect=PermissionError):
            self.groups.terminate()
        self.assertFalse(self.groups.is_running())
