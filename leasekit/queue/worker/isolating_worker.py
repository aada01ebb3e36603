"""The worker of Python handlers, which can start its jobs one at a time; see `holds.suspects`."""

import threading
import time
from typing import Final

from leasekit.holds.suspects import isolation
from leasekit.queue.worker.attempt import Attempt
from leasekit.queue.worker.loop import Executor, Worker
from leasekit.records.jobs.claims import Claim
from leasekit.records.jobs.store import JobStore

_workers: Final[set[Worker]] = set()  # whose `run` has not returned
_turn: Final = threading.Lock()  # of the one worker that may claim a job during an isolation


class IsolatingWorker(Worker):
    """While there are suspects, it starts no job beside any other of its process."""

    _has_turn = False

    def run(self, executor: Executor) -> list[str]:
        """Also let the other workers see the attempts of this one."""
        try:
            _workers.add(self)
            return super().run(executor)
        finally:
            self._end_turn()
            _workers.discard(self)
            if not _workers:
                isolation.due_count, isolation.patience_seconds = 0, 0.0

    def _start_jobs(self, executor: Executor) -> bool:
        if isolation.due_count <= 0:
            return super()._start_jobs(executor)
        self._has_turn = _turn.acquire(blocking=False)
        has_more = super()._start_jobs(executor)
        self._end_turn()
        return has_more

    def _end_turn(self) -> None:
        if self._has_turn:
            self._has_turn = False
            _turn.release()

    def _count_free_slots(self) -> int:
        if not isolation.patience_seconds:  # there has been no suspect
            return super()._count_free_slots()
        count = super()._count_free_slots()
        if isolation.due_count > 0:
            # A claim would pass over the suspects whose ends its transaction records.
            count = min(count, 1) if self._has_turn and not self._concluded else 0
        return 0 if count and _is_any_left_alone() else count

    def _new_attempt(self, store: JobStore, claim: Claim) -> Attempt:
        attempt = super()._new_attempt(store, claim)
        if self._has_turn:
            isolation.isolated.add(attempt.calls)
            isolation.due_count -= 1
            self._end_turn()  # now, because the handler can occupy this thread
        return attempt


def _is_any_left_alone() -> bool:
    """Return whether the process has an attempt beside which no other may start yet."""
    started_after = time.monotonic() - isolation.patience_seconds
    running = (attempt.calls for worker in _workers.copy() for attempt in worker._running.copy())
    return any(
        calls.started_at > started_after
        for calls in running
        if isolation.due_count > 0 or calls in isolation.isolated
    )
