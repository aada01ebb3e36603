"""`--process COMMAND`: a store that forwards every call to an external program.

Child processes inherit COMMAND through the LEASES_PROCESS environment variable.
"""

import atexit
import os
import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from typing import Any

from experiment.adapters.jsonl import PROTOCOLS, RECENT_EXCHANGES, ProtocolClient, Skipped
from experiment.adapters.stores import ram_disk
from leases import Lease, check_int, check_lease, check_name, check_seconds, check_text
from run_experiment import JsonObject, parameter_names, to_json_types

MINIMUM_VALUES = {"now": 0, "ttl": 1, "above": 0, "epoch": 1, "seq": 0}
PROBE_ARGUMENTS: JsonObject = {
    "resource": "r",
    "owner": "A",
    "result": "x",
    "value": "v",
    "now": 0,
    "ttl": 10,
    "above": 0,
    "epoch": 4,
    "seq": 0,
    "lease": Lease("r", "A", 1, 10),
}


def command(text: str) -> str:
    """Validate COMMAND for argparse, which shows this function's name in its error message."""
    if not text.strip():  # an unset shell variable must not silently select the default store
        raise ValueError
    return text


def select_program(command: str, timeout_seconds: float) -> str:
    """Select COMMAND for this process and its children, and return the store's import name."""
    check_seconds("patience", timeout_seconds)
    if timeout_seconds == 0:
        raise ValueError("patience must be greater than 0")
    directory = tempfile.mkdtemp(prefix="leases-", dir=ram_disk())
    atexit.register(shutil.rmtree, directory, ignore_errors=True)  # killed processes leave files
    os.environ["LEASES_PROCESS"] = command
    os.environ["LEASES_PATIENCE"] = str(timeout_seconds)
    os.environ["LEASES_TALLY"] = f"{directory}/tally"  # one request count per finished process
    os.environ["TMPDIR"] = directory
    return __name__


def usage_summary() -> str:
    """Describe how often COMMAND has been started and called."""
    with open(os.environ["LEASES_TALLY"], encoding="utf-8") as file:
        counts = [int(line) for line in file]
    return f"the program was started {len(counts):,} times and received {sum(counts):,} requests"


def forwarding_method(store: str, call: str) -> Callable[..., Any]:
    """Return a method that sends `call` with every argument named and the defaults filled in."""
    declaration = getattr(PROTOCOLS[store], call)
    names = parameter_names(declaration)
    defaults = declaration.__kwdefaults__ or {}

    def method(self: RemoteTable, *args: object, **kwargs: object) -> Any:
        arguments = {**defaults, **dict(zip(names, args, strict=False)), **kwargs}
        return self.request(call, {name: arguments[name] for name in names})

    return method


class RemoteTable:
    """The base of the lease table and the sink. One process serves both for each worker.

    `timeout` is ignored: the program decides how long a call waits for its database.
    """

    store_name: str  # the "store" field of a request: "leases" or "sink"

    def __init__(self, location: str, *, timeout: float = 5.0) -> None:
        directory = os.path.dirname(location)
        for client in ProtocolClient.running:
            if client.directory == directory and self.store_name not in client.open_stores:
                break
        else:
            client = ProtocolClient(os.environ["LEASES_PROCESS"], directory)
        client.open_stores.add(self.store_name)
        self.client = client
        self.closed = False

    def request(self, call: str, arguments: JsonObject) -> Any:
        """Validate the arguments as leases.py does, and forward the call."""
        for name, value in arguments.items():
            if name == "lease":
                check_lease(value, arguments["now"])
            elif name in MINIMUM_VALUES:
                check_int(name, value, MINIMUM_VALUES[name])
            elif name in ("value", "result"):
                check_text(name, value)
            else:
                check_name(name, value)
        if self.closed:
            raise RuntimeError(f"cannot call {call} on a closed store")
        return self.client.request(self.store_name, call, to_json_types(arguments))

    def close(self) -> None:
        """Stop the process unless the other table still uses it. Closing again does nothing."""
        if self.closed:
            return
        self.closed = True
        self.client.open_stores.remove(self.store_name)
        if not self.client.open_stores:
            self.client.close()

    def __enter__[Self: "RemoteTable"](self: Self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class LeaseTable(RemoteTable):
    """The lease table that COMMAND implements."""

    store_name = "leases"
    claim = forwarding_method("leases", "claim")
    renew = forwarding_method("leases", "renew")
    complete = forwarding_method("leases", "complete")
    release = forwarding_method("leases", "release")
    advance = forwarding_method("leases", "advance")
    get = forwarding_method("leases", "get")
    rows = forwarding_method("leases", "rows")


class FencedSink(RemoteTable):
    """The sink that COMMAND implements."""

    store_name = "sink"
    write = forwarding_method("sink", "write")
    seal = forwarding_method("sink", "seal")
    get = forwarding_method("sink", "get")
    rows = forwarding_method("sink", "rows")


@contextmanager
def fresh() -> Iterator[tuple[str, str]]:
    """Provide locations for the lease table and the sink, in one empty directory."""
    RECENT_EXCHANGES.clear()
    with tempfile.TemporaryDirectory(prefix="leases-", ignore_cleanup_errors=True) as directory:
        yield f"{directory}/leases", f"{directory}/sink"


def lacking() -> dict[str, str]:
    """Return the operations that COMMAND does not support, with its reason for each."""
    return probe_unsupported(os.environ["LEASES_PROCESS"])


@cache
def probe_unsupported(command: str) -> dict[str, str]:
    """Try each operation once, and return those that the selected program skips.

    This also checks that the program exits at the end of its input. `command` is the cache key.
    """
    unsupported = dict.fromkeys(
        ("guard", "transaction", "together"), "the JSON protocol has no transactions"
    )

    def probe(operation: str, table: RemoteTable, call: str, **overrides: int) -> None:
        names = parameter_names(getattr(PROTOCOLS[table.store_name], call))
        try:
            table.request(call, {name: PROBE_ARGUMENTS[name] for name in names} | overrides)
        except Skipped as reason:
            unsupported[operation] = str(reason)

    with (
        fresh() as (lease_location, sink_location),
        LeaseTable(lease_location) as leases,
        FencedSink(sink_location) as sink,
    ):
        for call in ("claim", "renew", "complete", "release", "advance"):
            probe(call, leases, call)
        probe("leases.get", leases, "get")
        probe("leases.rows", leases, "rows")
        probe("write", sink, "write")
        probe("seal", sink, "seal")
        probe("sink.get", sink, "get")
        probe("sink.rows", sink, "rows")
        probe("above", leases, "claim", above=1)
        probe("seq", sink, "write", seq=1)
        leases.client.check_clean_exit()
    return unsupported
