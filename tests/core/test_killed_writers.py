"""Acknowledged writes survive when the writing process is killed."""

import os
import random
import signal

from tests.support.core import DatabaseTest
from tests.support.spawned import FOREVER, QUICK, work_until_killed


class KilledWriterTest(DatabaseTest):
    def test_acknowledged_writes_survive_fifty_kills(self):
        rng, epochs = random.Random(20), {"hot": 0}
        self.table(), self.sink()
        self.plain().execute("CREATE TABLE work (id TEXT, value TEXT)")
        next_worker = self.start_worker(0)
        for seed in range(50):
            process, pipe = next_worker
            next_worker = self.start_worker(seed + 1)
            self.plain().execute("UPDATE lease SET deadline = 0 WHERE resource = 'hot'")
            pipe.send("go")
            reports = [self.receive(pipe) for _ in range(rng.randint(1, 40))]
            self.kill_worker(process)
            while reports[-1]:
                reports.append(self.receive(pipe))
            self.assert_reports_are_stored(reports[:-1], epochs)
        self.kill_worker(next_worker[0])

    def start_worker(self, seed):
        pipe, worker_pipe = QUICK.Pipe()
        self.addCleanup(pipe.close)
        process = QUICK.Process(target=work_until_killed, args=(worker_pipe, str(self.path), seed))
        process.start()
        worker_pipe.close()
        return process, pipe

    def receive(self, pipe):
        """Return the worker's next report, or None if the worker has exited."""
        try:
            self.assertTrue(pipe.poll(FOREVER), "timed out waiting for the worker")
            return pipe.recv()
        except (EOFError, BrokenPipeError):  # on Windows, poll() raises the latter
            return None

    def kill_worker(self, process):
        process.kill()
        process.join(FOREVER)
        self.assertEqual(
            process.exitcode, -signal.SIGKILL if os.name == "posix" else -signal.SIGTERM
        )

    def assert_reports_are_stored(self, reports, epochs):
        """Assert that every reported change is stored, and that no epoch has decreased."""
        self.assertEqual(self.stored("PRAGMA integrity_check"), [("ok",)])
        leased = {row[0]: row for row in self.stored()}
        sunk = {row[0]: row for row in self.sunk()}
        for name, epoch in epochs.items():
            self.assertGreaterEqual(leased[name][2] if name in leased else 0, epoch)
        completed = [(name, row[4]) for name, row in leased.items() if row[4] is not None]
        self.assertEqual(self.stored("SELECT * FROM work ORDER BY id"), completed)  # C27: with it
        for result, name, *rest in reports:
            if result == "claimed":
                self.assertGreaterEqual(leased[name][2], rest[0])
            elif result == "written":
                self.assertGreaterEqual(sunk[name][1:3], (rest[0], rest[0]))
                if sunk[name][1] == rest[0]:
                    self.assertEqual(sunk[name][4], rest[1])
            else:
                self.assertIs(result, True)
                self.assertEqual(leased[name][4], rest[0])
        epochs.update({name: row[2] for name, row in leased.items()})
