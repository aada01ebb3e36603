"""`--explain`: check one property of one strategy, and print a shortest counterexample."""

from collections.abc import Callable

from experiment.checker.properties import PROPERTY_DESCRIPTIONS
from experiment.checker.search import explore
from experiment.checker.world import ModelConfig
from experiment.report.terminal import COUNTEREXAMPLE_LEGEND, RESTORE_LEGEND
from run_experiment import (
    BOLD,
    EMPTY_TABLES,
    GREEN,
    RED,
    YELLOW,
    JsonObject,
    TableLabels,
    colored,
    format_event,
    print_heading,
    show_table,
    trace_table,
)


def explain(config: ModelConfig, property_name: str, on_progress: Callable[[str], object]) -> None:
    """Run the model checker, and print one property's verdict with the evidence for it."""

    def report_progress(state_count: int) -> None:
        on_progress(f"checking: {config.title}, {state_count:,} states")

    on_progress(f"checking: {config.title}")
    cell = explore(config, report_progress).properties[property_name]
    on_progress("")
    unit = "states with unfinished work" if property_name == "stuck" else "interleavings"
    checked = f"{cell['schedules']:,} {unit}"
    print(colored(f"{config.title}, {property_name}: {cell['verdict']}", BOLD))
    print(f"\nViolation: {PROPERTY_DESCRIPTIONS[property_name]}")
    if cell["verdict"] == "holds":
        print(colored(f"This occurs in none of the {checked}.", GREEN))
    elif cell["verdict"] == "unknown":
        print(colored(f"Inconclusive: no stale write was attempted in {checked}.", YELLOW))
    else:
        print(f"This occurs in {cell['broken']:,} of {checked}.\n")
        print_heading("Shortest counterexample")
        print(COUNTEREXAMPLE_LEGEND)
        initial = EMPTY_TABLES
        if config.case:
            print(RESTORE_LEGEND)
            initial = TableLabels(lease="released, epoch 1", sink="p, epoch 1")
        show_table(trace_table(cell["shortest"], initial))
        print()
        print(colored(describe_violation(property_name, cell["shortest"], bool(config.case)), RED))


def describe_violation(property_name: str, events: list[JsonObject], has_predecessor: bool) -> str:
    """Describe in one sentence how the end of a counterexample violates a property.

    `has_predecessor` means that worker P claimed, wrote and released epoch 1 before the trace.
    """
    last = events[-1]
    actor = last["actor"]
    epoch = epoch_of(last)
    claims = [event for event in events if event["call"] == "claim" and event["answer"]]
    write = f"{actor}'s write with epoch {epoch} was accepted"
    if property_name == "split":
        result, value = result_and_value_after(events, "p" if has_predecessor else None)
        return f'The recorded result is "{result}" but the document is "{value}", undetected.'
    if property_name == "overwrite":
        highest = max(epoch_of(event) for event in events if is_accepted_write(event))
        return f"{write} after one with epoch {highest}."
    if property_name == "window":
        newest = max(claims, key=epoch_of)
        return f"{write} after {newest['actor']} had acquired epoch {epoch_of(newest)}."
    if property_name == "late":
        leases = [event["answer"] for event in events if is_lease(event["answer"], actor)]
        deadline = leases[-1]["deadline"]
        return f"{write} at tick {last['tick']}, but its lease expired at tick {deadline}."
    if property_name == "twice":
        holders = [claim["actor"] for claim in claims if epoch_of(claim) == epoch]
        other = next((holder for holder in holders if holder != actor), "P")
        return f"{actor} acquired epoch {epoch}, which {other} had already acquired."
    refusal = next(
        format_event(event) for event in events if event["actor"] == actor and is_refused(event)
    )
    return f"New worker {actor} cannot finish although all leases have expired: {refusal}."


def result_and_value_after(
    events: list[JsonObject], initial_value: str | None
) -> tuple[str | None, str | None]:
    """Return the recorded result and the document's value at the end of a trace."""
    current = {"lease": None, "sink": initial_value}
    backups = {}
    for event in events:
        arguments = event["arguments"]
        if is_accepted_write(event):
            current["sink"] = arguments.get("value", event["actor"].lower())
        elif event["call"] == "complete" and event["answer"] is True:
            current["lease"] = arguments["result"]
        elif event["call"] == "backup":
            backups[arguments["of"]] = current[arguments["of"]]
        elif event["call"].startswith("put_back"):
            current |= backups
    return current["lease"], current["sink"]


def epoch_of(event: JsonObject) -> int:
    """Return the epoch that a call returned or passed, or 0 if there is none."""
    for source in (event["answer"], event["arguments"].get("lease"), event["arguments"]):
        if isinstance(source, dict) and "epoch" in source:
            return int(source["epoch"])
    return 0


def is_accepted_write(event: JsonObject) -> bool:
    """Return whether a call was a write that was accepted."""
    return event["answer"] in ("written", "committed")


def is_refused(event: JsonObject) -> bool:
    """Return whether the store refused a requested change."""
    if event["call"] == "get" or is_lease(event["answer"]):
        return False
    return event["answer"] not in ("written", "committed", "sealed", True)


def is_lease(response: object, owner: str = "") -> bool:
    """Return whether a response is a lease and, if `owner` is given, belongs to that owner."""
    return isinstance(response, dict) and "owner" in response and owner in ("", response["owner"])
