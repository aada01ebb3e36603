"""Run the model checker for every strategy and restore case, in two parallel processes."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, as_completed
from typing import Any

from experiment.checker.capabilities import omitted_calls, skip_reason
from experiment.checker.search import explore
from experiment.checker.world import RESTORE_CASES, RESTORE_STRATEGIES, Row
from run_experiment import STRATEGIES, Document, WorkerProcess, send_message

Found = tuple[Document, int, Any]  # a row's cells, its states, and how many calls it took


def work(row: Document) -> Found:
    """Search a row in a process of its own, telling how many states it has seen."""
    return explore(Row(**row), send_message)


def all_configs(*more: Any) -> list[Row]:
    """Return all rows of both tables."""
    rows = [Row(strategy, "", False, *more) for strategy in STRATEGIES]
    return rows + [
        Row(*case, *more)
        for case in itertools.product(RESTORE_STRATEGIES, RESTORE_CASES, (False, True))
    ]


def check_all(
    workers: int, store: str, out: Document, tell: Callable[[str], object]
) -> tuple[Document, str]:
    """Search all rows; return both tables, and what it took."""
    rows = all_configs(workers, store, omitted_calls(store))
    found = explore_in_parallel([row for row in rows if not skip_reason(row.way, out)], tell)
    tables: Document = {}
    for row in filter(found.get, rows):
        *above, last = row.way.split(".")
        table = tables
        for name in above:
            table = table.setdefault(name, {})
        cells = found[row][0]
        table[last] = {
            name: cells[name] for name in cells if not skip_reason(f"{row.way}.{name}", out)
        }
    schedules = sum(cells["split"]["schedules"] for cells, _, _ in found.values())
    calls = sum(made for _, _, made in found.values())
    return tables, f"{schedules:,} interleavings using {calls:,} distinct store calls"


def explore_in_parallel(
    rows: list[Row], tell: Callable[[str], object], module: str = __name__
) -> dict[Row, Found]:
    """Search each row in whichever of two processes is free; return what was found."""
    waiting = iter(sorted(rows, key=lambda row: row.case != "both"))  # the largest come first
    found, states = dict[Row, Found](), dict.fromkeys(rows, 0)

    def run(actor: WorkerProcess) -> None:
        """Hand a process one row after the other."""
        for row in waiting:
            actor.stands = f"check {row.title!r}"
            send_message({"row": row}, actor.process.stdin)
            while isinstance(message := actor.hear(actor.stands), int):
                states[row] = message
                tell(f"checking: {len(found)} of {len(rows)} rows, {sum(states.values()):,} states")
            found[row], states[row] = message, message[1]
        actor.stands = ""

    searchers = [WorkerProcess(f"checker-{number}", module) for number in (1, 2)]
    with ThreadPoolExecutor(len(searchers)) as pool:
        error: object = True
        try:
            for done in as_completed([pool.submit(run, searcher) for searcher in searchers]):
                done.result()
            error = None
        finally:
            for searcher in searchers:
                searcher.end(error)
    return found
