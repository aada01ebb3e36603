"""`--explain`: check one property of one strategy, and print a shortest counterexample."""

from __future__ import annotations

from collections.abc import Callable

from experiment.checker.properties import PROPERTY_DESCRIPTIONS
from experiment.checker.search import explore
from experiment.checker.world import Row
from experiment.report.terminal import (
    BOLD,
    COUNTEREXAMPLE_LEGEND,
    GREEN,
    RED,
    RESTORE_LEGEND,
    YELLOW,
    colored,
    show_table,
)
from experiment.report.traces import EMPTY_TABLES, TableLabels, format_event, trace_table
from run_experiment import Document, print_heading


def explain(row: Row, guarantee: str, tell: Callable[[str], object]) -> None:
    """Search a row anew, and show why a guarantee is broken in it, or how much was tried."""
    name = row.title
    tell(f"checking: {name}")
    found, _, _ = explore(row, lambda count: tell(f"checking: {name}, {count:,} states"))
    tell("")
    cell = found[guarantee]
    tried = "states with unfinished work" if guarantee == "stuck" else "interleavings"
    tried = f"{cell['schedules']:,} {tried}"
    print(colored(f"{name}, {guarantee}: {cell['verdict']}", BOLD))
    print(f"\nViolation: {PROPERTY_DESCRIPTIONS[guarantee]}")
    if cell["verdict"] == "holds":
        print(colored(f"This occurs in none of the {tried}.", GREEN))
    elif cell["verdict"] == "unknown":
        print(colored(f"Inconclusive: no stale write was attempted in {tried}.", YELLOW))
    else:
        print(f"This occurs in {cell['broken']:,} of {tried}.\n")
        print_heading("Shortest counterexample")
        print(COUNTEREXAMPLE_LEGEND)
        if row.case:
            print(RESTORE_LEGEND)
        start = TableLabels("released, epoch 1", "p, epoch 1") if row.case else EMPTY_TABLES
        show_table(trace_table(cell["shortest"], start))
        print()
        print(colored(describe_violation(guarantee, cell["shortest"], bool(row.case)), RED))


def describe_violation(guarantee: str, events: list[Document], past: bool) -> str:
    """Return a sentence on what went wrong in a schedule, at its last call.

    `past`: a predecessor P has claimed, written and released in epoch 1 before.
    """
    last, claims = events[-1], [one for one in events if one["call"] == "claim" and one["answer"]]
    who, epoch = last["actor"], epoch_of(last)
    write = f"{who}'s write with epoch {epoch} was accepted"
    if guarantee == "split":
        result, value = result_and_value_after(events, "p" if past else None)
        return f'The recorded result is "{result}" but the document is "{value}", undetected.'
    if guarantee == "overwrite":
        return (
            f"{write} after one with epoch {max(map(epoch_of, filter(is_accepted_write, events)))}."
        )
    if guarantee == "window":
        newer = max(claims, key=epoch_of)
        return f"{write} after {newer['actor']} had acquired epoch {epoch_of(newer)}."
    if guarantee == "late":
        ends = [one["answer"]["deadline"] for one in events if is_lease(one["answer"], who)]
        return f"{write} at tick {last['tick']}, but its lease expired at tick {ends[-1]}."
    if guarantee == "twice":
        others = [one["actor"] for one in claims if epoch_of(one) == epoch and one["actor"] != who]
        return f"{who} acquired epoch {epoch}, which {(others or ['P'])[0]} had already acquired."
    stopped = next(one for one in events if one["actor"] == who and is_refused(one))
    return (
        f"New worker {who} cannot finish although all leases have expired: {format_event(stopped)}."
    )


def result_and_value_after(
    events: list[Document], value: str | None
) -> tuple[str | None, str | None]:
    """Return the result on record and the document's value, of which there was one before."""
    now: Document = {"lease": None, "sink": value}
    saved: Document = {}
    for event in events:
        asked, call = event["arguments"], event["call"]
        if is_accepted_write(event):
            now["sink"] = asked.get("value", event["actor"].lower())
        elif call == "complete" and event["answer"] is True:
            now["lease"] = asked["result"]
        elif call == "backup":
            saved[asked["of"]] = now[asked["of"]]
        elif call.startswith("put_back"):
            now |= saved
    return now["lease"], now["sink"]


def epoch_of(event: Document) -> int:
    """Return the epoch that a call offers or, of a claim, was given; 0 for none."""
    for one in (event["answer"], event["arguments"].get("lease"), event["arguments"]):
        if isinstance(one, dict) and "epoch" in one:
            return int(one["epoch"])
    return 0


def is_accepted_write(event: Document) -> bool:
    """Return whether a call was a write that was accepted."""
    return event["answer"] in ("written", "committed")


def is_refused(event: Document) -> bool:
    """Return whether a call asked for something and did not get it."""
    got = ("written", "committed", "sealed", True)
    return event["call"] != "get" and not is_lease(event["answer"]) and event["answer"] not in got


def is_lease(answer: object, owner: str = "") -> bool:
    """Return whether an answer is a lease, of this owner if one is named."""
    return isinstance(answer, dict) and "owner" in answer and owner in ("", answer["owner"])
