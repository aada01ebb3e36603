"""Classify the outcome of a scenario from its calls, recorded result and final document."""

from __future__ import annotations

from run_experiment import JsonObject, compare_tables


def accepted_stale_write(result: JsonObject) -> bool:
    """Return whether a write was accepted after a higher epoch had been granted."""
    newest = 0
    for event in result["events"]:
        if event["call"] == "claim" and isinstance(event["answer"], dict):
            newest = max(newest, event["answer"]["epoch"])
        if event["answer"] == "written" and event["arguments"]["epoch"] < newest:
            return True
    return False


def outcome(result: JsonObject) -> str:
    """Return "bug" if a stale write survived, "gap" if one was replaced, and otherwise "safe"."""
    if compare_tables(result).overwritten:
        return "bug"
    return "gap" if accepted_stale_write(result) else "safe"


def final_state_line(result: JsonObject) -> str:
    """Return a line that compares the recorded result with the final document."""
    recorded, document, overwritten = compare_tables(result)
    line = f"Final state: recorded result = {recorded or 'none'}, document = {document or 'none'}"
    return f"{line} (OVERWRITTEN by a stale write)" if overwritten else line
