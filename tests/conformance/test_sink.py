"""How a sink compares values."""

from __future__ import annotations

import itertools

from leases import outcome_of
from tests.support.core import ContractTest


class ValuesTest(ContractTest):
    def test_large_numbers_are_equal_as_small_ones_are(self) -> None:
        sink = self.sink()
        offers = [("v", 1000), ("v", 1000), ("w", 1000), ("v", 999), ("v", 1001)]
        answers = [sink.write("r", 1000, value, seq=seq) for value, seq in offers]
        self.assertEqual(answers, ["written", "replay", "conflict", "passed", "written"])
        self.assertEqual(sink.seal("r", 1000), "replay")
        self.assertEqual(self.sunk(), [("r", 1000, 1000, 1001, "v")])

    def test_c05_values_are_equal_only_as_equal_strings(self) -> None:
        sink = self.sink()
        self.assertEqual(sink.write("r", 1, "1"), "written")
        self.assertEqual(sink.write("r", 1, "1"), "replay")
        for value in ("01", "1.0", "1 ", " 1", "", "\uff11", "1\n"):
            self.assertEqual(sink.write("r", 1, value), "conflict")
        for wrong in (1, True, None, b"1", 1.0):
            with self.assertRaisesRegex(TypeError, "value"):
                sink.write("r", 1, wrong)
        self.assertEqual(self.sunk(), [("r", 1, 1, 0, "1")])

    def test_a_large_value_comes_back_as_it_was(self) -> None:
        sink, value = self.sink(), "é\U0001f600\r\n" * 10_000
        self.assertEqual(sink.write("r", 1, value), "written")
        self.assertEqual(sink.write("r", 1, value), "replay")
        self.assertEqual(self.sunk(), [("r", 1, 1, 0, value)])

    def test_the_rule_for_other_stores_answers_as_the_sink_does(self) -> None:
        """On SQLite, `outcome_of` only explains a rejection; other stores use it to decide."""
        sink, met = self.sink(), set[str]()
        offers = [*itertools.product((1, 2, 3), (0, 1, 2), "vw")]
        for fence, (epoch, seq, value) in itertools.product((0, 1, 2, 3), offers[:12]):
            for number, offer in enumerate(offers):
                name = f"{fence} {epoch} {seq} {value} {number}"
                if fence:
                    sink.write(name, epoch, value, seq=seq)
                    sink.seal(name, fence)
                answer = outcome_of(sink.get(name), offer[0], offer[1], offer[2])
                self.assertEqual(sink.write(name, offer[0], offer[2], seq=offer[1]), answer, name)
                met.add(answer)
        self.assertEqual(met, {"written", "stale", "replay", "conflict", "passed"})
