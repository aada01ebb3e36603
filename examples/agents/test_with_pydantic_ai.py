"""Test that a retry of the agent asks the model nothing new, and sends no second email.

python3 -m unittest examples.agents.test_with_pydantic_ai
"""

import unittest

from examples.agents.with_pydantic_ai import answer_ticket
from leasekit.testing import check_replay


class TicketTest(unittest.TestCase):
    def test_retry_only_replays(self) -> None:
        check_replay(answer_ticket)  # raises Violation if you add a UUID to the prompt
