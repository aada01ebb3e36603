#!/usr/bin/env python3
"""Check how fencekit and pottery behave after a Redis server loses its data.

    python3 redis_emptied.py fencekit
    python3 redis_emptied.py pottery

fencekit: Worker A acquires the lock. Redis restarts without its data, and B acquires the lock and
writes. The gate also accepts A's stale write, because the token counter has restarted and the gate
accepts an equal token.

pottery: A acquires the lock while one of three servers is down. That server comes back, and another
restarts without its data. B then acquires the lock that A still holds.

The script starts its own Redis servers, with default settings except that snapshots are disabled.
Exits with status 1 if it reproduces the behavior, 0 if it does not, or 2 for invalid arguments.
"""

import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from datetime import timedelta
from pathlib import Path

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

LIMIT = 30.0  # seconds, for a server to start


class Server:
    """A Redis server on a Unix socket, with persistence disabled."""

    def __init__(self, place: Path, name: str) -> None:
        self.path = place / name
        self.client = redis.Redis(
            unix_socket_path=str(self.path), decode_responses=True, retry=Retry(NoBackoff(), 0)
        )  # a take that is tried again later would count a server that comes back
        self.start()

    def start(self) -> None:
        """Start an empty server and wait until it responds."""
        options = ("--port", "0", "--unixsocket", str(self.path), "--save", "")
        command = ("redis-server", *options, "--dir", str(self.path.parent))
        self.process = subprocess.Popen(command, stdout=subprocess.DEVNULL)
        end = time.monotonic() + LIMIT
        while True:
            try:
                self.client.ping()
                return
            except redis.ConnectionError:
                if time.monotonic() > end:
                    raise
                time.sleep(0.05)

    def stop(self) -> None:
        """Kill the server, discarding its data."""
        self.process.kill()
        self.process.wait()


def fencekit(place: Path, ending: ExitStack) -> bool:
    """Return whether the gate accepted the stale write."""
    from fencekit import DistributedLock, FencedOutError, FenceGate

    server = Server(place, "redis")
    ending.callback(server.stop)
    locks, gate = DistributedLock(server.client), FenceGate(server.client)
    ours = locks.acquire("job", ttl=timedelta(minutes=1))
    server.stop()
    server.start()
    theirs = locks.acquire("job", ttl=timedelta(minutes=1))
    print("fencing tokens of A and B:", ours.token.value, theirs.token.value)
    gate.set_if_fresh(theirs.token, "document", "new")
    try:
        gate.set_if_fresh(ours.token, "document", "old")
    except FencedOutError as error:
        print("A's stale write was rejected:", error)
    print("stored value:", server.client.get("document"))
    return bool(server.client.get("document") == "old")


def pottery(place: Path, ending: ExitStack) -> bool:
    """Return whether both workers acquired the lock."""
    from pottery import Redlock

    servers = [Server(place, name) for name in "abc"]
    for server in servers:
        ending.callback(server.stop)

    def take(worker: str) -> bool:
        masters = {server.client for server in servers}
        taken = Redlock(key="job", masters=masters, auto_release_time=60).acquire(blocking=False)
        print(f"{worker} acquired the lock: {taken}")
        return taken

    servers[0].stop()
    ours = take("A")
    servers[0].start()
    servers[1].stop()
    servers[1].start()
    return take("B") and ours


def main() -> int:
    """Test the library named on the command line and return the exit status."""
    asked = {"fencekit": fencekit, "pottery": pottery}
    if len(sys.argv) != 2 or sys.argv[1] not in asked:
        print(__doc__)
        return 2
    with tempfile.TemporaryDirectory() as folder, ExitStack() as ending:
        return int(asked[sys.argv[1]](Path(folder), ending))


if __name__ == "__main__":
    sys.exit(main())
