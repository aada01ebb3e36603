"""Find the operations that a store lacks, and the parts of the experiment to skip as a result."""

from collections.abc import Iterable, Iterator
from types import ModuleType

import leases as sqlite_store
from experiment.adapters.stores import load_store
from experiment.checker.world import RESTORE_CASES, RESTORE_STRATEGIES, ModelConfig
from run_experiment import (
    DESCRIPTIONS,
    PLATFORM_SKIPS,
    SCENARIOS,
    STRATEGIES,
    UNFENCED_STRATEGIES,
    OperatorAction,
    Run,
    Scenario,
    Skips,
    WorkerSpec,
    is_within,
    two_workers,
)

# The store operations that each worker step needs. An operation is a method, an optional argument
# ("above", "seq"), or "epochs", which means that the store under test issues the epochs itself.
STEP_REQUIREMENTS = {
    "claim": ["claim"],
    "take_over": ["sink.get", "claim", "above", "seal"],
    "renew": ["renew"],
    "check": ["leases.get"],
    "write": ["write"],
    "rewrite": ["write", "seq"],
    "guard": ["guard"],
    "transaction": ["transaction"],
    "crash": ["transaction"],
    "read": ["sink.get", "transaction"],
    "complete": ["complete"],
    "release": ["release"],
}
# The model checker can run without these.
OPTIONAL_STEPS = ("renew", "complete")
OPTIONAL_READS = ("leases.get", "sink.get")


def unsupported_operations(store: ModuleType) -> dict[str, str]:
    """Return the operations that a store does not support, with the reason for each."""
    reasons = {}
    if store is not sqlite_store:
        for operation in ("copy", "put_back"):
            reasons[operation] = "only the built-in SQLite store can restore a file"
    if not hasattr(store.LeaseTable, "guard"):
        reasons["guard"] = "the lease table has no guard"
    if not hasattr(store.LeaseTable, "together"):
        reasons["together"] = "the lease table has no `together` method"
    if not hasattr(store.FencedSink, "transaction"):
        reasons["transaction"] = "the sink has no transaction"
    if hasattr(store, "lacking"):
        reasons |= store.lacking()
    return reasons


def omitted_calls(store_name: str) -> tuple[str, ...]:
    """Return the optional calls that the model checker must avoid on a store."""
    unsupported = unsupported_operations(load_store(store_name))
    return tuple(call for call in (*OPTIONAL_STEPS, *OPTIONAL_READS) if call in unsupported)


def skipped_results(store_name: str) -> Skips:
    """Return the parts of results.json that a store cannot produce, with the reason for each."""
    store = load_store(store_name)
    unsupported = unsupported_operations(store)
    if store is not sqlite_store:
        unsupported["grant"] = "only the built-in SQLite store can pause inside a claim"
    skipped = dict(PLATFORM_SKIPS)
    for path, operations in (*scenario_requirements(), *checker_requirements()):
        reasons = [unsupported[operation] for operation in operations if operation in unsupported]
        if reasons and not skip_reason(path, skipped):
            skipped[path] = reasons[0]
    # If every variant of a scenario is skipped, list the scenario once.
    for name in DESCRIPTIONS:
        paths = [scenario.path for scenario in SCENARIOS if scenario.name == name]
        if all(path in skipped for path in paths):
            reasons = [skipped.pop(path) for path in paths]
            skipped[f"scenarios.{name}"] = reasons[0]
    return skipped


def skip_reason(path: str, skipped: Skips) -> str:
    """Return the reason why a path or one of its ancestors is skipped, or "" if none is."""
    for skipped_path, reason in skipped.items():
        if is_within(path, skipped_path):
            return reason
    return ""


def scenario_requirements() -> Iterator[tuple[str, list[str]]]:
    """Yield (path, required operations) for each scenario, and then for its variants."""
    for name in DESCRIPTIONS:
        variants = {
            scenario.path: variant_requirements(scenario)
            for scenario in SCENARIOS
            if scenario.name == name
        }
        first, *others = variants.values()
        common = [operation for operation in first if all(operation in other for other in others)]
        yield f"scenarios.{name}", common
        yield from variants.items()


def variant_requirements(scenario: Scenario) -> list[str]:
    """Return the operations needed to run one scenario and read its tables."""
    operations = []
    if any(isinstance(instruction, OperatorAction) for instruction in scenario.schedule):
        operations.append("put_back")
    if any(isinstance(step, Run) and step.pause_before == "grant" for step in scenario.schedule):
        operations.append("grant")
    operations += worker_requirements(scenario.workers.values())
    operations.append("leases.rows")
    if scenario.fenced:
        operations.append("sink.rows")
    return operations


def checker_requirements() -> Iterator[tuple[str, list[str]]]:
    """Yield (path, required operations) for the model checker's results, ancestors first."""
    for strategy in STRATEGIES:
        required = [
            operation
            for operation in worker_requirements(two_workers(strategy).values())
            if operation not in OPTIONAL_STEPS
        ]
        by_path = {ModelConfig(strategy).path: required}
        if strategy in RESTORE_STRATEGIES:
            for_restore = [*required, *OPTIONAL_READS, "release"]
            for_reconcile = [*for_restore, "advance", "seal"]
            yield f"restores.{strategy}", for_restore
            for case in RESTORE_CASES:
                by_path[ModelConfig(strategy, case).path] = for_restore
                by_path[ModelConfig(strategy, case, reconciled=True).path] = for_reconcile
        # "split" and "stuck" compare the recorded result with the document.
        for_comparison = ["complete", "leases.get"]
        if strategy not in UNFENCED_STRATEGIES:
            for_comparison.append("sink.get")
        for path, operations in by_path.items():
            yield path, operations
            yield f"{path}.split", for_comparison
            yield f"{path}.stuck", for_comparison
            yield f"{path}.twice", ["epochs"]


def worker_requirements(workers: Iterable[WorkerSpec]) -> list[str]:
    """Return the operations that the workers' steps need."""
    operations = []
    for worker in workers:
        for step in worker.steps:
            if worker.fenced or step != "write":  # the unfenced sink is not part of the store
                operations += STEP_REQUIREMENTS.get(step, [])
    if "write" in operations or "transaction" in operations:
        return operations
    return ["epochs", *operations]  # these workers exercise only the store's lease table
