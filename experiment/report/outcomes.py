"""Classify the outcome of a scenario from its calls, recorded result and final document."""

from __future__ import annotations

from run_experiment import Document, compare_tables


def lost(result: Document) -> bool:
    """Return whether the document is another than the result on record."""
    return compare_tables(result)[2]


def accepted_stale_write(result: Document) -> bool:
    """Return whether a write was accepted below an epoch that had been handed out before it."""
    newest = 0
    for event in result["events"]:
        if event["call"] == "claim" and isinstance(event["answer"], dict):
            newest = max(newest, event["answer"]["epoch"])
        if event["answer"] == "written" and event["arguments"]["epoch"] < newest:
            return True
    return False


def outcome(result: Document) -> str:
    """Return a word: the bug, a gap that closed again, or safe."""
    return "bug" if lost(result) else "gap" if accepted_stale_write(result) else "safe"


def ends(result: Document) -> str:
    """Return what lease table and document say at the end, as two words."""
    says, holds, _ = compare_tables(result)
    return f"{says or 'none'} / {holds or 'none'}"


def final_state_line(result: Document) -> str:
    """Return a line that compares the recorded result with the final document."""
    recorded, document, overwritten = compare_tables(result)
    line = f"Final state: recorded result = {recorded or 'none'}, document = {document or 'none'}"
    return f"{line} (OVERWRITTEN by a stale write)" if overwritten else line
