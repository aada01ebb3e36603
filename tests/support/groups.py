"""Make concurrent calls of `add` share a group, whatever their timing."""

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Thread
from unittest import mock

from leasekit.queue.group_commit import GroupCommit, group_commit_of
from tests.support.holds import TIMEOUT_SECONDS


def without_room():
    """Leave even a lone call to the committer."""
    return mock.patch.object(GroupCommit, "_has_room", return_value=False)


@contextmanager
def collecting(handle):
    """Yield the calls that wait for a handle's committer, which starts when the block ends."""
    group_commit = group_commit_of(handle)
    try:
        with without_room(), group_commit._has_committer:
            yield group_commit._waiting
    finally:
        Thread(target=group_commit._run).start()


def wait_for_calls(waiting, count):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while len(waiting) < count:
        assert time.monotonic() < deadline, "a call has not joined the group"
        time.sleep(0.001)


def answer_of(call):
    """Return the result of a function or of a coroutine function, or the class of its error."""
    try:
        result = call()
        return asyncio.run(result) if asyncio.iscoroutine(result) else result
    except Exception as error:
        return type(error)


@contextmanager
def calling_together(handle, *calls):
    """Yield a future of `answer_of` for each call. They have joined a group in that order."""
    with ThreadPoolExecutor(len(calls)) as threads:
        futures = []
        with collecting(handle) as waiting:
            for call in calls:
                futures.append(threads.submit(answer_of, call))
                wait_for_calls(waiting, len(futures))
        yield futures


def call_together(handle, *calls):
    """Like `calling_together`, but return the answers."""
    with calling_together(handle, *calls) as futures:
        return [future.result(TIMEOUT_SECONDS) for future in futures]
