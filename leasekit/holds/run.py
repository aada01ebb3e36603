"""What a `hold` block and a queue attempt share: the output file and the time limit."""

import math
import os
import time
from collections.abc import Callable
from contextlib import ExitStack

from leasekit.holds.gate import WriteGate
from leasekit.holds.held import Held
from leasekit.holds.lease_client import LeaseClient
from leasekit.holds.stop import StopRecord, new_limit_error
from leasekit.records.events.logger import get_logger
from leasekit.records.events.model import describe_success
from leasekit.util.timer import SharedTimer
lazy from leasekit.holds.files.publish import StagedFile


class UserCodeRun:
    """One run of the user's code. `gate` is None for an `edit` without a database."""

    def __init__(
        self,
        name: str,
        gate: WriteGate | None,
        stop: StopRecord,
        limit_seconds: float | None,
    ) -> None:
        self.output: StagedFile | None = None
        self._name = name
        self._gate = gate
        self._stop = stop
        self._limit_seconds = limit_seconds
        self._created_at = time.monotonic()
        self._limit_at = math.inf

    def stage_output(
        self, output: StagedFile, file_client: LeaseClient | None, cleanup: ExitStack
    ) -> None:
        """Create the staging directory of a leased output file. `cleanup` removes it."""
        self.output = output
        cleanup.callback(output.clean_up)
        output.stage(file_client, check_work=self._check_may_publish)

    def start(self) -> Held:
        """Start the time limit, and return what the user's code receives."""
        if self._limit_seconds is not None:
            self._limit_at = time.monotonic() + self._limit_seconds
            if self._gate:
                self._gate.calls.limit_at = self._limit_at
        epoch = self._gate.client.initial_epoch if self._gate else 0
        path = self.output.path if self.output else None
        held = Held(self._name, epoch, self._stop.lost, path)
        held._gate = self._gate
        held._end_limit = self._end_limit
        held._keep_output = self.keep_output
        return held

    def _end_limit(self) -> None:
        """Stop applying the limit, because the user's code has ended and only cleanup remains."""
        self._limit_at = math.inf

    def keep_output(self) -> str:
        """Keep an output that will not be published; see `StagedFile.set_aside`."""
        return self.output.set_aside() if self.output else ""

    def call_at_limit(
        self, timer: SharedTimer, callback: Callable[[], object], cleanup: ExitStack
    ) -> None:
        """Call `callback` when the limit passes, unless `cleanup` has run by then."""
        if self._limit_seconds is not None:
            cleanup.callback(timer.cancel, callback)
            timer.call_later(self._limit_seconds, callback)

    def seconds_past_limit(self) -> float:
        """Return the time since `limit` passed. It is negative until then."""
        return time.monotonic() - self._limit_at

    def expire(self) -> None:
        """Cancel the work because `limit` has passed, unless it no longer applies."""
        if self._limit_at < math.inf:
            departure = self._gate.find_departure() if self._gate else None
            self._stop.cancel(departure or new_limit_error(self.describe_timeout()))

    def describe_timeout(self) -> str:
        """Return the reason for a run that has exceeded its limit."""
        return f"{self._name!r} has taken longer than {self._limit_seconds:g} s"

    def published_name(self) -> str:
        """Return the name of the output file if it has been replaced, and otherwise nothing."""
        return self.output.published_name() if self.output else ""

    def describe_success(self) -> str:
        """Return the detail of the event for a success."""
        return describe_success(self.published_name(), time.monotonic() - self._created_at)

    def describe_discarded(self, *, once: bool = False) -> str:
        """Return what is lost if the work ends with an exception, or nothing."""
        if self.output and os.path.lexists(self.output.path):
            return f"its output was not published to {self.output.file!r}"
        return "it was not recorded as done" if once else ""

    def warn_if_discarded(self, error: BaseException, *, once: bool = False) -> None:
        """Log the work that is lost to an exception for which Python prints no traceback."""
        is_silent = isinstance(error, (SystemExit, GeneratorExit))
        if is_silent and (consequence := self.describe_discarded(once=once)):
            get_logger().warning("%r ended with %r, so %s", self._name, error, consequence)

    def _check_may_publish(self) -> None:
        self._stop.raise_if_cancelled()
        if self._gate:
            self._gate.client.confirm()
