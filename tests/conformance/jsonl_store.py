"""Serve leases.py, or a faulty variant from broken_stores.py, over the JSON protocol.

The first argument names the variant, such as `AcceptsStaleEpoch`, or is `none` for leases.py.
Further arguments name what to report as skipped: a store (`sink`), a call (`leases.complete`) or
an argument (`above`). With `noise`, a log line precedes the 20th response and breaks the protocol.
"""

import importlib
import json
import os
import sqlite3
import sys
from typing import Any

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__)))))

import leases

NOISY_REQUEST_ID = 20


def dispatch(table: Any, call: str, arguments: dict[str, Any]) -> dict[str, Any]:
    """Call a method and return the response, without its ID."""
    if "lease" in arguments:
        arguments["lease"] = leases.Lease(**arguments["lease"])
    try:
        answer = getattr(table, call)(**arguments)
    except (OverflowError, ValueError) as error:
        return {"error": type(error).__name__, "message": str(error)}
    except sqlite3.OperationalError as error:
        return {"error": "failed", "message": str(error)}
    if call == "rows":
        return {"answer": [row._asdict() for row in answer]}
    return {"answer": answer._asdict() if hasattr(answer, "_asdict") else answer}


def main(name: str, *skipped: str) -> None:
    """Serve requests until standard input is closed."""
    classes: dict[str, Any] = {"LeaseTable": leases.LeaseTable, "FencedSink": leases.FencedSink}
    if name != "none":  # imported only if needed, to start faster
        broken_stores: Any = importlib.import_module("tests.conformance.broken_stores")
        mutant = getattr(broken_stores, name)
        classes[broken_stores.patch_target(mutant)] = mutant
    directory = os.environ["LEASES_LOCATION"]
    with (
        classes["LeaseTable"](f"{directory}/leases.db") as table,
        classes["FencedSink"](f"{directory}/sink.db") as sink,
    ):
        for line in sys.stdin:
            request = json.loads(line)
            store = request["store"]
            call = request["call"]
            optional_arguments = {
                name for name in ("above", "seq") if request["arguments"].get(name)
            }
            if {store, f"{store}.{call}", *optional_arguments} & {*skipped}:
                response = {"skipped": "not | here"}  # the bar tests escaping in Markdown tables
            else:
                response = dispatch(
                    table if store == "leases" else sink, call, request["arguments"]
                )
            if "noise" in skipped and request["id"] == NOISY_REQUEST_ID:
                print("a log line")
            print(json.dumps({"id": request["id"], **response}), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
