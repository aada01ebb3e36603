#!/usr/bin/env python3
"""Check whether one failed renewal permanently stops python-redis-lock's `auto_renewal`.

    REDIS_URL=redis://127.0.0.1:6379/0 python3 python_redis_lock_renewal.py

The library's README says: "keep renewing it automatically to ensure the lock is held for as long as
the Python process is running". Here the process keeps running while Redis briefly rejects writes,
as it does when waiting for a replica. The error terminates the renewal thread, which is never
restarted. The lock expires and another process acquires it.

Use a dedicated Redis server: the script sets `min-replicas-to-write` to 1 and then to 0. Exits with
status 1 if the other process acquired the lock, 0 if it did not, or 2 if the lock was already held
or the other process failed.
"""

import logging
import multiprocessing
import os
import sys
import time
from contextlib import suppress

import redis
import redis_lock  # type: ignore[import-untyped]

EXPIRE = 6  # seconds; it is renewed every four
GRANTED = 9


def another() -> None:
    """Try to acquire the lock for three TTLs. Exit with status `GRANTED` on success."""
    logging.disable()  # of each try
    client = redis.Redis.from_url(os.environ["REDIS_URL"])
    lock = redis_lock.Lock(client, "finding", expire=EXPIRE)
    end = time.monotonic() + 3 * EXPIRE
    while time.monotonic() < end:
        with suppress(redis.RedisError):  # while writes are refused
            if lock.acquire(blocking=False):
                sys.exit(GRANTED)
        time.sleep(0.1)


def main() -> int:
    """Hold the lock with automatic renewal and check whether another process acquires it."""
    client = redis.Redis.from_url(os.environ["REDIS_URL"])
    lock = redis_lock.Lock(client, "finding", expire=EXPIRE, auto_renewal=True)
    start = time.monotonic()
    if not lock.acquire(blocking=False):
        print("lock 'finding' is already held; use a dedicated Redis server")
        return 2
    rival = multiprocessing.get_context("spawn").Process(target=another)
    rival.start()
    time.sleep(start + EXPIRE * 0.55 - time.monotonic())
    client.config_set("min-replicas-to-write", 1)  # writes are refused from here
    try:
        time.sleep(start + EXPIRE * 0.75 - time.monotonic())  # the first renewal is due meanwhile
    finally:
        client.config_set("min-replicas-to-write", 0)  # to here
    left = client.pttl("lock:finding")
    print(f"Redis accepts writes again; the lock expires in {left} ms")
    rival.join()
    print(f"after {time.monotonic() - start:.1f} s this process is still running;", end=" ")
    if rival.exitcode == GRANTED:
        print("the other process acquired the lock")
        return 1
    print("the other process did not acquire the lock")
    return 0 if rival.exitcode == 0 else 2


if __name__ == "__main__":
    sys.exit(main())
