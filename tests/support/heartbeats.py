"""Fixtures for tests of what workers store for reports."""

import json
from unittest import mock

from leasekit import add
from leasekit.backends.urls import locate
from leasekit.records import workers


def hurry_heartbeats(test):
    """Let the workers of a test store their rows and their progress without delay."""
    short = {"FIRST_RENEWAL_SECONDS": 0, "RETRY_SECONDS": 0.01, "CHECK_SECONDS": 0.01}
    test.enterContext(mock.patch.multiple("leasekit.queue.worker.heartbeat", **short))
    test.enterContext(mock.patch.object(workers, "RENEWAL_SECONDS", 0.01))


def store_worker(owner="other:1", queues=("default",), tasks=None, slots=1, *, is_draining=False):
    """Store or renew the row of a worker that does nothing else."""
    add()
    parameters = {
        "token": owner,
        "owner": owner,
        "version": "1.2.3",
        "queues": json.dumps(queues),
        "tasks": tasks and json.dumps(tasks),
        "slots": slots,
        "is_draining": int(is_draining),
        "age_ms": 0,
    }
    locate().call(lambda session: session.write_unsynced(workers.RENEW, parameters))
