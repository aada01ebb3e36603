"""Serve leases.py, or a faulty variant from tests/conformance/broken_stores.py, over the JSON protocol.

The first argument names the variant, such as `FirstWins`, or is `none` for the unmodified library.
Further arguments name what to report as skipped: a store (`sink`), a call (`leases.complete`) or
an argument (`above`). With `noise`, a log line precedes the 20th response and breaks the protocol.
"""

from __future__ import annotations

import importlib
import json
import os
import sqlite3
import sys
from typing import Any

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__)))))

import leases


def answered(opened: Any, call: str, asked: dict[str, Any]) -> dict[str, Any]:
    """Make a call; return what is to be said of it."""
    if "lease" in asked:
        asked["lease"] = leases.Lease(**asked["lease"])
    try:
        answer = getattr(opened, call)(**asked)
    except (OverflowError, ValueError) as error:
        return {"error": type(error).__name__, "message": str(error)}
    except sqlite3.OperationalError as error:
        return {"error": "failed", "message": str(error)}
    if call == "rows":
        return {"answer": [row._asdict() for row in answer]}
    return {"answer": answer._asdict() if hasattr(answer, "_asdict") else answer}


def main(name: str, *skipped: str) -> None:
    """Answer until nothing more is asked."""
    kinds: dict[str, Any] = {"LeaseTable": leases.LeaseTable, "FencedSink": leases.FencedSink}
    if name != "none":  # or it starts faster without them
        broken: Any = importlib.import_module("tests.conformance.broken_stores")
        bug = getattr(broken, name)
        kinds[broken.replaced(bug)] = bug
    folder = os.environ["LEASES_LOCATION"]
    with (
        kinds["LeaseTable"](f"{folder}/leases.db") as table,
        kinds["FencedSink"](f"{folder}/sink.db") as sink,
    ):
        for line in sys.stdin:
            asked = json.loads(line)
            store, call = asked["store"], asked["call"]
            given = {name for name in ("above", "seq") if asked["arguments"].get(name)}
            if {store, f"{store}.{call}", *given} & {*skipped}:
                told = {"skipped": "not | here"}
            else:
                told = answered(table if store == "leases" else sink, call, asked["arguments"])
            if "noise" in skipped and asked["id"] == 20:
                print("a log line")
            print(json.dumps({"id": asked["id"], **told}), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
