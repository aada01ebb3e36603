"""`leases run` in a real terminal, under a shell that people type in.

python3 -m unittest tests.cli.test_terminal
"""

from __future__ import annotations

import os
import re
import signal
import sys
import unittest
from contextlib import suppress
from pathlib import Path
from typing import Final

from tests.project.documentation import ExampleTest, code_blocks
from tests.support.commands import CHANGED, LIMIT_AFTER_START, CommandTest, Terminal

RUN: Final = f"{sys.executable} -m leasekit run"
# Counts its interrupts for long enough that a second one would be seen.
COUNT: Final = """
import os, signal, time
seen = []
signal.signal(signal.SIGINT, lambda *_: seen.append(1))
print("begun under", os.getppid(), flush=True)
while not seen: time.sleep(0.01)
time.sleep(0.4)
print("interrupts:", len(seen))"""
# Two signals that come at once are one. So what `leases` sends comes later.
LATER: Final = """
import time; send = child._Child.send_signal
child._Child.send_signal = lambda *sent: (time.sleep(0.2), send(*sent))"""


class TerminalTest(CommandTest):
    """What keys do, and what the shell makes of it."""

    def setUp(self) -> None:
        super().setUp()
        self.terminal = Terminal(self)

    def test_an_interrupt_ends_a_shell_loop(self) -> None:
        self.terminal.type(f"for i in 1 2; do {RUN} a -- sh -c 'echo begun; exec sleep 60'; done\n")
        self.terminal.expect("\r\nbegun\r\n")
        self.terminal.type("\x03")
        self.assertNotIn("begun", self.terminal.expect("ready> "))
        self.assertEqual(self.terminal.run(f"{RUN} a true; echo $?"), "0\r\n")

    def test_an_interrupt_reaches_command_once(self) -> None:
        (self.folder / "count.py").write_text(COUNT)
        (self.folder / "later.py").write_text(CHANGED.format(LATER))
        for by_key in True, False:
            self.terminal.type(f"{sys.executable} later.py run a {sys.executable} count.py\n")
            under = re.search(
                r"\d+", self.terminal.expect(r"begun under \d+\r\n").split("begun")[1]
            )
            if by_key:
                self.terminal.type("\x03")
            elif under:
                os.kill(int(under[0]), signal.SIGINT)
            self.assertIn("interrupts: 1\r\n", self.terminal.expect("ready> "))

    def test_a_program_may_go_on_after_an_interrupt(self) -> None:
        ask = "trap heard=yes INT; echo begun; until [ $heard ]; do :; done; read end; exit $end"
        self.terminal.type(f"{RUN} a -- sh -c '{ask}'\n")
        self.terminal.expect("\r\nbegun\r\n")
        self.terminal.type("\x03")
        self.terminal.type("42\n")
        self.terminal.expect("ready> ")
        self.assertEqual(self.terminal.run("echo $?"), "42\r\n")

    def test_one_that_was_stopped_goes_on_unless_others_came(self) -> None:
        # A program that waits for a line as it is stopped may still take what the shell is told.
        ask = "echo begun; until [ -e awake ]; do :; done; read word; echo got $word"
        for rival, answer in (True, "lost the lease on 'a'"), (False, "got it\r\n"):
            self.terminal.type(f"{RUN} a --ttl 0.2 -- sh -c '{ask}'\n")
            self.terminal.expect("\r\nbegun\r\n")
            self.terminal.type("\x1a")
            self.terminal.expect("Stopped.*\r\nready> ")
            if rival:
                self.assertEqual(self.leases("run", "a", "--wait", "9", "-q", "true")[0], 0)
            self.terminal.type("fg\n")
            self.terminal.expect("fg\r\n.*\r\n")
            if not rival:
                (self.folder / "awake").touch()
                self.terminal.type("it\n")
            self.assertIn(answer, self.terminal.expect("ready> "))

    def test_who_types_names_can_stop_and_go_on(self) -> None:
        self.terminal.type(f"{sys.executable} -m leasekit add\n")
        self.terminal.expect("Ctrl-D ends the list\r\n")
        self.terminal.type("\x1a")
        self.terminal.expect("Stopped.*\r\nready> ")
        self.terminal.type("fg\n")
        self.terminal.expect("fg\r\n.*\r\n")
        self.terminal.type("a\n\x04")
        self.terminal.expect("ready> ")
        self.assertEqual(self.stored("SELECT name FROM leases_job"), [("a",)])

    @unittest.skipUnless(sys.platform == "linux", "it requires Linux")
    def test_past_its_limit_nothing_of_it_works_on(self) -> None:
        (self.folder / "hurried.py").write_text(
            CHANGED.format("child.KILL_GRACE_SECONDS = 0.2" + LIMIT_AFTER_START)
        )
        stubborn = 'trap "" TERM; echo $$ > begun; while :; do sleep 0.02; done'
        (self.folder / "stubborn.sh").write_text(stubborn)
        run = f"{sys.executable} hurried.py run a -q --limit 0.5"
        self.assertIn(
            "124\r\n", self.terminal.run(f"{run} -- sh -c 'sh stubborn.sh | cat'; echo $?")
        )
        left = Path("/proc", self.read("begun").strip(), "stat")
        with suppress(FileNotFoundError, ProcessLookupError):  # it can be reaped at any moment
            self.assertIn(") Z", left.read_text())

    def test_a_closed_window_ends_command(self) -> None:
        told = "trap 'echo hung up > end; exit' HUP; echo begun; while :; do sleep 0.02; done"
        self.terminal.type(f'{RUN} a -- sh -c "{told}"\n')
        self.terminal.expect("\r\nbegun\r\n")
        self.terminal.close()
        self.assertEqual(self.read("end"), "hung up\n")
        self.assertEqual(self.leases("run", "a", "-q", "--wait", "9", "true"), (0, "", ""))


class ShownTest(ExampleTest):
    """The stale-worker demonstration in docs/guides/files.md."""

    def test_who_sleeps_and_wakes_replaces_nothing(self) -> None:
        (typed,) = code_blocks("docs/guides/files.md", "bash")
        stopped, second, woken, shown = typed.splitlines()
        terminal = Terminal(self)
        self.assertIn("Stopped", terminal.run(stopped))
        # On a slow machine the lease may have run out by now, and nobody needs to wait.
        self.assertRegex(terminal.run(second), r"^(leases: .* held by .*; waiting\r\n)?$")
        self.assertIn(woken.partition("# …")[2], terminal.run(woken))
        self.assertEqual(terminal.run(shown), "new\r\n")
