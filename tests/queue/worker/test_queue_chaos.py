"""Run many jobs while their workers are stopped, resumed, terminated and killed at random."""

import os
import random
import signal
import subprocess
import sys
import time
import unittest

from leasekit import add, status
from tests.support.attempts import check_counted_attempts
from tests.support.holds import ROOT, TIMEOUT_SECONDS, HoldTestCase
from tests.support.slow import slow
from tests.support.supervisor import Supervisor, WorkerProcess

JOBS = 100
RUN_TIMEOUT_SECONDS = 4 * TIMEOUT_SECONDS  # seconds; a run can take minutes on a busy machine
TTL_SECONDS = 0.3
WORKER_PROGRAM = f"""
import faulthandler, os, signal, time
from leasekit import work
# Limit the backoff between attempts to 100 ms.
from leasekit.records.jobs import transitions
transitions.MAX_BACKOFF_MS = 100
from tests.support.attempts import report_pauses
report_pauses(".")

faulthandler.dump_traceback_later({RUN_TIMEOUT_SECONDS - 10}, exit=True)  # shows where it hangs

log = os.open("attempts.log", os.O_WRONLY | os.O_APPEND | os.O_CREAT)

def handler(held):
    os.write(log, f"{{held.name}} {{os.getpid()}}\\n".encode())
    try:  # the very first attempt kills its worker, so at least one job is always retried
        os.mkdir("died")
        os.kill(os.getpid(), signal.SIGKILL)
    except FileExistsError:
        pass
    time.sleep(0.02)
    held.output.write_text(f"{{held.name}} {{held.epoch}}")

work(handler, output="done/{{name}}", ttl={TTL_SECONDS})
"""


@slow
@unittest.skipUnless(hasattr(signal, "SIGSTOP"), "it requires SIGSTOP")
class ChaosTest(HoldTestCase):
    """Every job completes, and its output file comes from its latest attempt."""

    EVENTS = 10

    def test_all_jobs_complete_with_accurate_attempt_counts(self):
        rng = random.Random(31)
        self.supervisor = Supervisor(self.launch_worker)
        self.addCleanup(self.supervisor.close)
        names = [f"{number % 7}/{number}" for number in range(JOBS)]
        (self.folder / "done").mkdir()
        self.assertEqual(add(*names), JOBS)
        for _ in range(3):
            self.supervisor.start()
        attempts_when_resumed = {}  # by worker
        for event in range(self.EVENTS):
            self.wait_for_more_attempts_than(event * JOBS // self.EVENTS)
            self.inject_database_fault(event)
            time.sleep(rng.uniform(0, 0.03))
            worker = rng.choice(self.supervisor.current)
            if rng.random() < 0.5:
                # A worker that is killed just after a pause can leave a staging directory that no
                # later attempt removes. tests.queue.worker.test_staging_leftovers covers that case.
                if worker in attempts_when_resumed:
                    self.wait_for_more_attempts_than(attempts_when_resumed[worker], worker)
                worker.kill()
                self.supervisor.replace(worker)
            else:
                worker.pause()
                time.sleep(1.5 * TTL_SECONDS)
                attempts_when_resumed[worker] = len(self.logged_attempts(worker))
                worker.resume()
        for worker in self.supervisor.current:
            self.wait_for_exit(worker)
        self.assert_all_completed(names)

    def assert_all_completed(self, names):
        self.assertEqual(status().counts["done"], JOBS)
        self.assertEqual(self.rows("SELECT count(*) FROM lease WHERE result = 'done'"), [(JOBS,)])
        self.assertGreater(len(self.logged_attempts()), JOBS, "no job was retried")
        for name, epoch in self.rows("SELECT name, epoch FROM leases_queue"):
            self.assertEqual((self.folder / "done" / name).read_text(), f"{name} {epoch}")
        killed = {
            worker.pid for worker in self.supervisor.started if worker.status == -signal.SIGKILL
        }
        self.assertEqual(list(check_counted_attempts(self.rows, self.folder, killed)), [])
        self.assertGreater(
            self.rows("SELECT max(attempts) FROM leases_queue")[0][0], 1, "no crash counted"
        )
        files = {path.relative_to(self.folder / "done") for path in self.folder.glob("done/*/*")}
        self.assertEqual({str(path) for path in files}, {*names})

    def wait_for_exit(self, worker):
        """Wait for `worker` to exit, and assert that it succeeded or was killed."""
        stderr = worker.process.communicate(timeout=RUN_TIMEOUT_SECONDS)[1]
        self.assertIn(worker.status, (0, -signal.SIGKILL), stderr)

    def inject_database_fault(self, event):
        """Inject a database fault. Subclasses that use a server override this."""

    def wait_for_more_attempts_than(self, count, worker=None):
        """Wait for attempts by all workers, or by `worker` unless it exits first."""
        deadline = time.monotonic() + RUN_TIMEOUT_SECONDS
        while len(self.logged_attempts(worker)) <= count:
            if worker and not worker.is_alive():
                return
            self.assertLess(time.monotonic(), deadline)
            time.sleep(0.01)

    def logged_attempts(self, worker=None):
        """Return the job name of every attempt that reached the handler, in any or one worker."""
        log = self.folder / "attempts.log"
        complete_lines = log.read_text().split("\n")[:-1] if log.exists() else []
        attempts = [line.split() for line in complete_lines]
        return [name for name, pid in attempts if worker is None or int(pid) == worker.pid]

    def launch_worker(self):
        process = subprocess.Popen(
            [sys.executable, "-c", WORKER_PROGRAM],
            cwd=self.folder,
            env={**os.environ, "PYTHONPATH": str(ROOT)},
            stderr=subprocess.PIPE,
            text=True,
        )
        return WorkerProcess(process)
