"""Print scenario traces, summaries, model checker results and their legends."""

from __future__ import annotations

import json
import os
import re
import sys

from experiment.checker.properties import PROPERTY_DESCRIPTIONS, PROPERTY_NAMES
from experiment.checker.world import RESTORE_CASES, Row
from experiment.report.outcomes import ends, final_state_line, outcome
from experiment.report.traces import aligned, trace_table
from run_experiment import (
    DESCRIPTIONS,
    FINAL_VALUES_LEGEND,
    INTRODUCTION,
    SCENARIOS,
    Document,
    print_heading,
)

STRATEGY_DESCRIPTIONS = {
    "unfenced": "Claim the lease, then write to a sink that accepts every write.",
    "check_then_write": "Like unfenced, but check that the lease is valid before writing.",
    "fenced": "Claim the lease, then write to a sink that rejects epochs below its fence.",
    "sealed": "Like fenced, but use take_over, which raises the fence before work starts.",
    "guarded": "Use guard, which checks the lease and writes in the same transaction.",
}
COSTS = {
    "unfenced": "nothing",
    "check_then_write": "an extra read",
    "fenced": "a fenced sink",
    "sealed": "a fenced sink, 2 extra calls",
    "guarded": "lease and data in one database",
}
OUTCOMES = {
    "safe": "No stale write was accepted.",
    "gap": "A stale write was accepted, but the new holder then replaced it.",
    "bug": "A stale write replaced a newer one. This is the failure being demonstrated.",
}
VERDICTS = {
    "holds": "No interleaving violates the property.",
    "broken": "At least one does. Every strategy is expected to break some property.",
    "unknown": "Inconclusive, because no stale write was attempted.",
    "-": "Skipped, because the store lacks a required operation.",
}
TRACE_LEGEND = """\
Each row is one call, in the form "call arguments: response", in the column of its caller.
The last two columns show what the call changed.
"""
COUNTEREXAMPLE_LEGEND = f"""{TRACE_LEGEND}\
"at 0" means that the worker read the clock at tick 0 and was paused before making the call.
"""
RESTORE_LEGEND = """\
A restore case starts after an earlier worker has written "p" with epoch 1 and released its lease.
"put_back" is the step that restores the backup.
"""
EXPLAIN_HINT = "To see a counterexample, run this script with --explain STRATEGY PROPERTY."
BOLD, RED, YELLOW, GREEN = "1", "31", "33", "32"
COLORS = {
    "bug": RED,
    "broken": RED,
    "gap": YELLOW,
    "unknown": YELLOW,
    "safe": GREEN,
    "holds": GREEN,
}


def colored(line: str, color: str) -> str:
    """Return a line in a color for a terminal, unless NO_COLOR is set."""
    if sys.stdout.isatty() and not os.environ.get("NO_COLOR"):
        return f"\x1b[{color}m{line}\x1b[0m"
    return line


def highlight_verdicts(line: str) -> str:
    """Return a line with the words in color that say what is wrong and what is right."""
    verdict_row = rf"\b({'|'.join(COLORS)})\b"
    return re.sub(verdict_row, lambda word: colored(word[0], COLORS[word[0]]), line)


def progress(line: str) -> None:
    """Show on a terminal what is being done, and take it away again."""
    if sys.stdout.isatty():
        print(f"\r\x1b[K{line}", end="", flush=True)


def show_table(table: list[list[str]]) -> None:
    """Show rows as aligned columns, the head in bold."""
    head, *lines = aligned(table)
    print(colored(head, BOLD), *map(highlight_verdicts, lines), sep="\n")


def show_legend(title: str, definitions: dict[str, str]) -> None:
    """Print a title, a list of terms with their definitions, and a blank line."""
    print(title)
    width = max(map(len, definitions))
    for term, definition in definitions.items():
        print(f"  {term:{width}}  {definition}")
    print()


def show_introduction() -> None:
    """Print the heading and the definitions that precede the scenario traces."""
    print_heading("Scenario traces")
    print(INTRODUCTION)
    print(TRACE_LEGEND)


def show_model_legend(workers: int) -> None:
    """Print what the model checker explores, and define the terms in its tables."""
    print_heading("Model checker")
    print(f"The model checker explores every interleaving of {workers} workers and the clock.\n")
    show_legend("Strategies (how a worker protects its write):", STRATEGY_DESCRIPTIONS)
    show_legend(
        "Properties (each is named after the failure that violates it):", PROPERTY_DESCRIPTIONS
    )
    show_legend("Verdicts:", VERDICTS)


def variants_of(scenario: Document) -> dict[str, Document]:
    """Return what came of each of a scenario's arms, by its name; of a single one, by none."""
    return {"": scenario} if "events" in scenario else scenario


def show_scenario(name: str, scenario: Document) -> None:
    """Show a scenario: each arm as lanes with its verdict, or many arms with a verdict each."""
    arms = variants_of(scenario)
    if len(arms) > 2:
        print(colored(f"{name}: {DESCRIPTIONS[name]}", BOLD), end="\n\n")
        rows = [[arm, ends(one), outcome(one)] for arm, one in arms.items()]
        show_table([["strategy and where A is paused", "result / document", "outcome"], *rows])
        print()
        show_legend("Outcomes:", OUTCOMES)
        return
    for arm, result in arms.items():
        title, way = (f"{name}, {arm}", f"{name}.{arm}") if arm else (name, name)
        print(colored(f"{title}: {SCENARIOS[way].shows}", BOLD), end="\n\n")
        show_table(trace_table(result["events"]))
        print()
        show_verdict(result)
        print()


def show_verdict(result: Document) -> None:
    """Show what the lease table says and what the document, in red if they differ."""
    print(colored(final_state_line(result), COLORS[outcome(result)]))


def show_main_traces(scenarios: Document) -> None:
    """Print the same interleaving twice: without a fence, and with one."""
    for name in ("unfenced", "fenced"):
        show_scenario(name, scenarios[name])


def show_overview(scenarios: Document, story: bool) -> None:
    """Print the scenario summary, preceded by the two main traces if `story` is true."""
    if story and {"unfenced", "fenced"} <= {*scenarios}:
        show_introduction()
        show_main_traces(scenarios)
    print_heading("Scenario summary")
    show_table(overview(scenarios))
    print(f"\n{FINAL_VALUES_LEGEND}\n")
    show_legend("Outcomes:", OUTCOMES)


def overview(scenarios: Document) -> list[list[str]]:
    """Return a row a scenario: what it shows, how it ends, and if that is the bug or safe.

    "gap": a write was accepted that should not have been, and was overwritten again.
    """
    table = [["scenario", "what it shows", "result / document", "outcome"]]
    for name, scenario in scenarios.items():
        arms = variants_of(scenario).values()
        said, came = ([how(arm) for arm in arms] for how in (ends, outcome))
        if len(arms) > 2:
            bugs = came.count("bug")
            told = [f"differ in {bugs} of {len(arms)}", f"bug in {bugs}"]
        else:
            told = ["; ".join(dict.fromkeys(verdict_row)) for verdict_row in (said, came)]
        table.append([name, DESCRIPTIONS[name], *told])
    return table


def guarantee_table(tables: Document) -> list[list[str]]:
    """Return the first table: which strategy gives which guarantee, and what it costs."""
    found = tables.get("guarantees", {})
    rows = [[name, *verdict_row(cells), COSTS[name]] for name, cells in found.items()]
    return [["strategy", *PROPERTY_NAMES, "requires"], *rows]


def restore_table(tables: Document) -> list[list[str]]:
    """Return the second table: what is left of it after a restore, and after reconcile."""
    table = [["strategy: restored", *PROPERTY_NAMES, "with reconcile"]]
    for strategy, cases in tables.get("restores", {}).items():
        unharmed = verdict_row(tables["guarantees"][strategy])
        for case in RESTORE_CASES:
            mended = verdict_row(cases.get(f"{case}_reconciled", {}))
            told = "same as normal operation" if mended == unharmed else " ".join(mended)
            table.append([f"{strategy}: {case}", *verdict_row(cases[case]), told])
    return table


def verdict_row(cells: Document) -> list[str]:
    """Return a row of verdicts, with a dash for each that is left out."""
    return [cells[name]["verdict"] if name in cells else "-" for name in PROPERTY_NAMES]


def show_tables(tables: Document) -> None:
    """Print the verdicts without and with a restore, omitting a table that has no rows."""
    normal, restored = guarantee_table(tables), restore_table(tables)
    if normal[1:]:
        print("Results in normal operation:\n")
        show_table(normal)
    if restored[1:]:
        print("\nResults when the lease table, the sink or both are restored from a backup")
        print("(the last column applies if reconcile runs immediately after the restore):\n")
        show_table(restored)


def show_counterexamples(tables: Document) -> None:
    """Print a shortest counterexample for every broken property."""
    print("Shortest counterexamples:\n")
    print('"N of M" counts the interleavings (for stuck, the states) that violate the property.')
    print(COUNTEREXAMPLE_LEGEND)
    print(RESTORE_LEGEND)
    rows = dict(tables.get("guarantees", {}))
    for strategy, cases in tables.get("restores", {}).items():
        for case, cells in cases.items():
            restored, _, reconciled = case.partition("_")
            rows[Row(strategy, restored, bool(reconciled)).title] = cells
    for row, cells in rows.items():
        schedules: dict[str, list[str]] = {}
        for name in cells:
            if cells[name]["verdict"] == "broken":
                told = f"{name} ({cells[name]['broken']:,} of {cells[name]['schedules']:,})"
                schedules.setdefault(json.dumps(cells[name]["shortest"]), []).append(told)
        for schedule, names in schedules.items():
            print(colored(f"{row}: breaks {', '.join(names)}", BOLD), end="\n\n")
            show_table(trace_table(json.loads(schedule)))
            print()
