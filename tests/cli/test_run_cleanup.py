"""How `leases run` terminates and reaps COMMAND and the processes that it leaves running."""

import errno
import json
import os
import sys
import unittest
from typing import Final

from tests.cli.processes import ScriptTestCase
from tests.support.commands import (
    LIMIT_AFTER_START,
    TIMEOUT_SECONDS,
    patched_leases,
)
from tests.support.slow import slow

UNTIL_BEGUN: Final = "until [ -e begun ]; do sleep 0.02; done"
SHORT_GRACE: Final = patched_leases("child.KILL_GRACE_SECONDS = 0.2" + LIMIT_AFTER_START)
LIMIT_AFTER_STOP: Final = f"""
from leasekit.holds.run import UserCodeRun
def expire_after_stop(block, expire=UserCodeRun.expire):
    os.waitid(os.P_ALL, 0, os.WSTOPPED | os.WNOWAIT)
    expire(block)
UserCodeRun.expire = expire_after_stop{LIMIT_AFTER_START}"""
# PR_SET_CHILD_SUBREAPER (36) makes a process adopt orphans, as PID 1 of a container does.
BECOME_SUBREAPER: Final = "import ctypes, os, subprocess, sys; ctypes.CDLL(None).prctl(36, 1)"
DENY_PROC: Final = """
import os
def list_directory(path, listdir=os.listdir):
    if path == "/proc":
        raise PermissionError
    return listdir(path)
os.listdir = list_directory"""
DENY_SIGNALS: Final = """
import os
def deny(pid, signum):
    raise PermissionError
os.kill = os.killpg = deny"""


@slow
class CleanupTest(ScriptTestCase):
    def test_killed_run_leaves_a_file_lease_that_status_shows_and_cancel_accepts(self) -> None:
        def list_held() -> list[str]:
            jobs = json.loads(self.run_in_process("status", "--json")[1])["jobs"]
            return [job["name"] for job in jobs if job["state"] == "held"]

        run = "run", "a", "--ttl", "1h", "--output", "out", "--stdout", "--"
        self.assertEqual(self.leases(*run, "sh", "-c", "kill -KILL $PPID")[0], -9)
        self.assertEqual(list_held(), ["a"])
        self.run_in_process("cancel", "a")
        self.assertEqual(self.leases(*run, "true")[0], 75)  # no lease is revoked by its owner
        (file_lease,) = list_held()
        self.assertEqual(self.run_in_process("status", file_lease)[0], 0)
        self.assertEqual(self.run_in_process("cancel", file_lease), (0, "", ""))
        self.assertEqual(self.leases(*run, "true")[0], 0)
        self.assertEqual((list_held(), list(self.folder.glob(".out*"))), ([], []))

    def test_run_succeeds_after_its_terminal_has_gone(self) -> None:
        main, terminal = os.openpty()
        self.addCleanup(os.close, terminal)
        os.close(main)
        environment = {**self.environment, "PYTHONUNBUFFERED": "1"}
        self.assertEqual(self.leases("run", "a", "true", stdout=terminal, env=environment)[0], 0)

    def test_background_processes_are_terminated_and_fail_the_run(self) -> None:
        trap = """trap 'echo ended > report.md; exit' TERM"""
        background = f"({trap}; echo > begun; while :; do sleep 0.02; done) & "
        process = self.start_script(background + UNTIL_BEGUN)
        self.assertEqual(process.wait(TIMEOUT_SECONDS), 125)
        self.assertEqual((self.folder / "report.md").read_text(), "ended\n")

    def test_process_that_ignores_sigterm_is_killed(self) -> None:
        ignore_sigterm = 'trap "" TERM; echo > begun; while :; do sleep 0.02; done'
        process = self.start_script(ignore_sigterm, "--limit", "0.5", program=SHORT_GRACE)
        self.assertEqual(process.wait(TIMEOUT_SECONDS), 124)
        self.assertEqual(process.stderr.read().count("SIGKILL"), 1)
        script = f"({ignore_sigterm}) & {UNTIL_BEGUN}"
        process = self.start_script(script, "--quiet", program=SHORT_GRACE)
        self.assertEqual(process.wait(TIMEOUT_SECONDS), 125)
        self.assertNotIn("SIGKILL", process.stderr.read())

    def test_killing_the_service_of_a_start_script_is_reported(self) -> None:
        service = '(trap "" TERM; echo > begun; exec sleep 100); :'
        process = self.start_script(service, program=SHORT_GRACE)
        process.terminate()
        self.assertEqual(process.wait(TIMEOUT_SECONDS), 143)
        self.assertRegex(process.stderr.read(), r"\Aleases: warning: .*SIGKILL.*'a'.*\n\Z")

    def test_signal_is_forwarded_if_proc_cannot_be_listed(self) -> None:
        program = patched_leases(DENY_PROC)
        process = self.start_script("echo > begun; exec sleep 100", program=program)
        process.terminate()
        self.assertEqual(process.wait(TIMEOUT_SECONDS), 143)

    def test_stopped_command_is_resumed_to_handle_sigterm(self) -> None:
        command = "trap 'echo heard; exit' TERM; echo > begun; kill -STOP $$"
        program = patched_leases(LIMIT_AFTER_STOP)
        argv = "run", "a", "-q", "--limit", "0.2", "--", "sh", "-c", command
        self.assertEqual(self.leases(*argv, program=program)[:2], (124, "heard\n"))

    @unittest.skipUnless(sys.platform == "linux", "subreapers require Linux")
    def test_unreaped_zombies_are_not_awaited(self) -> None:
        init_without_reaping = f"{BECOME_SUBREAPER}; sys.exit(subprocess.call(sys.argv[1:]))"
        long_grace = patched_leases("child.KILL_GRACE_SECONDS = 1000")
        program = sys.executable, "-c", init_without_reaping, *long_grace
        argv = "run", "a", "--", "sh", "-c", "sleep 60 & exit 3"
        self.assertEqual(self.leases(*argv, program=program)[0], 3)

    @unittest.skipUnless(sys.platform == "linux", "subreapers require Linux")
    def test_adopted_orphans_are_reaped(self) -> None:
        wait_at_exit = "import atexit; atexit.register(lambda: os.waitpid(-1, os.WNOHANG))"
        program = patched_leases(f"{BECOME_SUBREAPER}; {wait_at_exit}")
        command = "sh", "-c", "tail -f /dev/null &"
        status, _, stderr = self.leases("run", "a", "--", *command, program=program)
        self.assertEqual(status, 125)
        self.assertIn(os.strerror(errno.ECHILD), stderr)

    def test_wait_for_an_unkillable_process_is_bounded(self) -> None:
        program = patched_leases("child.KILL_GRACE_SECONDS = 0.1" + DENY_SIGNALS)
        self.assertEqual(self.leases("run", "a", "-q", "false", program=program), (1, "", ""))

    def test_orphaned_command_cannot_publish_after_a_takeover(self) -> None:
        write = (
            "trap '' TERM; echo > begun; until read a < go; do sleep 0.02; done 2> /dev/null; "
            'echo old > "$LEASE_OUTPUT" || echo "refused" > end'
        )
        process = self.start_script(write, "--output", "report.md", "--ttl", "0.2")
        process.kill()
        copy = "cp", "/dev/null", "{output}"
        status = self.leases("run", "a", "-q", "--wait", "9", "--output", "report.md", *copy)[0]
        (self.folder / "go").write_text("\n")
        self.assertEqual((status, self.wait_for_text("end")), (0, "refused\n"))
        self.assertEqual((self.folder / "report.md").read_text(), "")
