"""Chaos test support: run eight workers, disrupt their database, and verify the final state."""

import os
import signal
import time
from contextlib import AbstractContextManager
from subprocess import DEVNULL
from threading import Event, Thread
from typing import Final

from tests.support.attempts import check_counted_attempts
from tests.support.commands import CommandTest, patched_leases
from tests.support.supervisor import WorkerProcess, abort

TTL_SECONDS: Final = 2.0
WORKERS: Final = 8
RECOVERY_SECONDS: Final = 90.0  # for workers to finish; an idle machine needs ten
GRACE_SECONDS: Final = 10.0  # from SIGTERM until a worker exits
JOB_SECONDS: Final = 8, 8, 8, 8, 8, *[0.2, 0.5, 1, 3] * 40  # the suffix of each job name
ONCE_NAMES: Final = "once-1", "once-4"
OUTPUT_GLOB: Final = "[!.]*"  # excludes hidden staging files
LOG_START: Final = 'echo "$LEASE_NAME $LEASE_EPOCH" >> begun'
WRITE: Final = 'echo "$LEASE_EPOCH" > "$LEASE_OUTPUT"'
WORK: Final = f'{LOG_START}; sleep "${{LEASE_NAME#*-}}"; {WRITE}'
FINISH_ON_SIGTERM: Final = f"trap : TERM; {LOG_START}; sleep 60; {WRITE}"
PROGRAM: Final = patched_leases("from tests.support import attempts; attempts.report_pauses('.')")


class ChaosTestCase(CommandTest):
    """Runs workers and records every file that they publish."""

    def setUp(self) -> None:
        super().setUp()
        self.environment["PYTHONFAULTHANDLER"] = "1"  # dump tracebacks on SIGABRT
        self.log, self.done = self.folder / "log", self.folder / "done"
        self.done.mkdir()
        self.workers = list[WorkerProcess]()  # each is named after its subcommand
        self.published = dict[str, list[int]]()  # file name -> epochs, in publication order
        stopped = Event()
        watcher = Thread(target=self._watch, args=(stopped,))
        watcher.start()
        self.addCleanup(watcher.join)
        self.addCleanup(stopped.set)

    def _watch(self, stopped: Event) -> None:
        """Record every replacement of an output file, even if its content is unchanged."""
        known = dict[str, tuple[int, int]]()
        while not stopped.wait(0.02):
            for path in self.done.glob(OUTPUT_GLOB):
                with path.open() as file:
                    stat = os.fstat(file.fileno())
                    if known.get(path.name) != (stat.st_ino, stat.st_mtime_ns):
                        known[path.name] = stat.st_ino, stat.st_mtime_ns
                        self.published.setdefault(path.name, []).append(int(file.read()))

    def add_jobs(self, jobs: int) -> None:
        names = [f"{number}-{seconds}" for number, seconds in enumerate(JOB_SECONDS[:jobs])]
        self.assertEqual(self.leases("add", *names), (0, "", ""))

    def start_worker(
        self, subcommand: str, *args: str, command: str = WORK, ttl: float = TTL_SECONDS
    ) -> None:
        """Start a worker that appends its output to the shared log."""
        output = f"done/{args[0] if subcommand == 'run' else '{name}'}"
        options = "--ttl", f"{ttl}s", "--output", output, "--", "sh", "-c", command
        with self.log.open("a") as log:
            process = self.start(
                subcommand, *args, *options, program=PROGRAM, stdin=DEVNULL, stdout=log, stderr=log
            )
        self.workers.append(WorkerProcess(process, subcommand))

    def start_workers(self, attempts: int, ttl: float = TTL_SECONDS) -> None:
        """Start the queue workers and two `run --once` per name, and wait until they are busy."""
        before = len(self.started_attempts())
        for _ in range(WORKERS):
            self.start_worker("work", "--attempts", f"{attempts}", ttl=ttl)
        for name in ONCE_NAMES * 2:
            self.start_worker("run", name, "--once", "--wait", "5m", ttl=ttl)
        self.wait_until(
            lambda: len(self.started_attempts()) > before + WORKERS + len(ONCE_NAMES),
            "the workers are busy",
        )

    def started_attempts(self) -> list[tuple[str, int]]:
        """Return the name and epoch of every command started so far."""
        log = self.folder / "begun"
        lines = log.read_text().splitlines() if log.exists() else []
        return [(name, int(epoch)) for name, epoch in map(str.split, lines)]

    def assert_workers_exit(
        self,
        status: int,
        *run_statuses: int,
        timeout: float = RECOVERY_SECONDS,
        may_give_up: bool = False,
    ) -> None:
        """Assert that all workers exit with `status` and leave no processes behind.

        `leases run` may also exit with one of `run_statuses`. Hung workers are killed, the first
        with SIGABRT so that it dumps its tracebacks.
        """
        deadline = time.monotonic() + timeout
        hung = [each for each in self.workers if not each.exits_within(deadline - time.monotonic())]
        abort(hung[:1])
        leftovers = [command for each in self.workers for command in each.descendants().values()]
        for worker in self.workers:
            worker.kill(whole_session=True)
        for worker in self.workers:
            allowed = {status, *run_statuses} if worker.name == "run" else {status}
            if may_give_up and worker.name == "work":
                allowed.add(123)
            self.assertIn(worker.status, allowed, f"{worker.name}\n{self.log.read_text()}")
        self.assertEqual(leftovers, [])
        self.workers.clear()

    def assert_attempts_have_causes(self) -> None:
        """Assert that only pauses have wasted attempts. No worker may have been killed."""
        self.assertEqual(list(check_counted_attempts(self.query, self.folder, ())), [])

    def assert_all_done(self) -> None:
        """Assert that all jobs are done and published in epoch order, ending with the latest."""
        rows = self.query("SELECT name, state, epoch FROM leases_queue")
        self.assertEqual({state for _, state, _ in rows}, {"done"}, self.log.read_text())
        newest = {name: epoch for name, _, epoch in rows}
        newest |= {
            name: epoch for name, epoch in sorted(self.started_attempts()) if name in ONCE_NAMES
        }
        results = self.query("SELECT resource, result FROM lease WHERE resource NOT LIKE 'file:%'")
        self.assertEqual(dict(results), dict.fromkeys(newest, "done"))
        files = {path.name: int(path.read_text()) for path in self.done.glob(OUTPUT_GLOB)}
        self.assertEqual(files, newest)
        self.wait_until(
            lambda: {n: e[-1] for n, e in self.published.items()} == files,
            "the watcher has seen every file",
        )
        for name, epochs in self.published.items():
            self.assertEqual(epochs, sorted({*epochs}), name)


class OutageTestCase(ChaosTestCase):
    """Database outage tests. Subclasses implement `outage`."""

    def outage(self) -> AbstractContextManager[object]:
        """Make the database unavailable inside the block."""
        raise NotImplementedError

    def test_outage_of_three_ttls_fails_no_attempts(self) -> None:
        self.add_jobs(30)
        self.start_workers(attempts=2)
        with self.outage():
            time.sleep(3 * TTL_SECONDS)
        self.assert_workers_exit(0, 76, 125)  # if one `run` fails, its competitor does the work
        self.assertNotIn(" failed (attempt ", self.log.read_text())
        self.assert_attempts_have_causes()
        self.assert_all_done()

    def test_sigterm_stops_workers_after_an_outage_of_ten_ttls(self) -> None:
        self.add_jobs(30)
        for _ in range(3):  # a longer TTL keeps these commands running until SIGTERM
            self.start_worker("work", command=FINISH_ON_SIGTERM, ttl=10)
        self.wait_until(lambda: len(self.started_attempts()) == 3, "the workers are busy")
        self.start_workers(attempts=5, ttl=1)
        with self.outage():
            time.sleep(10)
            for worker in self.workers:
                worker.terminate()
            self.assert_workers_exit(-signal.SIGTERM, 0, 125, timeout=GRACE_SECONDS)
        for _ in range(2):
            self.start_worker("work", command=WRITE)
        for name in ONCE_NAMES:
            self.start_worker("run", name, "--once", command=f"{LOG_START}; {WRITE}")
        self.assert_workers_exit(0)
        self.assert_all_done()
