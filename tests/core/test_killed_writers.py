"""Acknowledged writes survive when the writing process is killed."""

from __future__ import annotations

import os
import random
import signal
from multiprocessing.connection import Connection
from typing import Any

from tests.support.core import DatabaseTest
from tests.support.spawned import FOREVER, QUICK, work_until_killed


class KillTest(DatabaseTest):
    def test_no_answer_is_lost_by_fifty_kills(self) -> None:
        random_moments, epochs = random.Random(20), {"hot": 0}
        self.table(), self.sink()
        self.plain().execute("CREATE TABLE work (id TEXT, value TEXT)")
        following = self.start(0)
        for seed in range(50):
            process, pipe = following
            following = self.start(seed + 1)
            self.plain().execute("UPDATE lease SET deadline = 0 WHERE resource = 'hot'")
            pipe.send("go")
            reports = [self.hear(pipe) for _ in range(random_moments.randint(1, 40))]
            self.end(process)
            while reports[-1]:
                reports.append(self.hear(pipe))
            self.check(reports[:-1], epochs)
        self.end(following[0])

    def start(self, seed: int) -> tuple[Any, Connection]:
        pipe, there = QUICK.Pipe()
        self.addCleanup(pipe.close)
        process = QUICK.Process(target=work_until_killed, args=(there, str(self.path), seed))
        process.start()
        there.close()
        return process, pipe

    def hear(self, pipe: Connection) -> Any:
        """Return what it tells next, or None after its end."""
        try:
            self.assertTrue(pipe.poll(FOREVER), "timed out waiting for the worker")
            return pipe.recv()
        except (EOFError, BrokenPipeError):  # on Windows, poll() raises the latter
            return None

    def end(self, process: Any) -> None:
        process.kill()
        process.join(FOREVER)
        self.assertEqual(
            process.exitcode, -signal.SIGKILL if os.name == "posix" else -signal.SIGTERM
        )

    def check(self, reports: list[Any], epochs: dict[str, int]) -> None:
        """Hold what a killed process had reported against the tables."""
        self.assertEqual(self.stored("PRAGMA integrity_check"), [("ok",)])
        leased = {row[0]: row for row in self.stored()}
        sunk = {row[0]: row for row in self.sunk()}
        for name, epoch in epochs.items():
            self.assertGreaterEqual(leased[name][2] if name in leased else 0, epoch)
        completed = [(name, row[4]) for name, row in leased.items() if row[4] is not None]
        self.assertEqual(self.stored("SELECT * FROM work ORDER BY id"), completed)  # C27: with it
        for answer, name, *rest in reports:
            if answer == "claimed":
                self.assertGreaterEqual(leased[name][2], rest[0])
            elif answer == "written":
                self.assertGreaterEqual(sunk[name][1:3], (rest[0], rest[0]))
                if sunk[name][1] == rest[0]:
                    self.assertEqual(sunk[name][4], rest[1])
            else:
                self.assertIs(answer, True)
                self.assertEqual(leased[name][4], rest[0])
        epochs.update({name: row[2] for name, row in leased.items()})
