"""Chaos test support: run eight workers, disrupt their database, and verify the final state."""

from __future__ import annotations

import os
import signal
import time
from contextlib import AbstractContextManager, suppress
from pathlib import Path
from subprocess import DEVNULL, TimeoutExpired
from threading import Event, Thread
from typing import Final

from tests.support.commands import CommandTest, Process

TTL: Final = 2.0  # seconds
WORKERS: Final = 8
MORNING: Final = 90.0  # seconds after a night until all have ended; a quiet machine needs ten
GRACE: Final = 10.0  # seconds from SIGTERM to a worker's end
TIMES: Final = 8, 8, 8, 8, 8, *[0.2, 0.5, 1, 3] * 40  # seconds of work, which end a job's name
ONCE: Final = "once-1", "once-4"
FILES: Final = "[!.]*"  # but not what is beside them meanwhile
BEGIN: Final = 'echo "$LEASE_NAME $LEASE_EPOCH" >> begun'
WRITE: Final = 'echo "$LEASE_EPOCH" > "$LEASE_OUTPUT"'
WORK: Final = f'{BEGIN}; sleep "${{LEASE_NAME#*-}}"; {WRITE}'
FINISH: Final = f"trap : TERM; {BEGIN}; sleep 60; {WRITE}"  # early, if it is asked to end


class NightTest(CommandTest):
    """Workers, all that they publish, and what is on record of it."""

    def setUp(self) -> None:
        super().setUp()
        self.environment["PYTHONFAULTHANDLER"] = "1"  # so that one that hangs can say where
        self.log, self.done = self.folder / "log", self.folder / "done"
        self.done.mkdir()
        self.workers = dict[Process, str]()  # and the verb of each
        self.published = dict[str, list[int]]()  # the epochs in which each file was written
        over = Event()
        watcher = Thread(target=self._watch, args=(over,))
        watcher.start()
        self.addCleanup(watcher.join)
        self.addCleanup(over.set)

    def _watch(self, over: Event) -> None:
        """See each file that takes another's place, also one with the same content."""
        known = dict[str, tuple[int, int]]()
        while not over.wait(0.02):
            for path in self.done.glob(FILES):
                with path.open() as file:
                    found = os.fstat(file.fileno())
                    if known.get(path.name) != (found.st_ino, found.st_mtime_ns):
                        known[path.name] = found.st_ino, found.st_mtime_ns
                        self.published.setdefault(path.name, []).append(int(file.read()))

    def add(self, jobs: int) -> None:
        """Add jobs."""
        names = [f"{number}-{seconds}" for number, seconds in enumerate(TIMES[:jobs])]
        self.assertEqual(self.leases("add", *names), (0, "", ""))

    def begin(self, verb: str, *words: str, command: str = WORK, ttl: float = TTL) -> None:
        """Start a worker; all of them write what they have to say into one file."""
        output = f"done/{words[0] if verb == 'run' else '{name}'}"
        options = "--ttl", f"{ttl}s", "--output", output, "--", "sh", "-c", command
        with self.log.open("a") as log:
            worker = self.start(verb, *words, *options, stdin=DEVNULL, stdout=log, stderr=log)
        self.workers[worker] = verb

    def work(self, attempts: int, ttl: float = TTL) -> None:
        """Start eight workers and, for each name that is done once, two; wait until all work."""
        before = len(self.begun())
        for _ in range(WORKERS):
            self.begin("work", "--attempts", f"{attempts}", ttl=ttl)
        for name in ONCE * 2:
            self.begin("run", name, "--once", "--wait", "5m", ttl=ttl)
        self.until(lambda: len(self.begun()) > before + WORKERS + len(ONCE), "all are at work")

    def begun(self) -> list[tuple[str, int]]:
        """Return name and epoch of each COMMAND."""
        log = self.folder / "begun"
        lines = log.read_text().splitlines() if log.exists() else []
        return [(name, int(epoch)) for name, epoch in map(str.split, lines)]

    def assert_ended(self, status: int, *others: int, limit: float = MORNING) -> None:
        """All workers end with a status, or `leases run` with another, and leave nothing running.

        Those that hang are killed, and the first of them writes where each of its threads is.
        """
        give_up, kills = time.monotonic() + limit, signal.SIGABRT
        for worker in self.workers:
            try:
                worker.wait(max(0, give_up - time.monotonic()))
            except TimeoutExpired:
                worker.send_signal(kills)
                worker.wait(GRACE)
                kills = signal.SIGKILL
        left = _of_sessions({worker.pid for worker in self.workers})
        for process in left:
            with suppress(ProcessLookupError):
                os.kill(process, signal.SIGKILL)
        for worker, verb in self.workers.items():
            allowed = {status, *others} if verb == "run" else {status}
            self.assertIn(worker.returncode, allowed, f"{verb}\n{self.log.read_text()}")
        self.assertEqual([*left.values()], [])
        self.workers.clear()

    def assert_all_done(self) -> None:
        """Each job is done, and its file is its newest attempt's; no older one came after it."""
        rows = self.stored("SELECT name, state, epoch FROM leases_job")
        self.assertEqual({state for _, state, _ in rows}, {"done"}, self.log.read_text())
        newest = {name: epoch for name, _, epoch in rows}
        newest |= {name: epoch for name, epoch in sorted(self.begun()) if name in ONCE}
        results = self.stored("SELECT resource, result FROM lease WHERE resource NOT LIKE 'file:%'")
        self.assertEqual(dict(results), dict.fromkeys(newest, "done"))
        files = {path.name: int(path.read_text()) for path in self.done.glob(FILES)}
        self.assertEqual(files, newest)
        self.until(lambda: {n: e[-1] for n, e in self.published.items()} == files, "all are seen")
        for name, epochs in self.published.items():
            self.assertEqual(epochs, sorted({*epochs}), name)


class OutageTest(NightTest):
    """A database that is away. The tests are inherited by those that know how to take it away."""

    def away(self) -> AbstractContextManager[object]:
        """Take the database away while a block runs."""
        raise NotImplementedError

    def test_three_ttl_cost_nothing(self) -> None:
        self.add(30)
        self.work(attempts=2)
        with self.away():
            time.sleep(3 * TTL)
        self.assert_ended(0, 76, 125)  # then the other one for that name has done its work
        self.assertNotIn(" failed (attempt ", self.log.read_text())  # no job is to blame
        self.assert_all_done()

    def test_whoever_is_asked_to_end_after_ten_ttl_does_so(self) -> None:
        self.add(30)
        for _ in range(3):  # with a longer one, so that their work isn't ended before
            self.begin("work", command=FINISH, ttl=10)
        self.until(lambda: len(self.begun()) == 3, "they are at work")
        self.work(attempts=9, ttl=1)
        with self.away():
            time.sleep(10)
            for worker in self.workers:
                worker.terminate()
            self.assert_ended(-signal.SIGTERM, 0, 125, limit=GRACE)
        for _ in range(2):
            self.begin("work", "--attempts", "9", command=WRITE)
        for name in ONCE:
            self.begin("run", name, "--once", command=f"{BEGIN}; {WRITE}")
        self.assert_ended(0)
        self.assert_all_done()


def _of_sessions(sessions: set[int]) -> dict[int, str]:
    """Return what runs in sessions: the number of each process, and its command."""
    found = {}
    for folder in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            state, _, _, session = (folder / "stat").read_text().rpartition(")")[2].split()[:4]
            if int(session) in sessions and state != "Z":
                found[int(folder.name)] = (folder / "cmdline").read_text().replace("\0", " ")
    return found
