"""Fixtures for tests of the handle that `connect` returns."""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from leasekit import connect
from leasekit.backends.urls import locate
from tests.support.holds import ROOT, TIMEOUT_SECONDS
from tests.support.queues import QueueTestCase


def on_other_thread(function, *arguments, **options):
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(function, *arguments, **options).result(TIMEOUT_SECONDS)


def on_this_thread(function, *arguments, **options):
    return function(*arguments, **options)


class HandleTestCase(QueueTestCase):
    def setUp(self):
        super().setUp()
        self.handle = connect()
        self.addCleanup(self.handle.close)

    def names(self):
        return [name for (name,) in self.jobs("name")]

    def check_program(self, source):
        """Check that a program stores exactly the jobs whose names it prints."""
        process = subprocess.run(
            [sys.executable, "-W", "error", "-W", "ignore::DeprecationWarning", "-c", source],
            env={**os.environ, "PYTHONPATH": os.pathsep.join([str(ROOT), *sys.path])},
            capture_output=True,
            text=True,
            timeout=TIMEOUT_SECONDS,
        )
        self.assertEqual((process.returncode, process.stderr), (0, ""))
        self.assertCountEqual(self.names(), process.stdout.split())

    def count_sessions(self):
        """Return a mock that counts the sessions that are opened from now on."""
        kind = type(locate())
        patch = mock.patch.object(kind, "session", autospec=True, side_effect=kind.session)
        self.addCleanup(patch.stop)
        return patch.start()
