"""Single calls and random call sequences match an independent reference model."""

from __future__ import annotations

import itertools
import random
from typing import Any

from tests.conformance.comparison import Real, asked, difference, told
from tests.conformance.sequences import drawn, lines
from tests.conformance.soak import calls_of
from tests.support.core import ContractTest


class StepsTest(ContractTest):
    """Make each call on each row that is reached by the calls before, and ask the oracle.

    A call is one transaction and depends on its arguments and its row alone, so each pair of them
    is made once, on a resource of its own.
    """

    def steps(self, calls: list[str], depth: int, opened: str) -> tuple[int, int]:
        paths: dict[Any, list[str]] = {None: []}
        newest, count, oracle = [None], 0, asked()
        with Real(self.store) as real:
            for _ in range(depth):
                before, newest = newest, []
                for reached, call in itertools.product(before, calls):
                    resource, count = f"step {count}", count + 1
                    for one in (*paths[reached], call, f"A.{opened}.get('r')"):
                        line = one.replace("'r'", repr(resource))
                        expected, answer = told(line, oracle.names), told(line, real.names)
                        self.assertEqual(answer, expected, f"{line}, testing {call} on {reached}")
                    row = oracle.databases[opened].rows.get(resource)
                    left = row and row[1:]
                    if left not in paths:
                        paths[left] = [*paths[reached], call]
                        newest.append(left)
        return len(calls), count

    def test_each_call_on_each_row_of_the_lease_table(self) -> None:
        calls = lines("claim", ttl=(2,)) + lines("renew complete release", tick=(1, 2), ttl=(3,))
        calls += lines("advance", worker="A")
        self.assertEqual(self.steps(calls, 3, "leases"), (38, 1254))

    def test_each_call_on_each_row_of_the_sink(self) -> None:
        calls = lines("write", worker="A", value="xy") + lines("seal", worker="A", epoch=(1, 2, 3))
        self.assertEqual(self.steps(calls, 3, "sink"), (15, 510))


class ProgramsTest(ContractTest):
    """Make random programs of calls, each in places of its own; `--soak` makes more."""

    def test_random_programs_agree_with_the_oracle(self) -> None:
        for seed in range(10):
            with Real(self.store) as real:
                found = difference(drawn(random.Random(seed), calls_of(self.store)), real)
                self.assertIsNone(found, f"mismatch with the reference model (seed {seed})")
