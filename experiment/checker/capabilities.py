"""Find the operations that a store lacks, and the parts of the experiment to skip as a result."""

from __future__ import annotations

from collections.abc import Iterator
from types import ModuleType

import leases as sqlite_store
from experiment.adapters.stores import load_store
from experiment.checker.world import RESTORE_CASES, RESTORE_STRATEGIES, Row
from run_experiment import (
    DESCRIPTIONS,
    PLATFORM_SKIPS,
    SCENARIOS,
    STRATEGIES,
    UNFENCED_STRATEGIES,
    Document,
)

STEP_REQUIREMENTS = {  # what the steps of a worker need of a store
    "claim": "claim",
    "take_over": "sink.get claim above seal",
    "renew": "renew",
    "check": "leases.get",
    "write": "write",
    "guard": "guard",
    "transaction": "transaction",
    "crash": "transaction",
    "look": "sink.get transaction",
    "complete": "complete",
}
OPTIONAL_STEPS, OPTIONAL_READS = (
    ("renew", "complete"),
    ("leases.get", "sink.get"),
)  # the search can do without these


def lacking(store: ModuleType) -> dict[str, str]:
    """Return the calls that can't be made on a store, each with the reason."""
    out = dict[str, str]()
    if store is not sqlite_store:
        out |= dict.fromkeys(
            ["copy", "put_back"], "only the built-in SQLite store can restore a file"
        )
    if not hasattr(store.LeaseTable, "guard"):
        out["guard"] = "the lease table has no guard"
    if not hasattr(store.LeaseTable, "together"):
        out["together"] = "the lease table has no `together` method"
    if not hasattr(store.FencedSink, "transaction"):
        out["transaction"] = "the sink has no transaction"
    return out | (store.lacking() if hasattr(store, "lacking") else {})


def omitted_calls(name: str) -> str:
    """Return the calls that the search has to do without on a store, and can."""
    lacks = lacking(load_store(name))
    return " ".join(call for call in (*OPTIONAL_STEPS, *OPTIONAL_READS) if call in lacks)


def skipped_results(name: str) -> dict[str, str]:
    """Return what can't be played on a store, by its way in the archive, with the reason."""
    lacks, out = lacking(load_store(name)), dict(PLATFORM_SKIPS)
    for way, needs in parts():
        reasons = [lacks[need] for need in needs if need in lacks]
        if reasons and not skip_reason(way, out):
            out[way] = reasons[0]
    for name in DESCRIPTIONS:
        arms = [f"scenarios.{way}" for way in SCENARIOS if way.partition(".")[0] == name]
        if {*arms} <= out.keys():
            reasons = [out.pop(arm) for arm in arms]
            out[f"scenarios.{name}"] = reasons[0]
    return out


def skip_reason(way: str, out: Document) -> str:
    """Return why a part of the archive is left out, or the whole that it belongs to; "" if not."""
    return next((why for part, why in out.items() if f"{way}.".startswith(f"{part}.")), "")


def parts() -> Iterator[tuple[str, list[str]]]:
    """Yield the parts of the archive, the whole before its parts, and what each needs."""
    for name in DESCRIPTIONS:
        arms = dict[str, list[str]]()
        for way, scenario in SCENARIOS.items():
            if way.partition(".")[0] == name:
                steps = scenario.workers
                workers = [steps] if isinstance(steps, str) else [*steps.values()]
                read = ["leases.rows", *["sink.rows"] * (workers[0] not in UNFENCED_STRATEGIES)]
                operated = ["put_back"] * ("operator" in scenario.schedule)
                arms[f"scenarios.{way}"] = [*operated, *needs_of(*workers), *read]
        first, *others = arms.values()
        yield f"scenarios.{name}", [need for need in first if all(need in arm for arm in others)]
        yield from arms.items()
    for strategy in STRATEGIES:
        needs = [need for need in needs_of(strategy) if need not in OPTIONAL_STEPS]
        rows = {Row(strategy).way: needs}
        if strategy in RESTORE_STRATEGIES:
            needs = [*needs, *OPTIONAL_READS, "release"]
            yield f"restores.{strategy}", needs
            for case in RESTORE_CASES:
                rows[Row(strategy, case).way] = needs
                rows[Row(strategy, case, True).way] = [*needs, "advance", "seal"]
        judged = ["complete", *OPTIONAL_READS[: 1 + (strategy not in UNFENCED_STRATEGIES)]]
        for way, needs in rows.items():
            yield way, needs
            yield from ((f"{way}.{guarantee}", judged) for guarantee in ("split", "stuck"))
            yield f"{way}.twice", ["epochs"]


def needs_of(*workers: str) -> list[str]:
    """Return what workers of these strategies, or with these steps, need of a store."""
    needs = list[str]()
    for steps in workers:
        taken = STRATEGIES.get(steps, steps).split()
        needs += [need for step in taken for need in STEP_REQUIREMENTS.get(step, "").split()]
        if steps in UNFENCED_STRATEGIES:  # its sink is no store's
            needs.remove("write")
    # Where no sink is asked, it is the lease table alone that is shown.
    return needs if {"write", "transaction"} & {*needs} else ["epochs", *needs]
