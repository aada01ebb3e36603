"""`leases work` with -j, --forever and --grace, and its progress on a terminal."""

import os
import signal
import sys
from typing import Final

from tests.cli.workers import EXIT_ON_SIGTERM, SURVIVE_SIGTERM, WAIT, WorkerTestCase
from tests.support.commands import PATCHED_MAIN, Terminal, patched_leases
from tests.support.settings import make_executable
from tests.support.slow import slow

# A job's --limit expires only once the file NAME.expire exists.
LIMIT_ON_REQUEST: Final = """
import os
from leasekit.queue.worker.attempt import Attempt
Attempt.seconds_past_limit = lambda self: 0 if os.path.exists(f"{self.name}.expire") else -1"""
# While a command runs, a poll of the database takes two seconds.
SLOW_POLL: Final = """
import time
from leasekit.records.jobs.store import JobStore
def poll_slowly(store, request, poll=JobStore.poll, **options):
    time.sleep(2 if request.excluded else 0)
    return poll(store, request, **options)
JobStore.poll = poll_slowly"""
# The worker receives a signal just after it has claimed its jobs. It prints each command it starts.
SIGNAL_AFTER_CLAIM: Final = """
import os
from leasekit.records.jobs.store import JobStore
def claim_then_signal(*arguments, claim=JobStore.complete_and_claim):
    step = claim(*arguments)
    os.kill(os.getpid(), {signum})
    return step
def report_then_spawn(*arguments, spawn=os.posix_spawnp, **options):
    print("started", flush=True)
    return spawn(*arguments, **options)
JobStore.complete_and_claim = claim_then_signal
os.posix_spawnp = report_then_spawn"""
FAST_PROGRESS: Final = "from leasekit.cli.display import progress; progress.INTERVAL_SECONDS = 0"


@slow
class ConcurrencyTest(WorkerTestCase):
    def test_job_is_claimed_only_when_a_slot_is_free(self) -> None:
        self.add(*"abcde")
        worker = self.start_work("-j", "3")
        self.wait_for_commands(*"abc")
        self.assertEqual([attempts for *_, attempts in self.jobs()], [1, 1, 1, 0, 0])
        self.create("b.go")
        self.wait_for_commands("d")
        self.assertEqual(
            self.states(),
            {"a": "running", "b": "done", "c": "running", "d": "running", "e": "waiting"},
        )
        self.create("go")
        self.assertEqual(self.assert_exits(worker, 0), "")
        self.assertEqual(self.jobs(), [(name, "done", 1) for name in "abcde"])

    def test_invalid_options_are_usage_errors(self) -> None:
        self.add("a")
        for option in "-j0", "-j-1", "-j257", "-jx", "--grace=-1", "--grace=soon", "--queue=":
            self.assertEqual(self.run_in_process("work", option, "true")[0], 2, option)
        self.assertEqual(self.jobs(), [("a", "open", 0)])

    def test_signals_reach_every_command(self) -> None:
        self.add(*"abcd")
        worker = self.start_work("-j", "3", prefix=EXIT_ON_SIGTERM)
        self.wait_for_commands(*"abc")
        worker.send_signal(signal.SIGUSR1)
        for name in "abc":
            self.wait_for_text(f"{name}.heard")
        worker.terminate()
        self.assert_exits(worker, -signal.SIGTERM)
        self.assertEqual(self.having("stopped"), ["a", "b", "c"])
        self.assertEqual(self.jobs(), [(name, "open", 0) for name in "abcd"])

    def test_no_command_starts_after_a_signal_during_the_claim(self) -> None:
        # It would miss a Ctrl-C, which the terminal sends only to the processes that exist.
        self.add("a", "b")
        for signum, options in (signal.SIGINT, ()), (signal.SIGTERM, ("--grace", "1h")):
            program = patched_leases(SIGNAL_AFTER_CLAIM.format(signum=int(signum)))
            outcome = self.leases("work", "-j", "2", *options, "true", program=program)
            self.assertEqual(outcome, (-signum, "", ""))
            self.assertEqual(self.jobs(), [("a", "open", 0), ("b", "open", 0)])

    def test_cancel_stops_only_its_own_command(self) -> None:
        self.add("a", "b")
        worker = self.start_work("-j", "2", "--ttl", "1", prefix=EXIT_ON_SIGTERM)
        self.wait_for_commands("a", "b")
        self.run_in_process("cancel", "a")
        self.wait_until_reaped("a")
        self.create("go")
        self.assert_exits(worker, 0)
        self.assertEqual(self.having("stopped"), ["a"])
        self.assertEqual(self.jobs(), [("a", "cancelled", 0), ("b", "done", 1)])

    def test_limit_stops_only_its_own_command_even_during_an_outage(self) -> None:
        self.add(*"abcd")
        options = "-j", "4", "--limit", "0.01", "--attempts", "1"
        program = patched_leases(LIMIT_ON_REQUEST)
        worker = self.start_work(*options, prefix=EXIT_ON_SIGTERM, program=program)
        self.wait_for_commands(*"abcd")
        self.create("a.expire")
        self.wait_for_state("a", "given up")
        with self.outage():
            self.create("b.go")
            self.wait_until_reaped("b")  # the worker now tries to record it
            self.create("c.expire")
            self.wait_until_reaped("c")
        self.create("go")
        self.assert_exits(worker, 123)
        self.assertEqual(self.having("stopped"), ["a", "c"])
        self.assertEqual(
            self.states(), {"a": "given up", "b": "done", "c": "given up", "d": "done"}
        )

    def test_command_that_exits_in_time_does_not_time_out_while_the_worker_is_blocked(self):
        self.add("a")
        argv = "work", "-j", "2", "--attempts", "1", "--limit", "1", "sleep", "0.3"
        self.assertEqual(self.leases(*argv, program=patched_leases(SLOW_POLL)), (0, "", ""))

    def test_fatal_error_stops_the_other_commands_before_their_jobs_are_released(self) -> None:
        self.add("a", "b")
        script = self.folder / "script"
        script.write_text(f"#!/bin/sh\n{SURVIVE_SIGTERM}{WAIT}\n")
        make_executable(script)
        patch = "child.KILL_GRACE_SECONDS = 3600"
        worker = self.start("work", "-j", "3", "./script", program=patched_leases(patch))
        self.addCleanup(self.create, "go")
        self.wait_for_commands("a", "b")
        script.unlink()
        self.add("c")
        for name in "ab":
            self.wait_for_text(f"{name}.stopped")
        self.create("a.go")
        self.wait_for_state("a", "waiting")
        self.assertEqual(self.states(), {"a": "waiting", "b": "running", "c": "waiting"})
        self.create("b.go")
        self.assertEqual(self.assert_exits(worker, 127).count("\n"), 1)
        self.assertEqual(self.jobs(), [(name, "open", 0) for name in "abc"])


@slow
class ForeverTest(WorkerTestCase):
    def test_worker_waits_for_new_jobs_until_it_is_stopped(self) -> None:
        self.create("go")
        self.add("a")
        worker = self.start_work("--forever")
        self.wait_for_state("a", "done")
        self.add("b")
        self.wait_for_state("b", "done")
        worker.terminate()
        self.assertEqual(self.assert_exits(worker, -signal.SIGTERM), "")

    def test_worker_can_start_before_the_first_job_is_added(self) -> None:
        worker = self.start_work("--forever")
        worker.stderr.readline()  # the notice that there are no jobs
        self.add("a")
        self.wait_for_commands("a")


@slow
class GraceTest(WorkerTestCase):
    def start_draining(self, grace: str, prefix: str = EXIT_ON_SIGTERM) -> None:
        """Send SIGTERM to a worker that runs jobs a and b, while c waits."""
        self.add("a", "b", "c")
        self.worker = self.start_work("-j", "2", "--grace", grace, prefix=prefix)
        self.pids = self.wait_for_commands("a", "b")
        self.worker.terminate()

    def assert_all_requeued(self) -> None:
        self.assertEqual(self.jobs(), [(name, "open", 0) for name in "abc"])

    def test_running_jobs_finish_despite_a_repeated_sigterm_and_none_is_claimed(self) -> None:
        self.start_draining("1h")
        self.ping(self.worker, "b")
        self.worker.terminate()
        self.create("a.go")
        self.wait_for_state("a", "done")
        self.ping(self.worker, "b")
        self.create("b.go")
        self.assertEqual(self.assert_exits(self.worker, -signal.SIGTERM), "")
        self.assertEqual(self.having("stopped"), [])
        self.assertEqual(self.jobs(), [("a", "done", 1), ("b", "done", 1), ("c", "open", 0)])
        self.assertEqual(self.query("SELECT 1 FROM lease WHERE resource = 'c'"), [])

    def test_attempt_is_not_counted_if_the_stopping_worker_is_killed(self):
        for name, options in ("a", ()), ("b", ("--grace", "0.05")):
            self.add(name, "--queue", name)
            worker = self.start_work("--queue", name, *options, prefix=SURVIVE_SIGTERM)
            self.wait_for_commands(name)
            worker.terminate()
            self.wait_until(lambda name=name: (name, "open", 0) in self.jobs(), "it is uncounted")
            worker.kill()
            self.assertEqual(self.states()[name], "running")

    def test_expiry_stops_the_commands_and_requeues_their_jobs(self) -> None:
        # A command that is stopped has not finished its job, even if it exits with status 0.
        self.start_draining("0.05", prefix=EXIT_ON_SIGTERM.replace("exit 1", "exit 0"))
        self.assert_exits(self.worker, -signal.SIGTERM)
        self.assertEqual(self.having("stopped"), ["a", "b"])
        self.assert_all_requeued()

    def test_repeated_sigterm_does_not_extend_the_grace_period(self) -> None:
        self.start_draining("0.3")
        self.wait_until(lambda: self.worker.terminate() or self.having("stopped"), "it expires")
        self.assert_exits(self.worker, -signal.SIGTERM)

    def test_sigint_ends_the_grace_period(self) -> None:
        self.start_draining("1h")
        self.ping(self.worker, "a")
        self.worker.send_signal(signal.SIGINT)
        self.assert_exits(self.worker, -signal.SIGINT)
        self.assert_all_requeued()

    def test_sigterm_to_all_processes_counts_no_attempt(self) -> None:
        self.start_draining("1h", prefix="")
        for pid in self.pids:
            os.killpg(pid, signal.SIGTERM)
        self.assertEqual(self.assert_exits(self.worker, -signal.SIGTERM), "")
        self.assert_all_requeued()

    def test_idle_worker_exits_without_waiting(self) -> None:
        self.create("go")
        self.add("a")
        worker = self.start_work("--forever", "--grace", "1h")
        self.wait_for_state("a", "done")
        worker.terminate()
        self.assertEqual(self.assert_exits(worker, -signal.SIGTERM), "")

    def test_expiry_ends_the_wait_for_an_unavailable_database(self) -> None:
        self.add("a")
        worker = self.start_work("--grace", "0.05")
        self.wait_for_commands("a")
        with self.outage():
            self.create("go")
            self.wait_until_reaped("a")
            worker.terminate()
            self.assert_exits(worker, -signal.SIGTERM)


@slow
class TerminalTest(WorkerTestCase):
    def type_work(self, arguments: str) -> Terminal:
        """Start a worker in a terminal. `sh wait.sh` runs WAIT there."""
        (self.folder / "patched.py").write_text(PATCHED_MAIN.format(FAST_PROGRESS))
        (self.folder / "wait.sh").write_text(WAIT)
        terminal = Terminal(self)
        self.addCleanup(self.create, "go")
        terminal.type(f"{sys.executable} patched.py work {arguments}; echo status=$?\n")
        terminal.expect(r"\$\?\r\n")
        return terminal

    def test_progress_is_shown(self) -> None:
        self.add("a", "b", "c")
        terminal = self.type_work("-j 2 sh wait.sh")
        terminal.expect("0 done.* 2 running.* 3 left")
        self.create("go")
        self.assertIn("3 done", terminal.expect("status=0"))

    def test_quiet_suppresses_progress(self) -> None:
        self.add("a")
        self.assertEqual(self.type_work("-q true").expect("status=0"), "status=0")

    def test_progress_is_not_written_to_a_file(self) -> None:
        self.add("a")
        self.assertEqual(self.type_work("true 2> log").expect("status=0"), "status=0")
        self.assertEqual((self.folder / "log").read_text(), "")

    def test_concurrent_commands_do_not_read_the_terminal(self) -> None:
        self.add("a")
        self.type_work("-j 2 --attempts 1 -- test ! -t 0").expect("status=0")
        self.assertEqual(self.jobs(), [("a", "done", 1)])

    def test_ctrl_z_suspends_the_worker_and_fg_resumes_it(self) -> None:
        self.add("a", "b", "c")
        # Built-in commands only: a shell that is suspended during vfork() can hang.
        loop = "echo $$ > $LEASE_NAME.begun; until [ -e go ]; do :; done"
        terminal = self.type_work(f"-q -j 2 sh -c '{loop}'")
        self.wait_for_commands("a", "b")
        terminal.type("\x1a")
        terminal.expect("(?s)Stopped.*ready> ")
        self.assertFalse(self.is_locked())
        self.create("go")
        self.assertEqual(self.states(), {"a": "running", "b": "running", "c": "waiting"})
        terminal.type("fg; echo status=$?\n")
        terminal.expect("status=0")
        self.assertEqual(self.jobs(), [(name, "done", 1) for name in "abc"])

    def test_ctrl_c_during_the_grace_period_stops_even_commands_that_ignore_it(self) -> None:
        self.add("a", "b", "c")
        loop = (
            'trap "" INT; ' + "echo $PPID > $LEASE_NAME.begun; until [ -e go ]; do sleep 0.02; done"
        )
        terminal = self.type_work(f"-q -j 2 --grace 1h sh -c '{loop}'")
        worker_pid, _ = self.wait_for_commands("a", "b")
        os.kill(worker_pid, signal.SIGTERM)
        terminal.type("\x03")
        terminal.expect("ready> ")
        self.assertEqual(self.jobs(), [(name, "open", 0) for name in "abc"])
