"""A pool of workers with a short TTL, which replaces those that the test kills or terminates."""

from __future__ import annotations

import random
import threading
from collections import Counter
from collections.abc import Callable
from signal import SIGCONT, SIGKILL, SIGSTOP, SIGTERM, Signals
from typing import Final

from tests.integration.chaos.effect_worker import EffectWorker, Kind
from tests.integration.support.sql_process_control import wait_until

TTL_SECONDS: Final = 0.4
PAUSE_SECONDS: Final = 1.25 * TTL_SECONDS, 2 * TTL_SECONDS  # the minimum and the maximum
KINDS: Final = Kind.INLINE, Kind.INLINE, Kind.THREADS, Kind.ASYNCIO, Kind.SHELL, Kind.SHELL
SIGNALS: Final = SIGKILL, SIGTERM, SIGSTOP
# The chance of being chosen, relative to a Python worker. A shell worker needs much longer to start
# and to run a job, and would otherwise rarely reach the step.
SHELL_WEIGHT: Final = 0.25


class WorkerPool:
    """Runs one worker for each entry of KINDS, until `shut_down`.

    Attributes:
        sent: How often each signal was sent to a worker, not counting the shutdown.
    """

    def __init__(self, start_worker: Callable[..., EffectWorker], seed: int) -> None:
        self.sent: Counter[Signals] = Counter()
        self._start_worker = start_worker
        self._random = random.Random(seed)
        self._workers = [self._start(kind) for kind in KINDS]
        self._killed: list[EffectWorker] = []
        self._terminated: list[EffectWorker] = []
        self._pauses: dict[EffectWorker, threading.Timer] = {}

    def _start(self, kind: Kind) -> EffectWorker:
        return self._start_worker(kind, forever=True, ttl_seconds=TTL_SECONDS)

    def list_running(self) -> list[EffectWorker]:
        """Return the current workers that are not stopped."""
        stopped = {worker for worker, timer in self._pauses.items() if timer.is_alive()}
        return [worker for worker in self._workers if worker not in stopped]

    def signal_random_worker(self, signum: Signals) -> None:
        wait_until(self.list_running, "a worker is running")
        workers = self.list_running()
        weights = [SHELL_WEIGHT if worker.kind is Kind.SHELL else 1 for worker in workers]
        (worker,) = self._random.choices(workers, weights)
        self.signal(worker, signum, whole_session=self._random.random() < 0.5)

    def signal(self, worker: EffectWorker, signum: Signals, *, whole_session: bool) -> None:
        """Send one of SIGNALS. With `whole_session`, a command is killed or stopped as well."""
        self.sent[signum] += 1
        if signum == SIGSTOP:
            worker.stop()
            if whole_session:
                worker.signal_session(SIGSTOP)
            # On another thread, because the test can block on a lock that the worker holds.
            timer = threading.Timer(self._random.uniform(*PAUSE_SECONDS), _resume, [worker])
            self._pauses[worker] = timer
            timer.start()
            return
        if signum == SIGTERM:
            worker.terminate()
            self._terminated.append(worker)
        else:
            worker.kill_session() if whole_session else worker.kill()
            self._killed.append(worker)
        self._workers[self._workers.index(worker)] = self._start(worker.kind)

    def list_ended_pids(self) -> set[int]:
        """Return the workers that were killed or terminated before the shutdown."""
        return {worker.pid for worker in self._killed + self._terminated}

    def wait_for_pauses(self) -> None:
        for timer in self._pauses.values():
            timer.join()

    def shut_down(self) -> list[str]:
        """Wait until all workers and orphans have exited. Describe any unexpected exit status."""
        self.wait_for_pauses()
        for worker in self._workers:
            worker.terminate()
        expected = dict.fromkeys(self._killed, (-SIGKILL,))
        expected |= dict.fromkeys(self._terminated + self._workers, (0, -SIGTERM))
        return [
            f"worker {worker.number} ({worker.kind.name}) exited with status {status}"
            for worker, statuses in expected.items()
            if (status := worker.wait_for_session()) not in statuses
        ]


def _resume(worker: EffectWorker) -> None:
    worker.signal_session(SIGCONT)
    worker.resume()
