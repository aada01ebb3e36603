"""One thread enters a hold and another leaves it, as with a dependency of FastAPI."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from leasekit import Done, LeaseLost, history, hold
from tests.support.holds import HoldTestCase, run_empty_block, write_output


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

    def test_error_propagates_and_the_leases_are_released(self):
        with self.assertRaises(KeyError), ExitStack() as stack:
            self.enter_on_other_thread(stack)
            raise KeyError
        with hold("job", output=self.file) as held:
            write_output(held, "next")
        self.assertEqual([path.name for path in self.folder.glob("*-wal")], [])
