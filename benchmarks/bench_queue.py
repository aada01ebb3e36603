# /// script
# requires-python = ">=3.15"
# dependencies = [
#     "dbos>=3.9", "filelock>=3.29", "huey", "litequeue>=0.14",
#     "pgqueuer[asyncpg]>=2.5", "procrastinate>=3.10", "psycopg[binary]>=3.3.6",
# ]
# ///
"""Measure the job queue, and compare it with other queues.

    python3 benchmarks/bench_queue.py [PART ...] [--quick]

parts (default: all):
  service        `add`, `work` and `result` for each job, relative to huey and procrastinate
  limit          the same worker with a time limit, relative to one without
  tasks          a task's run relative to a plain job's, and many jobs behind one lock
  concurrent     threads and coroutines add tasks, and 8 slots run them, beside huey and pgqueuer
  huey           throughput without results, relative to huey and litequeue, with 1 and 8 processes
  threads        throughput relative to huey, with 8 threads in one process
  procrastinate  throughput relative to procrastinate on PostgreSQL, at concurrency 8
  pgqueuer       asyncio's `add`, throughput and latency relative to pgqueuer
  steps          an effect relative to a step of DBOS, and a fenced transaction to an unfenced one
  idle           the load that idle workers put on PostgreSQL, beside that of pgqueuer
  latency        time from `add` to the handler, beside huey, and CPU usage of an idle worker
  calls          `hold` and `add` relative to filelock and huey
  folder         CPU time per published file, in a large output folder relative to an empty one
  backlog        time per job and peak memory, with a large backlog relative to a small one
  effects        time for a job with many effects, relative to one with a tenth as many
  replay         a retry with many acts, relative to a tenth as many
  history        throughput with history relative to throughput without it
  log            time to look up one name, in a large history relative to a small one

The jobs are empty, so only the cost of the queue is measured. `threads` and `procrastinate` also
run jobs that sleep for 5 and 50 ms, and `concurrent` for 5 ms. Every queue syncs its commits to
disk. On SQLite, `concurrent` runs again with 1 ms added to each sync. The candidates run in
alternating rounds, and each result is the median of the rounds, followed by their range.
Measurements whose requirements are missing are reported and skipped.

Timings do not affect the exit status. It is 1 if a worker fails, if a job does not run exactly
once or is not stored as done, if a call returns the wrong result, or if the history does not have
the expected events.
"""

import argparse
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.queue_calls import compare_calls
from benchmarks.queue_concurrent import compare_concurrent_callers
from benchmarks.queue_history import measure_history, measure_log
from benchmarks.queue_latency import measure_latency
from benchmarks.queue_pgqueuer import compare_idle_load, compare_pgqueuer
from benchmarks.queue_rounds import QueueSettings, skip_if_unavailable
from benchmarks.queue_runs import cached_bytecode
from benchmarks.queue_scaling import (
    measure_backlog,
    measure_effects,
    measure_folder,
    measure_replay,
)
from benchmarks.queue_service import compare_services, measure_limit
from benchmarks.queue_steps import compare_steps
from benchmarks.queue_tasks import measure_tasks
from benchmarks.queue_throughput import compare_processes, compare_procrastinate, compare_threads

PARTS: Final[dict[str, Callable[[QueueSettings], None]]] = {
    "service": compare_services,
    "limit": measure_limit,
    "tasks": measure_tasks,
    "concurrent": compare_concurrent_callers,
    "huey": compare_processes,
    "threads": compare_threads,
    "procrastinate": compare_procrastinate,
    "pgqueuer": compare_pgqueuer,
    "steps": compare_steps,
    "idle": compare_idle_load,
    "latency": measure_latency,
    "calls": compare_calls,
    "folder": measure_folder,
    "backlog": measure_backlog,
    "effects": measure_effects,
    "replay": measure_replay,
    "history": measure_history,
    "log": measure_log,
}
FULL: Final = QueueSettings(
    rounds=5,
    limit_rounds=31,
    throughput_jobs=1_000,
    scaling_jobs=400,
    latency_samples=41,
    idle_round_seconds=2.0,
    folder_files=50_000,
    backlog_sizes=(1_000, 1_000_000),
    effect_counts=(200, 2_000),
    history_rounds=15,
    history_sizes=(1_000, 1_000_000),
    peer_rounds=11,
    steps=100,
    idle_load_seconds=30.0,  # pgqueuer's polling interval
    call_rounds=41,
    call_round_seconds=0.02,
)
QUICK: Final = QueueSettings(
    rounds=1,
    limit_rounds=1,
    throughput_jobs=30,
    scaling_jobs=20,
    latency_samples=1,
    idle_round_seconds=0.5,
    folder_files=500,
    backlog_sizes=(100, 2_000),
    effect_counts=(2, 20),
    history_rounds=1,
    history_sizes=(100, 2_000),
    peer_rounds=1,
    steps=5,
    idle_load_seconds=4.0,
    call_rounds=1,
    call_round_seconds=0.002,
)


def main() -> None:
    """Run the selected parts, and print the results."""
    options = parse_arguments()
    settings = QUICK if options.quick else FULL
    if options.quick:
        print("quick run: the sizes are too small for meaningful results")
    with cached_bytecode():
        for name in options.parts or PARTS:
            with skip_if_unavailable(name):
                PARTS[name](settings)


def parse_arguments() -> argparse.Namespace:
    """Parse and validate the command line."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "parts", nargs="*", choices=PARTS, metavar="PART", help="parts to run (default: all)"
    )
    parser.add_argument("--quick", action="store_true", help="use small sizes, to test the script")
    return parser.parse_intermixed_args()


if __name__ == "__main__":
    main()
