"""Compare an effect with a step of DBOS, and a fenced transaction with an unfenced one."""

import itertools
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

from benchmarks.queue_rounds import (
    QueueSettings,
    alternate,
    print_result,
    print_times,
    ratios,
    require_package,
    skip_if_unavailable,
)
from benchmarks.queue_routes import DELAYED, DIRECT, POOLED, Route, open_route, require_rows
from leasekit import Held, hold, sql


def compare_steps(settings: QueueSettings) -> None:
    """Print the cost of an effect and of `fence` on each route to PostgreSQL."""
    for name in DIRECT, POOLED, DELAYED:
        with skip_if_unavailable(f"steps, {name}"), open_route(name) as route:
            print(f"steps, {name}")
            with skip_if_unavailable("DBOS"):
                _compare_effects(route, settings)
            _compare_transactions(route, settings)


def _time_steps(step: Callable[[int], int], count: int) -> float:
    """Return the seconds per call of a function that must return its argument."""
    started = time.perf_counter()
    if [step(number) for number in range(count)] != list(range(count)):
        raise SystemExit("a step returned the wrong result")
    return (time.perf_counter() - started) / count


def _compare_effects(route: Route, settings: QueueSettings) -> None:
    require_package("dbos")
    url, peer_url = route.new_url(), route.new_url(is_for_peer=True)
    hold_numbers = itertools.count()

    def time_hold() -> float:
        with hold(f"steps/{next(hold_numbers)}", once=True, db=url) as held:
            return _time_steps(
                lambda number: held.effect(str(number), lambda key: number), settings.steps
            )

    with _dbos_workflow(peer_url, settings.steps) as time_workflow:
        times = alternate({"leasekit": time_hold, "DBOS": time_workflow}, settings.peer_rounds)
    expected = settings.steps * settings.peer_rounds
    require_rows(url, "leases_effect WHERE state = 'done'", expected)
    require_rows(peer_url, "dbos.operation_outputs", expected)
    print_times("one step", times)


@contextmanager
def _dbos_workflow(url: str, count: int) -> Iterator[Callable[[], float]]:
    """Yield a function that runs a new workflow, and returns its seconds per step."""
    from dbos import DBOS  # optional

    DBOS(config={"name": "steps", "system_database_url": url, "log_level": "ERROR"})
    try:
        step = DBOS.step(name="step")(lambda number: number)
        workflow = DBOS.workflow(name="steps")(lambda: _time_steps(step, count))
        DBOS.launch()
        yield workflow
    finally:
        DBOS.destroy(destroy_registry=True)


def _compare_transactions(route: Route, settings: QueueSettings) -> None:
    import psycopg  # optional

    url = route.new_url()

    def insert(held: Held | None, number: int) -> int:
        with connection.transaction():
            if held:
                sql.fence(connection, held)
            connection.execute("INSERT INTO item VALUES (%s)", [number])
        return number

    with (
        psycopg.connect(url, autocommit=True, prepare_threshold=None) as connection,
        hold("transactions", once=True, db=url) as holder,
    ):
        connection.execute("CREATE TABLE item (number integer)")
        sql.create_tables(connection)
        holders = {"unfenced": None, "fenced": holder}
        candidates = {
            label: partial(_time_steps, partial(insert, held), settings.steps)
            for label, held in holders.items()
        }
        times = alternate(candidates, settings.peer_rounds)
    require_rows(url, "item", len(holders) * settings.steps * settings.peer_rounds)
    for label, seconds in times.items():
        print_result(f"transaction, {label}", [each * 1e6 for each in seconds], "µs", digits=0)
    print_result("  time / unfenced", ratios(times["fenced"], times["unfenced"]))
