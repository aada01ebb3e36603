"""Run the model checker for every strategy and restore case, in two parallel processes."""

import itertools
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, as_completed

from experiment.checker.capabilities import omitted_calls, skip_reason
from experiment.checker.search import SearchResult, explore
from experiment.checker.world import RESTORE_CASES, RESTORE_STRATEGIES, ModelConfig
from run_experiment import STRATEGIES, JobProcess, JsonObject, Skips, send_message

ProgressCallback = Callable[[str], object]  # shows a status line; "" clears it


def run_job(config: JsonObject) -> SearchResult:
    """Check one configuration in a child process, sending state counts to the parent."""
    config["omitted_calls"] = tuple(config["omitted_calls"])  # JSON has no tuples
    return explore(ModelConfig(**config), send_message)


def all_configs(workers: int = 2, store: str = "") -> list[ModelConfig]:
    """Return every strategy and restore case, in the order of the result tables."""
    cases = [(strategy, "", False) for strategy in STRATEGIES]
    cases += itertools.product(RESTORE_STRATEGIES, RESTORE_CASES, (False, True))
    omitted = omitted_calls(store)
    return [
        ModelConfig(strategy, case, reconciled, workers, store, omitted)
        for strategy, case, reconciled in cases
    ]


def check_all(
    workers: int, store: str, skipped: Skips, on_progress: ProgressCallback
) -> tuple[JsonObject, str]:
    """Check all that is not skipped. Return the result tables and a summary of the work done."""
    configs = [
        config for config in all_configs(workers, store) if not skip_reason(config.path, skipped)
    ]
    results = explore_in_parallel(configs, on_progress)
    tables: JsonObject = {}
    interleavings = 0
    calls = 0
    for config in configs:
        result = SearchResult(**results[config])
        cells = tables
        for key in config.path.split("."):
            cells = cells.setdefault(key, {})
        for name, cell in result.properties.items():
            if not skip_reason(f"{config.path}.{name}", skipped):
                cells[name] = cell
        interleavings += result.properties["split"]["schedules"]
        calls += result.call_count
    return tables, f"{interleavings:,} interleavings using {calls:,} distinct store calls"


def explore_in_parallel(
    configs: list[ModelConfig], on_progress: ProgressCallback, module: str = __name__
) -> dict[ModelConfig, JsonObject]:
    """Call a module's `run_job` for each configuration, and return the results as JSON objects.

    Each result must have a "state_count".
    """
    pending = iter(sorted(configs, key=lambda config: config.case != "both"))  # largest first
    results: dict[ModelConfig, JsonObject] = {}
    state_counts = dict.fromkeys(configs, 0)

    def dispatch_to(process: JobProcess) -> None:
        for config in pending:
            process.send({"config": config})
            while isinstance(message := process.receive(f"check {config.title!r}"), int):
                state_counts[config] = message
                total = sum(state_counts.values())
                on_progress(f"checking: {len(results)} of {len(configs)} rows, {total:,} states")
            results[config] = message
            state_counts[config] = message["state_count"]

    processes = [JobProcess(name, module) for name in ("checker-1", "checker-2")]
    with ThreadPoolExecutor(len(processes)) as pool:
        finished = False
        try:
            for future in as_completed([pool.submit(dispatch_to, child) for child in processes]):
                future.result()
            finished = True
        finally:
            for process in processes:
                process.close(kill=not finished)
    return results
