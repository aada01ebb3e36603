"""A tool of the OpenAI Agents SDK waits for an approval, although the SDK catches its `Retry`.

    python3 -m examples.agents.with_openai_agents

The model is a stand-in that never answers alike, so this needs no key and no network.
"""

import asyncio
import json
import random
import tempfile
from typing import Any, NoReturn

from agents import Agent, Model, ModelResponse, Runner, function_tool, set_tracing_disabled
from pydantic import TypeAdapter

from leasekit import Retry
from leasekit.coroutines import Held, add, result, work

REPLY = TypeAdapter(ModelResponse)
approved_amounts: set[int] = set()


async def answer_ticket(held: Held) -> object:
    """Run the agent. Every attempt starts here, and replays the calls that have a result."""
    print(f"epoch {held.epoch}")

    class RecordedModel(FakeModel):  # in your program, a subclass of OpenAIResponsesModel
        async def get_response(self, *args: Any, **kwargs: Any) -> ModelResponse:
            get_response = super().get_response

            async def ask(key: str) -> str:
                reply = await get_response(*args, **kwargs)
                return REPLY.dump_json(reply, by_alias=True, exclude_unset=True).decode()

            step = f"model/{len(kwargs['input'])}"
            return REPLY.validate_json(await held.effect(step, ask, repeat=True))

    @function_tool
    @held.tool(once_per=[], refusals=[Retry])
    async def refund(amount: int) -> str:
        """Refund the order."""
        if amount not in approved_amounts:
            print(f"  waiting for approval: refund {amount}")
            approved_amounts.add(amount)  # stands for the person who approves it meanwhile
            raise Retry(after=0.1, reason="waiting for approval")
        print(f"  paid: refund {amount}")
        return f"refund {amount}"

    agent = Agent(name="support", model=RecordedModel(), tools=[refund])
    return (await Runner.run(agent, "Refund my order")).final_output


class FakeModel(Model):
    """Stands in for a model."""

    async def get_response(self, *args: Any, **kwargs: Any) -> ModelResponse:
        """Ask for a random refund, and then report it."""
        item: dict[str, object]
        if output := kwargs["input"][-1].get("output"):
            text = {"type": "output_text", "text": output, "annotations": []}
            item = {
                "type": "message",
                "id": "2",
                "role": "assistant",
                "status": "completed",
                "content": [text],
            }
        else:
            arguments = json.dumps({"amount": random.randrange(1000)})
            item = {
                "type": "function_call",
                "call_id": "1",
                "name": "refund",
                "arguments": arguments,
            }
        return REPLY.validate_python({"output": [item], "usage": {}, "response_id": None})

    def stream_response(self, *args: Any, **kwargs: Any) -> NoReturn:
        """Refuse to stream."""
        raise NotImplementedError


async def main(db: str) -> None:
    """Run one ticket to its end."""
    set_tracing_disabled(True)
    await add("ticket/42", db=db)
    await work(answer_ticket, db=db)
    print(f"result: {await result('ticket/42', db=db)}")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        asyncio.run(main(f"{directory}/jobs.db"))
