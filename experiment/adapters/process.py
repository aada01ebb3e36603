"""`--process COMMAND`: a store that forwards every call to an external program.

Child processes inherit COMMAND through the LEASES_PROCESS environment variable.
"""

from __future__ import annotations

import atexit
import os
import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from typing import Any, TypeVar

from experiment.adapters.jsonl import PROTOCOLS, RECENT_EXCHANGES, Skipped, Speaker
from experiment.adapters.stores import memory
from leases import Lease, check_int, check_lease, check_name, check_seconds, check_text
from run_experiment import Document, plain

MINIMUM_VALUES = {"now": 0, "ttl": 1, "above": 0, "epoch": 1, "seq": 0}
PROBE_ARGUMENTS: Document = {"resource": "r", "owner": "A", "result": "x", "value": "v"}
PROBE_ARGUMENTS |= {
    "now": 0,
    "ttl": 10,
    "above": 0,
    "epoch": 4,
    "seq": 0,
    "lease": Lease("r", "A", 1, 10),
}
_Self = TypeVar("_Self", bound="RemoteTable")


def command(text: str) -> str:
    """Return a COMMAND as it was typed; a shell's empty variable is none, and no other store."""
    if not text.strip():
        raise ValueError
    return text


def use(command: str, patience: float) -> str:
    """Put COMMAND to the test here and in all processes that are started; return the store."""
    check_seconds("patience", patience)
    if patience == 0:
        raise ValueError("patience must be greater than 0")
    home = tempfile.mkdtemp(prefix="leases-", dir=memory())
    atexit.register(shutil.rmtree, home, ignore_errors=True)  # killed processes leave files here
    os.environ |= {"LEASES_PROCESS": command, "LEASES_PATIENCE": str(patience)}
    os.environ |= {"TMPDIR": home, "LEASES_TALLY": f"{home}/tally"}
    return __name__


def usage_summary() -> str:
    """Return how often COMMAND was started and called until now."""
    with open(os.environ["LEASES_TALLY"], encoding="utf-8") as file:
        calls = [int(line) for line in file]
    return f"the program was started {len(calls):,} times and received {sum(calls):,} requests"


def parameter_names(half: str, call: str) -> tuple[str, ...]:
    """Return the names of a call's arguments."""
    names: tuple[str, ...] = getattr(PROTOCOLS[half], call).__code__.co_varnames
    return names[1:]


def forwarding_method(half: str, call: str) -> Callable[..., Any]:
    """Return a method that forwards a call of the contract, with all its arguments by name."""
    names, unsaid = parameter_names(half, call), getattr(PROTOCOLS[half], call).__kwdefaults__ or {}

    def method(self: RemoteTable, *given: Any, **more: Any) -> Any:
        """Forward the call."""
        known = {**unsaid, **dict(zip(names, given, strict=False)), **more}
        return self.ask(call, {name: known[name] for name in names})

    return method


class RemoteTable:
    """What a lease table and a sink have in common; one process serves the two of a worker.

    For how long a call waits is the process's own affair, whatever the `timeout`.
    """

    half: str

    def __init__(self, location: str, *, timeout: float = 5.0) -> None:
        folder = os.path.dirname(location)
        alike = (one for one in Speaker.running if one.folder == folder)
        free = (one for one in alike if self.half not in one.serves)
        self.speaker: Any = next(free, None) or Speaker(os.environ["LEASES_PROCESS"], folder)
        self.speaker.serves.add(self.half)

    def ask(self, call: str, arguments: Document) -> Any:
        """Make a call with arguments of the right kind."""
        for name, value in arguments.items():
            if name == "lease":
                check_lease(value, arguments["now"])
            elif name in MINIMUM_VALUES:
                check_int(name, value, MINIMUM_VALUES[name])
            else:
                (check_text if name in ("value", "result") else check_name)(name, value)
        return self.speaker.ask(self.half, call, plain(arguments))

    def close(self) -> None:
        """End the process, unless it serves the other half, too; a second time, do nothing."""
        speaker, self.speaker = self.speaker, None
        if speaker:
            speaker.serves.remove(self.half)
            if not speaker.serves:
                speaker.end()

    def __enter__(self: _Self) -> _Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class LeaseTable(RemoteTable):
    """The lease table that COMMAND keeps."""

    half, CALLS = "leases", ("claim", "renew", "complete", "release", "advance", "get", "rows")
    claim, renew, complete, release, advance, get, rows = (
        forwarding_method("leases", call) for call in CALLS
    )


class FencedSink(RemoteTable):
    """The sink that COMMAND keeps."""

    half, CALLS = "sink", ("write", "seal", "get", "rows")
    write, seal, get, rows = (forwarding_method("sink", call) for call in CALLS)


@contextmanager
def fresh() -> Iterator[tuple[str, str]]:
    """Lend an empty folder under two names, for the lease table and for the sink."""
    RECENT_EXCHANGES.clear()
    with tempfile.TemporaryDirectory(prefix="leases-", ignore_cleanup_errors=True) as folder:
        yield f"{folder}/leases", f"{folder}/sink"


def lacking() -> dict[str, str]:
    """Return what COMMAND doesn't have, each with the reason that it gives."""
    return probe_unsupported(os.environ["LEASES_PROCESS"])


@cache
def probe_unsupported(command: str) -> dict[str, str]:
    """Make each call once, and see which are skipped; and that the process ends with its input."""
    out = dict.fromkeys(
        ("guard", "transaction", "together"), "the JSON protocol has no transactions"
    )
    with fresh() as (leases, sink), LeaseTable(leases) as table, FencedSink(sink) as fenced:
        calls = [(opened, call, "") for opened in (table, fenced) for call in opened.CALLS]
        for opened, call, more in (*calls, (table, "claim", "above"), (fenced, "write", "seq")):
            arguments = {name: PROBE_ARGUMENTS[name] for name in parameter_names(opened.half, call)}
            try:
                opened.ask(call, {**arguments, **({more: 1} if more else {})})
            except Skipped as reason:
                name = f"{opened.half}.{call}" if call in ("get", "rows") else call
                out[more or name] = str(reason)
        table.speaker.hang_up()
    return out
