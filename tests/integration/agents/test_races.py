"""Agents that race with each other, with a guardrail or with a timeout."""

import asyncio
import json
from contextlib import suppress

import httpx2

from leasekit.agents import async_http_client, tool
from tests.integration.agents.models import URL, ModelTestCase


class RaceTest(ModelTestCase):
    """The model takes the seconds that a request names."""

    def setUp(self):
        super().setUp()

        @tool(once_per=["what"])
        async def pay(what):
            self.calls.append(what)

        self.pay = pay

    async def ask(self, seconds):
        async def serve(request):
            await asyncio.sleep(json.loads(request.content)["seconds"])
            return self.serve(request)

        client = async_http_client(transport=httpx2.MockTransport(serve))
        await client.post(f"{URL}/responses", json={"model": "fake", "seconds": seconds})
        return seconds

    def run_twice(self, run):
        return [self.attempt(lambda held: asyncio.run(run())) for _ in range(2)]

    def test_parallel_replies_are_replayed_in_their_original_order(self):
        async def ask_twice():
            await self.ask(0.01)
            return await self.ask(0.02)

        async def run():
            tasks = [asyncio.create_task(each) for each in (self.ask(1), ask_twice())]
            order = [await each for each in asyncio.as_completed(tasks)]
            await self.pay(order[0])

        self.run_twice(run)
        self.assertEqual(self.calls, [0.02])

    def test_replay_does_not_outrun_a_guardrail(self):
        async def run():
            guardrail = asyncio.create_task(asyncio.sleep(0.3))
            await self.ask(0.6)
            if not guardrail.done():
                await self.pay("blocked")

        self.run_twice(run)
        self.assertEqual(self.calls, [])

    def test_sub_agent_that_acts_after_its_caller_has_timed_out_logs_a_warning(self):
        @tool(once_per=[], repeat=True)
        async def delegate():
            await self.pay(await self.ask(0.6))

        async def run():
            with suppress(asyncio.TimeoutError):
                await asyncio.wait_for(delegate(), 0.3)
            await delegate()  # which joins the first call

        with self.assertLogs("leasekit", "WARNING") as logs:
            self.run_job(lambda held: asyncio.run(run()))
        self.assertIn("timeout inside", logs.output[0])
        self.assertEqual((self.calls, len(self.requests)), ([0.6], 1))
