"""The processes of a run without faults. A job logs that it ran, and returns its own number."""

import asyncio
import os
import sys
import time
from pathlib import Path

import leasekit
from leasekit import coroutines
from leasekit.__main__ import main
from tests.faults.stress.config import SLOTS
from tests.faults.stress.records import WRITE

EFFECT_INTERVAL = 10  # one Python job in so many runs as an effect
RECORD = f'["%s job", "{WRITE}", [["run", "%s"]]]\n'
COMMAND = """
printf "$1" command "$LEASE_NAME" >> "$2"
until [ -e "$3" ]; do sleep 0.02; done
echo "$LEASE_NAME" > "$LEASE_RESULT"
"""


def run(config, name, *, kind, jobs=0):
    log, go = Path(config.directory, f"{name}.0.jsonl"), Path(config.directory, "go")

    def append_to_log(job):
        file = os.open(log, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
        os.write(file, (RECORD % (kind, job)).encode())
        os.close(file)
        while not go.exists():
            time.sleep(0.02)
        return int(job)

    def handler(held):
        if int(held.name) % EFFECT_INTERVAL:
            return append_to_log(held.name)
        return held.effect("log", lambda key: append_to_log(held.name))

    async def coroutine(held):
        await asyncio.sleep(0)
        return append_to_log(held.name)

    options = {"attempts": 1, "db": config.address}
    if kind == "producer":
        leasekit.add(*map(str, range(jobs)), db=config.address)
    elif kind == "command":
        command = ["sh", "-c", COMMAND, "sh", RECORD, str(log), str(go)]
        sys.exit(main(["work", "--attempts=1", f"-j{SLOTS}", f"--db={config.address}", *command]))
    elif kind == "asyncio":
        asyncio.run(coroutines.work(coroutine, concurrency=SLOTS, **options))
    else:
        leasekit.work(handler, concurrency=1 if kind == "inline" else SLOTS, **options)
