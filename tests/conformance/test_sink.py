"""How a sink compares values."""

import itertools

from leases import outcome_of
from tests.support.core import ContractTest
from tests.support.slow import slow


class ValuesTest(ContractTest):
    def test_large_epochs_and_seqs_are_compared_by_value(self) -> None:
        sink = self.sink()
        writes = [("v", 1000), ("v", 1000), ("w", 1000), ("v", 999), ("v", 1001)]
        outcomes = [sink.write("r", 1000, value, seq=seq) for value, seq in writes]
        self.assertEqual(outcomes, ["written", "replay", "conflict", "passed", "written"])
        self.assertEqual(sink.seal("r", 1000), "replay")
        self.assertEqual(self.sink_rows(), [("r", 1000, 1000, 1001, "v")])

    def test_values_are_compared_as_exact_strings(self) -> None:
        sink = self.sink()
        self.assertEqual(sink.write("r", 1, "1"), "written")
        self.assertEqual(sink.write("r", 1, "1"), "replay")
        for value in ("01", "1.0", "1 ", " 1", "", "\uff11", "1\n"):
            self.assertEqual(sink.write("r", 1, value), "conflict")
        for invalid in (1, True, None, b"1", 1.0):
            with self.assertRaisesRegex(TypeError, "value"):
                sink.write("r", 1, invalid)
        self.assertEqual(self.sink_rows(), [("r", 1, 1, 0, "1")])

    def test_large_value_is_stored_unchanged(self) -> None:
        sink = self.sink()
        value = "é\U0001f600\r\n" * 10_000
        self.assertEqual(sink.write("r", 1, value), "written")
        self.assertEqual(sink.write("r", 1, value), "replay")
        self.assertEqual(self.sink_rows(), [("r", 1, 1, 0, value)])

    @slow
    def test_outcome_of_agrees_with_the_sink(self) -> None:
        """On SQLite, `outcome_of` only explains a rejection; other stores use it to decide."""
        sink = self.sink()
        fences = (0, 1, 2, 3)  # 0 stands for a resource with no row
        earlier_writes = itertools.product((1, 2), (0, 1, 2), "vw")  # epoch, seq, value
        later_writes = itertools.product((1, 2, 3), (0, 1, 2), "vw")
        outcomes = set()
        for fence, earlier, later in itertools.product(fences, earlier_writes, later_writes):
            resource = f"{fence} {earlier} {later}"
            if fence:
                epoch, seq, value = earlier
                sink.write(resource, epoch, value, seq=seq)
                sink.seal(resource, fence)
            epoch, seq, value = later
            expected = outcome_of(sink.get(resource), epoch, seq, value)
            self.assertEqual(sink.write(resource, epoch, value, seq=seq), expected, resource)
            outcomes.add(expected)
        self.assertEqual(outcomes, {"written", "stale", "replay", "conflict", "passed"})
