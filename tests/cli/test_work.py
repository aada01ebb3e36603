"""The subcommands that change the queue: `add`, `work`, `cancel`, `retry` and `forget`."""

import errno
import signal
import sys
import unittest
from pathlib import Path
from typing import Final
from unittest import mock

from leasekit import retry
from leasekit.backends.urls import locate
from leasekit.records.events.logger import warn_once
from tests.cli.support import WAIT_FOR_GO, QueueCommandTestCase
from tests.support.commands import TIMEOUT_SECONDS, Terminal, patched_leases
from tests.support.slow import slow
from tests.support.wal_files import list_files

ADD: Final = f"{sys.executable} -m leasekit add"
WORK: Final = f"{sys.executable} -m leasekit work"


class AddTest(QueueCommandTestCase):
    def test_empty_list_with_a_payload_is_validated_and_logs_nothing(self) -> None:
        warn_once.cache_clear()
        with self.assertNoLogs("leasekit", "WARNING"):
            self.assertEqual(self.run_in_process("add", "--payload", "1"), (0, "", ""))
        self.assertEqual(self.run_in_process("add", "--payload", "NaN")[0], 2)

    def test_names_are_read_one_per_line(self) -> None:
        self.assertEqual(self.run_in_process("add", stdin_text="a b\n\nc\r\nd"), (0, "", ""))
        self.assertEqual([name for name, *_ in self.jobs()], ["a b", "c", "d"])

    @slow
    def test_prompt_is_shown_on_a_terminal(self) -> None:
        terminal = Terminal(self)
        terminal.type(f"{ADD}\n")
        terminal.expect("leases: enter one name per line; Ctrl-D ends the list\r\n")
        terminal.type("a\n\x04")
        terminal.expect("ready> ")
        self.assertEqual(self.jobs(), [("a", "open", 0)])

    def test_duplicate_names_are_reported(self) -> None:
        self.run_in_process("add", "a")
        message = "leases: 1 of 2 names were already in the queue\n"
        self.assertEqual(self.run_in_process("add", "a", "b"), (0, "", message))
        self.assertEqual(self.run_in_process("add", "-q", "a", "b"), (0, "", ""))

    def test_one_invalid_name_rejects_the_whole_list(self) -> None:
        for names in ("a\nfile:///b\n", "a\nb\0\n"):
            status, _, stderr = self.run_in_process("add", stdin_text=names)
            self.assertEqual((status, stderr.count("\n")), (2, 1))
        self.assertFalse(locate(self.environment["LEASES_DB"]).exists())


class ForgetTest(QueueCommandTestCase):
    """Forgetting a finished name makes it reusable, without reusing an epoch."""

    def test_forgotten_name_runs_again_with_a_higher_epoch(self) -> None:
        echo = "run", "--once", "a", "--", "sh", "-c", 'echo "$LEASE_EPOCH"'
        self.assertEqual(self.run_in_process(*echo), (0, "1\n", ""))
        self.assertEqual(self.run_in_process(*echo), (0, "", "leases: 'a' is already done\n"))
        self.assertEqual(self.run_in_process("forget", "a"), (0, "", ""))
        self.assertEqual(self.run_in_process(*echo), (0, "2\n", ""))

    def test_finished_jobs_are_forgotten_by_name(self) -> None:
        self.run_in_process("add", "done", "bad", "ended", "new")
        self.run_in_process("cancel", "ended")
        argv = "work", "--attempts", "1", "-q", "--", "sh", "-c", '[ "$LEASE_NAME" != bad ]'
        self.run_in_process(*argv)
        self.run_in_process("add", "open")
        self.assertEqual(self.run_in_process("forget", "done", "bad", "ended"), (0, "", ""))
        self.assertEqual(self.jobs(), [("new", "done", 1), ("open", "open", 0)])
        rows = self.query("SELECT result, value FROM lease JOIN sink USING (resource)")
        self.assertEqual(sorted(rows, key=str), [("done", "done"), (None, None), (None, None)])
        message = "leases: cannot forget 'open': it does not exist or is unfinished\n"
        self.assertEqual(self.run_in_process("forget", "open"), (2, "", message))

    def test_finished_jobs_are_forgotten_by_age(self) -> None:
        self.run_in_process("add", "a", "b")
        self.run_in_process("run", "--once", "c", "true")
        self.run_in_process("work", "true")
        self.assertEqual(
            self.run_in_process("forget", "--before", "1d"), (0, "", "leases: names forgotten: 0\n")
        )
        self.assertEqual(
            self.run_in_process("forget", "--before", "0"), (0, "", "leases: names forgotten: 3\n")
        )
        self.assertEqual(self.jobs(), [])
        self.assertEqual(self.query("SELECT count(*) FROM lease WHERE epoch = 1"), [(3,)])
        self.assertEqual(self.run_in_process("forget")[0], 2)


class WorkTest(QueueCommandTestCase):
    def test_command_does_not_inherit_redirected_stdin(self) -> None:
        self.run_in_process("add", "a", "b")
        self.assertEqual(self.run_in_process("work", "cat", stdin_text="a\nb\n"), (0, "", ""))
        self.assertEqual(self.jobs(), [("a", "done", 1), ("b", "done", 1)])

    @slow
    def test_command_can_read_from_a_terminal(self) -> None:
        self.run_in_process("add", "a")
        terminal = Terminal(self)
        terminal.type(f"{WORK} -- head -n 1\n")
        terminal.type("typed\n")
        terminal.expect("typed\r\ntyped\r\n")
        terminal.expect("ready> ")
        self.assertEqual(self.jobs(), [("a", "done", 1)])

    def test_retry_requeues_all_failed_jobs_only_if_it_is_told_to(self) -> None:
        self.run_in_process("add", "a", "b", "c")
        self.run_in_process("cancel", "c")
        self.run_in_process("work", "--attempts", "1", "-q", "false")
        for arguments in (), ("--all", "a"):
            self.assertEqual(self.run_in_process("retry", *arguments)[0], 2)
        self.assertRaisesRegex(ValueError, "all=True", retry, *[], db=self.db)
        self.assertRaises(ValueError, retry, "a", all=True, db=self.db)
        self.assertEqual(
            self.run_in_process("retry", "--all"), (0, "", "leases: jobs requeued: 2\n")
        )
        expected = [("a", "open", 0), ("b", "open", 0), ("c", "cancelled", 0)]
        self.assertEqual(self.jobs(), expected)

    def test_list_of_queues_is_refused_unless_it_is_a_queue_with_jobs(self) -> None:
        commands = (
            ("work", "--queue", "a,b", "true"),
            ("status", "--queue", "a,b", "--check"),
            ("retry", "--queue", "a,b"),
        )
        self.run_in_process("add", "job", "--queue", "a")
        for argv in commands:
            status, _, stderr = self.run_in_process(*argv)
            self.assertEqual((status, "comma" in stderr), (2, True), argv)
        self.run_in_process("add", "other", "--queue", "a,b")
        self.assertEqual([self.run_in_process(*argv)[0] for argv in commands], [0, 0, 0])
        self.assertEqual(self.jobs(), [("job", "open", 0), ("other", "done", 1)])

    def test_job_that_cleans_its_output_away_is_given_up_at_once(self) -> None:
        self.run_in_process("add", "a")
        clean = "sh", "-c", "rm -r .a.leases-*"
        stderr = self.run_in_process("work", "--output", "{name}", "--stdout", *clean)[2]
        self.assertEqual((self.jobs(), "git clean" in stderr), ([("a", "given up", 1)], True))

    def test_job_that_leaves_a_process_running_is_given_up_at_once(self) -> None:
        self.run_in_process("add", "a")
        program = patched_leases("child.BACKGROUND_WAIT_SECONDS = 0")
        status, _, stderr = self.leases("work", "sh", "-c", "tail -f /dev/null &", program=program)
        self.assertEqual((status, self.jobs()), (123, [("a", "given up", 1)]))
        self.assertRegex(stderr, "`wait`.*`kill`.*--allow-background.*the job has run")

    def test_each_job_publishes_its_own_file(self) -> None:
        self.run_in_process("add", "a", "b/c")
        write = 'echo "$LEASE_NAME $LEASE_EPOCH" > "$LEASE_OUTPUT"'
        result = self.run_in_process("work", "--output", "{name}.md", "--", "sh", "-c", write)
        self.assertEqual(result, (0, "", ""))
        self.assertEqual(
            (self.wait_for_text("a.md"), self.wait_for_text("b/c.md")), ("a 1\n", "b/c 1\n")
        )

    def test_worker_exits_with_a_notice_if_no_job_was_ever_added(self) -> None:
        message = f"leases: no jobs have been added to {self.environment['LEASES_DB']!r}\n"
        self.assertEqual(self.run_in_process("work", "false"), (0, "", message))

    @slow
    def test_failed_attempt_is_logged_with_its_retry_delay(self):
        self.run_in_process("add", "a")
        result = self.run_in_process("work", "sh", "-c", 'test "$LEASE_EPOCH" = 2')
        message = "leases: 'a' failed (attempt 1 of 5): exit status 1; retrying in 1 s\n"
        self.assertEqual(result, (0, "", message))

    def test_job_is_given_up_after_its_last_attempt(self) -> None:
        self.run_in_process("add", "a", "b")
        fail = '[ "$1" != a ] || exit 3'
        argv = "work", "--attempts", "1", "--", "sh", "-c", fail, "sh", "{name}"
        status, _, stderr = self.run_in_process(*argv)
        self.assertEqual((status, stderr), (123, "leases: 'a' was given up: exit status 3\n"))
        self.assertEqual(self.jobs(), [("a", "given up", 1), ("b", "done", 1)])
        self.assertEqual(
            self.run_in_process("run", "--once", "a", "true"),
            (75, "", "leases: 'a' was given up; requeue it with `leases retry NAME`\n"),
        )
        self.assertEqual(self.run_in_process("retry", "a"), (0, "", ""))
        self.assertEqual(self.run_in_process("work", "true"), (0, "", ""))

    @slow
    def test_command_that_interrupts_itself_does_not_block_the_queue(self):
        self.run_in_process("add", "a", "b")
        argv = "work", "--attempts", "1", "sh", "-c", '[ "$LEASE_NAME" = b ] || kill -INT $$'
        self.assertEqual([self.leases(*argv)[0] for _ in range(2)], [-signal.SIGINT, 0])
        self.assertEqual(self.jobs(), [("a", "given up", 1), ("b", "done", 1)])

    def test_unrunnable_command_stops_the_worker(self) -> None:
        self.run_in_process("add", "a", "b")
        (self.folder / "text").touch()
        for command, expected in (("no-such-command", 127), ("./text", 126)):
            status, _, stderr = self.run_in_process("work", command)
            self.assertEqual((status, stderr.count("\n")), (expected, 1))
        self.assertEqual(self.jobs(), [("a", "open", 0), ("b", "open", 0)])

    def test_invalid_arguments_are_usage_errors(self) -> None:
        self.run_in_process("add", "a")
        for argv in (
            ("--attempts", "0", "true"),
            ("--output", "report.md", "true"),
            ("cp", "a", "{output}"),
            ("--attempts", "2"),
        ):
            self.assertEqual(self.run_in_process("work", *argv)[0], 2, argv)
        self.assertEqual(self.jobs(), [("a", "open", 0)])


@slow
class SignalTest(QueueCommandTestCase):
    def test_shutdown_signal_requeues_the_job_without_counting_the_attempt(self) -> None:
        self.run_in_process("add", "a", "b")
        for signum in signal.SIGTERM, signal.SIGINT, signal.SIGHUP:
            (self.folder / "begun").unlink(missing_ok=True)
            worker = self.start_worker()
            worker.send_signal(signum)
            self.assertEqual(worker.communicate(timeout=TIMEOUT_SECONDS), ("", ""))
            self.assertEqual(worker.returncode, -signum)
            self.assertEqual(self.jobs(), [("a", "open", 0), ("b", "open", 0)])

    def test_status_0_after_a_forwarded_signal_gives_the_job_up(self) -> None:
        self.run_in_process("add", "a", "b")
        worker = self.start_worker(command=f"trap '' TERM; {WAIT_FOR_GO}")
        worker.send_signal(signal.SIGTERM)
        (self.folder / "go").write_text("0\n")
        self.assertEqual(worker.wait(TIMEOUT_SECONDS), -signal.SIGTERM)
        self.assertEqual(self.jobs(), [("a", "given up", 1), ("b", "open", 0)])
        self.assertIn("--grace", worker.stderr.read())

    @unittest.skipUnless(sys.platform == "linux", "it requires /proc")
    def test_command_that_ended_before_the_signal_is_done_unless_it_had_a_trap(self) -> None:
        """A supervisor can signal the command too, which then ends before the worker looks."""
        for name, trap, state in ("plain", "", "done"), ("trapped", "trap : TERM;", "given up"):
            self.run_in_process("add", name)
            worker = self.start(
                "work", "sh", "-c", f"{trap} sleep 0.1; echo $$ > {name}; kill -STOP $PPID"
            )
            stat = Path(f"/proc/{int(self.wait_for_text(name))}/stat")
            self.wait_until(lambda stat=stat: ") Z" in stat.read_text(), "the command has ended")
            worker.terminate()
            worker.send_signal(signal.SIGCONT)
            worker.wait(TIMEOUT_SECONDS)
            self.assertIn((name, state, 1), self.jobs())

    def test_sigusr1_is_forwarded_without_stopping_the_worker(self) -> None:
        self.run_in_process("add", "a", "b")
        worker = self.start_worker(command=f"trap 'echo > heard' USR1; {WAIT_FOR_GO}")
        worker.send_signal(signal.SIGUSR1)
        self.wait_for_text("heard")  # otherwise the signal could reach the next job
        (self.folder / "go").write_text("0\n")
        self.assertEqual(worker.wait(TIMEOUT_SECONDS), 0)
        self.assertEqual(self.jobs(), [("a", "done", 1), ("b", "done", 1)])

    def test_ctrl_c_stops_the_worker_even_if_the_command_handles_it(self) -> None:
        self.run_in_process("add", "a", "b")
        terminal = Terminal(self)
        for trap in "", "trap 'exit 1' INT; ":
            wait = "while :; do sleep 0.02; done"
            terminal.type(f'{WORK} -- sh -c "{trap}echo begun; {wait}"\n')
            terminal.expect("\r\nbegun\r\n")
            terminal.type("\x03")
            self.assertNotIn("begun", terminal.expect("ready> "))
            self.assertEqual(terminal.run("echo $?"), "130\r\n")
        self.assertEqual(self.jobs(), [("a", "open", 0), ("b", "open", 0)])


class CancelTest(QueueCommandTestCase):
    @slow
    def test_cancelled_run_frees_its_name_immediately(self) -> None:
        argv = "run", "a", "--ttl", "0.5", "--", "sh", "-c", "echo > begun; exec sleep 60"
        holder = self.start(*argv)
        self.wait_for_text("begun")
        self.assertEqual(self.run_in_process("cancel", "a"), (0, "", ""))
        self.assertEqual(self.run_in_process("run", "a", "--", "echo", "free"), (0, "free\n", ""))
        stderr = holder.communicate(timeout=TIMEOUT_SECONDS)[1]
        self.assertEqual((holder.returncode, stderr.count("\n")), (76, 1), stderr)
        self.assertEqual(self.run_in_process("cancel", "a")[0], 2)  # no longer held

    @slow
    def test_cancelled_run_reports_the_cancellation(self) -> None:
        argv = "run", "a", "--ttl", "0.5", "--", "sh", "-c", "echo > begun; exec sleep 60"
        holder = self.start(*argv)
        self.wait_for_text("begun")
        self.run_in_process("cancel", "a")
        message = "leases: 'a' was cancelled; nothing was published\n"
        self.assertEqual(holder.communicate(timeout=TIMEOUT_SECONDS), ("", message))
        self.assertEqual(holder.returncode, 76)

    @slow
    def test_command_of_a_cancelled_job_is_terminated(self) -> None:
        self.run_in_process("add", "a", "b")
        script = 'echo > begun; [ "$LEASE_NAME" = b ] || exec sleep 60; : > "$LEASE_OUTPUT"'
        worker = self.start_worker("--ttl", "0.5", "--output", "{name}.md", command=script)
        self.assertEqual(self.run_in_process("cancel", "a"), (0, "", ""))
        stderr = worker.communicate(timeout=TIMEOUT_SECONDS)[1]
        self.assertEqual((worker.returncode, stderr), (0, "leases: 'a' was cancelled\n"))
        self.assertEqual(self.jobs(), [("a", "cancelled", 0), ("b", "done", 1)])
        self.assertEqual(set(list_files(self.folder)) - {"jobs.db"}, {"b.md", "begun"})

    def test_error_on_one_name_does_not_skip_the_others(self) -> None:
        self.run_in_process("add", "a", "b")
        error = PermissionError(errno.EACCES, "Permission denied", "place")
        with mock.patch("leasekit.queue.api.cancel", side_effect=[error, None]) as cancel:
            message = "leases: 'a': Permission denied: 'place'\n"
            self.assertEqual(self.run_in_process("cancel", "a", "b"), (125, "", message))
        self.assertEqual(len(cancel.mock_calls), 2)

    @slow
    def test_cancel_and_retry_reject_completed_and_unknown_jobs(self) -> None:
        self.run_in_process("add", "a")
        self.run_in_process("work", "true")
        for subcommand, suffix in ("cancel", " and is not held"), ("retry", ""):
            self.assertEqual(
                self.run_in_process(subcommand, "a"), (125, "", "leases: 'a' is already done\n")
            )
            message = f"leases: 'b' is not in the queue{suffix}\n"
            self.assertEqual(self.run_in_process(subcommand, "b"), (2, "", message))
            both = (2, "", f"{message}leases: 'a' is already done\n")
            self.assertEqual(self.run_in_process(subcommand, "b", "a"), both)
            self.assertEqual(self.run_in_process(subcommand, "--db", "no.db", "a")[0], 125)
        self.assertFalse((self.folder / "no.db").exists())
