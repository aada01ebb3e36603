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

ROUNDS: Final = 5  # in which all take turns, so that a slow moment is slow for all
ROOT: Final = Path(__file__).resolve().parent.parent
# Each puts `count` jobs into a queue, or is a worker that ends as nothing is left.
OURS: Final = """
from leasekit import add, work
def put(count): add(*map(str, range(count)), db="queue.db")
def take(done): work(done, db="queue.db")
"""
PUBLISH: Final = (
    OURS
    + """
def job(held): held.output.write_text("x")
def take(done): work(lambda held: done(job(held)), output="{name}.md", db="queue.db")
"""
)
HUEY: Final = """
from huey import SqliteHuey
huey = SqliteHuey(filename="queue.db", fsync=True, timeout=60)
@huey.task()
def job(): pass
def put(count):
    for _ in range(count): job()
def take(done):
    while task := huey.dequeue():
        huey.execute(task)
        done(task)
"""
LITEQUEUE: Final = """
from litequeue import LiteQueue
queue = LiteQueue("queue.db", timeout=60)
queue.conn.execute("PRAGMA synchronous = FULL")
def put(count):
    for number in range(count): queue.put(str(number))
def take(done):
    while message := queue.pop():
        queue.done(message.message_id)
        done(message)
"""
WORKER: Final = """
import os, sys, time
ends = [0.0]
def report(): print(len(ends) - 1, ends[-1], flush=True)
def done(_):
    ends.append(time.monotonic())
    if len(ends) - 1 == int(sys.argv[1]):
        report()
        os._exit(0)  # SystemExit would count as a failed attempt
print("ready", flush=True)
sys.stdin.readline()
take(done)
report()
"""
GROWN: Final = """
WITH RECURSIVE counted (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM counted WHERE n < ?)
INSERT INTO {} FROM counted
"""


def main() -> None:
    """Show what each queue does, and what a job of ours takes as it grows."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--jobs", type=int, default=1000, help="jobs per run (default: 1000)")
    parser.add_argument("--folder", help="database directory (default: the temporary directory)")
    options = parser.parse_args()
    programs = {"leasekit": OURS, "huey": HUEY, "litequeue": LITEQUEUE}
    for name in [name for name in ("huey", "litequeue") if not importlib.util.find_spec(name)]:
        print(f"skipped {name}: not installed")
        del programs[name]
    for workers in 1, 8:
        print(f"throughput with {workers} worker(s)")
        rounds = [
            {
                name: speed(program, workers, options.jobs, options.folder)
                for name, program in programs.items()
            }
            for _ in range(ROUNDS)
        ]
        for name in programs:
            jobs = statistics.median(times[name] for times in rounds)
            ratio = statistics.median(times["leasekit"] / times[name] for times in rounds)
            print(f"  {name:9} {jobs:6.0f} jobs/s (leasekit is {ratio:.2f} times as fast)")
    print("leasekit with 1 worker")
    speeds = [speed(PUBLISH, 1, options.jobs, options.folder) for _ in range(3)]
    print(f"  {statistics.median(speeds):.0f} jobs/s when each job publishes a file")
    for done, waiting in (1_000, 0), (1_000_000, 0), (1_000_000, 100_000):
        speeds = [speed(OURS, 1, options.jobs, options.folder, done, waiting) for _ in range(3)]
        taken = 1000 / statistics.median(speeds)
        print(f"  {taken:.1f} ms per job with {done:,} finished and {waiting:,} delayed jobs")


def speed(
    program: str, workers: int, jobs: int, place: str | None, done: int = 0, waiting: int = 0
) -> float:
    """Return how many jobs a second so many workers do."""
    with tempfile.TemporaryDirectory(prefix="leases-bench-", dir=place) as folder:
        start(f"{program}\nput({jobs})", folder).communicate()
        if done:
            grow(f"{folder}/queue.db", done, waiting)
        stop_after = jobs if waiting else 0  # do not wait for the delayed jobs; 0 means no limit
        started = [start(program + WORKER, folder, str(stop_after)) for _ in range(workers)]
        for worker in started:
            hear(worker)
        began = time.monotonic()
        for worker in started:
            tell(worker)
        ends = [worker.communicate()[0].split() for worker in started]
        if sum(int(count) for count, _ in ends) != jobs:
            raise SystemExit(
                f"expected {jobs} completed jobs; (count, end time) per worker: {ends}"
            )
        return jobs / (max(float(end) for _, end in ends) - began)


def start(program: str, folder: str, *words: str) -> subprocess.Popen[str]:
    """Start a program in a folder."""
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    command, pipe = [sys.executable, "-c", program, *words], subprocess.PIPE
    return subprocess.Popen(
        command, cwd=folder, env=environment, stdin=pipe, stdout=pipe, text=True
    )


def hear(worker: subprocess.Popen[str]) -> None:
    """Wait until a worker is ready."""
    if not (worker.stdout and worker.stdout.readline()):
        raise SystemExit("a worker exited before it was ready")


def tell(worker: subprocess.Popen[str]) -> None:
    """Let a worker begin."""
    if worker.stdin:
        worker.stdin.write("\n")
        worker.stdin.flush()


def grow(path: str, done: int, waiting: int) -> None:
    """Add jobs that are done, and jobs whose next attempt is an hour away."""
    later = (time.time_ns() // 1_000_000) + 3_600_000
    with closing(sqlite3.connect(path)) as connection, connection:
        job = "leases_job (name, state, due, attempts) SELECT '{0} ' || n, '{0}', {1}, 1"
        lease = "lease SELECT 'done ' || n, 'somebody', 1, 1, 'done'"
        connection.execute(GROWN.format(job.format("done", 1)), (done,))
        connection.execute(GROWN.format(lease), (done,))
        if waiting:
            connection.execute(GROWN.format(job.format("open", later)), (waiting,))


if __name__ == "__main__":
    main()
