"""Single calls and random call sequences match an independent reference model."""

import itertools
import random

from tests.conformance.comparison import StoreHarness, evaluate, first_difference, new_oracle
from tests.conformance.sequences import enumerate_calls, random_program
from tests.conformance.soak import supported_calls
from tests.support.core import ContractTest
from tests.support.slow import slow


@slow
class StepsTest(ContractTest):
    """Every call on every reachable row matches the oracle.

    A call is one transaction that depends only on its arguments and its row, so it is enough to
    test each (row, call) pair once. Each pair gets its own resource.
    """

    def explore(self, calls: list[str], table: str, *, depth: int) -> tuple[int, int]:
        """Search breadth-first. Return the numbers of distinct calls and of pairs tested."""
        oracle = new_oracle()
        paths = {None: []}  # the calls that produce each row; None stands for no row
        frontier = [None]
        pairs = 0
        with StoreHarness(self.store) as harness:
            for _ in range(depth):
                next_frontier = []
                for start, call in itertools.product(frontier, calls):
                    resource = f"step {pairs}"
                    pairs += 1
                    path = [*paths[start], call]
                    for template in (*path, f"A.{table}.get('r')"):
                        line = template.replace("'r'", repr(resource))
                        expected = evaluate(line, oracle.namespace)
                        actual = evaluate(line, harness.namespace)
                        self.assertEqual(actual, expected, f"{line}, testing {call} on {start}")
                    row = oracle.databases[table].rows.get(resource)
                    end = row._replace(resource="r") if row else None
                    if end not in paths:
                        paths[end] = path
                        next_frontier.append(end)
                frontier = next_frontier
        return len(calls), pairs

    def test_each_call_on_each_row_of_the_lease_table(self) -> None:
        calls = enumerate_calls("claim", ttl=(2,))
        calls += enumerate_calls("renew complete release", tick=(1, 2), ttl=(3,))
        calls += enumerate_calls("advance", worker="A")
        self.assertEqual(self.explore(calls, "leases", depth=3), (38, 1254))

    def test_each_call_on_each_row_of_the_sink(self) -> None:
        calls = enumerate_calls("write", worker="A", value="xy")
        calls += enumerate_calls("seal", worker="A", epoch=(1, 2, 3))
        self.assertEqual(self.explore(calls, "sink", depth=3), (15, 510))


class ProgramsTest(ContractTest):
    """Random programs match the oracle, each on a fresh store. `--soak` runs more of them."""

    @slow
    def test_random_programs_agree_with_the_oracle(self) -> None:
        for seed in range(10):
            with StoreHarness(self.store) as harness:
                difference = first_difference(
                    random_program(random.Random(seed), supported_calls(self.store)), harness
                )
                self.assertIsNone(difference, f"mismatch with the reference model (seed {seed})")
