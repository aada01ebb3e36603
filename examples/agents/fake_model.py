"""Stand in for the server of a model that speaks Chat Completions, and never answers alike."""

import json
import random

import httpx2


def answer(request: httpx2.Request) -> httpx2.Response:
    """Call the first tool with a random amount, and then report its output."""
    body = json.loads(request.content)
    latest = body["messages"][-1]
    message: dict[str, object] = {"role": "assistant", "content": str(latest["content"])}
    if latest["role"] != "tool":
        arguments = json.dumps({"order": "A-1", "amount": random.randrange(1000)})
        function = {"name": body["tools"][0]["function"]["name"], "arguments": arguments}
        call = {"id": f"call_{random.getrandbits(64)}", "type": "function", "function": function}
        message |= {"content": None, "tool_calls": [call]}
    reply = {"id": "1", "object": "chat.completion", "created": 1, "model": body["model"]}
    choice = {"index": 0, "message": message, "finish_reason": "stop"}
    return httpx2.Response(200, json={**reply, "choices": [choice]})


FAKE_MODEL = httpx2.MockTransport(answer)
