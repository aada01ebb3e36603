"""A fake model that makes the frameworks' agents send an email."""

import asyncio
import json

import agents
from openai import AsyncOpenAI

from leasekit.agents import tool
from tests.integration.agents.models import URL, ModelTestCase
from tests.integration.agents.protocols import new_id

SDK = {"base_url": URL, "api_key": "unused"}


class ApplicationTestCase(ModelTestCase):
    """The model sends one email to the recipient that the user names, and reports its text."""

    def setUp(self):
        super().setUp()

        @tool(once_per=["to"])
        def send_email(to: str, body: str) -> str:
            """Send an email."""
            self.calls.append(body)
            return body

        self.send_email = send_email

    def answer(self, request):
        items = request.get("messages") or request["input"]
        tools = [each.get("function", each)["name"] for each in request.get("tools") or ()]
        outputs = [each for each in items[-2:] if "tool_call_id" in each or "output" in each]
        if not tools:
            return f"summary {new_id()}", []
        if outputs and items[-1] is outputs[-1]:
            return json.dumps([each.get("output") or each["content"] for each in outputs]), []
        if tools == ["delegate"]:
            return None, [("delegate", {"input": to}) for to in ("ada", "bob")]
        return None, [("send_email", {"to": items[-1]["content"], "body": new_id()})]

    def openai_agent(self, **options):
        client = AsyncOpenAI(http_client=self.async_client(), **SDK)
        return agents.Agent(name="a", model=agents.OpenAIResponsesModel("fake", client), **options)

    def run_twice(self, run, name="job"):
        """Return the outcome of both attempts, of which the second must make no request."""

        def handler(held):
            outcome = run(held)
            return asyncio.run(outcome) if asyncio.iscoroutine(outcome) else outcome

        first = self.attempt(handler, name=name)
        request_count = len(self.requests)
        self.assertEqual(self.run_job(handler, name=name), first)
        self.assertEqual(len(self.requests), request_count)
        return first

    def assert_reports(self, outcome, count):
        self.assertEqual([each in str(outcome) for each in self.calls], [True] * count)
