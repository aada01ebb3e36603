"""A pydantic-ai agent runs again after it has sent an email, and sends no second one.

    python3 -m examples.agents.with_pydantic_ai

The model is a stand-in that never answers alike, so this needs no key and no network.
"""

import asyncio
import random
import tempfile
from typing import Any

from pydantic import TypeAdapter
from pydantic_ai import Agent, ModelMessage, ModelResponse, TextPart, ToolCallPart, ToolReturnPart
from pydantic_ai.models.function import AgentInfo, FunctionModel
from pydantic_ai.models.wrapper import WrapperModel

from leasekit import Retry
from leasekit.coroutines import Held, add, result, work

REPLY = TypeAdapter(ModelResponse)


async def answer_ticket(held: Held) -> str:
    """Run the agent. Every attempt starts here, and replays the calls that have a result."""
    print(f"epoch {held.epoch}")

    class RecordedModel(WrapperModel):
        async def request(
            self, messages: list[ModelMessage], *args: Any, **kwargs: Any
        ) -> ModelResponse:
            async def ask(key: str) -> str:
                reply = await self.wrapped.request(messages, *args, **kwargs)
                return REPLY.dump_json(reply).decode()

            step = f"model/{len(messages)}"
            return REPLY.validate_json(await held.effect(step, ask, repeat=True))

    @held.tool(once_per=["to"])
    async def send_email(to: str, body: str) -> str:
        """Send an email."""
        print(f"  sent: {body}")
        return body

    agent = Agent(RecordedModel(FunctionModel(fake_model)), tools=[send_email])
    run = await agent.run("Refund the order of ada@example.com")
    if held.epoch == 1:
        raise Retry(after=0.1, reason="the ticket system is unavailable")
    return run.output


def fake_model(messages: list[ModelMessage], info: AgentInfo) -> ModelResponse:
    """Offer a random refund, and then report it."""
    if isinstance(last := messages[-1].parts[-1], ToolReturnPart):
        return ModelResponse([TextPart(str(last.content))])
    arguments = {"to": "ada@example.com", "body": f"refund {random.randrange(1000)}"}
    return ModelResponse([ToolCallPart("send_email", arguments)])


async def main(db: str) -> None:
    """Run one ticket to its end."""
    await add("ticket/42", db=db)
    await work(answer_ticket, db=db)
    print(f"result: {await result('ticket/42', db=db)}")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        asyncio.run(main(f"{directory}/jobs.db"))
