"""What a job does when a framework passes a provider's error to a parent agent's model."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from functools import partial
from unittest.mock import patch

import agents
import httpx2

from leasekit.agents import tool
from tests.integration.agents.applications import ApplicationTestCase
from tests.integration.agents.models import URL
from tests.integration.agents.requests import HISTORIES, RecordingTestCase

QUESTION = {"role": "user", "content": "question"}


class SubAgentTest(ApplicationTestCase):
    def answer(self, request):
        if request["input"][-1].get("content") == "bob" and self.statuses:
            return httpx2.Response(self.statuses.pop(), headers={"x-should-retry": "false"})
        return super().answer(request)

    def test_next_attempt_finishes_the_sub_agent_whose_provider_has_failed(self):
        def handler(held):
            return asyncio.run(agents.Runner.run(parent, "all")).final_output

        self.statuses = [500]
        child = self.openai_agent(tools=[agents.function_tool(self.send_email)])
        parent = self.openai_agent(tools=[child.as_tool("delegate", "Send an email.")])
        with self.assertLogs("openai.agents"):
            self.assertRaisesRegex(RuntimeError, "500", self.run_job, handler)
        self.assert_reports(self.run_job(handler), 2)


class FailedRequestTest(RecordingTestCase):
    def answer(self, request):
        model = request["model"]
        return httpx2.Response(int(model)) if model.isdecimal() else super().answer(request)

    def fail_with(self, status=503):
        self.client().post(f"{URL}/responses", json={"model": str(status), "input": "task"})
        return "Error: no reply"

    def delegate(self, sub_agent):
        """Run a parent's conversation, which has one call of a tool."""
        self.post("responses", input=[QUESTION])
        call, output = HISTORIES["responses"]
        return self.post("responses", input=[QUESTION, call, {**output, "output": sub_agent()}])

    def assert_only_warns(self, handler, name="job"):
        with self.assertLogs("leasekit", "WARNING") as logs:
            self.run_job(handler, name=name)
        self.assertIn("without a reply", logs.output[0])

    def test_report_of_a_providers_error_fails_the_attempt(self):
        def on_thread():
            with ThreadPoolExecutor() as pool:
                return pool.submit(copy_context().run, self.fail_with).result()

        @tool(once_per=[], repeat=True)
        def raising():
            raise ValueError(self.fail_with())

        def in_wrapped_tool():
            self.assertRaises(ValueError, raising)
            return "Error: no reply"

        for sub_agent in self.fail_with, on_thread, in_wrapped_tool:
            with (
                self.assertNoLogs("leasekit", "WARNING"),
                self.assertRaisesRegex(RuntimeError, "503"),
            ):
                self.run_job(lambda _, each=sub_agent: self.delegate(each), name=sub_agent.__name__)

    def test_work_goes_on_if_no_attempt_would_help_or_the_tool_has_an_answer(self):
        @tool(once_per=[], repeat=True)
        def optional():
            return self.fail_with()

        for name, sub_agent in {
            "invalid request": partial(self.fail_with, 400),
            "recorded result": optional,
            "own answer": lambda: self.fail_with() and "sunny",
        }.items():
            self.assert_only_warns(lambda _, each=sub_agent: self.delegate(each), name)

    def test_failure_of_an_earlier_item_is_not_that_of_a_tool(self):
        self.assert_only_warns(lambda _: [self.fail_with(), self.delegate(lambda: "Error: x")])

    def test_failure_of_a_parallel_agent_is_not_that_of_a_tool(self):
        def back_off():
            self.fail_with()
            has_failed.set()
            may_end.wait(10)

        def failing_tool():
            thread = threading.Thread(target=copy_context().run, args=[back_off])
            thread.start()
            self.addCleanup(thread.join)
            self.addCleanup(may_end.set)
            has_failed.wait(10)
            return "Error: no such order"

        has_failed, may_end = threading.Event(), threading.Event()
        self.assert_only_warns(lambda _: self.delegate(failing_tool))

    def test_retry_or_fallback_that_has_a_reply_logs_nothing(self):
        def with_retry():
            with patch.object(self, "answer", return_value=httpx2.Response(503)):
                self.client().post(f"{URL}/responses", json={"model": "fake", "input": "task"})
            return self.post("responses", input="task")

        def with_fallback():
            self.fail_with()
            return self.post("responses", input="task")

        for sub_agent in with_retry, with_fallback:
            with self.assertNoLogs("leasekit", "WARNING"):
                self.run_job(lambda _, each=sub_agent: self.delegate(each), name=sub_agent.__name__)
