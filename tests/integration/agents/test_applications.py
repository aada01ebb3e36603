"""Agents as their frameworks' manuals write them. Each runs once more after it has acted."""

import asyncio
import sys
import threading
from functools import partial
from pathlib import Path
from types import ModuleType, SimpleNamespace
from unittest import mock

import agents
import httpx2
import pydantic_ai
from agents.mcp import MCPServerStdio
from langchain.agents import create_agent
from langchain.agents.middleware import SummarizationMiddleware
from langchain_openai import ChatOpenAI
from mcp.server.mcpserver import MCPServer
from openai import BadRequestError
from pydantic_ai.mcp import MCPToolset
from pydantic_ai.models.openai import OpenAIChatModel
from pydantic_ai.providers.openai import OpenAIProvider

from leasekit import EffectUnknown, resolve
from leasekit.agents import tool
from leasekit.langgraph import turn
from tests.integration.agents.applications import SDK, ApplicationTestCase
from tests.integration.support.backend import PostgresMixin
from tests.project.documentation import run_block

MAIL_SERVER = Path(__file__).with_name("mail_server.py")
RETRYING_SERVER = MCPServerStdio({"command": "unused"}, max_retry_attempts=1)


class ApplicationTest(ApplicationTestCase):
    def test_parallel_sub_agents(self):
        async def run(held):
            sender = self.openai_agent(tools=[agents.function_tool(self.send_email)])
            agent = self.openai_agent(tools=[sender.as_tool("delegate", "Send an email.")])
            return (await agents.Runner.run(agent, "go")).final_output

        self.assert_reports(self.run_twice(run), 2)

    def test_summarized_history_in_two_turns_that_each_fail_after_their_email(self):
        def answer(request):
            if request["messages"][-1]["role"] == "tool" and len(failures) < len(self.calls):
                failures.append(request)
                return httpx2.Response(400)
            return ApplicationTestCase.answer(self, request)

        def handler(held):
            model = ChatOpenAI(model="fake", http_client=self.client(), max_retries=0, **SDK)
            summary = SummarizationMiddleware(model, trigger=("messages", 4), keep=("messages", 2))
            with turn(saver, held, "thread") as this:
                options = {"middleware": [summary], "checkpointer": this.checkpointer}
                agent = create_agent(model, [self.send_email], **options)
                question = None if this.has_started else {"messages": [("user", held.name)]}
                return [each.text for each in agent.invoke(question, this.config)["messages"]]

        failures, self.answer = [], answer
        saver = self.open_saver()
        for count, name in enumerate(["ada", "bob"], 1):
            self.assertRaises(BadRequestError, self.run_job, handler, name=name)
            texts = self.run_twice(handler, name)
            self.assertEqual((len(self.calls), texts[-1]), (count, f'["{self.calls[-1]}"]'))
        self.assertIn("summary id_", texts[0])


class PostgresApplicationTest(PostgresMixin, ApplicationTest):
    pass


class OpenAiAgentsApplicationTest(ApplicationTestCase):
    def test_history_from_the_previous_job_or_on_the_server(self):
        async def run(held):
            agent = self.openai_agent(tools=[agents.function_tool(self.send_email)])
            items = [*history, {"role": "user", "content": held.name}]
            is_on_server = held.name == "eve"
            outcome = await agents.Runner.run(agent, items, auto_previous_response_id=is_on_server)
            return outcome.to_input_list()

        history = []
        for name in "ada", "bob", "eve":
            history = self.run_twice(run, name)
        self.assert_reports(history, 3)
        self.assertIn("previous_response_id", self.requests[-1])

    def test_reply_that_names_no_tool_can_be_discarded(self):
        def answer(request):
            is_bad = len(self.requests) == 2
            return (
                (None, [("missing", {})]) if is_bad else ApplicationTestCase.answer(self, request)
            )

        async def run(held):
            agent = self.openai_agent(tools=[agents.function_tool(self.send_email)])
            return (await agents.Runner.run(agent, "ada")).final_output

        self.answer = answer
        for _ in range(2):
            self.assertRaises(agents.ModelBehaviorError, self.run_job, run)
        (step,) = [each for each in self.job().details.steps if each.discardable]
        resolve("job", step.step, attempt=step.attempt, again=True)
        self.assert_reports(self.run_job(run), 1)

    def test_mcp_server_acts_once_and_its_error_is_no_success(self):
        guide = run_block("docs/guides/tools.md", "Wrap an MCP server's tools")
        arguments = [str(MAIL_SERVER), str(self.file)]

        async def run(held, **options):
            parameters = {"command": sys.executable, "args": arguments}
            options["client_session_timeout_seconds"] = 60
            async with guide["Server"](parameters, **options) as server:
                agent = self.openai_agent(mcp_servers=[server])
                return (await agents.Runner.run(agent, held.name)).final_output

        outcome = self.run_twice(run, "ada")
        self.assertIn(self.file.read_text().strip(), outcome)
        (step,) = (each.step for each in self.job("ada").details.steps if not each.reply)
        self.assertNotIn('"ada', step)
        for error in RuntimeError, EffectUnknown:
            self.assertRaises(error, self.run_job, run, name="bounce")
        with self.assertRaisesRegex(TypeError, "max_retry_attempts"):
            self.run_job(partial(run, max_retry_attempts=1), name="bob")
        self.assertEqual(len(self.file.read_text().split()), 2)

    def test_server_that_retries_is_refused_unless_the_tool_is_repeatable(self):
        def from_global(context):
            return RETRYING_SERVER.name

        def from_context(context):
            return context.services.mail.name

        def run(wrap, function):
            context = SimpleNamespace(services=threading.local())
            context.services.mail = RETRYING_SERVER
            return wrap(once_per=[], ignore=["context"])(function)(context)

        for function in from_global, from_context:
            with self.assertRaisesRegex(TypeError, "max_retry_attempts"):
                self.run_job(lambda _, each=function: run(tool, each))
        with self.assertRaisesRegex(TypeError, "max_retry_attempts"):
            self.run_job(lambda held: run(held.tool, from_global), name="bound")
        self.run_job(lambda _: run(partial(tool, repeat=True), from_global), name="repeatable")

    def test_server_that_retries_is_found_behind_a_lazy_import(self):
        source = "lazy from servers import server\ndef send(): server.name"
        exec(source, namespace := {})
        self.enterContext(mock.patch.dict(sys.modules, servers=ModuleType("servers")))
        sys.modules["servers"].server = RETRYING_SERVER
        with self.assertRaisesRegex(TypeError, "max_retry_attempts"):
            self.run_job(lambda _: tool(once_per=[])(namespace["send"])())

    def test_time_in_the_instructions_is_recorded(self):
        guide = run_block("docs/guides/tools.md", "Record a value that varies", tool=tool)

        async def run(held):
            tools = [agents.function_tool(self.send_email)]
            agent = self.openai_agent(tools=tools, instructions=guide["instructions"])
            return (await agents.Runner.run(agent, "ada")).final_output

        self.assert_reports(self.run_twice(run), 1)


class PydanticAiApplicationTest(ApplicationTestCase):
    def test_timeout_of_an_mcp_server_is_no_refusal(self):
        @tool(once_per=["name"], ignore=["context", "call"], refusals=[pydantic_ai.ModelRetry])
        async def call_once(context, call, name, arguments):
            return await call(name, arguments)

        async def run(held):
            options = {"init_timeout": 60, "read_timeout": 1, "process_tool_call": call_once}
            provider = OpenAIProvider(http_client=self.async_client(), **SDK)
            model = OpenAIChatModel("fake", provider=provider)
            await pydantic_ai.Agent(model, toolsets=[MCPToolset(server, **options)]).run("slow")

        server = MCPServer("mail", log_level="CRITICAL")

        @server.tool()
        async def send_email(to: str, body: str) -> str:
            await asyncio.sleep(60)

        self.assertRaises(pydantic_ai.ModelRetry, self.run_job, run)
        self.assertRaises(EffectUnknown, self.run_job, run)
