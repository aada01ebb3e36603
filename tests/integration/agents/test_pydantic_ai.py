"""A pydantic-ai agent sends each email once, and reports what it sent."""

from tests.integration.agents import scenarios, workers
from tests.integration.support.backend import PostgresMixin
from tests.support.holds import HoldTestCase


class PydanticAiTest(scenarios.ScenariosWithoutCheckpoints, HoldTestCase):
    handler = workers.with_pydantic_ai


class PostgresPydanticAiTest(PostgresMixin, PydanticAiTest):
    pass
