"""Acknowledged writes survive when the writing process is killed."""

import os
import random
import signal
import sqlite3
from contextlib import closing

from leases import LeaseRow, SinkRow
from tests.support.core import DatabaseTest
from tests.support.slow import slow
from tests.support.spawned import FAST_CONTEXT, TIMEOUT_SECONDS, work_until_killed


class KilledWriterTest(DatabaseTest):
    @slow
    def test_acknowledged_writes_survive_fifty_kills(self):
        rng = random.Random(20)
        epochs = {"hot": 0}
        self.table()
        self.sink()
        self.connect().execute("CREATE TABLE work (id TEXT, value TEXT)")
        next_worker = self.start_worker(0)
        for seed in range(50):
            process, pipe = next_worker
            next_worker = self.start_worker(seed + 1)
            self.connect().execute("UPDATE lease SET deadline = 0 WHERE resource = 'hot'")
            pipe.send("go")
            reports = [self.receive(pipe) for _ in range(rng.randint(1, 40))]
            self.kill_worker(process)
            self.assertNotIn(None, reports)
            while report := self.receive(pipe):
                reports.append(report)
            self.assert_reports_are_stored(reports, epochs)
        unused_process, _ = next_worker
        self.kill_worker(unused_process)

    def start_worker(self, seed):
        pipe, worker_pipe = FAST_CONTEXT.Pipe()
        self.addCleanup(pipe.close)
        process = FAST_CONTEXT.Process(
            target=work_until_killed, args=(worker_pipe, str(self.path), seed)
        )
        process.start()
        # If the test fails, stop the worker before its directory is removed.
        self.addCleanup(process.join, TIMEOUT_SECONDS)
        self.addCleanup(process.kill)
        worker_pipe.close()
        return process, pipe

    def receive(self, pipe):
        """Return the worker's next report, or None if the worker has exited."""
        try:
            self.assertTrue(pipe.poll(TIMEOUT_SECONDS), "timed out waiting for the worker")
            return pipe.recv()
        except EOFError, BrokenPipeError:  # on Windows, poll() raises the latter
            return None

    def kill_worker(self, process):
        process.kill()
        process.join(TIMEOUT_SECONDS)
        self.assertEqual(
            process.exitcode, -signal.SIGKILL if os.name == "posix" else -signal.SIGTERM
        )

    def assert_reports_are_stored(self, reports, epochs):
        """Assert that every reported change is stored, and that no epoch has decreased."""
        # After a kill inside a commit, the next worker can be rebuilding the WAL's index.
        with closing(sqlite3.connect(self.path, timeout=TIMEOUT_SECONDS)) as connection:
            self.assertEqual(connection.execute("PRAGMA integrity_check").fetchall(), [("ok",)])
        lease_rows = {row.resource: row for row in map(LeaseRow._make, self.stored())}
        sink_rows = {row.resource: row for row in map(SinkRow._make, self.stored_sink_rows())}
        for name, epoch in epochs.items():
            self.assertGreaterEqual(lease_rows[name].epoch if name in lease_rows else 0, epoch)
        # The worker inserts into `work` in the transaction that records the result.
        completed = [
            (name, row.result) for name, row in lease_rows.items() if row.result is not None
        ]
        self.assertEqual(self.stored("SELECT * FROM work ORDER BY id"), completed)
        for report in reports:
            match report:
                case ("claimed", name, epoch):
                    self.assertGreaterEqual(lease_rows[name].epoch, epoch)
                case ("written", name, epoch, value):
                    row = sink_rows[name]
                    self.assertGreaterEqual((row.fence, row.epoch), (epoch, epoch))
                    if row.fence == epoch:
                        self.assertEqual(row.value, value)
                case (True, name, result):  # the return value of `complete`
                    self.assertEqual(lease_rows[name].result, result)
                case _:
                    self.fail(f"unexpected report: {report!r}")
        epochs.update({name: row.epoch for name, row in lease_rows.items()})
