"""Many jobs, and three workers that are stopped, continued and killed at random.

python3 -m unittest tests.queue.test_queue_chaos
"""

from __future__ import annotations

import os
import random
import signal
import subprocess
import sys
import time
import unittest
from collections import Counter
from itertools import cycle
from pathlib import Path
from typing import Final

from leasekit import add, status
from tests.project.test_released import RELEASES, released
from tests.support.holds import LIMIT, ROOT, HoldTest

JOBS: Final = 100
EVENTS: Final = 10
SLOW: Final = 4 * LIMIT  # the whole takes seconds; on a machine that is busy, minutes
TTL: Final = 0.3  # seconds
ADD: Final = "import sys; from leasekit import add; add(*sys.argv[1:])"
WORKER: Final = f"""
import faulthandler, os, signal, time
from leasekit import work
# Limit the backoff between attempts to 100 ms.
try:
    from leasekit.queue import transitions
    transitions.MAX_BACKOFF_MS = 100
except ImportError:  # an older release
    from leasekit import jobs
    jobs.LONGEST = 100

faulthandler.dump_traceback_later({SLOW - 10}, exit=True)  # shows where a worker hangs

log = os.open("begun", os.O_WRONLY | os.O_APPEND | os.O_CREAT)

def job(held):
    os.write(log, f"{{held.name}}\\n".encode())
    try:  # the first of all dies in the midst of its job, whatever chance does
        os.mkdir("died")
        os.kill(os.getpid(), signal.SIGKILL)
    except FileExistsError:
        pass
    time.sleep(0.02)
    held.output.write_text(f"{{held.name}} {{held.epoch}}")

work(job, output="done/{{name}}", attempts=99, ttl={TTL})
"""


@unittest.skipUnless(hasattr(signal, "SIGSTOP"), "it requires SIGSTOP")
class ChaosTest(HoldTest):
    """Whatever happens to its workers, each job is done, and its file is its last worker's."""

    def test_each_job_is_done_and_its_attempts_are_right(self) -> None:
        self.trouble([ROOT])

    def test_beside_workers_of_the_last_release(self) -> None:
        self.trouble([ROOT, released(self, RELEASES[1])])

    def trouble(self, libraries: list[Path]) -> None:
        """Disturb workers that have one of these libraries, and look at what they have done."""
        dice, killed = random.Random(31), 0
        self.libraries = cycle(libraries)
        names = [f"{number % 7}/{number}" for number in range(JOBS)]
        (self.folder / "done").mkdir()
        # The table is the older one's, and so are half of the names.
        command = [sys.executable, "-c", ADD, *names[::2]]
        environment = {**os.environ, "PYTHONPATH": str(libraries[-1])}
        subprocess.run(command, check=True, env=environment, timeout=LIMIT)
        self.assertEqual(add(*names), JOBS // 2)
        workers = self.workers = [self.start() for _ in range(3)]
        for event in range(EVENTS):
            self.reach(event * JOBS // EVENTS)
            self.disturb(event)
            time.sleep(dice.uniform(0, 0.03))
            place = dice.randrange(3)
            if dice.random() < 0.5:
                workers[place].kill()
                killed += 1
                workers[place] = self.start()
            else:
                workers[place].send_signal(signal.SIGSTOP)
                time.sleep(1.5 * TTL)
                workers[place].send_signal(signal.SIGCONT)
        for worker in workers:
            self.end(worker)

        self.assertEqual(status().counts["done"], JOBS)
        self.assertEqual(self.rows("SELECT count(*) FROM lease WHERE result = 'done'"), [(JOBS,)])
        begun = Counter(self.begun())
        self.assertGreater(len(self.begun()), JOBS, "nobody was disturbed")
        missing = 0  # attempts that ended between their record and their first line
        for name, epoch, attempts in self.rows("SELECT name, epoch, attempts FROM leases_job"):
            self.assertEqual((self.folder / "done" / str(name)).read_text(), f"{name} {epoch}")
            missing += int(attempts or 0) - begun[str(name)]
            self.assertGreaterEqual(int(attempts or 0), begun[str(name)], name)
        self.assertLessEqual(missing, killed)
        files = {path.relative_to(self.folder / "done") for path in self.folder.glob("done/*/*")}
        self.assertEqual({str(path) for path in files}, {*names})

    def end(self, worker: subprocess.Popen[str]) -> None:
        """Wait for its end, which is a good one."""
        told = worker.communicate(timeout=SLOW)[1]
        self.assertIn(worker.returncode, (0, -signal.SIGKILL), told)

    def disturb(self, event: int) -> None:
        """Make trouble that is the database's own: a file has none."""

    def reach(self, count: int) -> None:
        """Wait until more attempts than that have begun."""
        give_up = time.monotonic() + SLOW
        while len(self.begun()) <= count:
            self.assertLess(time.monotonic(), give_up)
            time.sleep(0.01)

    def begun(self) -> list[str]:
        """Return the name of each attempt's job."""
        log = self.folder / "begun"
        return log.read_text().split() if log.exists() else []

    def start(self) -> subprocess.Popen[str]:
        """Start a worker that ends with the test."""
        library = str(next(self.libraries))
        worker = subprocess.Popen(
            [sys.executable, "-c", WORKER, library],
            cwd=self.folder,
            env={**os.environ, "PYTHONPATH": library},
            stderr=subprocess.PIPE,
            text=True,
        )
        self.addCleanup(worker.communicate)
        self.addCleanup(worker.kill)
        return worker
