"""One thread enters a hold and another leaves it, as with a dependency of FastAPI."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from threading import Event
from unittest import mock

from leasekit import Done, LeaseLost, Taken, history, hold
from tests.support.holds import HoldTestCase, run_empty_block, write_output
from tests.support.slow import slow
from tests.support.wal_files import list_files


class OtherThreadTest(HoldTestCase):
    def enter_on_other_thread(self, stack, **options):
        self.thread = ThreadPoolExecutor(1)
        self.addCleanup(self.thread.shutdown)
        manager = hold("job", output=self.file, **options)
        return self.thread.submit(stack.enter_context, manager).result()

    def test_output_is_published_and_completion_is_recorded(self):
        with ExitStack() as stack:
            held = self.enter_on_other_thread(stack, once=True)
            self.thread.submit(held.effect, "step", str).result()
            write_output(held, "new")
        self.assertEqual(self.file.read_text(), "new")
        self.assertRaises(Done, run_empty_block, hold("job"))
        late = self.thread.submit(held.effect, "late", str)
        self.assertIsInstance(late.exception(), LeaseLost)
        self.assertEqual(history("job")[-1].event, "effect_rejected")

    def test_leaving_does_not_close_the_session_under_a_call_of_the_first_thread(self):
        def read_slowly(session):
            has_begun.set()
            has_left.wait(0.2)
            return has_left.is_set(), session.leases.get("job").epoch

        has_begun, has_left = Event(), Event()
        with ExitStack() as stack:
            held = self.enter_on_other_thread(stack)
            write_output(held, "new")
            call = self.thread.submit(held._gate.session.call, read_slowly)
            has_begun.wait()
        has_left.set()
        self.assertEqual(call.result(), (False, 1))

    def count_warnings_of_wait(self, between_polls=lambda: None, **options):
        waiter = hold("job", **options)
        waiter.sleep = lambda seconds: (between_polls(), time.sleep(0.02))
        with mock.patch("leasekit.holds.own_holder.get_logger") as get_logger:
            self.assertRaises(Taken, run_empty_block, waiter)
        return get_logger().warning.call_count

    @slow
    def test_long_wait_for_one_block_of_the_same_process_warns_once(self):
        def take_turns():
            stack.close()
            stack.enter_context(hold("job"))

        with ExitStack() as stack:
            take_turns()
            self.assertEqual(self.count_warnings_of_wait(ttl=0.1, wait=1), 1)
            self.assertEqual(self.count_warnings_of_wait(wait=0.2), 0)
            self.assertEqual(self.count_warnings_of_wait(take_turns, ttl=0.1, wait=0.5), 0)
            with mock.patch("leasekit.holds.own_holder.worker_id", lambda: "another process"):
                self.assertEqual(self.count_warnings_of_wait(ttl=0.1, wait=0.5), 0)

    def test_error_propagates_and_the_leases_are_released(self):
        with self.assertRaises(KeyError), ExitStack() as stack:
            self.enter_on_other_thread(stack)
            raise KeyError
        with hold("job", output=self.file) as held:
            write_output(held, "next")
        self.thread.submit(str).result()  # without the GIL, only it can free its own statements
        self.assertNotIn("jobs.db-wal", list_files(self.folder))
