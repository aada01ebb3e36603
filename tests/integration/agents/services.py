"""A local server with a mail service, and a model that speaks OpenAI's two protocols.

The model never answers alike. It keeps sending a refund to each recipient until a tool reports its
delivery, and then claims to have sent its latest texts.
"""

import itertools
import json
import re
import threading
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

RECIPIENTS = "ada", "bob"
REFUND = re.compile(r"(refund \d+ for (\w+))")


class Services(ThreadingHTTPServer):
    """A test injects faults by replacing the three hooks."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.outbox = []  # (key, body); the service does not discard duplicates
        self.prompts = []
        self.before_answer = lambda is_final: None
        self.before_delivery = lambda to: None  # can return "refused" or "pending"
        self.after_delivery = lambda to: None  # can return "timeout"
        self._numbers = itertools.count(100)
        threading.Thread(target=self.serve_forever, args=[0.02], daemon=True).start()

    def close(self):
        self.shutdown()
        self.server_close()

    def mail(self, request):
        if refusal := self.before_delivery(request["to"]):
            return refusal
        self.outbox.append((request["key"], request["body"]))
        return self.after_delivery(request["to"]) or self.find(request)

    def find(self, request):
        body = dict(self.outbox).get(request["key"])
        return body and f"delivered to {body.split()[-1]}"

    def completions(self, request):
        calls, text = self._answer(request["messages"], request["tools"])
        message = {"role": "assistant", "content": text}
        if calls:
            message["tool_calls"] = [
                {"id": self._new_id(), "type": "function", "function": call} for call in calls
            ]
        choice = {
            "index": 0,
            "message": message,
            "finish_reason": "tool_calls" if calls else "stop",
        }
        reply = {"id": self._new_id(), "object": "chat.completion", "created": 1, "model": "fake"}
        return {**reply, "choices": [choice]}

    def responses(self, request):
        calls, text = self._answer(request["input"], request["tools"])
        output = [{"type": "function_call", "call_id": self._new_id(), **call} for call in calls]
        if text:
            content = [{"type": "output_text", "text": text, "annotations": []}]
            message = {"type": "message", "role": "assistant", "status": "completed"}
            output.append({**message, "id": self._new_id(), "content": content})
        reply = {"id": self._new_id(), "object": "response", "created_at": 1, "model": "fake"}
        return {**reply, "status": "completed", "output": output}

    def _answer(self, messages, tools):
        self.tools = tools
        self.prompts.append(prompt := json.dumps(messages))
        missing = [to for to in RECIPIENTS if f"delivered to {to}" not in prompt]
        self.before_answer(not missing)
        if not missing:
            latest = {to: body for body, to in REFUND.findall(prompt)}
            return [], "; ".join(sorted(latest.values()))
        arguments = [{"to": to, "body": f"refund {next(self._numbers)} for {to}"} for to in missing]
        arguments.append(arguments[0])  # models do repeat a call within one answer
        return [{"name": "send_email", "arguments": json.dumps(each)} for each in arguments], None

    def _new_id(self):
        return f"id_{next(self._numbers)}"


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        reply = json.dumps(getattr(self.server, self.path.rpartition("/")[2])(request)).encode()
        with suppress(ConnectionError):  # the worker was killed
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(reply)))
            self.end_headers()
            self.wfile.write(reply)

    def log_message(self, *arguments):
        pass
