"""Single calls and random call sequences match an independent reference model."""

from __future__ import annotations

import itertools
import random
from typing import Any

from tests.conformance.comparison import StoreHarness, evaluate, first_difference, new_oracle
from tests.conformance.sequences import enumerate_calls, random_program
from tests.conformance.soak import supported_calls
from tests.support.core import ContractTest


class StepsTest(ContractTest):
    """Every call on every reachable row matches the oracle.

    A call is one transaction that depends only on its arguments and its row, so it is enough to
    test each (row, call) pair once. Each pair gets its own resource.
    """

    def explore(self, calls: list[str], depth: int, opened: str) -> tuple[int, int]:
        paths: dict[Any, list[str]] = {None: []}
        newest, count, oracle = [None], 0, new_oracle()
        with StoreHarness(self.store) as harness:
            for _ in range(depth):
                before, newest = newest, []
                for reached, call in itertools.product(before, calls):
                    resource, count = f"step {count}", count + 1
                    for one in (*paths[reached], call, f"A.{opened}.get('r')"):
                        line = one.replace("'r'", repr(resource))
                        expected, answer = (
                            evaluate(line, oracle.namespace),
                            evaluate(line, harness.namespace),
                        )
                        self.assertEqual(answer, expected, f"{line}, testing {call} on {reached}")
                    row = oracle.databases[opened].rows.get(resource)
                    left = row and row[1:]
                    if left not in paths:
                        paths[left] = [*paths[reached], call]
                        newest.append(left)
        return len(calls), count

    def test_each_call_on_each_row_of_the_lease_table(self) -> None:
        calls = enumerate_calls("claim", ttl=(2,)) + enumerate_calls(
            "renew complete release", tick=(1, 2), ttl=(3,)
        )
        calls += enumerate_calls("advance", worker="A")
        self.assertEqual(self.explore(calls, 3, "leases"), (38, 1254))

    def test_each_call_on_each_row_of_the_sink(self) -> None:
        calls = enumerate_calls("write", worker="A", value="xy") + enumerate_calls(
            "seal", worker="A", epoch=(1, 2, 3)
        )
        self.assertEqual(self.explore(calls, 3, "sink"), (15, 510))


class ProgramsTest(ContractTest):
    """Random programs match the oracle, each on a fresh store. `--soak` runs more of them."""

    def test_random_programs_agree_with_the_oracle(self) -> None:
        for seed in range(10):
            with StoreHarness(self.store) as harness:
                difference = first_difference(
                    random_program(random.Random(seed), supported_calls(self.store)), harness
                )
                self.assertIsNone(difference, f"mismatch with the reference model (seed {seed})")
