"""Format a call trace as a table, with columns for the workers, lease table and document."""

from __future__ import annotations

import textwrap
from collections.abc import Iterator
from itertools import zip_longest
from typing import NamedTuple

from run_experiment import JsonObject

WIDTH = 100  # the maximum length of a printed line
MARGIN = " "
COLUMN_GAP = "  "
FIELD_LABELS = {"fence": "fence", "epoch": "epoch", "deadline": "until"}


def format_table(table: list[list[str]]) -> Iterator[str]:
    """Yield a table as lines of aligned columns, wrapping the widest columns to fit WIDTH."""
    widths = [max(1, *map(len, column)) for column in zip(*table, strict=True)]
    available = WIDTH - len(MARGIN) - len(COLUMN_GAP) * (len(widths) - 1)
    while sum(widths) > available:
        widths[widths.index(max(widths))] -= 1
    for row in table:
        cells = [textwrap.wrap(cell, width) for cell, width in zip(row, widths, strict=True)]
        for line in zip_longest(*cells, fillvalue=""):
            yield (MARGIN + COLUMN_GAP.join(map(str.ljust, line, widths))).rstrip()


class TableLabels(NamedTuple):
    """Descriptions of the tables' contents, inferred from the calls and their responses."""

    lease: str = "-"
    sink: str = "-"
    uncommitted: str = ""  # becomes `sink` when the open transaction commits
    lease_backup: str = "-"
    sink_backup: str = "-"


EMPTY_TABLES = TableLabels()


def trace_table(events: list[JsonObject], initial: TableLabels = EMPTY_TABLES) -> list[list[str]]:
    """Return a table with one row per call: its tick, the call, and what it changed.

    The first actor has its own column, and the others share a second one. Unless the tables start
    out empty, an extra row shows their `initial` contents.
    """
    first, *others = sorted({event["actor"] for event in events})
    actor_columns = [first, ", ".join(others)] if others else [first]
    blank_cells = [""] * len(actor_columns)
    rows = [["tick", *actor_columns, "lease table", "document"]]
    if initial != EMPTY_TABLES:
        rows.append(["", *blank_cells, initial.lease, initial.sink])
    before = initial
    for event in events:
        cells = blank_cells.copy()
        if event["actor"] == first:
            cells[0] = format_event(event)
        elif event["actor"] == others[0]:
            cells[1] = format_event(event)
        else:
            cells[1] = f"{event['actor']}: {format_event(event)}"
        after = apply_event(event, before)
        lease = after.lease if after.lease != before.lease else ""
        sink = after.sink if after.sink != before.sink else ""
        rows.append([f"{event['tick']:4}", *cells, lease, sink])
        before = after
    return rows


def apply_event(event: JsonObject, labels: TableLabels) -> TableLabels:
    """Return the descriptions of the tables after a call."""
    arguments = event["arguments"]
    response = event["answer"]
    lease, sink, uncommitted, lease_backup, sink_backup = labels
    match event["call"]:
        case "claim" | "renew" if isinstance(response, dict):
            lease = "{owner}, epoch {epoch} until {deadline}".format(**response)
        case "complete" if response is True:
            lease = f"done: {arguments['result']}"
        case "release" if response:
            lease = f"released, epoch {arguments['lease']['epoch']}"
        case "write" if response == "written":
            sink = f"{arguments['value']}, epoch {arguments['epoch']}"
        case "seal" if response == "sealed":
            value, _, _ = sink.partition("; fence")
            sink = f"{value}; fence {arguments['epoch']}"
        case "guard" if response in ("admitted", "committed"):
            uncommitted = f"{event['actor'].lower()}, epoch {arguments['lease']['epoch']}"
        case "transaction" if response not in ("fenced", "error"):
            uncommitted = f"fence {arguments['epoch']}"
        case "backup" if arguments["of"] == "lease":
            lease_backup = lease
        case "backup":
            sink_backup = sink
        case "put_back":
            if arguments["of"] in ("lease", "both"):
                lease = f"restored: {lease_backup}"
            if arguments["of"] in ("sink", "both"):
                sink = f"restored: {sink_backup}"
        case "reconcile" | "put_back, reconcile":
            lease = sink = "reconciled"
    if response == "committed":
        sink = uncommitted
    return TableLabels(lease, sink, uncommitted, lease_backup, sink_backup)


def format_event(event: JsonObject) -> str:
    """Format a call and its response, as in `write "old" epoch 1: stale`."""
    arguments = event["arguments"]
    words = [event["call"]]
    words += [f'"{arguments[key]}"' for key in ("value", "result") if key in arguments]
    if "of" in arguments:
        words.append(arguments["of"])
    if "epoch" in arguments:
        words.append(f"epoch {arguments['epoch']}")
    if "lease" in arguments:
        words.append(f"epoch {arguments['lease']['epoch']}")
    if arguments.get("above"):
        words.append(f"above {arguments['above']}")
    if "now" in arguments and arguments["now"] != event["tick"]:
        words.append(f"at {arguments['now']}")
    call = " ".join(words)
    if event["actor"] == "operator" and not event["answer"]:
        return call
    return f"{call}: {format_response(event['call'], event['answer'])}"


def format_response(call: str, response: object) -> str:
    """Format a call's return value."""
    if isinstance(response, dict):
        return ", ".join(
            f"{label} {response[key]}" for key, label in FIELD_LABELS.items() if key in response
        )
    if isinstance(response, list):
        return "; ".join(map(format_item, response))
    if response is None:
        return "nothing" if call == "get" else "refused"
    if response in (True, False):
        return "yes" if response else "no"
    return str(response)


def format_item(item: JsonObject | list[str]) -> str:
    """Format a finding of `reconcile`, or a row that a transaction has read."""
    if isinstance(item, dict):
        return f"{item['what']} at {item['found']}, should be {item['expected']}"
    return " ".join(map(str, item))
