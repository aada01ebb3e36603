"""One agent in each framework. The payload can choose the provider, and whether to stream."""

import asyncio
import inspect
import json
import logging
import os
from urllib.request import urlopen

import agents
import langchain_core.tools
import pydantic_ai
from langchain.agents import create_agent
from langchain_anthropic import ChatAnthropic
from langchain_core.runnables import RunnableConfig
from langchain_openai import ChatOpenAI
from langgraph.checkpoint.postgres import PostgresSaver
from langgraph.checkpoint.postgres.aio import AsyncPostgresSaver
from langgraph.checkpoint.sqlite import SqliteSaver
from langgraph.graph import MessagesState, StateGraph
from langgraph.prebuilt import ToolNode, tools_condition
from openai import AsyncOpenAI
from pydantic_ai.models.anthropic import AnthropicModel
from pydantic_ai.models.openai import OpenAIChatModel
from pydantic_ai.providers.anthropic import AnthropicProvider
from pydantic_ai.providers.openai import OpenAIProvider

from leasekit import NotPerformed, Retry, coroutines, work
from leasekit.agents import async_http_client, current, http_client, tool
from leasekit.langgraph import turn

QUESTION = "Refund both customers"


def run_worker(handler, environment, options):
    os.environ.update(environment)
    logging.disable()
    if inspect.iscoroutinefunction(handler):
        asyncio.run(coroutines.work(handler, **options))
    else:
        work(handler, **options)


def post(path, **request):
    with urlopen(f"{os.environ['OPENAI_BASE_URL']}/{path}", json.dumps(request).encode()) as reply:
        return json.load(reply)


def deliver(to, body, key, refusal=NotPerformed):
    reply = post("mail", to=to, body=body, key=key)
    errors = {
        "refused": refusal("busy"),
        "pending": Retry(0.1),
        "timeout": TimeoutError("no reply"),
    }
    if reply in errors:
        raise errors[reply]
    return reply


def find_email(key):
    return None if current().payload.get("has_no_check") else post("find", key=key)


mail_tool = tool(
    once_per=["to"],
    ignore=["context"],
    key="key",
    refusals=[Retry, pydantic_ai.ModelRetry],
    check=find_email,
)


def client_of(held):
    return None if held.payload.get("is_unrecorded") else async_http_client()


def open_saver(db):
    if db.startswith("postgresql:"):
        return PostgresSaver.from_conn_string(db)
    return SqliteSaver.from_conn_string(f"{db}.graph")


@langchain_core.tools.tool
@mail_tool
def send_email(to: str, body: str, key: str, context: RunnableConfig) -> str:
    """Send an email."""
    return deliver(to, body, key)


def with_langgraph(held):
    model = ChatOpenAI(model="fake", http_client=http_client()).bind_tools([send_email])
    builder = StateGraph(MessagesState)
    builder.add_node("model", lambda state: {"messages": [model.invoke(state["messages"])]})
    builder.add_node("tools", ToolNode([send_email], **held.payload.get("tool_options", {})))
    builder.set_entry_point("model").add_conditional_edges("model", tools_condition)
    builder.add_edge("tools", "model")
    question = {"messages": [("user", QUESTION)]}
    with open_saver(os.environ["LEASES_DB"]) as saver, turn(saver, held, "thread") as this:
        graph = builder.compile(checkpointer=this.checkpointer)
        state = graph.invoke(None if this.has_started else question, this.config)
    return state["messages"][-1].text


async def with_langchain(held):
    model = ChatAnthropic(model="fake", http_async_client=async_http_client(), streaming=True)
    tools = ToolNode([send_email], **held.payload.get("tool_options", {}))
    async with (
        AsyncPostgresSaver.from_conn_string(os.environ["LEASES_DB"]) as saver,
        turn(saver, held, "thread") as this,
    ):
        agent = create_agent(model, [send_email], checkpointer=this.checkpointer)
        agent.nodes["tools"].bound = tools  # create_agent does not pass its options on
        question = None if this.has_started else {"messages": [("user", QUESTION)]}
        return (await agent.ainvoke(question, this.config))["messages"][-1].text


async def with_pydantic_ai(held):
    @mail_tool
    async def send_email(context: pydantic_ai.RunContext, to: str, body: str, key: str) -> str:
        """Send an email."""
        return await asyncio.to_thread(deliver, to, body, key, pydantic_ai.ModelRetry)

    if held.payload.get("is_anthropic"):
        model = AnthropicModel("fake", provider=AnthropicProvider(http_client=client_of(held)))
    else:
        model = OpenAIChatModel("fake", provider=OpenAIProvider(http_client=client_of(held)))
    tools = [pydantic_ai.Tool(send_email, **held.payload.get("tool_options", {}))]
    agent = pydantic_ai.Agent(model, tools=tools)
    if not held.payload.get("is_streamed"):
        return (await agent.run(QUESTION)).output
    async with agent.run_stream(QUESTION) as run:
        return await run.get_output()


async def with_openai_agents(held):
    @agents.function_tool(**held.payload.get("tool_options", {}))
    @mail_tool
    async def send_email(context: agents.RunContextWrapper, to: str, body: str, key: str) -> str:
        """Send an email."""
        return await asyncio.to_thread(deliver, to, body, key)

    async with AsyncOpenAI(http_client=client_of(held)) as client:
        model = agents.OpenAIResponsesModel("fake", client)
        agent = agents.Agent(name="support", model=model, tools=[send_email])
        if not held.payload.get("is_streamed"):
            return (await agents.Runner.run(agent, QUESTION)).final_output
        run = agents.Runner.run_streamed(agent, QUESTION)
        async for _ in run.stream_events():
            pass
        return run.final_output
