"""The worker processes of `test_outcomes`.

    python -m tests.queue.worker.scripted_worker EXECUTOR QUEUE OPTIONS

A job is named EXECUTOR-ENDING. Its first attempt runs until the file `go` exists, even if it is
told to stop, and then ends as its name says. Later attempts succeed at once. A job reports its
progress by appending a line to NAME.started, NAME.stopped or NAME.ended.

The limit is too long to pass by itself. The clock jumps to it when the file `limit` appears.
"""

import asyncio
import json
import os
import shutil
import sys
import time

from leasekit import GiveUp, Retry, coroutines, work
from leasekit.__main__ import main
from leasekit.util import timer
from leasekit.util.threads import Wakeup

SLOTS = 8
LIMIT_SECONDS = 300
POLL_SECONDS = 0.02
WAIT_SCRIPT = """
trap 'echo >> "$LEASE_NAME.stopped"' TERM
echo >> "$LEASE_NAME.started"
until [ -e go ]; do sleep 0.05; done
echo >> "$LEASE_NAME.ended"
"""
SCRIPT = """
echo "$LEASE_EPOCH" > "$LEASE_OUTPUT"
case $LEASE_NAME in *-sends) exec "$1" -m leasekit effect mail -- sh -c "$2"; esac
[ "$LEASE_EPOCH" = 1 ] || exit 0
eval "$2"
case $LEASE_NAME in
    *-fails) exit 3 ;;
    *-cleans) rm -rf "${LEASE_OUTPUT%/*}" ;;
esac
"""


class ScriptedClock:
    """Replaces `time.monotonic`."""

    def __init__(self):
        self._monotonic = time.monotonic
        self._offset = 0
        self._latest_start = None

    def note_start(self):
        self._latest_start = self._monotonic()

    def __call__(self):
        now = self._monotonic()
        if not self._offset and os.path.exists("limit"):
            # A longer jump would make the handlers count as stuck at once.
            self._offset = LIMIT_SECONDS - (now - (self._latest_start or now))
        return now + self._offset


class PollingWakeup(Wakeup):
    """Lets the timer notice the jump of that clock."""

    def wait(self, timeout_seconds):
        return super().wait(min(timeout_seconds, POLL_SECONDS))


def report(held, progress):
    with open(f"{held.name}.{progress}", "a", encoding="ascii") as file:
        print(file=file)


def polls(held):
    time.monotonic.note_start()
    report(held, "started")
    while not os.path.exists("go"):
        if held.lost.is_set():
            report(held, "stopped")
        yield
    report(held, "ended")


def end(held):
    match held.name.partition("-")[2]:
        case "fails":
            raise ValueError("failed")
        case "retries":
            raise Retry(after=0)
        case "gives_up":
            raise GiveUp("bad address")
        case "cleans":
            shutil.rmtree(held.output.parent, ignore_errors=True)


def handler(held):
    def wait(key=None):
        for _ in polls(held):
            time.sleep(POLL_SECONDS)

    held.output.write_text(str(held.epoch))
    if held.name.endswith("-sends"):
        held.effect("mail", wait)
    elif held.epoch == 1:
        wait()
        end(held)


async def coroutine(held):
    async def wait(key=None):
        for _ in polls(held):
            try:
                await asyncio.sleep(POLL_SECONDS)
            except asyncio.CancelledError:
                report(held, "stopped")

    held.output.write_text(str(held.epoch))
    if held.name.endswith("-sends"):
        await held.effect("mail", wait)
    elif held.epoch == 1:
        await wait()
        end(held)


def run(executor, queue, options):
    time.monotonic = timer._now = ScriptedClock()
    timer.Wakeup = PollingWakeup
    options = {**json.loads(options), "queue": queue}
    options["concurrency"] = 1 if executor == "inline" else SLOTS
    work(print, queue="empty")  # so that imports do not delay one worker's jobs
    print("ready", flush=True)
    if executor == "command":
        flags = [f"--{option}={value}" for option, value in options.items()]
        main(["work", "--forever", *flags, "sh", "-c", SCRIPT, "sh", sys.executable, WAIT_SCRIPT])
    elif executor == "asyncio":
        asyncio.run(coroutines.work(coroutine, forever=True, **options))
    else:
        work(handler, forever=True, **options)


if __name__ == "__main__":
    run(*sys.argv[1:])
