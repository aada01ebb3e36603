"""The timer that a worker's time limits share."""

import _signal
import os
import queue
import signal
import threading
import time
import unittest
import weakref
from unittest import mock

from leasekit.util.threads import Wakeup
from leasekit.util.timer import SharedTimer
from tests.support.forks import error_in_forked_child
from tests.support.holds import TIMEOUT_SECONDS
from tests.support.supervisor import wait_until

LONG_SECONDS = 3600


class SharedTimerTest(unittest.TestCase):
    def setUp(self):
        self.timer = SharedTimer()
        self.addCleanup(self.timer.close)

    def assert_calls_after(self, seconds):
        called, started = threading.Event(), time.perf_counter()
        self.timer.call_later(seconds, called.set)
        self.assertTrue(called.wait(TIMEOUT_SECONDS))
        self.assertGreater(time.perf_counter() - started, seconds / 2)  # a clock can be coarse

    def test_calls_do_not_wait_for_a_later_one_and_do_not_advance_it(self):
        self.timer.call_later(LONG_SECONDS, later := mock.Mock())
        self.assert_calls_after(0)
        self.assert_calls_after(0.04)
        later.assert_not_called()

    def test_cancelled_call_is_freed_before_its_deadline(self):
        event = threading.Event()
        freed = threading.Event()
        weakref.finalize(event, freed.set)
        self.timer.call_later(LONG_SECONDS, event.set)
        self.assert_calls_after(0)
        self.timer.cancel(event.set)
        del event
        # Without the GIL, an object can remain until the thread that created it runs again.
        wait_until(freed.is_set, "the callback is freed")

    def test_call_that_blocks_delays_no_other(self):
        unblock = threading.Event()
        self.addCleanup(unblock.set)
        self.timer.call_later(0, unblock.wait)
        self.assert_calls_after(0)

    def test_call_is_made_although_no_thread_can_start(self):
        self.assert_calls_after(0)
        with mock.patch("threading.Thread.start", side_effect=RuntimeError):
            self.assert_calls_after(0)

    def test_wait_fits_the_timeout_of_poll(self):
        timeouts = queue.Queue()
        with mock.patch.object(Wakeup, "wait", side_effect=timeouts.put):
            self.timer.call_later(1e300, print)
            self.assertLess(1000 * timeouts.get(timeout=TIMEOUT_SECONDS), 2**31)

    @unittest.skipUnless(os.name == "posix", "it requires POSIX signals")
    def test_interrupt_during_the_start_leaves_no_signal_blocked(self):
        def set_mask_then_interrupt(how, signals):
            previous = set_mask(how, signals)
            if how == signal.SIG_BLOCK and signals:
                raise KeyboardInterrupt
            return previous

        set_mask = _signal.pthread_sigmask
        before = set_mask(signal.SIG_BLOCK, ())
        with mock.patch("_signal.pthread_sigmask", set_mask_then_interrupt):
            self.assertRaises(KeyboardInterrupt, self.timer.call_later, LONG_SECONDS, print)
        self.assertEqual(set_mask(signal.SIG_SETMASK, before), before)

    def test_timer_works_after_an_interrupted_start(self):
        with mock.patch("threading.Thread.start", side_effect=KeyboardInterrupt):
            self.assertRaises(KeyboardInterrupt, self.timer.call_later, LONG_SECONDS, print)
        self.assert_calls_after(0)

    def test_timer_works_while_a_test_freezes_time(self):
        with mock.patch("time.monotonic", return_value=0):
            self.assert_calls_after(0.04)

    @unittest.skipUnless(hasattr(os, "fork"), "it requires fork")
    def test_timer_works_in_both_processes_after_a_fork(self):
        def use_and_close():
            self.assert_calls_after(0)
            self.assert_calls_after(0)
            self.timer.close()

        self.assert_calls_after(0)
        self.assertEqual(error_in_forked_child(use_and_close), "")
        use_and_close()
