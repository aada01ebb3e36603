"""One agent in each framework. They record their model's calls with the code of the guide."""

import asyncio
import inspect
import json
import logging
import os
from urllib.request import urlopen

import agents
import langchain_core.tools
import pydantic_ai
from langchain_core.messages import message_to_dict, messages_from_dict
from langchain_core.runnables import RunnableConfig
from langchain_openai import ChatOpenAI
from langgraph.checkpoint.postgres import PostgresSaver
from langgraph.checkpoint.sqlite import SqliteSaver
from langgraph.graph import MessagesState, StateGraph
from langgraph.prebuilt import ToolNode, tools_condition
from openai import AsyncOpenAI
from pydantic import TypeAdapter
from pydantic_ai.models.openai import OpenAIChatModel
from pydantic_ai.models.wrapper import WrapperModel

from leasekit import NotPerformed, Retry, coroutines, work
from leasekit.langgraph import fenced
from tests.project.documentation import blocks_by_heading

GUIDE = blocks_by_heading("docs/guides/agents.md", "python")
QUESTION = "Refund both customers"


def run_worker(handler, environment, options):
    os.environ.update(environment)
    logging.disable()
    if inspect.iscoroutinefunction(handler):
        asyncio.run(coroutines.work(handler, **options))
    else:
        work(handler, **options)


def run_guide(heading, **names):
    exec(GUIDE[heading], names)
    return names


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


def mail_tool(held):
    check = None if held.payload.get("has_no_check") else lambda key: post("find", key=key)
    refusals = Retry, pydantic_ai.ModelRetry
    return held.tool(once_per=["to"], ignore=["context"], key="key", refusals=refusals, check=check)


def with_langgraph(held):
    @langchain_core.tools.tool
    @mail_tool(held)
    def send_email(to: str, body: str, key: str, context: RunnableConfig) -> str:
        """Send an email."""
        return deliver(to, body, key)

    call_model = run_guide(
        "LangGraph",
        held=held,
        model=ChatOpenAI(model="fake").bind_tools([send_email]),
        message_to_dict=message_to_dict,
        messages_from_dict=messages_from_dict,
    )["call_model"]
    tools = ToolNode([send_email], **held.payload.get("tool_options", {}))
    builder = StateGraph(MessagesState).add_node("model", call_model).add_node("tools", tools)
    builder.set_entry_point("model").add_conditional_edges("model", tools_condition)
    builder.add_edge("tools", "model")
    with open_saver(os.environ["LEASES_DB"]) as saver:
        names = run_guide(
            "Fence LangGraph's checkpoints",
            held=held,
            builder=builder,
            saver=saver,
            fenced=fenced,
            question={"messages": [("user", QUESTION)]},
        )
    return names["state"]["messages"][-1].content


def open_saver(db):
    if db.startswith("postgresql:"):
        return PostgresSaver.from_conn_string(db)
    return SqliteSaver.from_conn_string(f"{db}.graph")


async def with_pydantic_ai(held):
    @mail_tool(held)
    async def send_email(context: pydantic_ai.RunContext, to: str, body: str, key: str) -> str:
        """Send an email."""
        return await asyncio.to_thread(deliver, to, body, key, pydantic_ai.ModelRetry)

    model = OpenAIChatModel("fake")
    if not held.payload.get("is_unrecorded"):
        reply = TypeAdapter(pydantic_ai.ModelResponse)
        names = run_guide("pydantic-ai", held=held, WrapperModel=WrapperModel, REPLY=reply)
        model = names["RecordedModel"](model)
    tool = pydantic_ai.Tool(send_email, **held.payload.get("tool_options", {}))
    return (await pydantic_ai.Agent(model, tools=[tool]).run(QUESTION)).output


async def with_openai_agents(held):
    @agents.function_tool(**held.payload.get("tool_options", {}))
    @mail_tool(held)
    async def send_email(context: agents.RunContextWrapper, to: str, body: str, key: str) -> str:
        """Send an email."""
        return await asyncio.to_thread(deliver, to, body, key)

    model = agents.OpenAIResponsesModel
    if not held.payload.get("is_unrecorded"):
        reply = TypeAdapter(agents.ModelResponse)
        names = run_guide("OpenAI Agents SDK", held=held, OpenAIResponsesModel=model, REPLY=reply)
        model = names["RecordedModel"]
    async with AsyncOpenAI() as client:
        agent = agents.Agent(name="support", model=model("fake", client), tools=[send_email])
        return (await agents.Runner.run(agent, QUESTION)).final_output
