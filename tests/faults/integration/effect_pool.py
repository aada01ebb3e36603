"""A pool of workers with a short TTL, which replaces those that the test kills or terminates."""

import random
import threading
from collections import Counter
from collections.abc import Callable, Sequence
from enum import Enum
from functools import partial
from signal import SIGKILL, SIGSTOP, SIGTERM, Signals
from typing import Final

from tests.faults.integration.effect_worker import EffectWorker, Kind
from tests.support.supervisor import Supervisor, wait_until

TTL_SECONDS: Final = 0.4
PAUSE_SECONDS: Final = 1.25 * TTL_SECONDS, 2 * TTL_SECONDS  # the minimum and the maximum
KINDS: Final = Kind.INLINE, Kind.INLINE, Kind.THREADS, Kind.ASYNCIO, Kind.SHELL, Kind.SHELL
SIGNALS: Final = SIGKILL, SIGTERM, SIGSTOP
# The chance of being chosen, relative to a Python worker. A shell worker needs much longer to start
# and to run a job, and would otherwise rarely reach the step.
SHELL_WEIGHT: Final = 0.25


class WorkerPool:
    """Runs one worker for each entry of `kinds`, until `shut_down`.

    Attributes:
        sent: How often each signal was sent to a worker, not counting the shutdown.
        ended_pids: The workers that were killed or terminated before the shutdown.
    """

    def __init__(
        self, start_worker: Callable[..., EffectWorker], seed: int, kinds: Sequence[Enum] = KINDS
    ) -> None:
        self.sent: Counter[Signals] = Counter()
        self.ended_pids: set[int] = set()
        self._random = random.Random(seed)
        self._pauses: dict[EffectWorker, threading.Timer] = {}
        self._supervisor = Supervisor(start_worker)
        for kind in kinds:
            self._supervisor.start(kind, forever=True, ttl_seconds=TTL_SECONDS)

    def list_running(self) -> list[EffectWorker]:
        """Return the current workers that are not stopped."""
        stopped = {worker for worker, timer in self._pauses.items() if timer.is_alive()}
        return [worker for worker in self._supervisor.current if worker not in stopped]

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
            if not worker.pause(whole_session=whole_session):
                raise AssertionError(f"{worker.name} exited with status {worker.status}")
            resume = partial(worker.resume, whole_session=True)
            # On another thread, because the test can block on a lock that the worker holds.
            timer = threading.Timer(self._random.uniform(*PAUSE_SECONDS), resume)
            self._pauses[worker] = timer
            timer.start()
            return
        if signum == SIGTERM:
            _terminate(worker)
        else:
            worker.expected_statuses = {-SIGKILL}
            worker.kill(whole_session=whole_session)
        self.ended_pids.add(worker.pid)
        self._supervisor.replace(worker)

    def wait_for_pauses(self) -> None:
        for timer in self._pauses.values():
            timer.join()

    def shut_down(self) -> list[str]:
        """Wait until all workers and orphans have exited. Describe any unexpected exit status."""
        self.wait_for_pauses()
        for worker in self._supervisor.current:
            _terminate(worker)
        for worker in self._supervisor.started:
            worker.wait_for_session()
        return self._supervisor.crashes()


def _terminate(worker: EffectWorker) -> None:
    worker.expected_statuses = {0, -SIGTERM}
    worker.terminate()
