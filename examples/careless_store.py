"""A lease table and sink that implement the JSON protocol, with one deliberate bug.

Use this program as a template for a store in another language. It reads one JSON request per line
from stdin and writes one reply per line to stdout; see docs/reference/json-protocol.md.

The bug is that the sink accepts every write without checking the fence, so these tests fail:

    python3 test_leases.py --process 'python3 examples/careless_store.py' SinkTest
"""

import json
import os
import sqlite3
import sys
from typing import Any

Row = dict[str, Any]
FREE: Row = {"owner": "", "epoch": 0, "deadline": 0, "result": None}
EMPTY: Row = {"fence": 0, "epoch": 0, "seq": 0, "value": None}


def ask_leases(row: Row, call: str, epoch: int = 0, now: int = 0, ttl: int = 0, **more: Any) -> Any:
    """Apply a lease table call to `row` in place, and return the result of the call."""
    lease, is_open, is_over = more.get("lease", row), row["result"] is None, now >= row["deadline"]
    is_ours = (lease["owner"], lease["epoch"]) == (row["owner"], row["epoch"])
    is_held = is_ours and is_open and not is_over
    if now + ttl >= 2**63:
        raise ValueError("now + ttl is too large")
    match call:
        case "claim" if is_open and is_over:
            if (epoch := max(row["epoch"], more["above"]) + 1) >= 2**63:
                raise OverflowError("the epoch has reached its maximum, 2**63 - 1")
            row |= {"owner": more["owner"], "epoch": epoch, "deadline": now + ttl}
        case "renew" if is_held:
            row["deadline"] = max(row["deadline"], now + ttl)
        case "complete" if is_held:
            row["result"] = more["result"]
        case "complete":  # idempotent, so that a caller can retry after a lost reply
            return is_ours and row["result"] == more["result"]
        case "release" if is_held:
            row["deadline"] = 0
        case "advance" if is_open and epoch > row["epoch"]:
            row |= {"epoch": epoch, "deadline": 0}
        case _:
            return None if ttl else False
    return {name: row[name] for name in ("resource", "owner", "epoch", "deadline")} if ttl else True


def ask_sink(row: Row, call: str, resource: str, epoch: int, value: str = "", seq: int = 0) -> str:
    """Apply a sink call to `row` in place, and return the outcome."""
    if call == "write":  # BUG (deliberate): the epoch is not compared with the fence
        row |= {"fence": epoch, "epoch": epoch, "seq": seq, "value": value}
        return "written"
    before, row["fence"] = row["fence"], max(row["fence"], epoch)
    return "sealed" if epoch > before else "replay" if epoch == before else "stale"


place = os.environ["LEASES_LOCATION"] + "/rows"
database = sqlite3.connect(place, timeout=15, isolation_level=None)
database.execute("PRAGMA synchronous = OFF")  # survives SIGKILL, but not a power failure
database.execute("CREATE TABLE IF NOT EXISTS kept (store, name, row, PRIMARY KEY (store, name))")
for line in sys.stdin:
    asked = json.loads(line)
    store, call, given = asked["store"], asked["call"], asked["arguments"]
    rules, new = (ask_leases, FREE) if store == "leases" else (ask_sink, EMPTY)
    name = given.get("resource") or given.get("lease", {}).get("resource", "")
    with database:  # one transaction makes the read and the write atomic
        database.execute("BEGIN IMMEDIATE")
        read = "SELECT row FROM kept WHERE store = ? AND name BETWEEN ? AND ? ORDER BY name"
        found = database.execute(read, (store, name, name or "\U0010ffff")).fetchall()
        rows = [json.loads(row) for (row,) in found]
        if call in ("get", "rows"):
            reply = {"answer": rows if call == "rows" else rows[0] if rows else None}
        else:
            row = rows[0] if rows else {"resource": name, **new}
            try:
                reply = {"answer": rules(row, call, **given)}
            except (OverflowError, ValueError) as error:
                reply = {"error": type(error).__name__, "message": str(error)}
            if row["epoch"] or row.get("fence"):
                write = "REPLACE INTO kept VALUES (?, ?, ?)"
                database.execute(write, (store, name, json.dumps(row)))
    print(json.dumps({"id": asked["id"], **reply}), flush=True)
