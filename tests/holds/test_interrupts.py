"""A signal handler's exception reaches the caller as itself, and ends the hold or the edit."""

import asyncio
import gc
import itertools
import logging
import os
import signal
import threading
import time
import unittest
import warnings
from contextlib import suppress
from unittest import mock

from leasekit import coroutines, edit, hold
from leasekit.records.jobs.values import to_kept_result
from tests.support.core import DatabaseTest
from tests.support.interrupts import time_out_at_each_point, time_out_by_signal
from tests.support.slow import slow

PATIENCE_SECONDS = 10


def collect_garbage():
    """Close the connections that an interrupt has left in cycles. A finalizer can free more."""
    while gc.collect():
        pass


@slow
class TimeoutTest(DatabaseTest):
    def setUp(self):
        super().setUp()
        logging.disable()
        self.addCleanup(logging.disable, logging.NOTSET)
        self.enter(warnings.catch_warnings())
        warnings.simplefilter("ignore", ResourceWarning)  # the interrupt can come before a `with`
        warnings.filterwarnings("ignore", "coroutine .* was never awaited")
        self.addCleanup(collect_garbage)
        self.names = map(str, itertools.count())  # an interrupted release leaves a lease to expire
        self.table()  # keeps the WAL, which is faster

    def assert_nothing_renews(self, place):
        deadline = time.monotonic() + PATIENCE_SECONDS
        while any(thread.name == "leasekit-renewal" for thread in threading.enumerate()):
            self.assertLess(time.monotonic(), deadline, place)
            time.sleep(0.001)
        self.stored("BEGIN IMMEDIATE")

    def test_hold_with_an_output(self):
        def work():
            name = next(self.names)
            with hold(name, output=self.folder / name, once=True, ttl=2, db=self.path) as held:
                held.output.write_text("done")

        for place in time_out_at_each_point(work):
            self.assert_nothing_renews(place)

    def test_asynchronous_hold(self):
        async def work():
            # Under Wine, a signal fails to wake the loop while a thread is also waking it.
            signal.set_wakeup_fd(-1)
            async with coroutines.hold(next(self.names), ttl=2, db=self.path):
                pass

        for place in time_out_at_each_point(lambda: asyncio.run(work())):
            self.assert_nothing_renews(place)

    @unittest.skipUnless(os.path.isdir("/proc/self/fd"), "it counts descriptors in /proc")
    def test_edit_keeps_an_earlier_copy_and_leaks_no_descriptor(self):
        def work():
            with edit(file) as held:
                held.output.write_text(next(self.names))

        def count_descriptors():
            gc.collect()
            return len(os.listdir("/proc/self/fd"))

        self.enter(mock.patch.dict(os.environ, LEASES_DB=""))
        file = self.folder / "plan.md"
        with suppress(LookupError), edit(file) as earlier:
            earlier.output.write_text("an hour of work")
            raise LookupError
        before = count_descriptors()
        for place in time_out_at_each_point(work):
            self.assertTrue(earlier.output.exists(), place)
        self.assertLessEqual(count_descriptors(), before)


class ResultTest(unittest.TestCase):
    def test_timeout_is_not_taken_for_a_result_that_cannot_be_stored(self):
        class Interrupted(dict):
            items = time_out_by_signal

        with self.assertRaisesRegex(TimeoutError, "^raised by the signal handler"):
            to_kept_result(Interrupted(id=17), "the result")
