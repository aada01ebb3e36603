"""A lease table and sink that implement the JSON protocol, with one deliberate bug.

Use this program as a template for a store in another language. It reads one JSON request per line
from stdin and writes one reply per line to stdout; see docs/guides/other-stores.md.

The bug is that the sink accepts every write without checking the fence, so these tests fail:

    python3 test_leases.py --process 'python3 examples/careless_store.py' SinkTest
"""

import json
import os
import sqlite3
import sys
from contextlib import closing
from typing import Any

JsonObject = dict[str, Any]

MAX_INTEGER = 2**63 - 1
INITIAL_ROWS: dict[str, JsonObject] = {
    "leases": {"owner": "", "epoch": 0, "deadline": 0, "result": None},
    "sink": {"fence": 0, "epoch": 0, "seq": 0, "value": None},
}

CREATE_TABLE = "CREATE TABLE IF NOT EXISTS kept (store, name, row, PRIMARY KEY (store, name))"
SELECT_ALL = "SELECT row FROM kept WHERE store = ? ORDER BY name"
SELECT_ROW = "SELECT row FROM kept WHERE store = ? AND name = ?"
REPLACE_ROW = "REPLACE INTO kept VALUES (?, ?, ?)"


def lease_of(row: JsonObject) -> JsonObject:
    """Return the lease that a row of the lease table represents."""
    return {field: row[field] for field in ("resource", "owner", "epoch", "deadline")}


def apply_lease_call(row: JsonObject, call: str, arguments: JsonObject) -> JsonObject | bool | None:
    """Apply a lease table call to `row` in place, and return the result of the call."""
    now = arguments.get("now", 0)
    deadline = now + arguments.get("ttl", 0)
    if deadline > MAX_INTEGER:
        raise ValueError("now + ttl is too large")

    lease = arguments.get("lease")
    is_latest = (
        lease is not None and lease["owner"] == row["owner"] and lease["epoch"] == row["epoch"]
    )
    is_done = row["result"] is not None
    is_expired = now >= row["deadline"]
    is_held = is_latest and not is_done and not is_expired

    match call:
        case "claim" if is_expired and not is_done:
            epoch = max(row["epoch"], arguments["above"]) + 1
            if epoch > MAX_INTEGER:
                raise OverflowError("the epoch has reached its maximum, 2**63 - 1")
            row.update(owner=arguments["owner"], epoch=epoch, deadline=deadline)
            return lease_of(row)
        case "renew" if is_held:
            row["deadline"] = max(row["deadline"], deadline)
            return lease_of(row)
        case "claim" | "renew":
            return None
        case "complete" if is_held:
            row["result"] = arguments["result"]
            return True
        case "complete":  # idempotent, so that a caller can retry after a lost reply
            return is_latest and row["result"] == arguments["result"]
        case "release" if is_held:
            row["deadline"] = 0
            return True
        case "advance" if not is_done and arguments["epoch"] > row["epoch"]:
            row.update(epoch=arguments["epoch"], deadline=0)
            return True
        case _:
            return False


def apply_sink_call(row: JsonObject, call: str, arguments: JsonObject) -> str:
    """Apply a write or a seal to `row` in place, and return the outcome."""
    epoch = arguments["epoch"]
    if call == "write":  # BUG (deliberate): the epoch is not compared with the fence
        row.update(fence=epoch, epoch=epoch, seq=arguments.get("seq", 0), value=arguments["value"])
        return "written"
    if epoch < row["fence"]:
        return "stale"
    if epoch == row["fence"]:
        return "replay"
    row["fence"] = epoch
    return "sealed"


def execute(database: sqlite3.Connection, store: str, call: str, arguments: JsonObject) -> object:
    """Load the row that a call refers to, apply the call, save the row, and return the result."""
    if call == "rows":
        return [json.loads(text) for (text,) in database.execute(SELECT_ALL, (store,))]

    resource = arguments["lease"]["resource"] if "lease" in arguments else arguments["resource"]
    stored = database.execute(SELECT_ROW, (store, resource)).fetchone()
    row = json.loads(stored[0]) if stored else {"resource": resource, **INITIAL_ROWS[store]}
    if call == "get":
        return row if stored else None

    before = dict(row)
    apply_call = apply_lease_call if store == "leases" else apply_sink_call
    result = apply_call(row, call, arguments)
    if row != before:
        database.execute(REPLACE_ROW, (store, resource, json.dumps(row)))
    return result


def handle(database: sqlite3.Connection, request: JsonObject) -> JsonObject:
    """Execute a request and return its reply."""
    try:
        with database:  # one transaction makes the read and the write atomic
            database.execute("BEGIN IMMEDIATE")
            result = execute(database, request["store"], request["call"], request["arguments"])
    except (OverflowError, ValueError) as error:
        return {"id": request["id"], "error": type(error).__name__, "message": str(error)}
    return {"id": request["id"], "answer": result}


def main() -> None:
    """Reply to requests until stdin is closed."""
    path = os.path.join(os.environ["LEASES_LOCATION"], "rows")
    with closing(sqlite3.connect(path, timeout=15, isolation_level=None)) as database:
        database.execute("PRAGMA synchronous = OFF")  # survives SIGKILL, but not a power failure
        database.execute(CREATE_TABLE)
        for line in sys.stdin:
            reply = handle(database, json.loads(line))
            print(json.dumps(reply), flush=True)


if __name__ == "__main__":
    main()
