"""The options and modes that run_experiment.py gains when this package is present.

They run the model checker, explain its results, test other stores and build the web page.
"""

import argparse
import time
from pathlib import Path

from experiment.adapters import process
from experiment.adapters.stores import CustomBackend
from experiment.checker.capabilities import (
    OPTIONAL_STEPS,
    omitted_calls,
    skip_reason,
    skipped_results,
)
from experiment.checker.properties import PROPERTY_NAMES
from experiment.checker.tables import ProgressCallback, check_all
from experiment.checker.world import RESTORE_CASES, RESTORE_STRATEGIES, ModelConfig
from experiment.report.explain import explain
from experiment.report.terminal import (
    EXPLAIN_HINT,
    show_counterexamples,
    show_main_verdicts,
    show_model_legend,
    show_progress,
    show_tables,
)
from run_experiment import (
    STRATEGIES,
    ExperimentError,
    JsonObject,
    ScenarioBackend,
    Skips,
    count_scenarios,
    finish_run,
    is_broken_pipe,
    prepare_files,
    print_heading,
    run_and_show_scenarios,
)


def add_options(parser: argparse.ArgumentParser) -> None:
    """Extend the parser of run_experiment.py, and make it dispatch to this module's `run`."""
    cases = [f"{case}{suffix}" for case in RESTORE_CASES for suffix in ("", "_reconciled")]
    group = parser.add_argument_group("model checker")
    group.add_argument(
        "--explain",
        nargs=2,
        metavar=("STRATEGY", "PROPERTY"),
        help="check one property and print a shortest counterexample if it is broken "
        f"(strategies: {', '.join(STRATEGIES)}; properties: {', '.join(PROPERTY_NAMES)})",
    )
    group.add_argument(
        "--restored",
        choices=cases,
        default="",
        metavar="CASE",
        help="with --explain, restore the lease table, the sink or both from a backup, and "
        f"optionally run reconcile (cases: {', '.join(cases)})",
    )
    group.add_argument(
        "--workers",
        type=int,
        choices=(2, 3),
        default=2,
        help="number of workers in the model (default: 2); 3 is much slower and runs no scenarios",
    )
    group.add_argument(
        "--page",
        metavar="FILE",
        type=Path,
        help="write the interactive web page to FILE, or the diagram if FILE ends in .svg",
    )
    group = parser.add_argument_group("testing another store")
    group.add_argument(
        "--store",
        metavar="MODULE",
        default="",
        help="test this Python store (import name or .py path) instead of leases.py",
    )
    group.add_argument(
        "--process",
        metavar="COMMAND",
        type=process.command,
        help="test a program that implements the protocol in docs/guides/other-stores.md",
    )
    group.add_argument(
        "--patience",
        metavar="SECONDS",
        type=float,
        default=15,
        help="timeout for each response from the --process program (default: 15)",
    )
    group.add_argument(
        "--report",
        nargs="?",
        const="",
        metavar="NAME",
        help="print the model checker's results as Markdown, with NAME as the store's name",
    )
    parser.set_defaults(run=run)


def run(options: argparse.Namespace) -> int:
    """Execute the parsed command line, and return the exit status."""
    validate_options(options)
    on_progress = no_progress if options.quiet else show_progress
    try:
        if options.process:
            options.store = process_store(options.process, options.patience)
        return run_mode(options, on_progress)
    except Exception as error:
        custom_store = options.process or options.store
        stdout_closed = options.process and is_broken_pipe(error)
        if not custom_store or stdout_closed:
            raise
        # Attribute the error to the store, without a traceback. A protocol error gets the same
        # message whether this process or a child detected it.
        _, _, message = str(error).rpartition("ProtocolError: ")
        raise ExperimentError(f"{custom_store}: {message}") from error


def validate_options(options: argparse.Namespace) -> None:
    """Raise ExperimentError if options conflict or name an unknown strategy or property."""
    run_options = "--check, --output or scenario names"
    has_run_options = options.scenario or options.check or options.output
    has_report = options.report is not None
    has_store = options.store or options.process
    if options.process and options.store:
        raise ExperimentError("--process cannot be combined with --store")
    if options.page and (has_run_options or options.explain or has_store or has_report):
        raise ExperimentError(
            f"--page cannot be combined with --explain, --report, --store, --process, {run_options}"
        )
    if options.workers == 3 and has_run_options:
        raise ExperimentError(f"--workers 3 cannot be combined with {run_options}")
    if has_report and (has_run_options or options.explain):
        raise ExperimentError(f"--report cannot be combined with --explain, {run_options}")
    if options.explain:
        strategy, property_name = options.explain
        if has_run_options:
            raise ExperimentError(f"--explain cannot be combined with {run_options}")
        if strategy not in STRATEGIES:
            raise ExperimentError(
                f"unknown strategy {strategy!r} (choose from {', '.join(STRATEGIES)})"
            )
        if property_name not in PROPERTY_NAMES:
            raise ExperimentError(
                f"unknown property {property_name!r} (choose from {', '.join(PROPERTY_NAMES)})"
            )
        if options.restored and strategy not in RESTORE_STRATEGIES:
            raise ExperimentError(
                f"--restored requires the strategy {' or '.join(RESTORE_STRATEGIES)}"
            )
    elif options.restored:
        raise ExperimentError("--restored requires --explain")


def no_progress(line: str) -> None:
    """Show no progress."""


def process_store(command: str, timeout_seconds: float) -> str:
    """Select an external program, and return the import name of the store that forwards to it."""
    store = process.select_program(command, timeout_seconds)
    unsupported = process.lacking()
    if "claim" not in unsupported:
        return store
    if "write" in unsupported:
        raise ExperimentError(
            f"the program supports neither `claim` nor `write` ({unsupported['claim']})"
        )
    return "experiment.adapters.sink_only"


def run_mode(options: argparse.Namespace, on_progress: ProgressCallback) -> int:
    """Run the mode that the options select, and return the exit status."""
    if options.page:
        from experiment.web.writing import write_page  # only this mode needs it

        write_page(options.page, on_progress)
        return 0
    if options.explain:
        run_explain(options, on_progress)
        return 0
    if options.report is not None:
        return run_report(options, on_progress)
    return run_default(options, on_progress)


def run_explain(options: argparse.Namespace, on_progress: ProgressCallback) -> None:
    """Implement --explain."""
    strategy, property_name = options.explain
    config = ModelConfig(
        strategy,
        case=options.restored.removesuffix("_reconciled"),
        reconciled=options.restored.endswith("_reconciled"),
        workers=options.workers,
        store=options.store,
        omitted_calls=omitted_calls(options.store),
    )
    if reason := skip_reason(f"{config.path}.{property_name}", skipped_results(options.store)):
        raise ExperimentError(f"cannot check {strategy} {property_name}: {reason}")
    explain(config, property_name, on_progress)


def run_report(options: argparse.Namespace, on_progress: ProgressCallback) -> int:
    """Implement --report, and return the exit status."""
    from experiment.report.summary import PASSED, report_lines  # only this mode needs it

    skipped = skipped_results(options.store)
    tables, work_done = check_all(options.workers, options.store, skipped, on_progress)
    if options.process:
        work_done += f"; {process.usage_summary()}"
    on_progress("")
    name = options.report or options.process or options.store or "leases.py"
    verdict, *details = report_lines(name, tables, skipped, work_done)
    print(verdict, *details, sep="\n")
    return 0 if PASSED in verdict else 1


def run_default(options: argparse.Namespace, on_progress: ProgressCallback) -> int:
    """Run the scenarios and, unless some were named, the model checker. Return the exit status."""
    skipped = skipped_results(options.store)
    started = time.perf_counter()
    recorded = prepare_files(options, skipped)
    scenarios = {}
    if options.workers == 2:
        backend = CustomBackend(options.store) if options.store else ScenarioBackend()
        scenarios = run_and_show_scenarios(options, backend, skipped)
    results = {"scenarios": scenarios} if scenarios else {}
    if options.scenario:
        work_done = count_scenarios(len(scenarios))
    else:
        tables, work_done = run_and_show_checker(options, skipped, on_progress)
        results |= tables
        if recorded and set(OPTIONAL_STEPS) & set(omitted_calls(options.store)):
            expect_verdicts_only(recorded.results, tables)
    if options.process and options.check:
        print(f"store under test: {options.process}")
    work_done += f" in {time.perf_counter() - started:.1f} s"
    return finish_run(options, results, skipped, work_done, recorded)


def run_and_show_checker(
    options: argparse.Namespace, skipped: Skips, on_progress: ProgressCallback
) -> tuple[JsonObject, str]:
    """Run the model checker and print its verdicts. Return them and a summary of the work done."""
    if not options.quiet:
        print_heading("Model checker")
        print(f"It explores every interleaving of {options.workers} workers and the clock.\n")
    tables, work_done = check_all(options.workers, options.store, skipped, on_progress)
    on_progress("")
    if options.quiet:
        return tables, work_done
    # The manual has the verdicts of the default run, but not those of any other.
    if options.verbose or options.store or options.workers != 2:
        show_model_legend()
        if options.verbose:
            show_counterexamples(tables)
        show_tables(tables)
        print(f"\n{EXPLAIN_HINT}\n")
    else:
        show_main_verdicts(tables)
    return tables, work_done


def expect_verdicts_only(expected: JsonObject, tables: JsonObject) -> None:
    """Copy everything except the verdicts into `expected`, so that only they can differ.

    Workers that omit a step have different interleavings, and so different counts.
    """
    print("note: the store lacks renew or complete, so strategies are compared by verdict only")
    for strategy, cells in tables.get("guarantees", {}).items():
        expected_cells = expected.get("guarantees", {}).get(strategy, {})
        for name in cells.keys() & expected_cells.keys():
            expected_cells[name] = {**cells[name], "verdict": expected_cells[name]["verdict"]}
