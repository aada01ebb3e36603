"""Keep work from succeeding unnoticed without a reply that the model's provider has failed to give.

A framework passes a sub-agent's exception to the parent's model, which then apologizes.
"""

from __future__ import annotations

import sys
import threading
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

from leasekit.effects.call_site import CallSite
from leasekit.events.logger import get_logger
from leasekit.lease.calls import ticks
from leasekit.lease.write_gate import WriteGate

UNANSWERED_WARNING: Final = (
    "%r has ended without a reply to a model's request that has failed (%s); if a framework has "
    "caught that error, a sub-agent's work can be missing"
)


class _FailedRequest(NamedTuple):
    kind: str  # a status, or the name of an exception
    tick: int
    site: CallSite
    caller: Any  # its task or thread


class FailedRequests:
    """The requests of one holder that neither a retry nor a fallback model has answered."""

    def __init__(self) -> None:
        self._by_step: dict[str, _FailedRequest] = {}

    def add(self, gate: WriteGate, step: str, kind: str) -> None:
        """Note that a request of the running code has failed."""
        self._by_step[step] = _FailedRequest(kind, next(ticks), CallSite(gate), _current_caller())
        gate.end_checks[self] = partial(self._warn, gate)

    def discard(self, step: str) -> None:
        """Note that the work asks again, or asks another model."""
        self._by_step.pop(step, None)

    def needs_attempt(self, step: str, *, since: float) -> bool:
        """Return whether a request has failed after a tick, and only a new attempt repeats it."""
        failed = self._by_step.get(step)
        if failed is None or failed.tick < since:
            return False
        return not (_may_retry(failed.caller) or failed.site.can_be_skipped())

    def _warn(self, gate: WriteGate) -> None:
        failed, self._by_step = [*self._by_step.values()], {}  # their sites refer to the gate
        if failed and not gate.has_failed():
            get_logger().warning(UNANSWERED_WARNING, gate.client.lease.resource, failed[0].kind)


def _current_caller() -> object:
    with suppress(KeyError, RuntimeError):  # no event loop is running
        return sys.modules["asyncio"].current_task() or threading.current_thread()
    return threading.current_thread()


def _may_retry(caller: Any) -> bool:
    """The SDK of a parallel agent can be waiting to send its request again."""
    is_running = caller.is_alive() if isinstance(caller, threading.Thread) else not caller.done()
    return is_running and caller is not _current_caller()
