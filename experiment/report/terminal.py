"""Print scenario traces, summaries, model checker results and their legends."""

from __future__ import annotations

import json
import os
import re
import sys

from experiment.checker.properties import PROPERTY_DESCRIPTIONS, PROPERTY_NAMES
from experiment.checker.world import RESTORE_CASES, ModelConfig
from experiment.report.outcomes import final_state_line, outcome
from experiment.report.traces import format_table, trace_table
from run_experiment import (
    DESCRIPTIONS,
    FINAL_VALUES_LEGEND,
    INTRODUCTION,
    MAIN_SCENARIOS,
    MAX_LISTED_VARIANTS,
    JsonObject,
    compare_tables,
    print_heading,
    trace_title,
    variants_of,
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

# ANSI display attributes
BOLD = "1"
RED = "31"
GREEN = "32"
YELLOW = "33"
COLORS = {
    "bug": RED,
    "broken": RED,
    "gap": YELLOW,
    "unknown": YELLOW,
    "safe": GREEN,
    "holds": GREEN,
}


def colored(line: str, color: str) -> str:
    """Color a line if standard output is a terminal and NO_COLOR is not set."""
    if sys.stdout.isatty() and not os.environ.get("NO_COLOR"):
        return f"\x1b[{color}m{line}\x1b[0m"
    return line


def highlight_verdicts(line: str) -> str:
    """Color each verdict and outcome in a line."""
    pattern = rf"\b(?:{'|'.join(COLORS)})\b"
    return re.sub(pattern, lambda match: colored(match[0], COLORS[match[0]]), line)


def show_progress(line: str) -> None:
    """Replace the status line if standard output is a terminal. An empty string clears it."""
    if sys.stdout.isatty():
        print(f"\r\x1b[K{line}", end="", flush=True)


def show_table(table: list[list[str]]) -> None:
    """Print rows as aligned columns, with the header in bold."""
    header, *lines = format_table(table)
    print(colored(header, BOLD), *map(highlight_verdicts, lines), sep="\n")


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


def show_scenario(name: str, scenario: JsonObject) -> None:
    """Print a trace for each variant of a scenario or, if there are many, one row for each."""
    variants = variants_of(scenario)
    if len(variants) > MAX_LISTED_VARIANTS:
        print(colored(trace_title(name), BOLD), end="\n\n")
        table = [["strategy and where A is paused", "result / document", "outcome"]]
        for variant, result in variants.items():
            table.append([variant, str(compare_tables(result)), outcome(result)])
        show_table(table)
        print()
        show_legend("Outcomes:", OUTCOMES)
        return
    for variant, result in variants.items():
        print(colored(trace_title(name, variant), BOLD), end="\n\n")
        show_table(trace_table(result["events"]))
        print()
        print(colored(final_state_line(result), COLORS[outcome(result)]))
        print()


def show_main_traces(scenarios: JsonObject) -> None:
    """Print the same interleaving twice: without a fence, and with one."""
    for name in MAIN_SCENARIOS:
        show_scenario(name, scenarios[name])


def show_overview(scenarios: JsonObject, with_traces: bool) -> None:
    """Print the scenario summary, optionally preceded by the two main traces."""
    if with_traces and all(name in scenarios for name in MAIN_SCENARIOS):
        show_introduction()
        show_main_traces(scenarios)
    print_heading("Scenario summary")
    show_table(overview(scenarios))
    print(f"\n{FINAL_VALUES_LEGEND}\n")
    show_legend("Outcomes:", OUTCOMES)


def overview(scenarios: JsonObject) -> list[list[str]]:
    """Return a table of each scenario's description, final values and outcome."""
    table = [["scenario", "what it shows", "result / document", "outcome"]]
    for name, scenario in scenarios.items():
        variants = variants_of(scenario).values()
        outcomes = [outcome(result) for result in variants]
        if len(variants) > MAX_LISTED_VARIANTS:
            bugs = outcomes.count("bug")
            cells = [f"differ in {bugs} of {len(variants)}", f"bug in {bugs}"]
        else:
            final_values = [str(compare_tables(result)) for result in variants]
            cells = ["; ".join(dict.fromkeys(final_values)), "; ".join(dict.fromkeys(outcomes))]
        table.append([name, DESCRIPTIONS[name], *cells])
    return table


def guarantee_table(tables: JsonObject) -> list[list[str]]:
    """Return a table of each strategy's verdicts in normal operation, and its requirements."""
    table = [["strategy", *PROPERTY_NAMES, "requires"]]
    for strategy, cells in tables.get("guarantees", {}).items():
        table.append([strategy, *verdict_row(cells), COSTS[strategy]])
    return table


def restore_table(tables: JsonObject) -> list[list[str]]:
    """Return a table of the verdicts after a restore, without and with `reconcile`."""
    table = [["strategy: restored", *PROPERTY_NAMES, "with reconcile"]]
    for strategy, cases in tables.get("restores", {}).items():
        normal = verdict_row(tables["guarantees"][strategy])
        for case in RESTORE_CASES:
            reconciled = verdict_row(cases.get(f"{case}_reconciled", {}))
            summary = "same as normal operation" if reconciled == normal else " ".join(reconciled)
            table.append([f"{strategy}: {case}", *verdict_row(cases[case]), summary])
    return table


def verdict_row(cells: JsonObject) -> list[str]:
    """Return a row of verdicts, with a dash for each skipped property."""
    return [cells[name]["verdict"] if name in cells else "-" for name in PROPERTY_NAMES]


def show_tables(tables: JsonObject) -> None:
    """Print the verdicts without and with a restore, omitting a table that has no rows."""
    normal = guarantee_table(tables)
    restored = restore_table(tables)
    if len(normal) > 1:
        print("Results in normal operation:\n")
        show_table(normal)
    if len(restored) > 1:
        print("\nResults when the lease table, the sink or both are restored from a backup")
        print("(the last column applies if reconcile runs immediately after the restore):\n")
        show_table(restored)


def show_counterexamples(tables: JsonObject) -> None:
    """Print a shortest counterexample for every broken property."""
    print("Shortest counterexamples:\n")
    print('"N of M" counts the interleavings (for stuck, the states) that violate the property.')
    print(COUNTEREXAMPLE_LEGEND)
    print(RESTORE_LEGEND)
    cells_by_title = dict(tables.get("guarantees", {}))
    for strategy, cases in tables.get("restores", {}).items():
        for case, cells in cases.items():
            restored, _, reconciled = case.partition("_")
            cells_by_title[ModelConfig(strategy, restored, bool(reconciled)).title] = cells
    for title, cells in cells_by_title.items():
        labels_by_trace: dict[str, list[str]] = {}  # properties can share a counterexample
        for name, cell in cells.items():
            if cell["verdict"] == "broken":
                label = f"{name} ({cell['broken']:,} of {cell['schedules']:,})"
                labels_by_trace.setdefault(json.dumps(cell["shortest"]), []).append(label)
        for trace, labels in labels_by_trace.items():
            print(colored(f"{title}: breaks {', '.join(labels)}", BOLD), end="\n\n")
            show_table(trace_table(json.loads(trace)))
            print()
