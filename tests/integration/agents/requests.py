"""Send hand-written requests to the fake model."""

import io
import json
from contextlib import redirect_stdout

from leasekit.__main__ import main
from leasekit.agents import tool
from tests.integration.agents.models import URL, ModelTestCase

# Each has the output `X` of the tool `search`.
HISTORIES = {
    "chat/completions": [
        {"tool_calls": [{"id": "1", "type": "function", "function": {"name": "search"}}]},
        {"role": "tool", "tool_call_id": "1", "content": "X"},
    ],
    "responses": [
        {"type": "function_call", "id": "item", "call_id": "1", "name": "search"},
        {"type": "function_call_output", "call_id": "1", "output": "X"},
    ],
    "messages": [
        {"role": "assistant", "content": [{"type": "tool_use", "id": "1", "name": "search"}]},
        {"role": "user", "content": [{"type": "tool_result", "tool_use_id": "1", "content": "X"}]},
    ],
}


class RecordingTestCase(ModelTestCase):
    def setUp(self):
        super().setUp()

        @tool(once_per=["what"])
        def pay(what):
            self.calls.append(what)

        self.pay = pay

    def post(self, path="chat/completions", ignored=(), **body):
        client = self.client(ignore_outputs=ignored)
        return client.post(f"{URL}/{path}", json={"model": "fake", **body}).json()["id"]

    def stream(self, path="chat/completions", **options):
        body = {"model": "fake", "stream": True}
        with self.client(**options).stream("POST", f"{URL}/{path}", json=body) as response:
            yield from response.iter_bytes()

    def ask(self, text="question", **fields):
        return self.post(messages=[{"role": "user", "content": text}], **fields)

    def report(self, output, path="chat/completions", ignored=(), name="search"):
        text = json.dumps(HISTORIES[path]).replace("search", name)
        history = json.loads(text.replace('"X"', json.dumps(output)))
        return self.post(path, ignored, **{"input" if path == "responses" else "messages": history})

    def ask_at(self, time, text="question"):
        system = {"role": "system", "content": [{"type": "text", "text": f"It is {time}."}]}
        return self.post(messages=[system, {"role": "user", "content": text}])

    def run_suggestion(self, option, name="job"):
        with redirect_stdout(io.StringIO()) as output:
            main(["status", name])
        (line,) = [each for each in output.getvalue().splitlines() if each.endswith(option)]
        self.assertEqual(main(line[line.index("leases resolve") :].split()[1:]), 0)

    def refund_or_voucher(self, error, report, **options):
        """Return a handler whose refund fails once, which makes its model choose a voucher."""
        errors = [error]

        @tool(once_per=[], **options)
        def refund():
            if errors:
                raise errors.pop()
            self.calls.append("refund")

        def handler(held):
            try:
                refund()
            except type(error) as failure:
                report(str(failure))
                return str(failure)
            return "refunded"

        return handler
