"""Find the work that has called a tool without its context, and keep that from succeeding.

    def handler(held):
        with suppress(Exception):  # as a framework does, which passes the error to its model
            pool.submit(send_email, "ada").result()  # a tool of `leasekit.agents`

The tool cannot find its job on that thread, so it is not called. Nothing shows which job has caused
the call, so no running attempt may succeed. If there are several, each is a *suspect*: it ends as
in a shutdown, without being counted. The workers of the process then start as many attempts one at
a time, so that a job which repeats its mistake is the only one to fail.
"""

import os
import time
import weakref
from dataclasses import dataclass, field
from typing import Final

from leasekit.holds.calls import ActiveCall, Calls
from leasekit.holds.gate import WriteGate, running_gates

SUSPECT_NOTE: Final = "this work, or other work of the same process, can be the cause"
MIN_PATIENCE_SECONDS: Final = 5.0


class Suspected(RuntimeError):
    """Ends an attempt without counting it."""


@dataclass
class Isolation:
    """What the workers of the process must do to tell the suspects apart.

    Attributes:
        due_count: How many more attempts must start alone.
        patience_seconds: For how long a running attempt keeps others from starting. It can be
            waiting for one of them.
        isolated: The attempts that have started alone.
    """

    due_count: int = 0
    patience_seconds: float = 0.0
    isolated: weakref.WeakSet[Calls] = field(default_factory=weakref.WeakSet)


isolation: Final = Isolation()


def blame_running_work(tool: str, error: RuntimeError) -> None:
    """Decide all the work that can have made a call without its context."""
    found = filter(None, (each() for each in running_gates.copy().values()))
    gates = [each for each in found if each.pid == os.getpid() and each.client.needs_renewal()]
    if len(gates) == 1:
        call = ActiveCall(gates[0].calls, tool)
        call.fail_hidden_ancestors(error)
        call.decide(error)
        return
    jobs = [each for each in gates if each.kind == "job"]
    # No worker can keep a hold from running beside its job.
    is_alone = len(jobs) == 1 and jobs[0].calls in isolation.isolated
    if jobs and not is_alone:
        _require_isolation(jobs)
    for gate in gates:
        kind = Suspected if gate.kind == "job" and not is_alone else RuntimeError
        _stop(gate, kind(f"{error}; {SUSPECT_NOTE}"))


def _require_isolation(jobs: list[WriteGate]) -> None:
    """Have as many attempts start alone, each for long enough to repeat the mistaken call."""
    seconds = max(time.monotonic() - each.calls.started_at for each in jobs)
    isolation.patience_seconds = max(MIN_PATIENCE_SECONDS, 2 * seconds)
    isolation.due_count += sum(each.stop.failure is None for each in jobs)


def _stop(gate: WriteGate, error: Exception) -> None:
    """End a suspect's work, but let each call that cannot be repeated record its result.

    Otherwise, an innocent job would be left with an unknown outcome.
    """
    gate.calls.decide(error)
    for call in gate.calls.list_running():
        if all(each.may_repeat for each in (call, *call.list_ancestors())):
            call.failure = call.failure or error
