"""Show a worker's progress if standard error is a terminal."""

import os
import time
from typing import Final

from leasekit.backends.retry import DATABASE_ERRORS
from leasekit.cli.display.messages import print_message
lazy from leasekit.queue.worker.loop import Worker

INTERVAL_SECONDS: Final = 1.0
MAX_TIME_FRACTION: Final = 1 / 50  # for counting the jobs that are left, in a very long queue


class WorkerProgress:
    """Prints a line when the numbers have changed, at most once a second.

    It does not redraw one line, because the commands write to the same terminal.
    """

    def __init__(self, worker: Worker, *, quiet: bool) -> None:
        self._worker = worker
        self._is_enabled = not quiet and os.isatty(2)
        self._next_update = time.monotonic() + INTERVAL_SECONDS
        self._shown = 0, 0, 0

    def update(self, running_count: int) -> None:
        """Print the progress if it is time to. Call this with no transaction open."""
        if not self._is_enabled or (now := time.monotonic()) < self._next_update:
            return
        counts = self._worker.done_count, len(self._worker.given_up), running_count
        if counts == self._shown or not is_in_foreground():
            return
        self._shown = counts
        try:
            left = f", {self._worker.count_open_jobs():,} left in the queue"
        except DATABASE_ERRORS:
            left = ""
        print_message(f"{self._describe_finished()}, {running_count} running{left}")
        spent = time.monotonic() - now
        self._next_update = now + max(INTERVAL_SECONDS, spent / MAX_TIME_FRACTION)

    def finish(self) -> None:
        """Print the final numbers, if the worker finished any job."""
        has_finished_jobs = self._worker.done_count or self._worker.given_up
        if self._is_enabled and has_finished_jobs and is_in_foreground():
            print_message(self._describe_finished())

    def _describe_finished(self) -> str:
        unknown = self._worker.unknown_count
        counts = {"given up": len(self._worker.given_up) - unknown, "unknown": unknown}
        failures = [f"{count:,} {state}" for state, count in counts.items() if count]
        return ", ".join([f"{self._worker.done_count:,} done", *failures])


def is_in_foreground() -> bool:
    """Return whether this process may write to the terminal on standard error."""
    try:
        return os.tcgetpgrp(2) == os.getpgrp()
    except OSError:  # it is not the controlling terminal, so job control does not apply
        return True
