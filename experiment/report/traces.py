"""Format a call trace as a table, with columns for the workers, lease table and document."""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Iterator
from itertools import zip_longest
from typing import NamedTuple

from run_experiment import Document

WIDTH = 100  # columns of a terminal that nothing passes


def aligned(table: list[list[str]]) -> Iterator[str]:
    """Yield rows as lines of aligned columns; the widest cells are wrapped if need be."""
    widths = [max(1, *map(len, column)) for column in zip(*table, strict=True)]
    while sum(widths) + 2 * len(widths) - 1 > WIDTH:
        widths[widths.index(max(widths))] -= 1
    for row in table:
        cells = [textwrap.wrap(cell, width) for cell, width in zip(row, widths, strict=True)]
        for line in zip_longest(*cells, fillvalue=""):
            yield (" " + "  ".join(map(str.ljust, line, widths))).rstrip()


class TableLabels(NamedTuple):
    """What the tables hold, in words, as far as the calls and their answers tell it."""

    lease: str = "-"
    sink: str = "-"
    pending: str = ""  # what a block will leave in the sink at its commit
    saved: tuple[str, str] = ("-", "-")  # the backups


EMPTY_TABLES = TableLabels()


def trace_table(events: Iterable[Document], start: TableLabels = EMPTY_TABLES) -> list[list[str]]:
    """Return a row a call: the tick, who made it, and what it changed in the tables.

    The first actor has a lane of its own, the others share the second. `start` is what the tables
    hold before; it has a row if that is anything.
    """
    events = list(events)
    first, *others = sorted({event["actor"] for event in events})
    rows = [["tick", *filter(None, (first, ", ".join(others))), "lease table", "document"]]
    if start != EMPTY_TABLES:
        rows.append(["", *["" for _ in rows[0][1:-2]], start.lease, start.sink])
    seen = start
    for event in events:
        actor, told = event["actor"], format_event(event)
        told = told if actor in (first, *others[:1]) else f"{actor}: {told}"
        cells = [told, ""] if actor == first else ["", told]
        before, seen = seen, apply_event(event, seen)
        lease = seen.lease if seen.lease != before.lease else ""
        sink = seen.sink if seen.sink != before.sink else ""
        rows.append([f"{event['tick']:4}", *cells[: len(rows[0]) - 3], lease, sink])
    return rows


def apply_event(event: Document, seen: TableLabels) -> TableLabels:
    """Return what the tables hold after a call."""
    asked, answer, (lease, sink, pending, saved) = event["arguments"], event["answer"], seen
    both = asked.get("of") == "both"
    match event["call"]:
        case "claim" | "renew" if isinstance(answer, dict):
            lease = "{owner}, epoch {epoch} until {deadline}".format(**answer)
        case "complete" if answer is True:
            lease = f"done: {asked['result']}"
        case "release" if answer:
            lease = f"released, epoch {asked['lease']['epoch']}"
        case "write" if answer == "written":
            sink = f"{asked['value']}, epoch {asked['epoch']}"
        case "seal" if answer == "sealed":
            sink = f"{sink.partition('; fence')[0]}; fence {asked['epoch']}"
        case "guard" if answer in ("admitted", "committed"):
            pending = f"{event['actor'].lower()}, epoch {asked['lease']['epoch']}"
        case "transaction" if answer not in ("fenced", "error"):
            pending = f"fence {asked['epoch']}"
        case "backup":
            saved = (lease, saved[1]) if asked["of"] == "lease" else (saved[0], sink)
        case "put_back":
            lease = f"restored: {saved[0]}" if both or asked["of"] == "lease" else lease
            sink = f"restored: {saved[1]}" if both or asked["of"] == "sink" else sink
        case "reconcile" | "put_back, reconcile":
            lease = sink = "reconciled"
    return TableLabels(lease, pending if answer == "committed" else sink, pending, saved)


def format_event(event: Document) -> str:
    """Return a call and its answer in a few words."""
    asked, answer = event["arguments"], event["answer"]
    words = [event["call"]]
    words += [f'"{asked[key]}"' for key in ("value", "result") if key in asked]
    words += [asked["of"]] if "of" in asked else []
    words += [f"epoch {one['epoch']}" for one in (asked, asked.get("lease", {})) if "epoch" in one]
    words += [f"above {asked['above']}"] if asked.get("above") else []
    words += [f"at {asked['now']}"] if asked.get("now", event["tick"]) != event["tick"] else []
    if isinstance(answer, dict):
        shown = {"fence": "fence", "epoch": "epoch", "deadline": "until"}
        told = ", ".join(f"{word} {answer[key]}" for key, word in shown.items() if key in answer)
    elif isinstance(answer, list):
        told = "; ".join(map(format_item, answer))
    else:
        nothing = "nothing" if event["call"] == "get" else "refused"
        told = str({None: nothing, True: "yes", False: "no"}.get(answer, answer))
    return " ".join(words) + (f": {told}" if event["actor"] != "operator" or answer else "")


def format_item(one: Document | list[str]) -> str:
    """Return in words what reconcile has found, or what a block has read."""
    if isinstance(one, dict):
        return f"{one['what']} at {one['found']}, should be {one['expected']}"
    return " ".join(map(str, one))
