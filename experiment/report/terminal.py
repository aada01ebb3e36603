"""Print the model checker's results, their legends and the progress of a run."""

import json
import sys

from experiment.checker.properties import PROPERTY_DESCRIPTIONS, PROPERTY_NAMES
from experiment.checker.world import RESTORE_CASES, ModelConfig
from run_experiment import (
    BOLD,
    DELAY_LEGEND,
    TRACE_LEGEND,
    JsonObject,
    colored,
    show_legend,
    show_table,
    trace_table,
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
VERDICTS = {
    "holds": "No interleaving violates the property.",
    "broken": "At least one does. Every strategy is expected to break some property.",
    "unknown": "Inconclusive, because no stale write was attempted.",
    "-": "Skipped, because the store lacks a required operation.",
}
COUNTEREXAMPLE_LEGEND = TRACE_LEGEND + DELAY_LEGEND
RESTORE_LEGEND = """\
A restore case starts after an earlier worker has written "p" with epoch 1 and released its lease.
"put_back" is the step that restores the backup.
"""
EXPLAIN_HINT = "To see a counterexample, run this script with --explain STRATEGY PROPERTY."
VERBOSE_HINT = "Add --verbose to define these strategies, and to print every verdict."
MAIN_PROPERTIES = {
    "overwrite": "after a newer write",
    "window": "after a takeover",
    "late": "after its lease expired",
}


def show_progress(line: str) -> None:
    """Replace the status line if standard output is a terminal. An empty string clears it."""
    if sys.stdout.isatty():
        print(f"\r\x1b[K{line}", end="", flush=True)


def show_model_legend() -> None:
    """Define the terms in the model checker's tables."""
    show_legend("Strategies (how a worker protects its write):", STRATEGY_DESCRIPTIONS)
    show_legend(
        "Properties (each is named after the failure that violates it):", PROPERTY_DESCRIPTIONS
    )
    show_legend("Verdicts:", VERDICTS)


def show_main_verdicts(tables: JsonObject) -> None:
    """Print the strategies under which each of the main failures can and cannot occur."""
    table = [["a write is accepted", "possible with", "impossible with"]]
    for name, when in MAIN_PROPERTIES.items():
        possible = strategies_with("broken", name, tables["guarantees"])
        impossible = strategies_with("holds", name, tables["guarantees"])
        table.append([when, possible, impossible])
    show_table(table)
    print(f"\n{VERBOSE_HINT}\n")


def strategies_with(verdict: str, name: str, rows: JsonObject) -> str:
    """List the strategies for which a property has this verdict."""
    strategies = [strategy for strategy, cells in rows.items() if cells[name]["verdict"] == verdict]
    return "all" if len(strategies) == len(rows) else ", ".join(strategies) or "none"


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
