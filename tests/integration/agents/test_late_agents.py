"""An agent can join work that has begun.

Each attempt has its own process, because importing LangGraph gives every effect the agents' hooks.
"""

import inspect
import sys

from tests.integration.agents import late_agent
from tests.support.commands import CommandTest


class LateAgentTest(CommandTest):
    def attempt(self, scenario):
        program = sys.executable, "-c", inspect.getsource(late_agent)
        exit_status, stdout, stderr = self.leases(scenario, program=program)
        self.assertEqual(exit_status, 0, stderr)
        return stdout.splitlines()

    def assert_replays(self, scenario, calls):
        self.assertEqual([self.attempt(scenario), self.attempt(scenario)], [calls, []])

    def test_request_between_effects_is_replayed(self):
        self.assert_replays("between_effects", ["before", "question", "after"])

    def test_effect_stands_for_the_agent_that_joins_inside_it(self):
        self.assert_replays("inside_effect", ["inside", "inner", "outside", "after"])

    def test_effect_before_the_first_request_is_not_reported_as_skipped(self):
        self.assert_replays("reordered", ["question", "mail"])

    def test_refusal_before_the_first_request_is_replayed(self):
        self.assert_replays("tool_first", ["before", "declined", "voucher"])

    def test_graph_that_is_imported_after_an_effect_keeps_its_answers_apart(self):
        self.assertEqual(self.attempt("late_graph"), ["before"])
        self.assertEqual(self.attempt("late_graph"), ["yes no"])
