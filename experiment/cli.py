"""The options and modes that run_experiment.py gains when this package is present.

They run the model checker, explain its results, test other stores and build the web page.
"""

from __future__ import annotations

import argparse
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from experiment.adapters import process
from experiment.adapters.stores import stage_of
from experiment.checker.capabilities import (
    OPTIONAL_STEPS,
    omitted_calls,
    skip_reason,
    skipped_results,
)
from experiment.checker.properties import PROPERTY_NAMES
from experiment.checker.tables import check_all
from experiment.checker.world import RESTORE_CASES, RESTORE_STRATEGIES, Row
from experiment.report.explain import explain
from experiment.report.terminal import (
    EXPLAIN_HINT,
    progress,
    show_counterexamples,
    show_introduction,
    show_model_legend,
    show_overview,
    show_scenario,
    show_tables,
)
from run_experiment import (
    DESCRIPTIONS,
    STRATEGIES,
    Document,
    ExperimentError,
    count_scenarios,
    finish_run,
    is_broken_pipe,
    prepare_files,
    run_scenarios,
)


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add the options for what is done here."""
    cases = [f"{case}{end}" for case in RESTORE_CASES for end in ("", "_reconciled")]
    add = parser.add_argument_group("model checker").add_argument
    add(
        "--explain",
        nargs=2,
        metavar=("STRATEGY", "PROPERTY"),
        help="check one property and print a shortest counterexample if it is broken "
        f"(strategies: {', '.join(STRATEGIES)}; properties: {', '.join(PROPERTY_NAMES)})",
    )
    add(
        "--restored",
        choices=cases,
        default="",
        metavar="CASE",
        help="with --explain, restore the lease table, the sink or both from a backup, and "
        f"optionally run reconcile (cases: {', '.join(cases)})",
    )
    add(
        "--workers",
        type=int,
        choices=(2, 3),
        default=2,
        help="number of workers in the model (default: 2); 3 is much slower and runs no scenarios",
    )
    add(
        "--page",
        metavar="FILE",
        type=Path,
        help="write the interactive web page to FILE, or the diagram if FILE ends in .svg",
    )
    add = parser.add_argument_group("testing another store").add_argument
    add(
        "--store",
        metavar="MODULE",
        default="",
        help="test this Python store (import name or .py path) instead of leases.py",
    )
    add(
        "--process",
        metavar="COMMAND",
        type=process.command,
        help="test a program that implements the protocol in docs/reference/json-protocol.md",
    )
    add(
        "--patience",
        metavar="SECONDS",
        type=float,
        default=15,
        help="timeout for each response from the --process program (default: 15)",
    )
    add(
        "--report",
        nargs="?",
        const="",
        metavar="NAME",
        help="print the model checker's results as Markdown, with NAME as the store's name",
    )
    parser.set_defaults(run=run)


def run(options: argparse.Namespace) -> int:
    """Do what was asked for, and show it; return the exit status."""
    for wrong, told in misfits(options):
        if wrong:
            raise ExperimentError(told)
    tell: Callable[[str], object] = no_progress if options.quiet else progress
    try:
        if options.process:
            options.store = process_store(options.process, options.patience)
        return run_mode(options, tell)
    except Exception as error:
        unread = options.process and is_broken_pipe(error)  # standard output was closed
        if (store := options.process or options.store) and not unread:  # it is no bug of ours
            told = str(error).rpartition("ProtocolError: ")[2]  # no matter who has heard it
            raise ExperimentError(f"{store}: {told}") from error
        raise


def process_store(command: str, patience: float) -> str:
    """Return the store that forwards to a process; for one that is a sink alone, ours is beside."""
    store, lacks = process.use(command, patience), process.lacking()
    if "claim" not in lacks:
        return store
    if "write" in lacks:
        raise ExperimentError(
            f"the program supports neither `claim` nor `write` ({lacks['claim']})"
        )
    return "experiment.adapters.sink_only"


def run_mode(options: argparse.Namespace, tell: Callable[[str], object]) -> int:
    """Write the page, explain a cell, or run all that was asked for."""
    if options.page:
        from experiment.web.writing import write_page  # no other run needs it

        write_page(options.page, tell)
    elif options.explain:
        explain_cell(options, tell)
    elif options.report is not None:
        return report_all(options, tell)
    else:
        return run_all(options, tell)
    return 0


def misfits(options: argparse.Namespace) -> Iterator[tuple[object, str]]:
    """Yield what may be wrong with the options: whether it is, and how to say it."""
    compared = options.scenario or options.check or options.output
    run_options = "--check, --output or scenario names"
    reports, stored = options.report is not None, options.store or options.process
    yield options.process and options.store, "--process cannot be combined with --store"
    alone = compared or options.explain or stored or reports
    yield (
        options.page and alone,
        f"--page cannot be combined with --explain, --report, --store, --process, {run_options}",
    )
    yield options.workers == 3 and compared, f"--workers 3 cannot be combined with {run_options}"
    yield (
        reports and (compared or options.explain),
        f"--report cannot be combined with --explain, {run_options}",
    )
    yield options.explain and compared, f"--explain cannot be combined with {run_options}"
    strategy, guarantee = options.explain or ("sealed", "split")
    yield (
        strategy not in STRATEGIES,
        f"unknown strategy {strategy!r} (choose from {', '.join(STRATEGIES)})",
    )
    yield (
        guarantee not in PROPERTY_NAMES,
        f"unknown property {guarantee!r} (choose from {', '.join(PROPERTY_NAMES)})",
    )
    yield options.restored and not options.explain, "--restored requires --explain"
    under = options.restored and strategy not in RESTORE_STRATEGIES
    yield under, f"--restored requires the strategy {' or '.join(RESTORE_STRATEGIES)}"


def no_progress(line: str) -> None:
    """Show no progress."""


def explain_cell(options: argparse.Namespace, tell: Callable[[str], object]) -> None:
    """Show what is behind one cell of the tables."""
    strategy, guarantee = options.explain
    case, _, mended = options.restored.partition("_")
    row = Row(
        strategy, case, bool(mended), options.workers, options.store, omitted_calls(options.store)
    )
    if why := skip_reason(f"{row.way}.{guarantee}", skipped_results(options.store)):
        raise ExperimentError(f"cannot check {strategy} {guarantee}: {why}")
    explain(row, guarantee, tell)


def report_all(options: argparse.Namespace, tell: Callable[[str], object]) -> int:
    """Search every order, and print what that says of a store; return the exit status."""
    from experiment.report.summary import PASSED, report_lines  # no other run needs it

    out = skipped_results(options.store)
    tables, took = check_all(options.workers, options.store, out, tell)
    if options.process:
        took += f"; {process.usage_summary()}"
    tell("")
    name = options.report or options.process or options.store or "leases.py"
    verdict, *rest = report_lines(name, tables, out, took)
    print(verdict, *rest, sep="\n")
    return int(PASSED not in verdict)


def compare_verdicts(archive: Document, tables: Document) -> None:
    """Have the tables compared by their verdicts: who makes fewer calls has other counts."""
    print("note: the store lacks renew or complete, so strategies are compared by verdict only")
    for strategy, cells in tables.get("guarantees", {}).items():
        archived = archive.get("guarantees", {}).get(strategy, {})
        for name in cells.keys() & archived.keys():
            archived[name] = {**cells[name], "verdict": archived[name]["verdict"]}


def run_all(options: argparse.Namespace, tell: Callable[[str], object]) -> int:
    """Play the scenarios, then search every order; show, archive and compare what came of it."""
    out, began = skipped_results(options.store), time.perf_counter()
    prepare_files(options, out)
    names = options.scenario or [*DESCRIPTIONS] * (options.workers == 2)
    names = [name for name in DESCRIPTIONS if name in names and f"scenarios.{name}" not in out]
    found, took = {"scenarios": dict[str, Any]()} if names else {}, count_scenarios(len(names))
    lanes = not options.quiet and (options.verbose or options.scenario)
    for name, scenario in run_scenarios(
        names, options.pause == "sigstop", stage_of(options.store), out
    ):
        found["scenarios"][name] = scenario
        tell(f"finished scenario {len(found['scenarios'])} of {len(names)}: {name}")
        if lanes:
            tell("")
            if len(found["scenarios"]) == 1:
                show_introduction()
            show_scenario(name, scenario)
    tell("")
    if not options.scenario:
        if names and not options.quiet:
            show_overview(found["scenarios"], story=not lanes)
        if not options.quiet:
            show_model_legend(options.workers)
        tables, took = check_all(options.workers, options.store, out, tell)
        tell("")
        found |= tables
        if lanes:
            show_counterexamples(tables)
        if not options.quiet:
            show_tables(tables)
            print(f"\n{EXPLAIN_HINT}\n")
        if options.check and {*OPTIONAL_STEPS} & {*omitted_calls(options.store).split()}:
            compare_verdicts(options.archive[0], tables)
    if options.process and options.check:
        print(f"store under test: {options.process}")
    return finish_run(options, found, out, f"{took} in {time.perf_counter() - began:.1f} s")
