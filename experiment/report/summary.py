"""`--report`: format a store's model checker results as Markdown, compared with leases.py."""

import itertools
import re
from collections.abc import Iterator
from contextlib import closing

from experiment.checker.capabilities import skip_reason
from experiment.checker.properties import PROPERTY_DESCRIPTIONS, PROPERTY_NAMES
from experiment.checker.tables import all_configs
from experiment.checker.transitions import Model
from experiment.checker.world import Call, ModelConfig, Snapshots, World
from experiment.report.terminal import STRATEGY_DESCRIPTIONS
from leases import Lease
from run_experiment import (
    STRATEGIES,
    UNFENCED_STRATEGIES,
    JsonObject,
    Skips,
    format_event,
    to_json_types,
)

SKIPPED = "skipped"
BROKEN = "**broken**"
BROKEN_AS_EXPECTED = "broken, as with `leases.py`"
PASSED = "passed: the model checker found no violations beyond those of `leases.py`"


def report_lines(
    store_name: str, tables: JsonObject, skipped: Skips, work_done: str
) -> Iterator[str]:
    """Yield the report: the overall verdict, a table of the properties, and a legend."""
    groups = group_properties(tables, skipped)
    failed = dict.fromkeys(title for title, verdict, _ in groups if verdict == BROKEN)
    overall = f"failed for these strategies: {'; '.join(failed)}" if failed else PASSED
    yield f"**{escape_markdown(store_name)}** {overall}.\n"
    yield "| strategy | properties | verdict | shortest counterexample, or reason for skipping |"
    yield "|---|---|---|---|"
    for (title, verdict, detail), names in groups.items():
        properties = "all" if len(names) == len(PROPERTY_NAMES) else ", ".join(names)
        yield f"| {title} | {properties} | {verdict} | {detail} |"
    if "restores" in tables:
        yield "| after a restore | all others | no new violations beyond those of `leases.py` |  |"
    yield f"\nChecked {work_done}.\n"
    yield (
        f"- *{BROKEN_AS_EXPECTED}*: "
        "expected, because `leases.py` gives the same responses to these calls"
    )
    yield "- *2 A claim at 0*: at tick 2, worker A calls `claim` with the time it read at tick 0"
    for strategy, description in STRATEGY_DESCRIPTIONS.items():
        if any(strategy in title for title, _, _ in groups):
            yield f"- strategy *{strategy}*: {description}"
    for name, description in PROPERTY_DESCRIPTIONS.items():
        yield f"- violation of *{name}*: {description}"


def group_properties(tables: JsonObject, skipped: Skips) -> dict[tuple[str, str, str], list[str]]:
    """Group the property names by (configuration title, verdict, detail): one group per row."""
    groups: dict[tuple[str, str, str], list[str]] = {}
    for config, name in itertools.product(all_configs(), PROPERTY_NAMES):
        if config.strategy in UNFENCED_STRATEGIES and "fenced" in tables.get("guarantees", {}):
            continue  # the unfenced sink is irrelevant to a store that has its own sink
        verdict, detail = cell_verdict(config, name, tables, skipped)
        if config.case:  # list only the skips and unexpected violations that the restore adds
            normal_verdict, _ = cell_verdict(ModelConfig(config.strategy), name, tables, skipped)
            if verdict not in (SKIPPED, BROKEN) or verdict == normal_verdict:
                continue
        groups.setdefault((config.title, verdict, detail), []).append(name)
    return groups


def cell_verdict(
    config: ModelConfig, name: str, tables: JsonObject, skipped: Skips
) -> tuple[str, str]:
    """Return a property's verdict, and its counterexample or the reason for skipping it."""
    path = f"{config.path}.{name}"
    if reason := skip_reason(path, skipped):
        return SKIPPED, escape_markdown(reason)
    cell = tables
    for key in path.split("."):
        cell = cell[key]
    if cell["shortest"]:
        return compare_counterexample(config, cell["shortest"])
    return cell["verdict"], ""


def escape_markdown(text: str) -> str:
    """Escape text so that it appears literally, within one table cell."""
    return re.sub(r"([\\`*_#\[\]<>|~&$])", r"\\\1", " ".join(text.split()))


def compare_counterexample(config: ModelConfig, events: list[JsonObject]) -> tuple[str, str]:
    """Return a verdict and the trace, marking the first response that differs from leases.py."""
    verdict = BROKEN_AS_EXPECTED
    references = reference_responses(config, events)
    steps = []
    for event in events:
        step = f"{event['tick']} {event['actor']} {format_event(event)}"
        if verdict == BROKEN_AS_EXPECTED and (reference := next(references)) != event["answer"]:
            verdict = BROKEN
            _, _, expected = format_event({**event, "answer": reference}).rpartition(": ")
            step = f"**{step}** (`leases.py`: {expected})"
        steps.append(step)
    return verdict, "; ".join(steps)


def reference_responses(config: ModelConfig, events: list[JsonObject]) -> Iterator[object]:
    """Replay a trace on leases.py, and yield its responses as JSON values."""
    config = config._replace(store="", omitted_calls=())
    with closing(World(config, ":memory:", ":memory:")) as world:
        model = Model(config, world)
        initial = model.parts[next(model.initial_states()).shared_id]
        snapshots = {"leases": initial.leases, "sink": initial.sink}
        backups: Snapshots = {}
        for event in events:
            response: object = None
            if event["call"] == "backup":
                store = "leases" if event["arguments"]["of"] == "lease" else "sink"
                backups[store] = snapshots[store]
            elif event["call"].startswith("put_back"):
                snapshots |= backups
                if config.reconciled:
                    response, leases, sink = model.run_reconcile(
                        snapshots["leases"], snapshots["sink"]
                    )
                    snapshots = {"leases": leases, "sink": sink}
            else:
                call = call_from_event(event, config.strategy)
                response, snapshots[call.store] = world.execute(snapshots[call.store], call)
            yield to_json_types(response)


def call_from_event(event: JsonObject, strategy: str) -> Call:
    """Reconstruct a worker's store call from its JSON form."""
    method = event["call"]
    # Both stores have `get`: "check" calls the lease table's, and "take_over" calls the sink's.
    reads_sink = method == "get" and "check" not in STRATEGIES[strategy]
    store = "sink" if reads_sink or method in ("write", "seal") else "leases"
    arguments = dict(event["arguments"])
    if "lease" in arguments:
        arguments["lease"] = Lease(**arguments["lease"])
    if "sql" in arguments:
        arguments["sql"] = tuple(arguments["sql"])
    return Call(store, method, tuple(arguments.items()))
