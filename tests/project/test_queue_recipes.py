"""Run the recipes in the guides to holds and the queue."""

import os
import signal
import sys
import unittest

from leasekit import add, result
from tests.project.documentation import ExampleTest, code_blocks
from tests.support.commands import TIMEOUT_SECONDS
from tests.support.slow import slow

BLOCKS = code_blocks("docs/guides/hold.md", "python") + code_blocks(
    "docs/guides/queue.md", "python"
)
STANDBY = """
import os
serve(lambda held: print(os.getpid(), held.epoch, file=open("ticks", "a"), flush=True), ttl=1)
"""
# The places stay full until a job has been turned away. Each job returns how many it saw running.
SLOTS = """
import time
from pathlib import Path
from leasekit import cancel, history, work

def print_page(held):
    mark = Path(f"{held.name}.running")
    mark.touch()
    while not any(event.event == "requeued" for event in history()):
        time.sleep(0.02)
    time.sleep(0.2)
    count = len(list(Path().glob("*.running")))
    mark.unlink()
    return count

work(lambda held: in_a_slot(lambda: print_page(held), slots=2), concurrency=2, attempts=1)
"""


@slow
class RecipeTest(ExampleTest):
    def start_recipe(self, function, program):
        (recipe,) = (block for block in BLOCKS if f"def {function}(" in block)
        return self.start("-c", recipe + program, program=(sys.executable,))

    @unittest.skipUnless(os.name == "posix", "it requires POSIX signals")
    def test_standby_takes_over_and_the_paused_instance_becomes_the_standby(self):
        def active_pid():
            ticks = [line.split() for line in self.wait_for_text("ticks").splitlines()]
            return int(max(ticks, key=lambda tick: int(tick[1]))[0])

        first = self.start_recipe("serve", STANDBY)
        self.assertEqual(active_pid(), first.pid)
        second = self.start_recipe("serve", STANDBY)
        self.suspend(first)
        self.wait_until(lambda: active_pid() == second.pid, "the standby is active")
        first.send_signal(signal.SIGCONT)
        second.kill()
        self.wait_until(lambda: active_pid() == first.pid, "the first is active again")
        first.kill()

    def test_two_workers_run_at_most_two_jobs_together(self):
        add(*"abcd", db=self.db)
        workers = [self.start_recipe("in_a_slot", SLOTS) for _ in range(2)]
        for worker in workers:
            self.assertEqual(worker.communicate(timeout=TIMEOUT_SECONDS), ("", ""))
        self.assertEqual(max(result(name, db=self.db) for name in "abcd"), 2)
