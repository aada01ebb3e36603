"""The queue as commands: `leases add`, `work`, `cancel` and `retry`.

python3 -m unittest tests.cli.test_work
"""

from __future__ import annotations

import os
import signal
import sys
from typing import Final
from unittest import mock

from tests.support.commands import LIMIT, CommandTest, Process, Terminal

ADD: Final = f"{sys.executable} -m leasekit add"
WORK: Final = f"{sys.executable} -m leasekit work"
# Begins, and ends as the first line of `go` says.
ASK: Final = "echo > begun; until read status < go; do sleep 0.02; done 2> /dev/null; exit $status"


class QueueTest(CommandTest):
    """A test that looks into the queue."""

    def jobs(self) -> list[tuple[object, ...]]:
        """Read the queue's table."""
        return self.stored("SELECT name, state, attempts FROM leases_job ORDER BY number")

    def begin(self, *words: str, command: str = ASK) -> Process:
        """Start a worker, and wait until its command has begun."""
        process = self.start("work", *words, "--", "sh", "-c", command)
        self.read("begun")
        return process


class AddTest(QueueTest):
    """Names from the command line and from a file."""

    def test_names_are_read_one_a_line(self) -> None:
        self.assertEqual(self.here("add", typed="a b\n\nc\r\nd"), (0, "", ""))
        self.assertEqual([name for name, *_ in self.jobs()], ["a b", "c", "d"])

    def test_on_a_terminal_it_says_that_it_reads(self) -> None:
        terminal = Terminal(self)
        terminal.type(f"{ADD}\n")
        terminal.expect("leases: enter one name per line; Ctrl-D ends the list\r\n")
        terminal.type("a\n\x04")
        terminal.expect("ready> ")
        self.assertEqual(self.jobs(), [("a", "open", 0)])

    def test_known_names_are_told(self) -> None:
        self.here("add", "a")
        told = "leases: 1 of 2 names were already in the queue\n"
        self.assertEqual(self.here("add", "a", "b"), (0, "", told))
        self.assertEqual(self.here("add", "-q", "a", "b"), (0, "", ""))

    def test_wrong_names_are_refused_whole(self) -> None:
        for typed in ("a\nfile:///b\n", "a\nb\0\n"):
            status, _, complained = self.here("add", typed=typed)
            self.assertEqual((status, complained.count("\n")), (2, 1))
        self.assertFalse(self.db.exists())


class ForgetTest(QueueTest):
    """Names whose work is over can be used again, and no epoch comes twice."""

    def test_a_name_with_once_can_be_used_again(self) -> None:
        echo = "run", "--once", "a", "--", "sh", "-c", 'echo "$LEASE_EPOCH"'
        self.assertEqual(self.here(*echo), (0, "1\n", ""))
        self.assertEqual(self.here(*echo), (0, "", "leases: 'a' is already done\n"))
        self.assertEqual(self.here("forget", "a"), (0, "", ""))
        self.assertEqual(self.here(*echo), (0, "2\n", ""))

    def test_what_is_over_is_forgotten_by_name(self) -> None:
        self.here("add", "done", "bad", "ended", "new")
        self.here("cancel", "ended")
        words = "work", "--attempts", "1", "-q", "--", "sh", "-c", '[ "$LEASE_NAME" != bad ]'
        self.here(*words)
        self.here("add", "open")
        self.assertEqual(self.here("forget", "done", "bad", "ended"), (0, "", ""))
        self.assertEqual(self.jobs(), [("new", "done", 1), ("open", "open", 0)])
        rows = self.stored("SELECT result, value FROM lease JOIN sink USING (resource)")
        self.assertEqual(sorted(rows, key=str), [("done", "done"), *[(None, None)] * 2])
        told = "leases: cannot forget 'open': it is unknown or unfinished\n"
        self.assertEqual(self.here("forget", "open"), (2, "", told))

    def test_or_by_age(self) -> None:
        self.here("add", "a", "b")
        self.here("run", "--once", "c", "true")
        self.here("work", "true")
        self.assertEqual(
            self.here("forget", "--before", "1d"), (0, "", "leases: names forgotten: 0\n")
        )
        self.assertEqual(
            self.here("forget", "--before", "0"), (0, "", "leases: names forgotten: 3\n")
        )
        self.assertEqual(self.jobs(), [])
        self.assertEqual(self.stored("SELECT count(*) FROM lease WHERE epoch = 1"), [(3,)])
        self.assertEqual(self.here("forget")[0], 2)


class WorkTest(QueueTest):
    """A command for each name."""

    def test_c48_a_command_reads_nothing_of_the_list(self) -> None:
        self.here("add", "a", "b")
        self.assertEqual(self.here("work", "cat", typed="a\nb\n"), (0, "", ""))
        self.assertEqual(self.jobs(), [("a", "done", 1), ("b", "done", 1)])

    def test_but_a_terminal(self) -> None:
        self.here("add", "a")
        terminal = Terminal(self)
        terminal.type(f"{WORK} -- head -n 1\n")
        terminal.type("typed\n")
        terminal.expect("typed\r\ntyped\r\n")
        terminal.expect("ready> ")
        self.assertEqual(self.jobs(), [("a", "done", 1)])

    def test_all_that_was_given_up_is_opened_again(self) -> None:
        self.here("add", "a", "b", "c")
        self.here("cancel", "c")
        self.here("work", "--attempts", "1", "-q", "false")
        self.assertEqual(self.here("retry"), (0, "", "leases: jobs requeued: 2\n"))
        found = [("a", "open", 0), ("b", "open", 0), ("c", "cancelled", 0)]
        self.assertEqual(self.jobs(), found)

    def test_each_name_has_its_file(self) -> None:
        self.here("add", "a", "b/c")
        write = 'echo "$LEASE_NAME $LEASE_EPOCH" > "$LEASE_OUTPUT"'
        found = self.here("work", "--output", "{name}.md", "--", "sh", "-c", write)
        self.assertEqual(found, (0, "", ""))
        self.assertEqual((self.read("a.md"), self.read("b/c.md")), ("a 1\n", "b/c 1\n"))

    def test_one_before_the_first_name_ends_and_says_so(self) -> None:
        told = f"leases: no jobs have been added to {str(self.db)!r}\n"
        self.assertEqual(self.here("work", "false"), (0, "", told))

    def test_failed_attempt_is_logged_with_its_retry_delay(self):
        self.here("add", "a")
        result = self.here("work", "sh", "-c", 'test "$LEASE_EPOCH" = 2')
        message = "leases: 'a' failed (attempt 1 of 5): exit status 1; retrying in 1 s\n"
        self.assertEqual(result, (0, "", message))

    def test_a_failure_is_told_and_given_up(self) -> None:
        self.here("add", "a", "b")
        fail = '[ "$1" != a ] || exit 3'
        words = "work", "--attempts", "1", "--", "sh", "-c", fail, "sh", "{name}"
        status, _, complained = self.here(*words)
        self.assertEqual((status, complained), (123, "leases: 'a' was given up: exit status 3\n"))
        self.assertEqual(self.jobs(), [("a", "given up", 1), ("b", "done", 1)])
        self.assertEqual(self.here("run", "--once", "a", "true")[::2], (
            75, "leases: 'a' was given up; requeue it with `leases retry`\n"
        ))  # fmt: skip
        self.assertEqual(self.here("retry", "a"), (0, "", ""))
        self.assertEqual(self.here("work", "true"), (0, "", ""))

    def test_command_that_interrupts_itself_does_not_block_the_queue(self):
        self.here("add", "a", "b")
        words = "work", "--attempts", "1", "sh", "-c", '[ "$LEASE_NAME" = b ] || kill -INT $$'
        self.assertEqual([self.leases(*words)[0] for _ in range(2)], [-signal.SIGINT, 0])
        self.assertEqual(self.jobs(), [("a", "given up", 1), ("b", "done", 1)])

    def test_a_command_that_cannot_be_run_ends_the_worker(self) -> None:
        self.here("add", "a", "b")
        (self.folder / "text").touch()
        for command, status in (("no-such-command", 127), ("./text", 126)):
            found, _, complained = self.here("work", command)
            self.assertEqual((found, complained.count("\n")), (status, 1))
        self.assertEqual(self.jobs(), [("a", "open", 0), ("b", "open", 0)])

    def test_wrong_arguments_are_told(self) -> None:
        self.here("add", "a")
        for words in (
            ("--attempts", "0", "true"),
            ("--output", "report.md", "true"),
            ("cp", "a", "{output}"),
            ("--attempts", "2"),
        ):
            self.assertEqual(self.here("work", *words)[0], 2, words)
        self.assertEqual(self.jobs(), [("a", "open", 0)])


class SignalTest(QueueTest):
    """A worker that is asked to end."""

    def test_a_signal_ends_it_without_an_attempt(self) -> None:
        self.here("add", "a", "b")
        for number in signal.SIGTERM, signal.SIGINT, signal.SIGHUP:
            (self.folder / "begun").unlink(missing_ok=True)
            worker = self.begin()
            worker.send_signal(number)
            self.assertEqual(worker.communicate(timeout=LIMIT), ("", ""))
            self.assertEqual(worker.returncode, -number)
            self.assertEqual(self.jobs(), [("a", "open", 0), ("b", "open", 0)])

    def test_a_command_may_end_well_first(self) -> None:
        self.here("add", "a", "b")
        worker = self.begin(command=f"trap '' TERM; {ASK}")
        worker.send_signal(signal.SIGTERM)
        (self.folder / "go").write_text("0\n")
        self.assertEqual(worker.wait(LIMIT), -signal.SIGTERM)
        self.assertEqual(self.jobs(), [("a", "done", 1), ("b", "open", 0)])

    def test_a_signal_for_command_alone_does_not_end_it(self) -> None:
        self.here("add", "a", "b")
        worker = self.begin(command=f"trap 'echo > heard' USR1; {ASK}")
        worker.send_signal(signal.SIGUSR1)
        self.read("heard")  # otherwise the signal could reach the next job
        (self.folder / "go").write_text("0\n")
        self.assertEqual(worker.wait(LIMIT), 0)
        self.assertEqual(self.jobs(), [("a", "done", 1), ("b", "done", 1)])

    def test_ctrl_c_ends_it_whatever_command_makes_of_it(self) -> None:
        self.here("add", "a", "b")
        terminal = Terminal(self)
        for caught in "", "trap 'exit 1' INT; ":
            wait = "while :; do sleep 0.02; done"
            terminal.type(f'{WORK} -- sh -c "{caught}echo begun; {wait}"\n')
            terminal.expect("\r\nbegun\r\n")
            terminal.type("\x03")
            self.assertNotIn("begun", terminal.expect("ready> "))
            self.assertEqual(terminal.run("echo $?"), "130\r\n")
        self.assertEqual(self.jobs(), [("a", "open", 0), ("b", "open", 0)])


class CancelTest(QueueTest):
    """A name that is ended while its command runs."""

    def test_one_that_is_no_job_is_free_at_once(self) -> None:
        words = "run", "a", "--ttl", "0.5", "--", "sh", "-c", "echo > begun; exec sleep 60"
        hung = self.start(*words)
        self.read("begun")
        self.assertEqual(self.here("cancel", "a"), (0, "", ""))
        self.assertEqual(self.here("run", "a", "--", "echo", "free"), (0, "free\n", ""))
        complained = hung.communicate(timeout=LIMIT)[1]
        self.assertEqual((hung.returncode, complained.count("\n")), (76, 1), complained)
        self.assertEqual(self.here("cancel", "a")[0], 2)  # nobody has it now

    def test_its_holder_is_told_so(self) -> None:
        words = "run", "a", "--ttl", "0.5", "--", "sh", "-c", "echo > begun; exec sleep 60"
        hung = self.start(*words)
        self.read("begun")
        self.here("cancel", "a")
        told = "leases: 'a' was cancelled; nothing was published\n"
        self.assertEqual(hung.communicate(timeout=LIMIT), ("", told))
        self.assertEqual(hung.returncode, 76)

    def test_its_command_is_ended(self) -> None:
        self.here("add", "a", "b")
        begin = 'echo > begun; [ "$LEASE_NAME" = b ] || exec sleep 60; : > "$LEASE_OUTPUT"'
        worker = self.begin("--ttl", "0.5", "--output", "{name}.md", command=begin)
        self.assertEqual(self.here("cancel", "a"), (0, "", ""))
        complained = worker.communicate(timeout=LIMIT)[1]
        self.assertEqual((worker.returncode, complained), (0, "leases: 'a' was cancelled\n"))
        self.assertEqual(self.jobs(), [("a", "cancelled", 0), ("b", "done", 1)])
        self.assertEqual({*os.listdir(self.folder)} - {"jobs.db"}, {"b.md", "begun"})

    def test_what_cannot_be_reached_stops_no_other(self) -> None:
        self.here("add", "a", "b")
        refused = PermissionError(13, "Permission denied", "place")
        with mock.patch("leasekit.queue.api.cancel", side_effect=[refused, None]) as cancel:
            told = "leases: 'a': Permission denied: 'place'\n"
            self.assertEqual(self.here("cancel", "a", "b"), (125, "", told))
        self.assertEqual(len(cancel.mock_calls), 2)

    def test_what_can_be_neither_cancelled_nor_retried(self) -> None:
        self.here("add", "a")
        self.here("work", "true")
        for verb, more in ("cancel", " and is not held"), ("retry", ""):
            self.assertEqual(self.here(verb, "a"), (125, "", "leases: 'a' is already done\n"))
            told = f"leases: 'b' is not in the queue{more}\n"
            self.assertEqual(self.here(verb, "b"), (2, "", told))
            both = (2, "", f"{told}leases: 'a' is already done\n")
            self.assertEqual(self.here(verb, "b", "a"), both)
            self.assertEqual(self.here(verb, "--db", "no.db", "a")[0], 125)
        self.assertFalse((self.folder / "no.db").exists())
