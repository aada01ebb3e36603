# /// script
# requires-python = ">=3.10"
# dependencies = ["huey", "litequeue"]
# ///
"""Measure the throughput of the job queue, and compare it with huey and litequeue.

    python3 benchmarks/bench_queue.py [--jobs 1000] [--folder FOLDER]

The jobs are empty, so only the cost of the queue is measured. Every queue is configured to sync its
commits to disk. Queues that are not installed are reported and skipped.

leasekit syncs once per job, in a transaction that completes one job and claims the next. huey syncs
once, when it dequeues and deletes the job, and litequeue syncs twice. Neither of those two retries
a job automatically after its worker dies, and neither uses fencing tokens.

The script also measures one leasekit worker with jobs that publish a file, and with large tables.
"""

from __future__ import annotations

import argparse
import importlib.util
import os
import sqlite3
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path
from typing import Final

PROJECT: Final = Path(__file__).resolve().parent.parent
COMPARISON_ROUNDS: Final = 5  # each runs every queue, so that background load affects all equally
SINGLE_WORKER_ROUNDS: Final = 3
HOUR_MS: Final = 3_600_000

# Each program defines enqueue(count), and drain(on_done), which returns when the queue is empty.
LEASEKIT: Final = """
from leasekit import add, work

def enqueue(count):
    add(*map(str, range(count)), db="queue.db")

def drain(on_done):
    work(on_done, db="queue.db")
"""
LEASEKIT_WITH_OUTPUT: Final = """
from leasekit import add, work

def enqueue(count):
    add(*map(str, range(count)), db="queue.db")

def drain(on_done):
    def handler(held):
        held.output.write_text("x")
        on_done(held)

    work(handler, output="{name}.md", db="queue.db")
"""
HUEY: Final = """
from huey import SqliteHuey

huey = SqliteHuey(filename="queue.db", fsync=True, timeout=60)

@huey.task()
def job():
    pass

def enqueue(count):
    for _ in range(count):
        job()

def drain(on_done):
    while task := huey.dequeue():
        huey.execute(task)
        on_done(task)
"""
LITEQUEUE: Final = """
from litequeue import LiteQueue

queue = LiteQueue("queue.db", timeout=60)
queue.conn.execute("PRAGMA synchronous = FULL")

def enqueue(count):
    for number in range(count):
        queue.put(str(number))

def drain(on_done):
    while message := queue.pop():
        queue.done(message.message_id)
        on_done(message)
"""
# Appended to one of the programs above. Prints the number of jobs and the time of the last one.
WORKER_MAIN: Final = """
import os, sys, time

stop_after = int(sys.argv[1])
finish_times = []

def report():
    print(len(finish_times), max(finish_times, default=0.0), flush=True)

def on_done(job):
    finish_times.append(time.monotonic())
    if len(finish_times) == stop_after:
        report()
        os._exit(0)  # SystemExit would count as a failed attempt

print("ready", flush=True)
sys.stdin.readline()
drain(on_done)
report()
"""

WITH_NUMBERS: Final = """
WITH RECURSIVE numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < :count)
"""
INSERT_JOBS: Final = f"""{WITH_NUMBERS}
INSERT INTO leases_job (name, state, due, attempts)
SELECT :state || ' ' || n, :state, :due, 1 FROM numbers
"""
INSERT_COMPLETED_LEASES: Final = f"""{WITH_NUMBERS}
INSERT INTO lease (resource, owner, epoch, deadline, result)
SELECT 'done ' || n, 'worker-1', 1, 1, 'done' FROM numbers
"""


def main() -> None:
    """Run the benchmarks, and print the results."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--jobs", type=int, default=1000, help="jobs per run (default: 1000)")
    parser.add_argument("--folder", help="database directory (default: the temporary directory)")
    options = parser.parse_args()
    compare_queues(options.jobs, options.folder)
    measure_single_worker(options.jobs, options.folder)


def compare_queues(jobs: int, root: str | None) -> None:
    """Print the throughput of each installed queue."""
    programs = {"leasekit": LEASEKIT}
    for name, program in (("huey", HUEY), ("litequeue", LITEQUEUE)):
        if importlib.util.find_spec(name):
            programs[name] = program
        else:
            print(f"skipped {name}: not installed")
    for workers in (1, 8):
        print(f"throughput with {workers} worker(s)")
        rounds = [
            {
                name: jobs_per_second(program, jobs, root, workers=workers)
                for name, program in programs.items()
            }
            for _ in range(COMPARISON_ROUNDS)
        ]
        for name in programs:
            rate = statistics.median(rates[name] for rates in rounds)
            ratio = statistics.median(rates["leasekit"] / rates[name] for rates in rounds)
            print(f"  {name:9} {rate:6.0f} jobs/s (leasekit is {ratio:.2f} times as fast)")


def measure_single_worker(jobs: int, root: str | None) -> None:
    """Print the throughput of leasekit with output files, and with large tables."""
    print("leasekit with 1 worker")
    rate = statistics.median(
        jobs_per_second(LEASEKIT_WITH_OUTPUT, jobs, root) for _ in range(SINGLE_WORKER_ROUNDS)
    )
    print(f"  {rate:.0f} jobs/s when each job publishes a file")
    for finished, delayed in ((1_000, 0), (1_000_000, 0), (1_000_000, 100_000)):
        rate = statistics.median(
            jobs_per_second(LEASEKIT, jobs, root, finished=finished, delayed=delayed)
            for _ in range(SINGLE_WORKER_ROUNDS)
        )
        job_ms = 1000 / rate
        print(f"  {job_ms:.1f} ms per job with {finished:,} finished and {delayed:,} delayed jobs")


def jobs_per_second(
    program: str,
    jobs: int,
    root: str | None,
    *,
    workers: int = 1,
    finished: int = 0,
    delayed: int = 0,
) -> float:
    """Fill and drain a new queue under `root`, and return the total throughput of the workers."""
    with tempfile.TemporaryDirectory(prefix="leases-bench-", dir=root) as directory:
        start_program(f"{program}\nenqueue({jobs})", directory).communicate()
        if finished:
            add_inactive_jobs(Path(directory, "queue.db"), finished, delayed)
        stop_after = jobs if delayed else 0  # do not wait for the delayed jobs; 0 means no limit
        processes = [
            start_program(program + WORKER_MAIN, directory, str(stop_after)) for _ in range(workers)
        ]
        for process in processes:
            wait_until_ready(process)
        started = time.monotonic()
        for process in processes:
            send_start_signal(process)
        reports = []
        for process in processes:
            stdout, _ = process.communicate()
            reports.append(stdout.split())
        if sum(int(count) for count, _ in reports) != jobs:
            raise SystemExit(
                f"expected {jobs} completed jobs; (count, end time) per worker: {reports}"
            )
        return jobs / (max(float(end) for _, end in reports) - started)


def start_program(program: str, directory: str, *arguments: str) -> subprocess.Popen[str]:
    """Run Python source in a new process, with pipes for standard input and output."""
    return subprocess.Popen(
        [sys.executable, "-c", program, *arguments],
        cwd=directory,
        env={**os.environ, "PYTHONPATH": str(PROJECT)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )


def wait_until_ready(worker: subprocess.Popen[str]) -> None:
    """Wait until a worker has finished starting up."""
    if not (worker.stdout and worker.stdout.readline()):
        raise SystemExit("a worker exited before it was ready")


def send_start_signal(worker: subprocess.Popen[str]) -> None:
    """Send the line that a worker waits for before it takes jobs."""
    if worker.stdin:
        worker.stdin.write("\n")
        worker.stdin.flush()


def add_inactive_jobs(path: Path, finished: int, delayed: int) -> None:
    """Insert finished jobs, and jobs whose next attempt is due in an hour."""
    due_ms = time.time_ns() // 1_000_000 + HOUR_MS
    with closing(sqlite3.connect(path)) as connection, connection:
        connection.execute(INSERT_JOBS, {"count": finished, "state": "done", "due": 1})
        connection.execute(INSERT_COMPLETED_LEASES, {"count": finished})
        if delayed:
            connection.execute(INSERT_JOBS, {"count": delayed, "state": "open", "due": due_ms})


if __name__ == "__main__":
    main()
