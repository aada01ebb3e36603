"""The flag that wakes a thread."""

import threading
import unittest

from leasekit.util.threads import Wakeup
from tests.support.holds import TIMEOUT_SECONDS


class WakeupTest(unittest.TestCase):
    def test_wait_times_out_if_the_flag_was_not_set(self):
        self.assertFalse(Wakeup().wait(0.001))

    def test_repeated_sets_end_one_later_wait(self):
        wakeup = Wakeup()
        wakeup.set()
        wakeup.set()
        self.assertEqual([wakeup.wait(0), wakeup.wait(0)], [True, False])

    def test_another_thread_ends_a_wait(self):
        wakeup = Wakeup()
        setter = threading.Timer(0.01, wakeup.set)
        setter.start()
        self.addCleanup(setter.join)
        self.assertTrue(wakeup.wait(TIMEOUT_SECONDS))
