"""`--report`: format a store's model checker results as Markdown, compared with leases.py."""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterator
from contextlib import closing
from typing import Any

from experiment.checker.capabilities import skip_reason
from experiment.checker.properties import PROPERTY_DESCRIPTIONS, PROPERTY_NAMES
from experiment.checker.tables import all_configs
from experiment.checker.transitions import Model
from experiment.checker.world import Call, Row, World
from experiment.report.terminal import STRATEGY_DESCRIPTIONS
from experiment.report.traces import format_event
from leases import Lease
from run_experiment import STRATEGIES, UNFENCED_STRATEGIES, Document, plain

SKIPPED, BROKEN, BROKEN_AS_EXPECTED = "skipped", "**broken**", "broken, as with `leases.py`"
PASSED = "passed: the model checker found no violations beyond those of `leases.py`"


def report_lines(name: str, tables: Document, out: dict[str, str], took: str) -> Iterator[str]:
    """Yield what to paste: the verdict, a table of what holds and how others break, a legend."""
    found = dict[tuple[str, str, str], list[str]]()
    for row, guarantee in itertools.product(all_configs(), PROPERTY_NAMES):
        if row.strategy in UNFENCED_STRATEGIES and "fenced" in tables.get("guarantees", {}):
            continue  # who has a sink of its own isn't judged by another one
        told = cell_verdict(row, guarantee, tables, out)
        if row.case:  # only what breaks by the backup, and doesn't with leases.py
            before = cell_verdict(Row(row.strategy), guarantee, tables, out)
            if told[0] not in (SKIPPED, BROKEN) or told[0] == before[0]:
                continue
        found.setdefault((row.title, *told), []).append(guarantee)
    wrong = dict.fromkeys(way for way, word, _ in found if word == BROKEN)
    breaks = f"failed for these strategies: {'; '.join(wrong)}" if wrong else PASSED
    yield f"**{escape_markdown(name)}** {breaks}.\n"
    yield "| strategy | properties | verdict | shortest counterexample, or reason for skipping |"
    yield "|---|---|---|---|"
    for (way, word, how), names in found.items():
        guarantees = "all" if len(names) == len(PROPERTY_NAMES) else ", ".join(names)
        yield f"| {way} | {guarantees} | {word} | {how} |"
    if "restores" in tables:
        yield "| after a restore | all others | no new violations beyond those of `leases.py` |  |"
    yield f"\nChecked {took}.\n"
    yield f"- *{BROKEN_AS_EXPECTED}*: expected, because `leases.py` gives the same responses to these calls"
    yield "- *2 A claim at 0*: at tick 2, worker A calls `claim` with the time it read at tick 0"
    shown = " ".join(way for way, _, _ in found)
    ways = {way: meaning for way, meaning in STRATEGY_DESCRIPTIONS.items() if way in shown}
    yield from (f"- strategy *{way}*: {meaning}" for way, meaning in ways.items())
    yield from (
        f"- violation of *{word}*: {meaning}" for word, meaning in PROPERTY_DESCRIPTIONS.items()
    )


def cell_verdict(row: Row, name: str, tables: Document, out: dict[str, str]) -> tuple[str, str]:
    """Return a word on a guarantee, and how it is broken or why it is left out."""
    way = f"{row.way}.{name}"
    if why := skip_reason(way, out):
        return SKIPPED, escape_markdown(why)
    cell = tables
    for step in way.split("."):
        cell = cell[step]
    return (
        compare_counterexample(row, cell["shortest"]) if cell["shortest"] else (cell["verdict"], "")
    )


def escape_markdown(words: str) -> str:
    """Return somebody's words so that Markdown shows them as they are, in one cell."""
    return re.sub(r"([\\`*_#\[\]<>|~&$])", r"\\\1", " ".join(words.split()))


def compare_counterexample(row: Row, events: list[Document]) -> tuple[str, str]:
    """Return who breaks a guarantee, and how; and what leases.py answers where it first differs."""
    word, told, ours = BROKEN_AS_EXPECTED, list[str](), reference_responses(row, events)
    for event in events:
        told.append(f"{event['tick']} {event['actor']} {format_event(event)}")
        if word == BROKEN_AS_EXPECTED and (answer := next(ours)) != event["answer"]:
            word, other = BROKEN, format_event({**event, "answer": answer}).rpartition(": ")[2]
            told[-1] = f"**{told[-1]}** (`leases.py`: {other})"
    return word, "; ".join(told)


def reference_responses(row: Row, events: list[Document]) -> Iterator[Any]:
    """Yield what leases.py answers to the calls of a schedule."""
    row = Row(*row[:4])
    with closing(World(row, ":memory:", ":memory:")) as world:
        moves = Model(row, world)
        scene = moves.parts[next(moves.beginnings()).scene]
        halves, saved = {"leases": scene.leases, "sink": scene.sink}, Document()
        for event in events:
            call, asked = event["call"], dict(event["arguments"])
            answer: Any = None
            if call == "backup":
                half = "leases" if asked["of"] == "lease" else "sink"
                saved[half] = halves[half]
            elif call.startswith("put_back"):
                halves |= saved
                if row.mended:
                    answer, *left = moves.reconciled(*halves.values())
                    halves = dict(zip(halves, left, strict=True))
            else:
                reads_sink = call == "get" and "check" not in STRATEGIES[row.strategy]
                half = "sink" if reads_sink or call in ("write", "seal") else "leases"
                if "lease" in asked:
                    asked |= {"lease": Lease(**asked["lease"])}
                if "sql" in asked:
                    asked |= {"sql": tuple(asked["sql"])}
                made = Call(half, call, tuple(asked.items()))
                answer, halves[half] = world.make(halves[half], made)
            yield plain(answer)
