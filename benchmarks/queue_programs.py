"""The Python programs that bench_queue.py runs in child processes.

They are strings, so that this package can be type-checked without the other queues installed.

A queue's program runs between `PROLOGUE` and `EPILOGUE`, and defines three functions:

    enqueue()     adds a job for each of `names`
    drain()       calls `wait_for_start()`, and then runs jobs that call `record(name)`
    count_done()  returns how many of the jobs are stored as done

In the programs that run jobs concurrently, each job first sleeps for `job_seconds`, unless it is 0.

leasekit's programs define only `drain`, because the parent process can call leasekit directly.
"""

from typing import Final

PROLOGUE: Final = """
import json, os, sys, time

request = json.loads(sys.stdin.readline())
db, names, options = request["db"], request["names"], request["options"]
job_seconds = request["job_seconds"]
handled = []
cpu_at_start = 0.0

def wait_for_start():
    global cpu_at_start
    print("ready", flush=True)
    sys.stdin.readline()
    cpu_at_start = time.process_time()

def record(name):
    if name == request["stop_name"]:
        report()
        os._exit(0)  # SystemExit would count as a failed attempt
    handled.append((name, time.monotonic()))

def peak_memory_kib():
    # On Linux, ru_maxrss would include the memory of the parent process.
    if sys.platform == "linux":
        with open("/proc/self/status") as lines:
            return next(int(line.split()[1]) for line in lines if line.startswith("VmHWM:"))

def report():
    usage = {"cpu_seconds": time.process_time() - cpu_at_start, "peak_kib": peak_memory_kib()}
    print(json.dumps({"handled": handled, **usage}), flush=True)
"""
EPILOGUE: Final = """
if sys.argv[1] == "enqueue":
    enqueue()
elif sys.argv[1] == "drain":
    drain()
    report()
else:
    print(count_done())
"""

# `status` imports the database driver, which the other queues also do before timing starts.
LEASEKIT: Final = """
from leasekit import status, work

def handler(held):
    if "output" in options:
        held.output.write_text("x")
    if job_seconds:
        time.sleep(job_seconds)
    record(held.name)

def drain():
    status(names[0], db=db)
    wait_for_start()
    work(handler, db=db, **options)
"""
# leasekit has no option that turns the history off, so the baseline disables the recorder.
LEASEKIT_WITHOUT_HISTORY: Final = f"""{LEASEKIT}
from leasekit.records.events.recorder import Recorder

Recorder.add = Recorder.add_ending = lambda *arguments, **keywords: None
"""
LEASEKIT_ASYNCIO: Final = """
import asyncio
from leasekit import status
from leasekit.coroutines import work

async def handler(held):
    if job_seconds:
        await asyncio.sleep(job_seconds)
    record(held.name)

def drain():
    status(names[0], db=db)
    wait_for_start()
    asyncio.run(work(handler, db=db, **options))
"""
HUEY: Final = """
from concurrent.futures import ThreadPoolExecutor
from huey import SqliteHuey

huey = SqliteHuey(filename=db, fsync=True, timeout=60)

@huey.task()
def job(name):
    if job_seconds:
        time.sleep(job_seconds)
    record(name)

def enqueue():
    for name in names:
        job(name)

def consume():
    while task := huey.dequeue():
        huey.execute(task)

def drain():
    wait_for_start()
    if "concurrency" not in options:
        return consume()
    with ThreadPoolExecutor(options["concurrency"]) as pool:
        for future in [pool.submit(consume) for _ in range(options["concurrency"])]:
            future.result()

def count_done():
    return len(names) - huey.pending_count()  # huey deletes a job when it dequeues it
"""
LITEQUEUE: Final = """
from litequeue import LiteQueue, MessageStatus

queue = LiteQueue(db, timeout=60)
queue.conn.execute("PRAGMA synchronous = FULL")

def enqueue():
    for name in names:
        queue.put(name)

def drain():
    wait_for_start()
    while message := queue.pop():
        record(message.data)
        queue.done(message.message_id, claim_id=message.claim_id)

def count_done():
    query = f"SELECT count(*) FROM {queue.table} WHERE status = {MessageStatus.DONE.value}"
    return queue.conn.execute(query).fetchone()[0]
"""
PROCRASTINATE: Final = """
import asyncio, logging
from procrastinate import App, PsycopgConnector

logging.disable()
pool_size = options["concurrency"] + 2  # one per job, one for fetching and one for heartbeats
app = App(connector=PsycopgConnector(conninfo=db, min_size=pool_size, max_size=pool_size))

@app.task(name="job")
async def job(name):
    if job_seconds:
        await asyncio.sleep(job_seconds)
    record(name)

def with_open_app(function):
    async def run():
        async with app.open_async():
            await app.connector.pool.wait()
            return await function()

    return lambda: asyncio.run(run())

@with_open_app
async def enqueue():
    await app.schema_manager.apply_schema_async()
    await job.batch_defer_async(*({"name": name} for name in names))

@with_open_app
async def drain():
    wait_for_start()
    await app.run_worker_async(wait=False, listen_notify=False, **options)

@with_open_app
async def count_done():
    return len(list(await app.job_manager.list_jobs_async(status="succeeded")))
"""

# Complete programs, which print the name of each job that starts. Their argument is the database.
FOREVER_WORKER: Final = """
import os, sys
from leasekit import work

def handler(held):
    os.write(1, held.name.encode() + b"\\n")

work(handler, db=sys.argv[1], forever=True)
"""
HUEY_CONSUMER: Final = """
import sys
from huey import SqliteHuey

huey = SqliteHuey(filename=sys.argv[1], fsync=True)
huey.task()(print)
huey.create_consumer().run()
"""
