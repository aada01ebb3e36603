"""Run many jobs while their workers are stopped, resumed, terminated and killed at random."""

import os
import random
import signal
import subprocess
import sys
import tempfile
import time
import unittest

from leasekit import add, status
from tests.stress.config import SERVICE_ROLES, RoundConfig
from tests.stress.rounds import StressFailure, run_rounds
from tests.stress.tally import Tally
from tests.support.attempts import check_counted_attempts
from tests.support.holds import ROOT, TIMEOUT_SECONDS, HoldTestCase
from tests.support.releases import extract_release
from tests.support.slow import slow

JOBS = 100
EVENTS = 10
RUN_TIMEOUT_SECONDS = 4 * TIMEOUT_SECONDS  # seconds; a run can take minutes on a busy machine
TTL_SECONDS = 0.3
ADD_PROGRAM = "import sys; from leasekit import add; add(*sys.argv[1:])"
WORKER_PROGRAM = f"""
import faulthandler, os, signal, time
from leasekit import work
# Limit the backoff between attempts to 100 ms.
from leasekit.jobs import transitions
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


@unittest.skipUnless(sys.platform == "linux", "it requires Linux")
class ServiceTestCase(unittest.TestCase):
    """Runs a service round of the stress test, whose rules are in tests.stress.service_verifier."""

    def assert_round_passes(self, *, server=None):
        config = RoundConfig(
            directory=tempfile.gettempdir(),
            library=str(ROOT),
            journal_mode="wal",
            seed=str(random.randrange(2**32)),
            copy_in_block=False,
            copy_in_thread=False,
        )
        try:
            run_rounds(
                config, Tally(), seconds=1, operations=0, only_roles=SERVICE_ROLES, server=server
            )
        except StressFailure as failure:
            report = [*failure.violations[:20], f"evidence kept in {failure.directory}"]
            raise self.failureException("\n".join(report)) from None


@slow
@unittest.skipUnless(hasattr(signal, "SIGSTOP"), "it requires SIGSTOP")
class ChaosTest(HoldTestCase):
    """Every job completes, and its output file comes from its latest attempt."""

    def test_all_jobs_complete_with_accurate_attempt_counts(self):
        self.run_scenario(ROOT)

    def test_all_jobs_complete_after_an_upgrade_from_an_earlier_release(self):
        self.run_scenario(extract_release("third"))

    def run_scenario(self, first_library):
        """Run and disrupt workers, on a queue that `first_library` has created and half filled."""
        rng = random.Random(31)
        self.started = []
        names = [f"{number % 7}/{number}" for number in range(JOBS)]
        (self.folder / "done").mkdir()
        command = [sys.executable, "-c", ADD_PROGRAM, *names[::2]]
        environment = {**os.environ, "PYTHONPATH": str(first_library)}
        subprocess.run(command, check=True, env=environment, timeout=TIMEOUT_SECONDS)
        self.assertEqual(add(*names), JOBS // 2)
        workers = self.workers = [self.start_worker() for _ in range(3)]
        attempts_when_resumed = {}  # by worker
        for event in range(EVENTS):
            self.wait_for_more_attempts_than(event * JOBS // EVENTS)
            self.inject_database_fault(event)
            time.sleep(rng.uniform(0, 0.03))
            index = rng.randrange(3)
            worker = workers[index]
            if rng.random() < 0.5:
                # A worker that is killed just after a pause can leave a staging directory that no
                # later attempt removes. tests.worker.test_staging_leftovers covers that case.
                if worker in attempts_when_resumed:
                    self.wait_for_more_attempts_than(attempts_when_resumed[worker], worker)
                worker.kill()
                workers[index] = self.start_worker()
            else:
                worker.send_signal(signal.SIGSTOP)
                time.sleep(1.5 * TTL_SECONDS)
                attempts_when_resumed[worker] = len(self.logged_attempts(worker))
                worker.send_signal(signal.SIGCONT)
        for worker in workers:
            self.wait_for_exit(worker)
        self.assert_all_completed(names)

    def assert_all_completed(self, names):
        self.assertEqual(status().counts["done"], JOBS)
        self.assertEqual(self.rows("SELECT count(*) FROM lease WHERE result = 'done'"), [(JOBS,)])
        self.assertGreater(len(self.logged_attempts()), JOBS, "no job was retried")
        for name, epoch in self.rows("SELECT name, epoch FROM leases_queue"):
            self.assertEqual((self.folder / "done" / name).read_text(), f"{name} {epoch}")
        killed = {worker.pid for worker in self.started if worker.poll() == -signal.SIGKILL}
        self.assertEqual(list(check_counted_attempts(self.rows, self.folder, killed)), [])
        self.assertGreater(
            self.rows("SELECT max(attempts) FROM leases_queue")[0][0], 1, "no crash counted"
        )
        files = {path.relative_to(self.folder / "done") for path in self.folder.glob("done/*/*")}
        self.assertEqual({str(path) for path in files}, {*names})

    def wait_for_exit(self, worker):
        """Wait for `worker` to exit, and assert that it succeeded or was killed."""
        stderr = worker.communicate(timeout=RUN_TIMEOUT_SECONDS)[1]
        self.assertIn(worker.returncode, (0, -signal.SIGKILL), stderr)

    def inject_database_fault(self, event):
        """Inject a database fault. Subclasses that use a server override this."""

    def wait_for_more_attempts_than(self, count, worker=None):
        """Wait for attempts by all workers, or by `worker` unless it exits first."""
        deadline = time.monotonic() + RUN_TIMEOUT_SECONDS
        while len(self.logged_attempts(worker)) <= count:
            if worker and worker.poll() is not None:
                return
            self.assertLess(time.monotonic(), deadline)
            time.sleep(0.01)

    def logged_attempts(self, worker=None):
        """Return the job name of every attempt that reached the handler, in any or one worker."""
        log = self.folder / "attempts.log"
        complete_lines = log.read_text().split("\n")[:-1] if log.exists() else []
        attempts = [line.split() for line in complete_lines]
        return [name for name, pid in attempts if worker is None or int(pid) == worker.pid]

    def start_worker(self):
        """Start a worker process that is killed when the test ends."""
        worker = subprocess.Popen(
            [sys.executable, "-c", WORKER_PROGRAM],
            cwd=self.folder,
            env={**os.environ, "PYTHONPATH": str(ROOT)},
            stderr=subprocess.PIPE,
            text=True,
        )
        self.started.append(worker)
        self.addCleanup(worker.communicate)
        self.addCleanup(worker.kill)
        return worker
