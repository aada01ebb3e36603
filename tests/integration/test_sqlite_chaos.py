"""Chaos tests on SQLite: another process locks the file, or workers are paused at random.

    python3 -m unittest tests.integration.test_sqlite_chaos

Set NIGHT_SEED to reproduce the timing of the pauses.
"""

from __future__ import annotations

import os
import random
import signal
import sqlite3
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Final

from tests.integration import chaos_support

NIGHT: Final = 60.0  # seconds


class LockedTest(chaos_support.OutageTest):
    """Somebody else has a transaction open on it."""

    @contextmanager
    def away(self) -> Iterator[None]:
        with closing(sqlite3.connect(self.db, timeout=60, isolation_level=None)) as other:
            other.execute("BEGIN IMMEDIATE")
            yield


class StoppedTest(chaos_support.NightTest):
    """Its workers are stopped, in the midst of a transaction too, and go on later."""

    def test_nothing_is_lost_and_all_end(self) -> None:
        seed = int(os.environ.get("NIGHT_SEED") or random.randrange(10**6))
        print(f"NIGHT_SEED={seed}", file=sys.stderr)
        dice, morning = random.Random(seed), time.monotonic() + NIGHT
        self.add(150)
        self.work(attempts=99)
        while time.monotonic() < morning:
            time.sleep(0.1)
            chosen = dice.choice((signal.SIGSTOP, signal.SIGCONT, signal.SIGCONT))
            dice.choice([*self.workers]).send_signal(chosen)
        for worker in self.workers:
            worker.send_signal(signal.SIGCONT)
        self.assert_ended(0, 76)  # others have come, and it says so
        self.assert_all_done()
