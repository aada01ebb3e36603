"""The main thread of the `leases` command takes turns with its renewal thread."""

import os
import signal
import threading
import time
import unittest

from leasekit.util.suspension import allow_suspension, defer_suspension, prevent_suspension
from tests.support.slow import slow


@unittest.skipUnless(os.name == "posix", "it requires POSIX signals")
class SuspensionTest(unittest.TestCase):
    def take_turns(self):
        turns, is_renewing = [], threading.Event()

        def renew_in_an_outage():
            for seconds in 0.5, 0:  # the main thread begins to wait during the first call
                with prevent_suspension():
                    turns.append("renewal")
                    is_renewing.set()
                    time.sleep(seconds)

        thread = threading.Thread(target=renew_in_an_outage)
        thread.start()
        is_renewing.wait()
        with allow_suspension():
            turns.append("main")
        thread.join()
        return turns

    @slow
    def test_renewals_that_follow_each_other_do_not_starve_the_main_thread(self):
        original_handler = signal.signal(signal.SIGTSTP, signal.SIG_DFL)
        self.addCleanup(signal.signal, signal.SIGTSTP, original_handler)
        with defer_suspension():
            for _ in range(10):  # an unfair lock can also choose the main thread
                self.assertEqual(self.take_turns(), ["renewal", "main", "renewal"])
