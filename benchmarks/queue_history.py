"""Measure what the history costs a worker, and whether a large history slows down a lookup."""

import time
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from benchmarks.queue_databases import BACKENDS, Database, DatabaseFactory
from benchmarks.queue_programs import LEASEKIT, LEASEKIT_WITHOUT_HISTORY
from benchmarks.queue_rounds import (
    QueueSettings,
    alternate,
    print_result,
    ratios,
    skip_if_unavailable,
)
from benchmarks.queue_runs import job_names, run_jobs
from leasekit import history, retention
from leasekit.records.events.reader import Event
from leasekit.records.events.sql import INSERT_EVENT, PAGE_SIZE

# Each backend runs a fraction of the jobs, so that all runs take a similar time.
JOB_DIVISORS: Final = {"SQLite": 2, "PostgreSQL": 8}
JOB_EVENTS: Final = "started", "succeeded"
BASELINE: Final = "without history"
GROWING: Final = "growing history"
FULL: Final = "history at its limit"

LOOKUP_NAME: Final = "invoice-5000000000-summary"  # sorts among the other names
LOOKUP_ATTEMPTS: Final = 5
LOOKUP_WORKER: Final = "web1:411"
MIN_ROUND_SECONDS: Final = 0.2  # `history` is too fast to time once, so a round repeats it
EVENT_INTERVAL_MS: Final = 100  # so that no event reaches the default `max_age`

# Each attempt has two events. The multiplication scatters the names across the index.
FILL_HISTORY: Final = f"""
WITH RECURSIVE numbers (n) AS (
    SELECT CAST(0 AS BIGINT) UNION ALL SELECT n + 1 FROM numbers WHERE n + 1 < {{size}}
), events AS (
    SELECT n, n / 2 AS attempt, n / 2 % {{stride}} = {{stride}} / 2 AS is_lookup,
        CASE n / 2 % 3 WHEN 0 THEN 'invoice-' WHEN 1 THEN 'thumbnail-' ELSE 'crawl-page-' END
        || (n / 2 * 2654435761 % 9999999967) AS name
    FROM numbers
)
{INSERT_EVENT}
SELECT
    {{first_ms}} + n * {EVENT_INTERVAL_MS},
    CASE WHEN is_lookup THEN '{LOOKUP_NAME}' ELSE name END,
    CASE WHEN is_lookup THEN attempt / {{stride}} + 1 ELSE 1 END,
    CASE WHEN is_lookup THEN '{LOOKUP_WORKER}'
        ELSE 'worker-' || (attempt % 8) || '.internal:' || (20000 + attempt % 32) END,
    CASE WHEN n % 2 = 0 THEN 'started'
        WHEN attempt % 20 = 0 AND NOT is_lookup THEN 'failed' ELSE 'succeeded' END,
    CASE WHEN n % 2 = 0 THEN ''
        WHEN is_lookup THEN 'in 14s'
        WHEN attempt % 20 = 0 THEN 'exit status 1: ConnectionError: connection reset by peer'
        ELSE 'published ' || name || '.json in ' || (attempt % 900 + 20) || 'ms' END
FROM events
"""
# The epoch, worker, kind and detail of the events that `FILL_HISTORY` gives to `LOOKUP_NAME`.
LOOKUP_EVENTS: Final = [
    (epoch, LOOKUP_WORKER, kind, detail)
    for epoch in range(1, LOOKUP_ATTEMPTS + 1)
    for kind, detail in (("started", ""), ("succeeded", "in 14s"))
]
# Unlike count(*), this does not scan the table between two measurements.
GET_NUMBER_RANGE: Final = """
SELECT coalesce((SELECT min(number) FROM leases_event), 1),
    coalesce((SELECT max(number) FROM leases_event), 0)
"""


class HistoryCase(NamedTuple):
    """One candidate of the throughput comparison. All rounds reuse its database."""

    program: str
    database: Database
    job_events: Sequence[str]  # the kinds of the events that each job must store
    max_events: int | None = None  # set if the history is at this limit


def measure_history(settings: QueueSettings) -> None:
    """Compare the throughput with and without history, on each backend."""
    for backend, open_databases in BACKENDS.items():
        with skip_if_unavailable(f"history on {backend}"), open_databases() as new_database:
            cases = _create_cases(new_database, settings)
            jobs = settings.throughput_jobs // JOB_DIVISORS[backend]
            print(f"history: throughput on {backend}, {jobs:,} jobs per run")
            _compare_cases(cases, jobs, settings.history_rounds)


def _create_cases(new_database: DatabaseFactory, settings: QueueSettings) -> dict[str, HistoryCase]:
    """Return the candidates, with the baseline in the middle so that it runs next to both."""
    max_events = settings.history_sizes[1]
    full = new_database()
    retention(max_events=max_events, db=full.address)
    _fill(full, max_events)
    return {
        GROWING: HistoryCase(LEASEKIT, new_database(), JOB_EVENTS),
        BASELINE: HistoryCase(LEASEKIT_WITHOUT_HISTORY, new_database(), ()),
        FULL: HistoryCase(LEASEKIT, full, JOB_EVENTS, max_events),
    }


def _compare_cases(cases: Mapping[str, HistoryCase], jobs: int, rounds: int) -> None:
    """Print each throughput relative to the baseline."""
    candidates = {label: partial(_measure_rate, case, jobs) for label, case in cases.items()}
    rates = alternate(candidates, rounds)
    for label in (GROWING, FULL):
        print_result(f"{label} / {BASELINE}", ratios(rates[label], rates[BASELINE]))


def _measure_rate(case: HistoryCase, jobs: int) -> float:
    """Return the jobs per second of one run, after verifying its events and the pruning."""
    names = job_names(jobs)
    run = run_jobs(case.program, case.database, names)
    ((first, last),) = case.database.execute(GET_NUMBER_RANGE)
    expected = sorted((name, kind) for name in names for kind in case.job_events)
    # Only this run has written since the previous one, so its events are the latest.
    latest = case.database.execute(
        f"SELECT name, kind FROM leases_event ORDER BY number DESC LIMIT {len(expected) + 1}"
    )
    own_names = set(names)
    stored = sorted(row for row in latest if row[0] in own_names)
    if stored != expected:
        raise SystemExit(
            f"expected the events {list(case.job_events)} for each of {jobs} jobs, "
            f"found {len(stored)} events"
        )
    kept = last - first + 1
    # Workers prune in batches, so the history can exceed its limit by less than one page.
    if case.max_events and not case.max_events <= kept < case.max_events + PAGE_SIZE:
        raise SystemExit(f"expected pruning to keep about {case.max_events} events, found {kept}")
    # The worker's startup is the same on both sides, and would move the ratio towards 1.
    return (jobs - 1) / run.first_to_last_seconds


def measure_log(settings: QueueSettings) -> None:
    """Compare looking up one name in a large history and in a small one, on each backend."""
    for backend, open_databases in BACKENDS.items():
        with skip_if_unavailable(f"log on {backend}"), open_databases() as new_database:
            databases = {}
            for size in settings.history_sizes:
                database = databases[size] = new_database()
                retention(max_events=size, db=database.address)
                bytes_per_event = _fill(database, size) / size  # the large history comes last
            print(f"log: history(NAME) for {len(LOOKUP_EVENTS)} events, on {backend}")
            _compare_sizes(databases, settings.history_rounds)
            print(f"log: {bytes_per_event:.0f} bytes per event with indexes, on {backend}")


def _compare_sizes(databases: Mapping[int, Database], rounds: int) -> None:
    """Print a lookup's time for each size, and their ratio."""
    candidates = {
        f"time with {size:,} events": partial(_time_lookup, database)
        for size, database in databases.items()
    }
    alternate(candidates, 1)  # warm up
    times = alternate(candidates, rounds)
    for label, values in times.items():
        print_result(label, values, "ms")
    small, large = times.values()
    print_result("time, ratio", ratios(large, small))


def _time_lookup(database: Database) -> float:
    """Return the mean milliseconds that `history(NAME)` takes, after verifying its results."""
    started = time.perf_counter()
    results: list[list[Event]] = []
    while (seconds := time.perf_counter() - started) < MIN_ROUND_SECONDS or not results:
        results.append(history(LOOKUP_NAME, db=database.address))
    for events in results:
        if [(each.epoch, each.worker, each.event, each.detail) for each in events] != LOOKUP_EVENTS:
            raise SystemExit(f"history() did not return the events of {LOOKUP_NAME}: {events}")
    return seconds * 1000 / len(results)


def _fill(database: Database, size: int) -> int:
    """Replace the history with `size` events, and return by how many bytes the database grew."""
    statement = FILL_HISTORY.format(
        size=size,
        stride=size // len(LOOKUP_EVENTS),
        first_ms=int(time.time() * 1000) - size * EVENT_INTERVAL_MS,
    )
    bytes_before = database.size_in_bytes()
    database.bulk_load("DELETE FROM leases_event", statement)
    ((count,),) = database.execute("SELECT count(*) FROM leases_event")
    if count != size:
        raise SystemExit(f"expected {size} events to be stored, found {count}")
    return database.size_in_bytes() - bytes_before
