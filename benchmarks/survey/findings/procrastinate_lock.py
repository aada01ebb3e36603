#!/usr/bin/env python3
"""Check whether procrastinate runs jobs that share a lock concurrently after a worker is paused.

    PGHOST=... PGPORT=... PGUSER=... PGDATABASE=... python3 procrastinate_lock.py [succeeds|fails]

Two jobs share a lock. Worker A starts the first and is paused with SIGSTOP for longer than the
stall timeout (30 seconds by default). The job is retried as shown in "Retry stalled jobs", and
worker B runs it while sending regular heartbeats. A resumes, and its task either returns
("succeeds", the default) or raises and is retried ("fails"). Worker C starts while B is still
running. Neither B nor C is ever paused.

If C receives a job with the same lock, this documented guarantee is violated: "If a group of jobs
share the same lock, then only one can be executed at a time" (Discussions, "About locks").

All settings are the defaults. The script creates procrastinate's tables if they are missing. Exits
with status 1 if the guarantee was violated, or 0 if it held.
"""

import asyncio
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import procrastinate

LIMIT = 60.0  # seconds, for each wait
app = procrastinate.App(connector=procrastinate.PsycopgConnector())


@app.task(name="work", pass_context=True, retry=True)
async def work(context: procrastinate.JobContext, folder: str, fails: bool) -> None:
    """Log the start of the job, then run until a file named after this worker appears."""
    me = str(context.worker_name)
    with (Path(folder) / "log").open("a") as log:
        log.write(f"{me} starts job {context.job.id}, attempt {context.job.attempts}\n")
    while not (Path(folder) / me).exists():
        await asyncio.sleep(0.1)
    (Path(folder) / me).unlink()
    if fails:
        raise RuntimeError("deliberate failure to trigger a retry")


def worker(name: str, queue: str) -> subprocess.Popen[bytes]:
    """Start a worker in a separate process."""
    return subprocess.Popen(
        [sys.executable, __file__, "worker", name, queue], stderr=subprocess.DEVNULL
    )


def wait(what: str, seen: Callable[[], bool]) -> None:
    """Poll until `seen` returns True. Exit after `LIMIT` seconds."""
    end = time.monotonic() + LIMIT
    while not seen():
        if time.monotonic() > end:
            sys.exit(f"timed out after {LIMIT:g} s waiting for {what}")
        time.sleep(0.1)


async def defer(queue: str, folder: str, fails: bool) -> None:
    """Enqueue two jobs that share a lock."""
    async with app.open_async():
        if not await app.check_connection_async():
            await app.schema_manager.apply_schema_async()
        for _ in range(2):
            job = work.configure(queue=queue, lock=queue)
            await job.defer_async(folder=folder, fails=fails)


async def retry_stalled_jobs(queue: str) -> int:
    """Retry stalled jobs as the documentation shows, and return their count."""
    async with app.open_async():
        stalled_jobs = list(await app.job_manager.get_stalled_jobs(queue=queue))
        for job in stalled_jobs:
            await app.job_manager.retry_job(job)
        return len(stalled_jobs)


def main() -> int:
    """Run the scenario and return the exit status."""
    ends = sys.argv[1] if len(sys.argv) > 1 else "succeeds"
    queue = f"queue-{os.getpid()}-{time.time_ns()}"
    workers: list[subprocess.Popen[bytes]] = []
    with tempfile.TemporaryDirectory() as folder:
        log = Path(folder) / "log"
        log.touch()

        def starts(name: str) -> int:
            return log.read_text().count(f"{name} starts")

        try:
            asyncio.run(defer(queue, folder, ends == "fails"))
            workers.append(worker("A", queue))
            wait("A to start", lambda: starts("A") == 1)
            workers[0].send_signal(signal.SIGSTOP)
            wait("A to be stalled", lambda: asyncio.run(retry_stalled_jobs(queue)) > 0)
            workers.append(worker("B", queue))
            wait("B to start", lambda: starts("B") == 1)
            workers[0].send_signal(signal.SIGCONT)
            (Path(folder) / "A").touch()  # A's run of the job ends; B's does not
            wait("A's run to end", lambda: not (Path(folder) / "A").exists())
            workers.append(worker("C", queue))
            end = time.monotonic() + 15
            while starts("C") == 0 and time.monotonic() < end:
                time.sleep(0.1)
            broken = starts("C") > 0
            print(log.read_text() + "B is still running its job")
        finally:
            for process in workers:
                process.kill()
                process.wait()
    print(
        "reproduced: B and C ran jobs with the same lock concurrently"
        if broken
        else "not reproduced: the guarantee held"
    )
    return int(broken)


if __name__ == "__main__":
    if sys.argv[1:2] == ["worker"]:
        app.run_worker(name=sys.argv[2], queues=[sys.argv[3]])
        sys.exit(0)
    sys.exit(main())
